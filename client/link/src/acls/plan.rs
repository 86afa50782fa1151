//! Decides which ACLs a refresh adds and removes. Does no I/O.
//!
//! The state lists the ACLs that the link has added, and the allowances that both clusters have had. The link removes only the
//! former, and never adds the latter again: an administrator has revoked those that the target lacks. A missing denial is
//! always added, so no record can suppress one.
//!
//! Any writer of the state topic can list an ACL as added. The link therefore removes an ACL only if this process has seen it
//! on the source, or if all writers could delete it themselves. Otherwise the link drops the entry, so that a made-up one does
//! not take effect once its writer has lost its access.

use super::authority::Authority;
use cairn_client::{Acl, Permission};
use cairn_link_state::{Change, Entry, LINK_SCOPE, SHARED_SCOPE, State, unprivileged_writers};
use std::collections::{BTreeMap, BTreeSet};

/// Every heartbeat repeats the differences, so it names only this many.
const DIFFERENCES_NAMED: usize = 20;

const REVOKED: &str = "it was deleted on the target";
const NOT_ADDED: &str = "only the source has it, and it would affect promoted topics or their users";
const NOT_REMOVED: &str = "the source has deleted it, but it affects promoted topics or their users";
const UNCONFIRMED: &str = "the source lacks it, and the link cannot confirm that it came from there";

/// What a refresh has read.
#[derive(Debug, Default)]
pub(super) struct Clusters {
    pub(super) source: BTreeSet<Acl>,
    pub(super) target: BTreeSet<Acl>,
    /// The target's topics of all links, and whether each is promoted.
    pub(super) linked: BTreeMap<String, bool>,
    pub(super) state_topic: String,
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// To be stored before the ACLs change.
    pub(super) before: Vec<Change>,
    /// Denials come first, so that no intermediate state allows more than the source.
    pub(super) add: Vec<Acl>,
    /// Denials come last.
    pub(super) remove: Vec<Acl>,
    /// To be stored once the ACLs have changed.
    pub(super) after: Vec<Change>,
    /// The ACLs in which the clusters have begun to differ, each with the reason.
    pub(super) differences: Vec<(Acl, &'static str)>,
    /// The ACLs that stay only because the link does not trust its state.
    pub(super) unconfirmed: Vec<Acl>,
}

/// What this process knows from its earlier refreshes.
#[derive(Debug, Default)]
pub(crate) struct Planner {
    /// The ACLs that the source has had, and that either cluster still has.
    seen: BTreeSet<Acl>,
    /// The target's ACLs whose entries were dropped.
    unconfirmed: BTreeSet<Acl>,
    differences: BTreeMap<Acl, &'static str>,
}

fn entry(acl: &Acl) -> Entry {
    Entry::Acl(acl.clone())
}

impl Planner {
    pub(super) fn plan(&mut self, state: &State, clusters: &Clusters) -> Plan {
        let Clusters { source, target, linked, .. } = clusters;
        self.seen.retain(|acl| target.contains(acl));
        self.seen.extend(source.iter().cloned());
        self.unconfirmed.retain(|acl| target.contains(acl) && !source.contains(acl));

        let authority = Authority::new(state, linked, source, target);
        let mut plan = Plan::default();
        plan_additions(state, clusters, &authority, &mut plan);
        self.plan_removals(state, clusters, &authority, &mut plan);
        plan.before.retain(|change| !state.has(change));
        plan.after.retain(|change| !state.has(change));
        plan.add.sort_by_key(|acl| acl.permission != Permission::Deny);
        plan.remove.sort_by_key(|acl| acl.permission == Permission::Deny);

        let reported = std::mem::replace(&mut self.differences, plan.differences.iter().cloned().collect());
        plan.differences.retain(|(acl, reason)| reported.get(acl) != Some(reason));
        plan
    }

    /// Describes the differences of the last refresh, for the link's status.
    pub(crate) fn describe_differences(&self) -> Vec<String> {
        let named = self.differences.iter().take(DIFFERENCES_NAMED);
        let mut lines: Vec<String> = named.map(|(acl, reason)| format!("{acl}: {reason}")).collect();
        let omitted = self.differences.len() - lines.len();
        if omitted > 0 {
            lines.push(format!("{omitted} more, which the link's output names"));
        }
        lines
    }

    fn plan_removals(
        &mut self,
        state: &State,
        clusters: &Clusters,
        authority: &Authority<'_>,
        plan: &mut Plan,
    ) {
        let Clusters { source, target, state_topic, .. } = clusters;
        let trusts_state = unprivileged_writers(target, state_topic).is_empty();
        for acl in state.acls().filter(|acl| !source.contains(*acl)) {
            let is_confirmed = self.seen.contains(acl) || (trusts_state && !self.unconfirmed.contains(acl));
            let release = Change::remove(LINK_SCOPE, &entry(acl));
            if !is_confirmed {
                self.unconfirmed.extend(target.get(acl).cloned());
                plan.before.push(release);
            } else if authority.may_remove(acl) {
                plan.remove.push(acl.clone());
                plan.after.push(release);
            } else if target.contains(acl) {
                plan.differences.push((acl.clone(), NOT_REMOVED));
            } else {
                plan.after.push(release);
            }
        }
        plan.differences.extend(self.unconfirmed.iter().map(|acl| (acl.clone(), UNCONFIRMED)));
        plan.unconfirmed.extend(self.unconfirmed.iter().filter(|acl| authority.may_remove(acl)).cloned());
        // If the source grants one of these again, that is a new decision.
        let gone = state.shared_acls().filter(|acl| !source.contains(*acl));
        plan.before.extend(gone.map(|acl| Change::remove(SHARED_SCOPE, &entry(acl))));
    }
}

fn plan_additions(state: &State, clusters: &Clusters, authority: &Authority<'_>, plan: &mut Plan) {
    let Clusters { source, target, .. } = clusters;
    for acl in source.iter().filter(|acl| !authority.is_fence(acl, source)) {
        let shared = (acl.permission == Permission::Allow).then(|| Change::set(SHARED_SCOPE, entry(acl)));
        if target.contains(acl) {
            plan.before.extend(shared);
        } else if shared.as_ref().is_some_and(|shared| state.has(shared)) {
            plan.differences.push((acl.clone(), REVOKED));
        } else if authority.may_add(acl) {
            plan.before.push(Change::set(LINK_SCOPE, entry(acl)));
            plan.add.push(acl.clone());
            plan.after.extend(shared);
        } else {
            plan.differences.push((acl.clone(), NOT_ADDED));
        }
    }
}
