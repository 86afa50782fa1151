//! The partition state rules as one pure function. Every change to a partition goes through [`reconcile`], which computes
//! the ISR and the ELR, completes reassignments, elects the leader and asserts the invariants.

use super::{
    comparison::{elect_by_comparison, reelect_corrupt_leader},
    context::{Change, PartitionContext, can_serve, is_unfit},
    dispute::Dispute,
    election::{elect, elect_by_force, elect_from_log_ends, elect_sole_replica},
    recovery_election::{assign_reported_logs, elect_most_recent_log},
};
use crate::{
    BrokerSet, Leaderless, LossCause, PartitionRecord, RecoveryState,
    model::{eligibility::Eligibility, plant::is_planted},
};
use cairn_base::{ids::BrokerId, levels::Feature};

/// Returns the record after the change. `changed` is `before` with the command's other fields set, and with the same
/// epochs and sets. If nothing changes, the epochs stay the same.
pub(crate) fn reconcile(
    before: &PartitionRecord,
    changed: PartitionRecord,
    change: &Change,
    context: &PartitionContext<'_>,
) -> PartitionRecord {
    let mut after = changed;
    if after.old_is_recovering() {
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
    match change.forced_leader {
        Some(replica) => elect_by_force(&mut after, replica, context.index),
        None if after.old_is_recovering() => elect_most_recent_log(&mut after, context),
        None if let Some(dispute) = Dispute::of(&after, context) => dispute.elect(&mut after, context),
        None => {
            elect(before, &mut after, change, context);
            if after.leader.is_none() {
                elect_sole_replica(&mut after, context);
            }
        }
    }
    record_candidates(before, &mut after, change);
    if after.leader.is_none() && !after.old_is_recovering() && Dispute::of(&after, context).is_none() {
        if after.old_compares_logs() {
            elect_by_comparison(&mut after, context);
        }
        let was_outdated = after.leader.is_none() && after.elr.is_empty() && !after.restarted.is_empty();
        elect_from_log_ends(&mut after, context);
        hit!("outdated: log ends elect at once", was_outdated && after.leader.is_some());
        reelect_corrupt_leader(&mut after, context);
    }
    clear_elr_at_min_isr(&mut after, context);
    prune_restarted(&mut after);
    after.unconfirmed_epoch.take_if(|_| after.replicas.is_subset(&after.isr));
    after.unaligned =
        after.unaligned.filter(|broker| after.replicas.contains(broker) && !after.isr.contains(broker));
    raise_epochs(before, &mut after, change);
    after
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
    if after.leader.is_some() {
        after.leaderless = None;
    } else if after.leaderless.is_none() {
        hit!("leader lost", true);
        let candidates = before.isr.union(&before.elr).filter(|broker| after.replicas.contains(broker));
        let resigned = change.resigned.filter(|_| after.old_compares_logs());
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
