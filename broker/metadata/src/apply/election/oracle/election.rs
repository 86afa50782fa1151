//! Partition leader election. A complete replica is elected whenever one is available. If none can ever be, the
//! possible loss is recorded permanently and the leader is the sole replica, the highest log end among enough
//! candidates, or an operator's choice.

use super::context::{Change, PartitionContext, can_serve};
use crate::{
    BrokerSet, Durability, LossCause, LossEvent, PartitionRecord, RecoveryState, ReportedLogEnd,
    model::eligibility::Eligibility,
};
use cairn_base::{
    ids::{BrokerId, MetadataIndex},
    levels::{Feature, FeatureLevel},
};

/// Keeps a valid leader unless another replica is requested or more eligible. Otherwise elects the first replica, in
/// assignment order, from the ISR, or from the ELR if the ISR is empty. Leaves restarted ELR members to `comparison.rs`.
pub(crate) fn elect(
    before: &PartitionRecord,
    after: &mut PartitionRecord,
    change: &Change,
    context: &PartitionContext<'_>,
) {
    keep_last_resort_leader(before, after, context);
    let from_elr = after.isr.is_empty();
    let candidates = if from_elr { &after.elr } else { &after.isr };
    let rank = |broker: &BrokerId| {
        let is_requested = change.requested_leader == Some(*broker);
        let has_not_resigned = change.resigned != Some(*broker);
        let is_fully_eligible = (context.eligibility)(*broker) == Eligibility::Eligible;
        (is_requested, has_not_resigned, is_fully_eligible, after.leader == Some(*broker))
    };
    // `max_by_key` returns the last of equal elements, so iterate in reverse.
    let replicas = after.replicas.as_slice().iter().rev().copied();
    let resigned = change.resigned.or_else(|| after.leaderless.as_ref()?.resigned);
    let has_restarted_successor = after.restarted.iter().any(|broker| can_serve(after, context, broker));
    let awaits_comparison =
        |broker| after.restarted.contains(broker) || (has_restarted_successor && resigned == Some(broker));
    let can_lead = |broker: &BrokerId| {
        candidates.contains(*broker) && can_serve(after, context, *broker) && !awaits_comparison(*broker)
    };
    let elected = replicas.filter(can_lead).max_by_key(rank);
    hit!("elect: from the ISR", elected.is_some() && !from_elr);
    hit!("elect: from the ELR", elected.is_some() && from_elr);
    hit!(
        "elect: requested replica",
        elected.is_some() && elected == change.requested_leader && elected != after.leader
    );
    hit!(
        "elect: more eligible replica replaces the leader",
        elected.is_some()
            && elected != after.leader
            && change.requested_leader.is_none()
            && after.leader.is_some_and(|leader| after.isr.contains(leader))
    );
    hit!(
        "elect: leader stays without being a candidate",
        elected.is_none() && after.leader.is_some_and(|leader| after.isr.contains(leader))
    );
    hit!(
        "elect: resigned leader yields",
        has_restarted_successor && resigned.is_some_and(|broker| after.elr.contains(broker))
    );
    hit!("elect: restarted member skipped", has_restarted_successor && from_elr);
    hit!(
        "elect: no leader despite an ISR",
        elected.is_none() && !from_elr && after.leader.is_none_or(|leader| !after.isr.contains(leader))
    );
    after.leader = elected.or(after.leader.filter(|leader| after.isr.contains(*leader)));
    if let Some(leader) = after.leader.filter(|_| from_elr) {
        after.isr = BrokerSet::one(leader);
        after.elr = after.elr.without(leader);
    }
}

/// Keeps the current leader, whatever its disk condition, if no complete replica can take over. Reads of a damaged
/// range fail; the rest is served.
fn keep_last_resort_leader(
    before: &PartitionRecord,
    after: &mut PartitionRecord,
    context: &PartitionContext<'_>,
) {
    let Some(leader) = before.leader.filter(|_| after.isr.is_empty()) else { return };
    let has_successor = after.elr.iter().any(|broker| broker != leader && can_serve(after, context, broker));
    let is_available =
        after.replicas.contains(leader) && (context.eligibility)(leader) > Eligibility::Ineligible;
    hit!("last resort: kept", is_available && !has_successor);
    hit!("last resort: has a successor", is_available && has_successor);
    hit!("last resort: not running", !is_available);
    if is_available && !has_successor {
        after.isr = BrokerSet::one(leader);
        after.elr = after.elr.without(leader);
        after.last_elr = before.last_elr.without(leader);
        after.recovery_state = before.recovery_state;
    }
}

