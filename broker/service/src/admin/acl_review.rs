//! Finds mistakes in new ACLs. Pure.
//!
//! The proposing broker applies these rules. They cannot be part of `Acl::check`, which also runs when a broker replays the ACLs
//! that an earlier release accepted.

use cairn_access::{Acl, Operation, Pattern, PatternType, ResourceType};
use cairn_metadata::{SecurityState, TOPIC_NAME_LENGTH_MAX};
use std::collections::BTreeSet;

/// Bounds the response to a request with many ACLs.
const NOTES_MAX: usize = 10;
const PREFIX_ADVICE: &str = "* is a wildcard only as a whole literal name; for a prefix, leave out the * and use --prefixed (the pattern type prefixed)";

/// Checks that an ACL can be stored, and that a resource can have its name.
pub fn check_new_acl(acl: &Acl) -> Result<(), String> {
    acl.check()?;
    let Pattern { resource_type, name, .. } = &acl.pattern;
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if *resource_type != ResourceType::Topic {
        Ok(())
    } else if has_misplaced_star(&acl.pattern) {
        Err(format!("no topic can match {name:?}: {PREFIX_ADVICE}"))
    } else if name == "*" || (name.len() <= TOPIC_NAME_LENGTH_MAX && name.bytes().all(is_legal)) {
        Ok(())
    } else {
        Err(format!(
            "no topic can match {name:?}: a topic name has at most {TOPIC_NAME_LENGTH_MAX} ASCII letters, digits, '.', '_' and '-'; \
             an ACL names one topic, or with --prefixed one prefix"
        ))
    }
}

/// Describes what is valid in these ACLs but probably not intended.
pub(super) fn notes(acls: &[Acl], state: &SecurityState) -> Vec<String> {
    let mut notes = BTreeSet::new();
    for Acl { principal, pattern, operation, .. } in acls {
        let Pattern { resource_type, name, .. } = pattern;
        // A name with an equals sign is the subject of a certificate.
        let is_unknown = |user: &&str| {
            !(["*", "ANONYMOUS"].contains(user) || user.contains('=') || state.users.contains_key(*user))
        };
        if let Some(user) = principal.strip_prefix("User:").filter(is_unknown) {
            notes.insert(format!("there is no user {user:?}: the ACL applies only to a token or a future user with exactly that name"));
        }
        if has_misplaced_star(pattern) {
            notes.insert(format!(
                "{name:?} matches only a {resource_type} with a * in its name: {PREFIX_ADVICE}"
            ));
        }
        if !is_checked(*operation, *resource_type) {
            notes.insert(format!("no request needs the operation {operation} on a {resource_type}"));
        }
    }
    notes.into_iter().take(NOTES_MAX).collect()
}

fn has_misplaced_star(pattern: &Pattern) -> bool {
    pattern.name.contains('*') && (pattern.name != "*" || pattern.pattern_type == PatternType::Prefixed)
}

/// Whether any request needs this permission.
fn is_checked(operation: Operation, resource_type: ResourceType) -> bool {
    use ResourceType::{Cluster, Group, Topic, TransactionalId};
    let types: &[ResourceType] = match operation {
        Operation::All | Operation::Describe => &[Topic, Group, Cluster, TransactionalId],
        Operation::Delete | Operation::DescribeConfigs | Operation::AlterConfigs => &[Topic, Group, Cluster],
        Operation::Create | Operation::Alter => &[Topic, Cluster],
        Operation::Read => &[Topic, Group],
        Operation::Write => &[Topic, TransactionalId],
        Operation::IdempotentWrite => &[Cluster],
        _ => &[],
    };
    types.contains(&resource_type)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_that_no_topic_can_match_is_rejected() {
        let check = |pattern| check_new_acl(&Acl::deny("User:a", Operation::Read, pattern));
        for name in ["pay*", "pay.*", "a,b", "a ", &"a".repeat(250)] {
            assert!(check(Pattern::topic(name)).unwrap_err().contains("--prefixed"), "{name}");
        }
        assert!(check(Pattern::topic("*").prefixed()).is_err());
        for valid in [Pattern::topic("*"), Pattern::topic("__a.b-").prefixed(), Pattern::group("a *")] {
            assert_eq!(check(valid), Ok(()));
        }
    }

    #[test]
    fn each_probable_mistake_gets_one_note() {
        let count = |principal: &str, pattern| {
            notes(&vec![Acl::deny(principal, Operation::Read, pattern); 2], &SecurityState::default()).len()
        };
        for principal in ["User:*", "User:ANONYMOUS", "User:CN=app", "Group:staff"] {
            assert_eq!(count(principal, Pattern::group("*")), 0, "{principal}");
        }
        assert_eq!(count("User:typo", Pattern::group("pay*")), 2);
        assert_eq!(count("User:*", Pattern::cluster()), 1);
    }
}
