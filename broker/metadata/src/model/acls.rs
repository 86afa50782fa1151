//! The cluster's ACLs, indexed so that a decision visits only those of the caller that cover the resource. Pure.

mod selection;

use cairn_access::{Acl, Operation, Pattern, PatternType, Permission, ResourceType};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, net::IpAddr};

/// The principal of ACLs that apply to every client.
const EVERY_USER: &str = "User:*";
/// Starts each entry of [`Subject::groups`] that brings only denials. It sorts before `Group:` and `User:`.
const DENIALS_ONLY: char = '!';

/// One principal's ACLs, by the name in their pattern.
type ByName = OrdMap<String, OrdSet<Acl>>;

/// A set of ACLs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Acl>", into = "Vec<Acl>")]
pub struct Acls {
    by_principal: OrdMap<String, ByName>,
    /// The number of ACLs with each pattern, by the pattern's name.
    patterns: OrdMap<String, BTreeMap<Pattern, usize>>,
    count: usize,
}

/// The client that an ACL is matched against.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    /// `User:NAME`.
    pub principal: &'a str,
    /// `Group:NAME` for each group in the client's token, and the entries of [`Subject::other_name`] and
    /// [`Subject::OMITTED_GROUPS`], in ascending order.
    pub groups: &'a [String],
    /// The client's address.
    pub host: Option<IpAddr>,
}

impl<'a> Subject<'a> {
    /// The entry in `groups` of a client whose token omits its groups. Every group's denials apply to it.
    pub const OMITTED_GROUPS: &'static str = "!groups";

    /// Returns the entry in `groups` for another name of the user. That name's denials apply, but not its allowances.
    pub fn other_name(name: &str) -> String {
        format!("{DENIALS_ONLY}User:{name}")
    }

    /// `User:NAME` for each other name of the user.
    pub fn other_principals(self) -> impl Iterator<Item = &'a str> {
        let entries = self.split_groups().0.iter().filter_map(|entry| entry.strip_prefix(DENIALS_ONLY));
        entries.filter(|principal| principal.starts_with("User:"))
    }

    /// Whether the client's token omits its groups.
    pub fn omits_groups(self) -> bool {
        self.split_groups().0.iter().any(|entry| entry == Self::OMITTED_GROUPS)
    }

    /// Returns the entries that bring only denials, and the others.
    fn split_groups(self) -> (&'a [String], &'a [String]) {
        self.groups.split_at(self.groups.partition_point(|entry| entry.starts_with(DENIALS_ONLY)))
    }
}