/// Re-elects a sole replica, since there is no other to wait for, and records the possible loss permanently.
pub(crate) fn elect_sole_replica(after: &mut PartitionRecord, context: &PartitionContext<'_>) {
    let &[sole] = after.replicas.as_slice() else { return };
    let RecoveryState::Suspect(cause) = after.recovery_state else { return };
    hit!("sole: elected", context.is_running(sole));
    hit!("sole: not running", !context.is_running(sole));
    if (context.eligibility)(sole) > Eligibility::Ineligible {
        elect_with_loss(after, sole, cause, context.index);
    }
}

/// Elects by log end when no replica is known to be complete, as after a crash of all brokers. Among enough formerly
/// complete replicas, the highest log end has all acknowledged records, provided that fewer than the minimum ISR lost
/// any. That assumption is unsafe with `durability=async`.
pub(crate) fn elect_from_log_ends(after: &mut PartitionRecord, context: &PartitionContext<'_>) {
    let RecoveryState::Suspect(cause) = after.recovery_state else { return };
    let has_no_complete_replica = after.isr.is_empty() && after.elr.is_empty();
    hit!("log ends: a replica is complete", !has_no_complete_replica);
    hit!("log ends: async", has_no_complete_replica && after.election_durability() == Durability::Async);
    if !has_no_complete_replica || after.election_durability() == Durability::Async {
        return;
    }
    let Some(best) = best_log_end(after, context.level) else { return };
    hit!("log ends: elected", can_serve(after, context, best.broker));
    hit!("log ends: best cannot serve", !can_serve(after, context, best.broker));
    // If the best replica is down, wait for it: a shorter log must not be elected instead.
    if can_serve(after, context, best.broker) {
        elect_with_loss(after, best.broker, cause, context.index);
    }
}

/// Returns the highest log end, once enough trustworthy candidates have reported.
fn best_log_end(record: &PartitionRecord, level: FeatureLevel) -> Option<ReportedLogEnd> {
    let leaderless = record.leaderless.as_ref()?;
    let candidates = leaderless.candidates.union(&record.last_elr);
    let is_trusted = |end: &&ReportedLogEnd| {
        !end.suspect && candidates.contains(end.broker) && !record.suspects.contains(end.broker)
    };
    let reported = leaderless.log_ends.iter().filter(is_trusted).count();
    let needed = usize::try_from(record.min_isr).unwrap_or(usize::MAX).min(candidates.len()).max(1);
    let ends = leaderless.log_ends.iter().filter(is_trusted);
    let rank = |end: &&ReportedLogEnd| {
        // Commands of earlier formats rank an emptied log last, and must keep their results.
        let recency = if level.allows(Feature::MetadataFormat5) {
            end.recency(ends.clone(), record)
        } else {
            (end.last_epoch, end.end)
        };
        // Of two logs with the same end, the one that still has records wins.
        (recency, end.last_epoch)
    };
    hit!("log ends: too few reports", reported < needed);
    hit!("log ends: earlier format", reported >= needed && !level.allows(Feature::MetadataFormat5));
    ends.clone().max_by_key(rank).filter(|_| reported >= needed).copied()
}

/// Performs an unclean election that an operator accepted. Formerly complete replicas leave the ELR, because their logs
/// will diverge.
pub(crate) fn elect_by_force(after: &mut PartitionRecord, replica: BrokerId, index: MetadataIndex) {
    hit!("forced", true);
    elect_with_loss(after, replica, LossCause::Accepted, index);
}

pub(super) fn elect_with_loss(
    after: &mut PartitionRecord,
    replica: BrokerId,
    cause: LossCause,
    index: MetadataIndex,
) {
    let leader_epoch = after.leader_epoch.next();
    after.loss_events.push(LossEvent { leader_epoch, index, replica, cause, log_end: None });
    after.recovery_state = RecoveryState::Recovered;
    after.leader = Some(replica);
    after.isr = BrokerSet::one(replica);
    after.elr = BrokerSet::default();
    after.last_elr = after.last_elr.without(replica);
    after.suspects = after.suspects.without(replica);
    after.leaderless = None;
}
