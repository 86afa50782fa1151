//! Partition leader election. [`decide`] is pure, and [`apply`] writes its result to the record.
//!
//! The first row that matches decides:
//!
//! | situation | leader | [`Rule`] | loss event |
//! |---|---|---|---|
//! | an unclean election names a replica | that replica | `Unclean` | yes |
//! | the quorum was recovered | the most recent log of all intact brokers | `Recovery` | yes |
//! | a follower has deposed the leader | one of the two | `Dispute` | unless the follower has every record |
//! | the ISR has members | one of them | `InSync` | no |
//! | no other ELR member can replace the running leader | it stays, even if corrupt | `LastResort` | no |
//! | an ELR member that has not restarted can serve | one such member | `Eligible` | no |
//! | the only replica is disqualified and running | that replica | `SoleReplica` | yes |
//! | the ELR has members | by a comparison, if one has restarted | `Confirmed`, `Unconfirmed`, `ResignedLeader` | no |
//! | enough formerly complete replicas have reported | the most recent of their logs | `LongestLog` | yes |
//! | another replica can repair the corrupt last leader | the last leader | `CorruptLeader` | no |
//!
//! Invariants:
//! * A new leader from outside the ISR and the ELR leaves a loss event or an `unconfirmed_epoch` in the record.
//! * A restarted ELR member leads without a loss event only after it has reported its log, or rejoined the ISR.
//! * While the ELR has members, only the first three rows record a loss.
//! * Old metadata logs replay through this code, so a changed result needs a new feature level. Prefer to put new policy
//!   into the controller's planner, as `controller/unclean_election.rs` does.

mod comparison;
mod log_ends;

use super::context::{Change, PartitionContext, can_serve};
use crate::{BrokerSet, LossCause, LossEvent, PartitionRecord, RecoveryState, model::trust::Completeness};
use cairn_base::{
    ids::{BrokerId, LeaderEpoch},
    levels::Feature,
};
use std::cmp::Reverse;

/// How many leader epochs a comparison skips while a replica is missing. The metadata may have gone back together with a voter's
/// disk, so that replica can have records of later epochs. In a reused epoch, its log would seem to match the leader's.
const EPOCH_GAP: i32 = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Wait(Awaited),
    Elect { leader: BrokerId, rule: Rule, loss: Option<LossCause> },
}

/// What a partition without a leader waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Awaited {
    /// More brokers must report their logs.
    Reports,
    /// A replica that is stopped or cannot serve must return.
    Replica,
    /// No log is trusted enough for an automatic election.
    UncleanElection,
}

/// The rule that chose a leader. See the table above.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    Unclean,
    Recovery,
    Dispute,
    InSync,
    LastResort,
    Eligible,
    SoleReplica,
    Confirmed,
    Unconfirmed,
    ResignedLeader,
    LongestLog,
    CorruptLeader,
}

impl Rule {
    fn elect(self, leader: BrokerId, loss: Option<LossCause>) -> Decision {
        Decision::Elect { leader, rule: self, loss }
    }
}

/// Returns the decision, and the ELR members that the reported logs show to be outdated. `record` has the ISR and the ELR
/// after `change`, and still the previous leader.
pub(super) fn decide(
    record: &PartitionRecord,
    change: &Change,
    context: &PartitionContext<'_>,
) -> (Decision, BrokerSet) {
    let election = Election { record, change, context };
    let unclean = change.forced_leader.map(|leader| Rule::Unclean.elect(leader, Some(LossCause::Accepted)));
    let decision = unclean
        .or_else(|| record.is_recovering().then(|| election.after_recovery()))
        .or_else(|| election.dispute())
        .or_else(|| election.complete_replica())
        .or_else(|| election.sole_replica());
    if let Some(decision) = decision {
        return (decision, BrokerSet::default());
    }
    let outdated = record.outdated_members();
    let mut remaining = record.clone();
    disqualify(&mut remaining, &outdated);
    let election = Election { record: &remaining, ..election };
    let decision = if remaining.elr.is_empty() {
        match election.longest_log() {
            wait @ Decision::Wait(_) => election.corrupt_leader().unwrap_or(wait),
            elect => elect,
        }
    } else if record.restarted.is_empty() {
        Decision::Wait(Awaited::Replica)
    } else {
        election.compare()
    };
    (decision, outdated)
}

/// The inputs of the rules. A rule returns `None` if it does not apply.
struct Election<'a> {
    record: &'a PartitionRecord,
    change: &'a Change,
    context: &'a PartitionContext<'a>,
}

