//! Decides which ACLs the source still controls. Does no I/O.
//!
//! After a promotion, a team cleans up its old cluster or locks itself out of it, while the link runs on for other teams.
//! Nothing ties a group or a transactional id to a topic, so their ACLs move with the principal that uses a promoted topic.
//! A moved application may also read copies, so it keeps those allowances once the source has revoked its promoted topics.

use cairn_client::{Acl, Operation, Pattern, PatternType, Permission, ResourceType};
use cairn_link_state::{Phase, State, is_fence_acl, is_one_user};
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct Authority<'a> {
    state: &'a State,
    linked: &'a BTreeMap<String, bool>,
    /// The topics that any link has promoted.
    promoted: BTreeSet<&'a str>,
    /// This link's other topics.
    copied: BTreeSet<&'a str>,
    /// The principals that the target allows something on a promoted topic.
    moved: BTreeSet<&'a str>,
    /// Whether one of them is everyone or a group, so that any user may have moved.
    has_unknown_users: bool,
    /// The users that the source once allowed something on a promoted topic, and no longer does.
    departed: BTreeSet<&'a str>,
    /// Whether the link has topics, and all of them are promoted.
    is_finished: bool,
}

fn covers_any(pattern: &Pattern, topics: &BTreeSet<&str>) -> bool {
    let is_wildcard = pattern.pattern_type == PatternType::Literal && pattern.name == "*";
    let first = if is_wildcard { "" } else { pattern.name.as_str() };
    pattern.resource_type == ResourceType::Topic
        && topics.range(first..).next().is_some_and(|topic| pattern.covers(topic))
}

/// Returns the principals that `acls` allow something on one of `topics`.
fn allowed_principals<'a>(acls: impl Iterator<Item = &'a Acl>, topics: &BTreeSet<&str>) -> BTreeSet<&'a str> {
    let uses = acls.filter(|acl| acl.permission == Permission::Allow && covers_any(&acl.pattern, topics));
    uses.map(|acl| acl.principal.as_str()).collect()
}

impl<'a> Authority<'a> {
    /// `linked` has the topics of all links, and whether each is promoted.
    pub(super) fn new(
        state: &'a State,
        linked: &'a BTreeMap<String, bool>,
        source: &BTreeSet<Acl>,
        target: &'a BTreeSet<Acl>,
    ) -> Self {
        let mut promoted: BTreeSet<&str> =
            linked.iter().filter(|(_, is_promoted)| **is_promoted).map(|(topic, _)| topic.as_str()).collect();
        let mut copied = BTreeSet::new();
        for binding in state.bindings() {
            let topic = binding.topic.as_str();
            let phase = state.cutover(&binding.copy_id).map(|cutover| cutover.phase);
            if matches!(phase, Some(Phase::Promoted | Phase::Reverting)) {
                promoted.insert(topic);
            } else if !promoted.contains(topic) {
                copied.insert(topic);
            }
        }
        let moved = allowed_principals(target.iter(), &promoted);
        let remaining = allowed_principals(source.iter(), &promoted);
        let mut departed = allowed_principals(state.acls(), &promoted);
        departed.retain(|user| is_one_user(user) && moved.contains(*user) && !remaining.contains(*user));
        let has_unknown_users = !moved.iter().copied().all(is_one_user);
        let is_finished = copied.is_empty() && state.bindings().next().is_some();
        Self { state, linked, promoted, copied, moved, has_unknown_users, departed, is_finished }
    }

    /// Whether an ACL of the source belongs to a fence. The link cannot read another link's state, so it recognizes the fence
    /// of a topic that it does not copy by its form.
    pub(super) fn is_fence(&self, acl: &Acl, source: &BTreeSet<Acl>) -> bool {
        let topic = &acl.pattern.name;
        if !is_fence_acl(acl, topic) {
            return false;
        }
        if let Some(binding) = self.state.binding(topic) {
            return self.state.cutover(&binding.copy_id).is_some_and(|cutover| cutover.fence.contains(acl));
        }
        // A fence allows reads before it denies writes, so the source may not have the denial yet.
        self.linked.contains_key(topic)
            || source.contains(&Acl::deny(&acl.principal, Operation::Write, acl.pattern.clone()))
    }

    /// A principal that has moved can still gain access, which it may need for the topics that move later.
    pub(super) fn may_add(&self, acl: &Acl) -> bool {
        if acl.permission == Permission::Allow { !self.is_promoted(acl) } else { self.may_remove(acl) }
    }

    pub(super) fn may_remove(&self, acl: &Acl) -> bool {
        let is_cleanup =
            acl.permission == Permission::Allow && self.departed.contains(acl.principal.as_str());
        !is_cleanup
            && !self.is_promoted(acl)
            && (covers_any(&acl.pattern, &self.copied) || !self.may_have_moved(&acl.principal))
    }

    fn is_promoted(&self, acl: &Acl) -> bool {
        self.is_finished || covers_any(&acl.pattern, &self.promoted)
    }

    fn may_have_moved(&self, principal: &str) -> bool {
        if is_one_user(principal) {
            self.has_unknown_users || self.moved.contains(principal)
        } else {
            !self.moved.is_empty()
        }
    }
}
