//! Decides whether everyone who may have written a topic also had another permission. Does no I/O.
//!
//! The brokers do not know the members of groups, so a result that depends on them is negative. Records outlive their writer's
//! permission, so an allowance still counts after it was removed, or overridden by a denial.

use super::Security;
use cairn_access::{Acl, AclMode, Operation, Permission, ResourceType};
use cairn_metadata::{Acls, SecurityState, Subject};

/// The clients that may have written one topic.
pub(crate) struct Writers<'a> {
    state: &'a SecurityState,
    topic: &'a str,
    allow_if_no_acl: bool,
    /// The current writers, and then those that each removal of ACLs has ended, the latest first.
    periods: Vec<Period<'a>>,
    /// The denials on any topic: the current ones, and then the removed ones, the latest first.
    denials: Vec<&'a Acl>,
}

/// The writers of one time.
struct Period<'a> {
    /// The ACLs that let them write.
    grants: Vec<&'a Acl>,
    /// The ACLs of that time or later. A writer gains nothing from a forgery if it had the permission itself afterwards.
    acls: Acls,
    /// How many of [`Writers::denials`] are in `acls`.
    denial_count: usize,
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
        let mut writers = Self { state, topic, allow_if_no_acl, periods: Vec::new(), denials: Vec::new() };
        let counts =
            |acl: &&Acl| acl.pattern.resource_type == ResourceType::Topic && !is_super_user(&acl.principal);
        let mut acls = Acls::clone(&state.acls);
        writers.add_period(&acls, state.acls.iter().filter(counts));
        for removal in state.removed_acls.removals().rev() {
            removal.iter().for_each(|acl| acls.insert(acl.clone()));
            writers.add_period(&acls, removal.iter().filter(counts));
        }
        writers
    }

    /// `added` are those of `acls` that no later period has.
    fn add_period(&mut self, acls: &Acls, added: impl Iterator<Item = &'a Acl>) {
        let mut grants = Vec::new();
        for acl in added {
            if acl.permission == Permission::Deny {
                self.denials.push(acl);
            } else if covers(acl, Operation::Write, self.topic) {
                grants.push(acl);
            }
        }
        if !grants.is_empty() {
            self.periods.push(Period { grants, acls: acls.clone(), denial_count: self.denials.len() });
        }
    }

    /// Whether each of them may do `operation`, which is `Read` or `Write`, on the topic `target`.
    pub(crate) fn all_may(&self, operation: Operation, target: &str) -> bool {
        let is_open = |name: &str| self.allow_if_no_acl && !self.state.acls.covers(ResourceType::Topic, name);
        if self.state.acl_mode != AclMode::Enforce || is_open(target) {
            return true;
        }
        !is_open(self.topic) && self.periods.iter().all(|period| self.period_may(period, operation, target))
    }

    fn period_may(&self, period: &Period<'_>, operation: Operation, target: &str) -> bool {
        let Period { grants, acls, denial_count } = period;
        let affects_a_writer = |denial: &&Acl| {
            covers(denial, operation, target)
                && grants.iter().any(|grant| may_share_a_client(grant, denial))
                && !covers(denial, Operation::Write, self.topic)
        };
        grants.iter().all(|grant| decide(acls, grant, operation, target) == Some(Permission::Allow))
            && !self.denials.iter().take(*denial_count).any(affects_a_writer)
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
fn decide(acls: &Acls, acl: &Acl, operation: Operation, topic: &str) -> Option<Permission> {
    let host = acl.host.split('/').next().and_then(|address| address.parse().ok());
    let client = Subject { principal: &acl.principal, groups: &[], host };
    acls.decide(client, operation, ResourceType::Topic, topic)
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_access::Pattern;
    use std::sync::Arc;

    fn allow(principal: &str, topic: &str) -> Acl {
        Acl::allow(principal, Operation::All, Pattern::topic(topic))
    }

    fn deny(principal: &str, topic: &str) -> Acl {
        Acl::deny(principal, Operation::Write, Pattern::topic(topic))
    }

    #[test]
    fn former_writer_counts_unless_it_had_the_permission_then_or_later() {
        let dead = || allow("User:a", "dead");
        let jobs = || allow("User:a", "jobs");
        for (acls, removals, expected) in [
            (vec![], vec![vec![dead()]], false),
            (vec![dead(), deny("User:a", "dead")], vec![], false),
            (vec![allow("User:*", "*"), deny("User:b", "jobs"), deny("User:b", "dead")], vec![], false),
            (vec![], vec![vec![dead(), jobs()]], true),
            (vec![], vec![vec![dead()], vec![jobs()]], true),
            (vec![], vec![vec![jobs()], vec![dead()]], false),
            (vec![jobs()], vec![vec![dead()]], true),
            (vec![], vec![vec![allow("Group:staff", "*"), deny("User:b", "jobs")]], false),
            (vec![allow("Group:staff", "*")], vec![vec![deny("User:b", "jobs")]], true),
        ] {
            let mut state = SecurityState {
                acl_mode: AclMode::Enforce,
                acls: Arc::new(acls.into()),
                ..SecurityState::default()
            };
            removals.into_iter().for_each(|removal| state.removed_acls.push(removal));
            let writers = Writers::new(&state, "dead", false, |_| false);
            assert_eq!(writers.all_may(Operation::Write, "jobs"), expected, "{state:?}");
        }
    }

    #[test]
    fn one_possible_writer_without_the_permission_decides() {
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