impl Election<'_> {
    fn can_serve(&self, broker: BrokerId) -> bool {
        can_serve(self.record, self.context, broker)
    }

    fn resigned(&self) -> Option<BrokerId> {
        self.change.resigned.or_else(|| self.record.leaderless.as_ref()?.resigned)
    }

    /// The rules `InSync`, `LastResort` and `Eligible`.
    fn complete_replica(&self) -> Option<Decision> {
        let Self { record, change, context } = self;
        let serving = record.replicas.filter(|broker| self.can_serve(broker));
        let serving_as = |wanted| serving.filter(|broker| record.trust(broker).completeness == wanted);
        let preference = |broker: &BrokerId| {
            let is_requested = change.requested_leader == Some(*broker);
            let is_leader = record.leader == Some(*broker);
            (is_requested, (context.eligibility)(*broker), is_leader, Reverse(serving.position(*broker)))
        };
        if !record.isr.is_empty() {
            let current = record.leader.filter(|leader| record.isr.contains(*leader));
            let leader = serving_as(Completeness::InSync).iter().max_by_key(preference).or(current)?;
            return Some(Rule::InSync.elect(leader, None));
        }
        if let Some(leader) = record.leader.filter(|leader| record.replicas.contains(*leader))
            && context.is_running(leader)
            && !serving.without(leader).iter().any(|broker| record.trust(broker).is_in_elr())
        {
            return Some(Rule::LastResort.elect(leader, None));
        }
        // A leader that has resigned yields at once, and for as long as a restarted member may pass a comparison.
        let has_successor = change.resigned.is_some() || !serving_as(Completeness::Restarted).is_empty();
        let yielding = self.resigned().filter(|_| has_successor);
        let eligible = serving_as(Completeness::Eligible).filter(|broker| yielding != Some(broker));
        eligible.iter().max_by_key(preference).map(|leader| Rule::Eligible.elect(leader, None))
    }

    fn sole_replica(&self) -> Option<Decision> {
        let &[sole] = self.record.replicas.as_slice() else { return None };
        let RecoveryState::Suspect(cause) = self.record.recovery_state else { return None };
        self.context.is_running(sole).then(|| Rule::SoleReplica.elect(sole, Some(cause)))
    }
}

/// Treats the `outdated` ELR members as replicas that have lost their directories.
fn disqualify(record: &mut PartitionRecord, outdated: &BrokerSet) {
    record.elr = record.elr.filter(|broker| !outdated.contains(broker));
    record.restarted = record.restarted.filter(|broker| !outdated.contains(broker));
    record.last_elr = record.last_elr.union(outdated);
    record.suspects = record.suspects.union(outdated);
    if record.elr.is_empty() && !outdated.is_empty() {
        record.recovery_state = RecoveryState::Suspect(LossCause::LostDirectory);
    }
}

/// Writes the results of [`decide`] to `after`, the record that it saw. The caller then raises the leader epoch.
pub(super) fn apply(
    decision: Decision,
    outdated: &BrokerSet,
    before: &PartitionRecord,
    after: &mut PartitionRecord,
    context: &PartitionContext<'_>,
) {
    disqualify(after, outdated);
    let Decision::Elect { leader, rule, loss } = decision else {
        after.leader = None;
        return;
    };
    if rule != Rule::InSync {
        after.isr = BrokerSet::one(leader);
        after.elr = after.elr.without(leader);
    }
    let is_compared = matches!(rule, Rule::Confirmed | Rule::Unconfirmed | Rule::CorruptLeader);
    // A log cannot append in an epoch below its last one.
    let forgotten_epoch = after
        .log_of(leader)
        .map(|log| log.last_epoch)
        .filter(|epoch| *epoch > after.leader_epoch && context.level.allows(Feature::MetadataFormat7));
    let misses_replica = is_compared && !after.replicas.iter().all(|broker| context.is_running(broker));
    if misses_replica || forgotten_epoch.is_some() {
        let last_used = forgotten_epoch.unwrap_or(after.leader_epoch);
        after.leader_epoch = LeaderEpoch(last_used.get().saturating_add(EPOCH_GAP));
    }
    if is_compared || rule == Rule::ResignedLeader || loss.is_some() {
        after.last_elr = after.last_elr.without(leader);
        after.suspects = after.suspects.without(leader);
    }
    let leader_epoch = after.leader_epoch.next();
    if let Some(cause) = loss {
        // The adoption of tiered records after a quorum recovery needs the elected log's end.
        let log = after.log_of(leader).filter(|_| rule == Rule::Recovery);
        let log_end = log.map(|log| (log.last_epoch, log.end));
        let index = context.index;
        after.loss_events.push(LossEvent { leader_epoch, index, replica: leader, cause, log_end });
        after.recovery_state = RecoveryState::Recovered;
        // The other logs will diverge from the leader's.
        after.elr = BrokerSet::default();
    }
    match rule {
        Rule::Recovery => {
            // The former candidates may be far behind, and must not count in a later election by log end.
            after.last_elr = BrokerSet::default();
            after.suspects = BrokerSet::default();
        }
        Rule::Dispute => after.elr = BrokerSet::default(),
        Rule::LastResort => {
            // The leader stays in the ISR after all, so this change has not disqualified it.
            after.last_elr = before.last_elr.without(leader);
            after.recovery_state = before.recovery_state;
        }
        Rule::Unconfirmed => after.unconfirmed_epoch = Some(leader_epoch),
        Rule::CorruptLeader => {
            after.unconfirmed_epoch = Some(leader_epoch);
            after.recovery_state = RecoveryState::Recovered;
        }
        _ => {}
    }
    after.leader = Some(leader);
    after.leaderless = None;
}

#[cfg(test)]
mod tests;
