//! The partition state rules as one pure function. Every change to a partition goes through [`reconcile`], which computes
//! the ISR and the ELR, completes reassignments, elects the leader and asserts the invariants.

use super::{
    context::{Change, PartitionContext, can_serve, is_unfit},
    election, standby,
};
use crate::{
    BrokerSet, Leaderless, LossCause, PartitionRecord, RecoveryState, ReportedLogEnd,
    model::{eligibility::Eligibility, plant::is_planted},
};
use cairn_base::{
    ids::{BrokerId, Offset},
    levels::Feature,
};

/// Returns the record after the change. `changed` is `before` with the command's other fields set, and with the same
/// epochs and sets. If nothing changes, the epochs stay the same.
pub(crate) fn reconcile(
    before: &PartitionRecord,
    changed: PartitionRecord,
    change: &Change,
    context: &PartitionContext<'_>,
) -> PartitionRecord {
    let mut after = changed;
    if after.is_recovering() {
        assign_reported_logs(&mut after);
    }
    after.isr = change.isr.filter(|broker| {
        let left = change.is_unclean(broker) || change.resigned == Some(broker);
        let may_stay = can_serve(&after, context, broker) || becomes_sole_replica(&after, context, broker);
        after.replicas.contains(broker) && !left && may_stay
    });
    complete_reassignment(&mut after, context);
    after.prune_fsync_unconfirmed();
    after.min_isr = effective_min_isr(&after, context.configured_min_isr);
    update_elr(before, &mut after, change, context);
    prune_restarted(&mut after);
    if context.level.allows(Feature::MetadataFormat7) {
        // A restarted replica that has rejoined the ISR may lead at once, for example if this change removes the leader.
        after.restarted = after.restarted.filter(|broker| !after.isr.contains(broker));
    }
    let (decision, outdated) = election::decide(&after, change, context);
    election::apply(decision, &outdated, before, &mut after, context);
    record_candidates(before, &mut after, change);
    clear_elr_at_min_isr(&mut after, context);
    prune_restarted(&mut after);
    after.unconfirmed_epoch.take_if(|_| after.replicas.is_subset(&after.isr));
    after.unaligned =
        after.unaligned.filter(|broker| after.replicas.contains(broker) && !after.isr.contains(broker));
    standby::update(&mut after, context);
    raise_epochs(before, &mut after, change);
    assert_invariants(before, &after, context);
    after
}

/// After a quorum recovery, makes each broker that reported an unassigned log a replica. A reassignment removes it again once
/// the assigned replicas are in sync.
fn assign_reported_logs(after: &mut PartitionRecord) {
    let is_unassigned = |end: &ReportedLogEnd| end.end > Offset::ZERO && !after.replicas.contains(end.broker);
    let holders: BrokerSet = after.log_ends().filter(is_unassigned).map(|end| end.broker).collect();
    if !holders.is_empty() {
        after.target = after.target_replicas().clone();
        after.replicas = after.replicas.union(&holders);
        after.removing = after.removing.union(&holders);
    }
}

/// Whether a reassignment keeps only `broker`, the leader. It then completes even if the leader is corrupt, which is how an
/// operator stops readers from waiting for the other replicas.
fn becomes_sole_replica(record: &PartitionRecord, context: &PartitionContext<'_>, broker: BrokerId) -> bool {
    context.level.allows(Feature::MetadataFormat7)
        && record.leader == Some(broker)
        && record.target.as_slice() == [broker]
        && (context.eligibility)(broker) >= Eligibility::LastResort
}

/// Completes a reassignment once all new replicas, and enough target replicas overall, are in sync. Drops the removed
/// replicas.
fn complete_reassignment(after: &mut PartitionRecord, context: &PartitionContext<'_>) {
    let is_copied = after.adding.is_subset(&after.isr) || is_planted!(context, MoveCompletesEarly);
    if after.target.is_empty() || !is_copied {
        return;
    }
    let remaining = after.isr.filter(|broker| after.target.contains(broker));
    if count(&remaining) < context.configured_min_isr.min(count(&after.target)).max(1) {
        return;
    }
    after.replicas = std::mem::take(&mut after.target);
    after.adding = BrokerSet::default();
    after.removing = BrokerSet::default();
    after.isr = remaining;
}

/// Caps the configured minimum ISR at the number of replicas. During a reassignment, the cap is the smaller of the
/// counts before and after it.
pub(crate) fn effective_min_isr(record: &PartitionRecord, configured: u32) -> u32 {
    let without = |others: &BrokerSet| count(&record.replicas.filter(|broker| !others.contains(broker)));
    configured.min(without(&record.adding)).min(without(&record.removing)).max(1)
}

