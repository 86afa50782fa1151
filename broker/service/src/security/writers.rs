//! Decides whether everyone who may write a topic also has another permission. Does no I/O.
//!
//! The brokers do not know the members of groups, so a result that depends on them is negative. Only the current ACLs count.

use super::Security;
use cairn_access::{Acl, AclMode, Operation, Permission, ResourceType};
use cairn_metadata::{SecurityState, Subject};

/// The clients that may write one topic.
pub(crate) struct Writers<'a> {
    state: &'a SecurityState,
    topic: &'a str,
    allow_if_no_acl: bool,
    /// The ACLs that let them write.
    grants: Vec<&'a Acl>,
    /// The denials, on any topic, that may apply to one of them.
    denials: Vec<&'a Acl>,
}

impl Security {
    pub(crate) fn writers<'a>(&self, state: &'a SecurityState, topic: &'a str) -> Writers<'a> {
        Writers::new(state, topic, self.0.options.allow_if_no_acl, |name| self.is_super_user(state, name))
    }
}

impl<'a> Writers<'a> {
    fn new(
        state: &'a SecurityState,
        topic: &'a str,
        allow_if_no_acl: bool,
        is_super_user: impl Fn(&str) -> bool,
    ) -> Self {
        let acls = |permission: Permission| {
            let acls = state.acls.iter().filter(move |acl| acl.permission == permission);
            acls.filter(|acl| {
                acl.pattern.resource_type == ResourceType::Topic && !is_super_user(&acl.principal)
            })
        };
        let is_not_denied =
            |acl: &&Acl| decide(state, acl, Operation::Write, topic) != Some(Permission::Deny);
        let grants: Vec<&Acl> = acls(Permission::Allow)
            .filter(|acl| covers(acl, Operation::Write, topic))
            .filter(is_not_denied)
            .collect();
        let denials = acls(Permission::Deny)
            .filter(|denial| grants.iter().any(|grant| may_share_a_client(grant, denial)));
        let denials = denials.filter(is_not_denied).collect();
        Self { state, topic, allow_if_no_acl, grants, denials }
    }

    /// Whether each of them may do `operation`, which is `Read` or `Write`, on the topic `target`.
    pub(crate) fn all_may(&self, operation: Operation, target: &str) -> bool {
        let is_open =
            |name: &str| self.allow_if_no_acl && !self.state.acls.covers((ResourceType::Topic, name));
        if self.state.acl_mode != AclMode::Enforce || is_open(target) {
            return true;
        }
        !is_open(self.topic)
            && self
                .grants
                .iter()
                .all(|grant| decide(self.state, grant, operation, target) == Some(Permission::Allow))
            && !self.denials.iter().any(|denial| covers(denial, operation, target))
    }
}

fn covers(acl: &Acl, operation: Operation, topic: &str) -> bool {
    [operation, Operation::All].contains(&acl.operation) && acl.pattern.covers(topic)
}

fn may_share_a_client(left: &Acl, right: &Acl) -> bool {
    let is_one_user = |acl: &Acl| acl.principal.starts_with("User:") && acl.principal != "User:*";
    left.principal == right.principal || !is_one_user(left) || !is_one_user(right)
}

/// Decides for a client that has the principal and the address of `acl`.
fn decide(state: &SecurityState, acl: &Acl, operation: Operation, topic: &str) -> Option<Permission> {
    let host = acl.host.split('/').next().and_then(|address| address.parse().ok());
    let client = Subject { principal: &acl.principal, groups: &[], host };
    state.acls.decide(client, operation, (ResourceType::Topic, topic))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_access::Pattern;
    use std::sync::Arc;

    #[test]
    fn one_possible_writer_without_the_permission_decides() {
        let allow =
            |principal: &str, topic: &str| Acl::allow(principal, Operation::All, Pattern::topic(topic));
        let deny =
            |principal: &str, topic: &str| Acl::deny(principal, Operation::Write, Pattern::topic(topic));
        for (acls, allow_if_no_acl, expected) in [
            (vec![allow("User:root", "dead")], false, true),
            (vec![allow("User:a", "dead"), allow("User:b", "jobs")], false, false),
            (vec![allow("User:a", "*"), deny("User:b", "jobs")], false, true),
            (vec![allow("Group:staff", "*"), deny("User:b", "jobs")], false, false),
            (vec![allow("User:*", "*"), deny("User:b", "*")], false, true),
            (vec![allow("User:b", "jobs")], true, false),
            (vec![allow("User:a", "dead")], true, true),
        ] {
            let state = SecurityState {
                acl_mode: AclMode::Enforce,
                acls: Arc::new(acls.clone().into()),
                ..SecurityState::default()
            };
            let writers = Writers::new(&state, "dead", allow_if_no_acl, |name| name == "User:root");
            assert_eq!(writers.all_may(Operation::Write, "jobs"), expected, "{acls:?}");
        }
    }
}
