//! Decides whether the link's user may write a topic of the source once its fence is lifted. Does no I/O.
//!
//! The fence denies `Write` to everyone, so for a fenced topic the decision evaluates the other ACLs. No source reveals the user's
//! principal, so it considers each one whose ACLs explain what the user has already done: it reads the topic, and may change ACLs.
//! Access is denied only if none of them may write.

use cairn_client::{Acl, Operation, Pattern, Permission, ResourceType};
use cairn_link_state::is_one_user;
use std::collections::BTreeSet;

const EVERYONE: &str = "User:*";
/// Stands for the users that no ACL names.
const OTHER_USER: &str = "";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    Allowed,
    Denied,
    /// It depends on the user's address, groups or principal, or on the brokers' settings.
    Unknown,
}

/// Decides whether the user may write `topic` once its fence is lifted. `reported` is what the source reports with the fence, and `login`
/// is the user's likely principal.
pub(super) fn write_access(
    reported: Option<bool>,
    topic: &str,
    acls: &BTreeSet<Acl>,
    fence: &[Acl],
    login: Option<&str>,
) -> Access {
    let is_fenced = fence.iter().any(|acl| acl.permission == Permission::Deny && acls.contains(acl));
    match reported {
        // A fence does not apply to a superuser.
        Some(true) => return Access::Allowed,
        Some(false) if !is_fenced => return Access::Denied,
        Some(false) => {}
        None => return Access::Unknown,
    }
    let on_cluster = covering(acls, ResourceType::Cluster, Pattern::CLUSTER_NAME);
    let on_topic = covering(acls, ResourceType::Topic, topic);
    let could_be_user = |user: &&str| {
        evaluate(&on_cluster, user, Operation::Alter) != Access::Denied
            && evaluate(&on_topic, user, Operation::Read) != Access::Denied
    };
    let named = on_cluster.iter().chain(&on_topic).map(|acl| acl.principal.as_str());
    let mut users: BTreeSet<&str> = named.filter(|user| is_one_user(user)).collect();
    match login.filter(|login| users.contains(login)).filter(could_be_user) {
        Some(login) => users = BTreeSet::from([login]),
        // The ACLs do not explain this user, so those of others say nothing about it.
        None if login.is_some_and(|login| !could_be_user(&login)) => return Access::Unknown,
        None => users = users.into_iter().chain([OTHER_USER]).filter(could_be_user).collect(),
    }
    let unfenced: Vec<&Acl> = on_topic.iter().copied().filter(|acl| !fence.contains(acl)).collect();
    let results = users.into_iter().map(|user| evaluate(&unfenced, user, Operation::Write));
    // If the ACLs explain no user, the permissions come from elsewhere, such as role bindings.
    results
        .reduce(|first, second| if first == second { first } else { Access::Unknown })
        .unwrap_or(Access::Unknown)
}

pub(super) fn covering<'a>(acls: &'a BTreeSet<Acl>, kind: ResourceType, name: &str) -> Vec<&'a Acl> {
    acls.iter().filter(|acl| acl.pattern.resource_type == kind && acl.pattern.covers(name)).collect()
}

/// Evaluates the ACLs that cover one resource.
pub(super) fn evaluate(acls: &[&Acl], user: &str, operation: Operation) -> Access {
    let may_apply = |acl: &Acl| {
        [operation, Operation::All].contains(&acl.operation)
            && (acl.principal == user || !is_one_user(&acl.principal))
    };
    let applies =
        |acl: &Acl| may_apply(acl) && acl.host == "*" && [user, EVERYONE].contains(&acl.principal.as_str());
    let with = |permission| acls.iter().copied().filter(move |acl| acl.permission == permission);
    if acls.is_empty() {
        // The brokers' `allow.everyone.if.no.acl.found` decides.
        Access::Unknown
    } else if with(Permission::Deny).any(applies) || !with(Permission::Allow).any(may_apply) {
        Access::Denied
    } else if with(Permission::Allow).any(applies) && !with(Permission::Deny).any(may_apply) {
        Access::Allowed
    } else {
        Access::Unknown
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Access::{Allowed, Denied, Unknown},
        *,
    };

    const LINK: &str = "User:link";

    fn allow(user: &str, operation: Operation) -> Acl {
        Acl::allow(user, operation, Pattern::topic("ord").prefixed())
    }

    fn alter(user: &str) -> Acl {
        Acl::allow(user, Operation::Alter, Pattern::cluster())
    }

    fn fence() -> Acl {
        Acl::deny(EVERYONE, Operation::Write, Pattern::topic("orders"))
    }

    /// Returns the results with a known and with an unknown login.
    fn fenced(acls: Vec<Acl>) -> [Access; 2] {
        let acls = acls.into_iter().chain([fence(), allow("User:shop", Operation::All)]).collect();
        [Some(LINK), None].map(|login| write_access(Some(false), "orders", &acls, &[fence()], login))
    }

    #[test]
    fn report_decides_unless_the_fence_hides_it() {
        let decide = |reported| write_access(reported, "orders", &BTreeSet::new(), &[fence()], None);
        assert_eq!([Some(true), Some(false), None].map(decide), [Allowed, Denied, Unknown]);
    }

    #[test]
    fn acls_other_than_the_fence_decide_for_each_possible_user() {
        let write = allow(LINK, Operation::Write);
        for (added, expected) in [
            (vec![], [Denied, Denied]),
            (vec![write.clone()], [Allowed, Allowed]),
            (vec![allow(EVERYONE, Operation::All)], [Allowed, Allowed]),
            (vec![write.clone(), Acl::deny(LINK, Operation::Write, Pattern::topic("*"))], [Denied, Denied]),
            (vec![write.host("10.0.0.1")], [Unknown, Unknown]),
            (vec![allow("Group:movers", Operation::Write)], [Unknown, Unknown]),
            (vec![alter("User:shop")], [Denied, Unknown]),
        ] {
            let acls = [added, vec![alter(LINK), allow(LINK, Operation::Read)]].concat();
            assert_eq!(fenced(acls.clone()), expected, "{acls:?}");
        }
    }

    #[test]
    fn permissions_from_outside_the_acls_are_no_denial() {
        assert_eq!(fenced(vec![alter(LINK)]), [Unknown, Unknown], "a role lets the user read");
        assert_eq!(fenced(vec![alter("User:old"), allow("User:old", Operation::Read)])[0], Unknown);
        let fence = [Acl::allow(EVERYONE, Operation::Read, Pattern::topic("orders")), fence()];
        let acls = fence.iter().cloned().collect();
        assert_eq!(write_access(Some(false), "orders", &acls, &fence, Some(LINK)), Unknown);
    }
}
