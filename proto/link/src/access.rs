//! The ACLs that a fence can consist of, and the ACLs that let a lesser user write a state topic.

use cairn_access::{Acl, Operation, Pattern, Permission, ResourceType};
use std::collections::BTreeSet;

const EVERYONE: &str = "User:*";

/// Whether a promotion can add this ACL for `topic`.
#[must_use]
pub fn is_fence_acl(acl: &Acl, topic: &str) -> bool {
    let has_effect = matches!(
        (acl.permission, acl.operation),
        (Permission::Deny, Operation::Write)
            | (Permission::Allow, Operation::Read | Operation::DescribeConfigs)
    );
    has_effect
        && topic != "*"
        && *acl == Acl::new(acl.permission, EVERYONE, acl.operation, Pattern::topic(topic))
}

/// Returns the ACLs that let a principal write `topic` although it may not change ACLs.
#[must_use]
pub fn unprivileged_writers<'a>(acls: &'a BTreeSet<Acl>, topic: &str) -> Vec<&'a Acl> {
    let select = |permission, operation, kind, name: &str| -> Vec<&'a Acl> {
        let on_resource =
            acls.iter().filter(|acl| acl.pattern.resource_type == kind && acl.pattern.covers(name));
        on_resource
            .filter(|acl| {
                acl.permission == permission && [operation, Operation::All].contains(&acl.operation)
            })
            .collect()
    };
    let administrators =
        select(Permission::Allow, Operation::Alter, ResourceType::Cluster, Pattern::CLUSTER_NAME);
    let demoted = select(Permission::Deny, Operation::Alter, ResourceType::Cluster, Pattern::CLUSTER_NAME);
    let denied = select(Permission::Deny, Operation::Write, ResourceType::Topic, topic);
    let mut writers = select(Permission::Allow, Operation::Write, ResourceType::Topic, topic);
    writers.retain(|writer| {
        let is_administrator = administrators.iter().any(|acl| includes_clients(acl, writer))
            && !demoted.iter().any(|acl| may_share_clients(&acl.principal, &writer.principal));
        !is_administrator && !denied.iter().any(|acl| includes_clients(acl, writer))
    });
    writers
}

/// Whether `wide` applies to every client that `narrow` applies to.
fn includes_clients(wide: &Acl, narrow: &Acl) -> bool {
    (wide.principal == EVERYONE || wide.principal == narrow.principal)
        && (wide.host == "*" || wide.host == narrow.host)
}

fn may_share_clients(first: &str, second: &str) -> bool {
    first == second || !is_one_user(first) || !is_one_user(second)
}

/// Whether an ACL's principal is one user, and not everyone or a group.
#[must_use]
pub fn is_one_user(principal: &str) -> bool {
    principal != EVERYONE && !principal.starts_with("Group:")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writer_is_unprivileged_unless_it_may_change_acls_or_is_denied() {
        let write = Acl::allow("User:a", Operation::All, Pattern::topic("*"));
        let alter = |principal: &str| Acl::allow(principal, Operation::Alter, Pattern::cluster());
        let denial = Acl::deny("User:a", Operation::Write, Pattern::topic("cairn-").prefixed());
        for (others, count) in [
            (vec![alter("User:b")], 1),
            (vec![alter("User:a")], 0),
            (vec![alter("User:a").host("10.0.0.1")], 1),
            (vec![alter(EVERYONE), Acl::deny("Group:g", Operation::All, Pattern::cluster())], 1),
            (vec![denial], 0),
        ] {
            let acls = others.into_iter().chain([write.clone()]).collect();
            assert_eq!(unprivileged_writers(&acls, "cairn-link-old").len(), count, "{acls:?}");
        }
    }
}