impl Acls {
    /// Every ACL, ordered by principal.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.by_principal.values().flat_map(|names| names.values().flatten())
    }

    /// The number of ACLs.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Whether the set has this ACL.
    pub(crate) fn contains(&self, acl: &Acl) -> bool {
        let acls = self.by_principal.get(&acl.principal).and_then(|names| names.get(&acl.pattern.name));
        acls.is_some_and(|acls| acls.contains(acl))
    }

    /// Adds an ACL, unless the set has it.
    pub fn insert(&mut self, acl: Acl) {
        let names = self.by_principal.entry(acl.principal.clone()).or_default();
        let pattern = acl.pattern.clone();
        if names.entry(pattern.name.clone()).or_default().insert(acl).is_none() {
            self.count += 1;
            *self.patterns.entry(pattern.name.clone()).or_default().entry(pattern).or_default() += 1;
        }
    }

    pub(crate) fn remove(&mut self, acl: &Acl) {
        let Some(names) = self.by_principal.get_mut(&acl.principal) else { return };
        let Some(acls) = names.get_mut(&acl.pattern.name) else { return };
        if acls.remove(acl).is_none() {
            return;
        }
        self.count -= 1;
        let mut counts = self.patterns.remove(&acl.pattern.name).unwrap_or_default();
        if let Some(count) = counts.remove(&acl.pattern).filter(|count| *count > 1) {
            counts.insert(acl.pattern.clone(), count - 1);
        }
        if !counts.is_empty() {
            self.patterns.insert(acl.pattern.name.clone(), counts);
        }
        if acls.is_empty() {
            names.remove(&acl.pattern.name);
        }
        if names.is_empty() {
            self.by_principal.remove(&acl.principal);
        }
    }

    /// Returns `Deny` if any ACL denies the operation, else `Allow` if any allows it, else `None`.
    pub fn decide(
        &self,
        subject: Subject<'_>,
        operation: Operation,
        resource_type: ResourceType,
        name: &str,
    ) -> Option<Permission> {
        let applies = |acl: &&Acl| {
            acl.pattern.resource_type == resource_type
                && acl.pattern.covers(name)
                && acl.applies_to(operation, subject.host)
        };
        // `Deny` sorts first.
        let decide = |names: &ByName| {
            let candidates = prefixes(names, name).chain(names.get("*")).flatten();
            candidates.filter(applies).map(|acl| acl.permission).min()
        };
        let others = self.of_possible_principals(subject).filter_map(decide);
        let denials = others.filter(|permission| *permission == Permission::Deny);
        self.of(subject).filter_map(decide).chain(denials).min()
    }

    /// Whether any ACL covers the resource, whatever its principal, host and operation.
    pub fn covers(&self, resource_type: ResourceType, name: &str) -> bool {
        let mut patterns =
            prefixes(&self.patterns, name).chain(self.patterns.get("*")).flat_map(BTreeMap::keys);
        patterns.any(|pattern| pattern.resource_type == resource_type && pattern.covers(name))
    }

    /// Returns the ACLs of all principals that cover a resource by its name or a prefix, and not by `*`.
    pub fn naming<'a>(&'a self, resource_type: ResourceType, name: &'a str) -> impl Iterator<Item = &'a Acl> {
        let acls = self.by_principal.values().flat_map(move |names| prefixes(names, name).flatten());
        acls.filter(move |acl| acl.pattern.resource_type == resource_type && acl.pattern.covers(name))
    }

    /// Whether the subject may write to at least one topic, existing or not.
    pub fn allows_writing_any_topic(&self, subject: Subject<'_>) -> bool {
        self.allows_some(subject, Operation::Write, ResourceType::Topic, "")
    }

    /// Whether the subject may do `operation` on at least one resource, existing or not, whose name starts with `prefix`.
    pub fn allows_some(
        &self,
        subject: Subject<'_>,
        operation: Operation,
        resource_type: ResourceType,
        prefix: &str,
    ) -> bool {
        let mut acls = self.of(subject).flat_map(|names| names.values().flatten());
        acls.any(|Acl { pattern, permission, .. }| {
            // A literal denial of a prefix itself leaves the longer names, which no topic name with a space is among.
            let name = match pattern.pattern_type {
                _ if pattern.covers(prefix) => format!("{prefix} "),
                PatternType::Prefixed => format!("{} ", pattern.name),
                _ => pattern.name.clone(),
            };
            *permission == Permission::Allow
                && name.starts_with(prefix)
                && self.decide(subject, operation, resource_type, name.as_str()) == Some(Permission::Allow)
        })
    }

    fn of<'a>(&'a self, subject: Subject<'a>) -> impl Iterator<Item = &'a ByName> {
        let users = [subject.principal, EVERY_USER].into_iter();
        let groups = self.of_groups(subject.split_groups().1);
        users.filter_map(|principal| self.by_principal.get(principal)).chain(groups)
    }

    /// The ACLs of the user's other names, and those of all groups if its token omits them.
    fn of_possible_principals<'a>(&'a self, subject: Subject<'a>) -> impl Iterator<Item = &'a ByName> {
        let groups = subject.omits_groups().then(|| {
            let from_groups =
                self.by_principal.iter().skip_while(|(principal, _)| principal.as_str() < "Group:");
            from_groups.take_while(|(principal, _)| principal.starts_with("Group:")).map(|(_, names)| names)
        });
        let users = subject.other_principals().filter_map(|principal| self.by_principal.get(principal));
        users.chain(groups.into_iter().flatten())
    }

    /// A token may list a thousand groups, of which ACLs name a few. Each lookup skips all groups before the next named one.
    fn of_groups<'a>(&'a self, mut groups: &'a [String]) -> impl Iterator<Item = &'a ByName> {
        std::iter::from_fn(move || {
            loop {
                let (principal, names) = self.by_principal.get_next(groups.first()?)?;
                let (passed, rest) = groups.split_at(groups.partition_point(|group| group <= principal));
                groups = rest;
                if passed.last() == Some(principal) {
                    return Some(names);
                }
            }
        })
    }
}

/// Visits the entries whose key is a prefix of `name`, longest first. Each lookup either finds one or skips all lengths at which
/// there is none.
fn prefixes<'a, T>(names: &'a OrdMap<String, T>, name: &'a str) -> impl Iterator<Item = &'a T> {
    let mut rest = name;
    std::iter::from_fn(move || {
        while !rest.is_empty() {
            let (key, acls) = names.get_prev(rest)?;
            let common = key.bytes().zip(rest.bytes()).take_while(|(left, right)| left == right).count();
            let is_prefix = common == key.len();
            rest = rest.get(..rest.floor_char_boundary(common.saturating_sub(usize::from(is_prefix))))?;
            if is_prefix {
                return Some(acls);
            }
        }
        None
    })
}

impl From<Vec<Acl>> for Acls {
    fn from(acls: Vec<Acl>) -> Self {
        let mut set = Self::default();
        acls.into_iter().for_each(|acl| set.insert(acl));
        set
    }
}