/// Updates the ELR. A replica that left the ISR while it was below its minimum is still complete, unless it stopped
/// uncleanly or is damaged.
fn update_elr(
    before: &PartitionRecord,
    after: &mut PartitionRecord,
    change: &Change,
    context: &PartitionContext<'_>,
) {
    after.unfit = after.unfit.filter(|broker| after.replicas.contains(broker));
    if has_min_isr(after) && !is_planted!(context, EligibleKept) {
        return;
    }
    let complete = before.elr.union(&before.isr);
    let left = complete.filter(|broker| !after.isr.contains(broker) && after.replicas.contains(broker));
    let is_suspect = |broker: BrokerId| change.is_unclean(broker) || is_unfit(after, broker);
    let suspect = left.filter(is_suspect);
    let intact = left.filter(|broker| !is_suspect(broker));
    after.elr = intact;
    if !suspect.is_empty() && after.elr.is_empty() && after.isr.is_empty() {
        let cause = change.unclean.map_or(LossCause::DamagedLog, |(_, cause)| cause);
        after.recovery_state = RecoveryState::Suspect(cause);
    }
    after.last_elr = before.last_elr.union(&suspect).filter(|broker| after.replicas.contains(broker));
    if let Some((broker, LossCause::LostDirectory)) = change.unclean {
        after.suspects = after.suspects.union(&BrokerSet::one(broker));
    }
    after.suspects = after.suspects.filter(|broker| after.last_elr.contains(broker));
}

/// Clears the ELR once the ISR has its minimum, because replicas outside the ISR may miss later acknowledged records.
fn clear_elr_at_min_isr(after: &mut PartitionRecord, context: &PartitionContext<'_>) {
    if has_min_isr(after) {
        if !is_planted!(context, EligibleKept) {
            after.elr = BrokerSet::default();
        }
        after.last_elr = BrokerSet::default();
        after.suspects = BrokerSet::default();
    }
}

/// Only ELR members need a comparison, and a sole replica has no other log to be compared with.
fn prune_restarted(after: &mut PartitionRecord) {
    after.restarted = after.restarted.filter(|broker| after.elr.contains(broker) && after.replicas.len() > 1);
}

/// Records which replicas were complete when the last leader was lost.
fn record_candidates(before: &PartitionRecord, after: &mut PartitionRecord, change: &Change) {
    if after.leader.is_none() && after.leaderless.is_none() {
        let candidates = before.isr.union(&before.elr).filter(|broker| after.replicas.contains(broker));
        let resigned = change.resigned.filter(|_| after.compares_logs());
        after.leaderless = Some(Box::new(Leaderless { candidates, resigned, ..Leaderless::default() }));
    }
}

fn raise_epochs(before: &PartitionRecord, after: &mut PartitionRecord, change: &Change) {
    if after.leader.is_some() {
        after.last_known_leader = after.leader;
    }
    let removed = !before.replicas.is_subset(&after.replicas);
    if after.leader != before.leader || removed || change.new_leadership {
        // A comparison may have skipped epochs.
        after.leader_epoch = after.leader_epoch.next();
    }
    if after != before {
        after.partition_epoch = before.partition_epoch.next();
    }
}

fn count(set: &BrokerSet) -> u32 {
    u32::try_from(set.len()).unwrap_or(u32::MAX)
}

pub(crate) fn has_min_isr(record: &PartitionRecord) -> bool {
    count(&record.isr) >= record.min_isr
}

/// Asserts the set invariants and that epochs are monotonic, in release builds too.
fn assert_invariants(before: &PartitionRecord, after: &PartitionRecord, context: &PartitionContext<'_>) {
    if !is_planted!(context, EligibleKept) {
        check_sets(after, &|broker| context.is_running(broker));
    }
    assert!(after.leader_epoch >= before.leader_epoch, "I10: the leader epoch fell: {before:?} to {after:?}");
    let expected = if after == before { before.partition_epoch } else { before.partition_epoch.next() };
    assert!(
        after.partition_epoch == expected,
        "I10: the partition epoch must rise by 1: {before:?} to {after:?}"
    );
}

/// Asserts the invariants on the replica set, ISR, ELR and leader (I6).
pub(crate) fn check_sets(record: &PartitionRecord, live: &dyn Fn(BrokerId) -> bool) {
    let PartitionRecord { replicas, isr, elr, leader, .. } = record;
    assert!(isr.is_subset(replicas) && elr.is_subset(replicas), "I6: ISR and ELR are replicas: {record:?}");
    assert!(isr.iter().all(|broker| !elr.contains(broker)), "I6: ISR and ELR are disjoint: {record:?}");
    assert!(
        !has_min_isr(record) || elr.is_empty(),
        "I6: an ISR of its minimum leaves the ELR empty: {record:?}"
    );
    assert!(isr.iter().all(live), "I6: no fenced or leaving member in the ISR: {record:?}");
    assert!(leader.is_none_or(|leader| isr.contains(leader)), "I6: the leader is in the ISR: {record:?}");
}
