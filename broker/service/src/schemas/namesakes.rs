//! Decides which subjects of other contexts may stand in for one that a client has named without a context. Pure.
//!
//! Rights on a context alone allow a registration there, under any topic's name. Such a subject must not become that topic's
//! schema, unless the client's own ACLs name the context too.

use cairn_access::{Acl, AclMode, Operation, Permission, ResourceType};
use cairn_metadata::{SecurityState, Subject};
use cairn_proto::schemas::topic_of;
use std::collections::HashSet;

/// Returns the subjects that `caller` may get, the most trusted first.
pub(super) fn trusted<'a>(
    state: &SecurityState,
    caller: Subject<'_>,
    subjects: Vec<&'a str>,
) -> Vec<&'a str> {
    let is_callers = |acl: &Acl| acl.principal == caller.principal || caller.groups.contains(&acl.principal);
    if state.acl_mode != AclMode::Enforce {
        return subjects;
    }
    let rank = |subject: &str| {
        let own: Vec<&Acl> = grants(state, subject).filter(|acl| is_callers(acl)).collect();
        match (has_foreign_writer(state, subject), own.is_empty()) {
            (false, false) => Some(0),
            (true, false) if own.into_iter().any(is_write) => Some(1),
            (false, true) if grants(state, subject).any(is_write) => Some(2),
            // A team whose ACLs were removed before feature level 5 may have left this subject.
            (false, true) => Some(3),
            // Reading another team's context must not let that team override the topic's writers.
            (true, false) => Some(4),
            (true, true) => None,
        }
    };
    let mut ranked: Vec<_> =
        subjects.into_iter().filter_map(|subject| Some((rank(subject)?, subject))).collect();
    ranked.sort_by_key(|entry| entry.0);
    ranked.into_iter().map(|entry| entry.1).collect()
}

fn is_write(acl: &Acl) -> bool {
    matches!(acl.operation, Operation::Write | Operation::All)
}

/// Whether a principal that may not write the subject's topic may have registered its versions.
///
/// A principal whose ACLs were removed still counts, unless it could once write the topic. The order of the removals is ignored here,
/// because retiring a team's old user must not hide the team's schemas.
pub(super) fn has_foreign_writer(state: &SecurityState, subject: &str) -> bool {
    let topic = topic_of(subject);
    let is_foreign = |acl: &Acl| {
        let host = acl.host.split('/').next().and_then(|address| address.parse().ok());
        let writer = Subject { principal: &acl.principal, groups: &[], host };
        !state.super_users.contains(&acl.principal)
            && state.acls.decide(writer, Operation::Write, ResourceType::Topic, topic)
                != Some(Permission::Allow)
    };
    if grants(state, subject).any(|acl| is_write(acl) && is_foreign(acl)) {
        return true;
    }
    let removed = || {
        let acls = state.removed_acls.removals().flatten();
        acls.filter(|acl| acl.permission == Permission::Allow && is_write(acl))
    };
    let mut former = removed()
        .filter(|acl| names_context(acl) && acl.pattern.covers(subject) && is_foreign(acl))
        .peekable();
    if former.peek().is_none() {
        return false;
    }
    let topic_writers = removed().filter(|acl| acl.pattern.covers(topic)).map(|acl| &acl.principal);
    let topic_writers: HashSet<&String> = topic_writers.collect();
    former.any(|acl| !topic_writers.contains(&acl.principal))
}

fn names_context(acl: &Acl) -> bool {
    acl.pattern.name.starts_with(':')
}

/// The allowances that name a subject with its context.
fn grants<'a>(state: &'a SecurityState, subject: &'a str) -> impl Iterator<Item = &'a Acl> {
    let acls = state.acls.naming(ResourceType::Topic, subject);
    acls.filter(|acl| acl.permission == Permission::Allow && names_context(acl))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_access::{Pattern, PatternType};
    use std::sync::Arc;

    #[test]
    fn removing_its_acls_does_not_make_another_teams_subject_trusted() {
        let mut state = SecurityState { acl_mode: AclMode::Enforce, ..SecurityState::default() };
        for (user, prefix) in [("User:a", ":.a:"), ("User:b", "b."), ("User:b", ":.team:")] {
            state.removed_acls.push(vec![Acl::allow(
                user,
                Operation::All,
                Pattern::topic(prefix).prefixed(),
            )]);
        }
        let reader = Subject { principal: "User:reader", groups: &[], host: None };
        assert_eq!(trusted(&state, reader, vec![":.a:b.t-value", ":.team:b.t-value"]), [":.team:b.t-value"]);
    }

    #[test]
    fn context_of_another_team_stands_in_only_for_that_team() {
        let acls = [("User:a", ":.a:"), ("User:b", ":.team:"), ("User:b", "b.")].map(|(user, prefix)| {
            let mut pattern = Pattern::topic(prefix);
            pattern.pattern_type = PatternType::Prefixed;
            Acl::allow(user, Operation::All, pattern)
        });
        let acls = Arc::new(acls.to_vec().into());
        let state = SecurityState { acl_mode: AclMode::Enforce, acls, ..SecurityState::default() };
        let foreign = ":.a:b.t-value";
        let plain = ":.plain:b.t-value";
        let own = ":.team:b.t-value";
        let of = |principal| {
            trusted(&state, Subject { principal, groups: &[], host: None }, vec![foreign, plain, own])
        };
        assert_eq!(of("User:b"), [own, plain]);
        assert_eq!(of("User:reader"), [own, plain]);
        assert_eq!(of("User:a"), [foreign, own, plain]);
    }
}