impl From<Acls> for Vec<Acl> {
    fn from(acls: Acls) -> Self {
        acls.iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{prelude::*, sample::select};

    const ALICE: Subject<'_> = Subject { principal: "User:alice", groups: &[], host: None };

    fn any_acl() -> impl Strategy<Value = Acl> {
        let kinds = select(vec![ResourceType::Topic, ResourceType::Group]);
        let pattern = (kinds, "[aéè*]{1,3}", select(PatternType::ALL))
            .prop_map(|(kind, name, how)| Pattern::new(kind, name, how));
        let operations =
            select(vec![Operation::All, Operation::Read, Operation::Describe, Operation::Create]);
        (select(Permission::ALL), select(vec!["User:alice", "User:al", EVERY_USER]), operations, pattern)
            .prop_map(|(permission, principal, operation, pattern)| {
                Acl::new(permission, principal, operation, pattern)
            })
    }

    proptest! {
        #[test]
        fn acls_of_exactly_the_subjects_groups_apply(
            named in prop::collection::btree_map("Group:[a-c]{1,2}", select(Permission::ALL), 0..6),
            groups in prop::collection::btree_set("Group:[a-c]{1,2}", 0..6),
        ) {
            let acls = named.iter().map(|(group, permission)| Acl::new(*permission, group, Operation::Read, Pattern::topic("t")));
            let expected = groups.iter().filter_map(|group| named.get(group)).min().copied();
            let subject = Subject { groups: &Vec::from_iter(groups), ..ALICE };
            let decision = Acls::from(Vec::from_iter(acls)).decide(subject, Operation::Read, ResourceType::Topic, "t");
            prop_assert_eq!(decision, expected);
        }

        #[test]
        fn index_decides_like_a_scan(acls in prop::collection::vec(any_acl(), 0..40), name in "[aéè*]{0,4}") {
            let mut set = Acls::from(acls.clone());
            let (removed, kept) = acls.split_at(acls.len() / 3);
            removed.iter().for_each(|acl| set.remove(acl));
            let kept: Vec<Acl> = kept.iter().filter(|acl| !removed.contains(acl)).cloned().collect();
            let matching: Vec<Permission> = kept
                .iter()
                .filter(|acl| acl.principal != "User:al" && acl.pattern.resource_type == ResourceType::Topic)
                .filter(|acl| acl.pattern.covers(&name) && acl.applies_to(Operation::Describe, None))
                .map(|acl| acl.permission)
                .collect();
            let expected = [Permission::Deny, Permission::Allow].into_iter().find(|found| matching.contains(found));
            prop_assert_eq!(set.decide(ALICE, Operation::Describe, ResourceType::Topic, &name), expected);
            let covers = |acl: &Acl| acl.pattern.resource_type == ResourceType::Topic && acl.pattern.covers(&name);
            prop_assert_eq!(set.covers(ResourceType::Topic, &name), kept.iter().any(covers));
            prop_assert_eq!(set, Acls::from(kept));
        }
    }

    #[test]
    fn other_names_and_omitted_groups_bring_denials_but_no_allowances() {
        let other_name = Subject::other_name("kim");
        for (entry, principal, is_denied) in [
            (other_name.as_str(), "User:kim", true),
            (other_name.as_str(), "Group:guests", false),
            (other_name.as_str(), other_name.as_str(), false),
            (Subject::OMITTED_GROUPS, "Group:guests", true),
            (Subject::OMITTED_GROUPS, "Bot:kim", false),
            (Subject::OMITTED_GROUPS, "User:kim", false),
        ] {
            let groups = [entry.to_owned(), "Group:staff".to_owned()];
            let acls = Acls::from(vec![
                Acl::allow("Group:staff", Operation::Read, Pattern::topic("t")),
                Acl::deny(principal, Operation::Read, Pattern::topic("t")),
                Acl::allow(principal, Operation::Write, Pattern::topic("t")),
            ]);
            let decide = |operation| {
                acls.decide(Subject { groups: &groups, ..ALICE }, operation, ResourceType::Topic, "t")
            };
            let expected = if is_denied { Permission::Deny } else { Permission::Allow };
            assert_eq!(decide(Operation::Read), Some(expected), "{entry} and {principal}");
            assert_eq!(decide(Operation::Write), None, "{entry} and {principal}");
        }
    }

    #[test]
    fn writing_any_topic_needs_an_allowance_that_no_denial_covers() {
        let with = |denied: Pattern| {
            let allowed = Acl::allow("User:alice", Operation::Write, Pattern::topic("logs").prefixed());
            Acls::from(vec![allowed, Acl::deny(EVERY_USER, Operation::All, denied)])
                .allows_writing_any_topic(ALICE)
        };
        assert!(with(Pattern::topic("logs")) && with(Pattern::topic("logs-a").prefixed()));
        assert!(!with(Pattern::topic("lo").prefixed()) && !with(Pattern::topic("*")));
    }

    #[test]
    fn some_resource_with_a_prefix_needs_an_allowance_that_overlaps_it() {
        let with = |allowed: Pattern| {
            let acls = Acls::from(vec![Acl::allow("User:alice", Operation::Read, allowed)]);
            acls.allows_some(ALICE, Operation::Describe, ResourceType::Topic, "logs-")
        };
        assert!(with(Pattern::topic("*")) && with(Pattern::topic("logs-a")));
        assert!(with(Pattern::topic("lo").prefixed()) && with(Pattern::topic("logs-a").prefixed()));
        assert!(!with(Pattern::topic("logs")) && !with(Pattern::topic("orders").prefixed()));
        assert!(!with(Pattern::new(ResourceType::Group, "logs-a", PatternType::Literal)));
    }
}
