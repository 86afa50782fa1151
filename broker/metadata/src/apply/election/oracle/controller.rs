//! The previous rankings of logs in the controller.

use crate::{
    BrokerSet, ClusterState, Durability, LossCause, PartitionRecord, Reason, RecoveryState, ReportedLogEnd,
    model::eligibility::Eligibility,
};
use cairn_base::ids::BrokerId;

pub(super) fn explain_no_leader(state: &ClusterState, record: &PartitionRecord) -> Reason {
    let waiting_for = record.old_unreported_brokers();
    if !waiting_for.is_empty() {
        return Reason::Recovering { waiting_for };
    }
    if record.old_is_recovering() {
        let best = record.most_recent_log(|_| true).map(|end| end.broker);
        return Reason::NoCompleteReplica { cause: LossCause::Accepted, best, is_automatic: false };
    }
    let has_reported = |broker| state.is_live(broker) && record.log_ends().any(|log| log.broker == broker);
    let waiting_for = record.old_compared_replicas().filter(|broker| !has_reported(broker));
    let is_compared = record.is_disputed() || record.restarted.iter().any(|broker| state.is_live(broker));
    if is_compared && !waiting_for.is_empty() {
        return Reason::Comparing { waiting_for };
    }
    let RecoveryState::Suspect(cause) = record.recovery_state else {
        return Reason::WaitingFor { waiting_for: record.elr.clone() };
    };
    if !record.elr.is_empty() {
        return Reason::WaitingFor { waiting_for: record.elr.clone() };
    }
    match record.old_corrupt_last_leader() {
        Some(last) if !state.is_live(last) => {
            return Reason::WaitingFor { waiting_for: BrokerSet::one(last) };
        }
        Some(last) if has_reported(last) && !waiting_for.is_empty() => {
            return Reason::Comparing { waiting_for };
        }
        _ => {}
    }
    let ends = record.leaderless.iter().flat_map(|leaderless| &leaderless.log_ends);
    // A broker that lost its disk has a log again, but its log end is meaningless.
    let ends = ends.filter(|end| !record.suspects.contains(end.broker));
    let trusted = ends.filter(|end| !end.suspect || is_worth_electing(record, end));
    let best = trusted.clone().max_by_key(|end| (end.recency(trusted.clone(), record), !end.suspect));
    let is_automatic = record.election_durability() == Durability::Fsync
        && cause != LossCause::LostDirectory
        && has_enough_candidates(record);
    Reason::NoCompleteReplica { cause, best: best.map(|end| end.broker), is_automatic }
}

/// Whether a suspect log may keep more records than a shorter one. A follower can repair the corrupt ranges after the
/// election, but only if its log reaches their end.
fn is_worth_electing(record: &PartitionRecord, log: &ReportedLogEnd) -> bool {
    let intact_end = record.log_ends().filter(|other| !other.suspect).map(|other| other.end).max();
    let loses_more = log.corrupt_span().zip(intact_end).is_some_and(|((from, to), intact_end)| {
        intact_end < to && intact_end.get() - from.get() >= log.end.get() - to.get()
    });
    record.unfit.contains(log.broker) && log.end.get() > 0 && !loses_more
}

/// Returns whether enough candidates can still report a trusted log end for an automatic election.
fn has_enough_candidates(record: &PartitionRecord) -> bool {
    let Some(leaderless) = &record.leaderless else { return true };
    let candidates = leaderless.candidates.union(&record.last_elr);
    let is_suspect = |broker: BrokerId| {
        record.suspects.contains(broker)
            || record.unfit.contains(broker)
            || leaderless.log_ends.iter().any(|end| end.broker == broker && end.suspect)
    };
    let needed = usize::try_from(record.min_isr).unwrap_or(usize::MAX).min(candidates.len()).max(1);
    candidates.iter().filter(|broker| !is_suspect(*broker)).count() >= needed
}

/// Whether a comparison of logs, which may still end in a clean election, waits for a running replica's report.
pub(super) fn is_being_compared(state: &ClusterState, record: &PartitionRecord) -> bool {
    let is_awaited = |broker: BrokerId| {
        state.eligibility(broker) >= Eligibility::LastResort
            && !record.unfit.contains(broker)
            && record.log_ends().all(|log| log.broker != broker)
    };
    (record.old_compares_logs() || record.is_disputed())
        && record.old_compared_replicas().iter().any(is_awaited)
}

/// Returns the running, undamaged replica that probably has the most records: the highest reported log end, otherwise
/// the first in assignment order that has not lost its directory and is not being added.
pub(super) fn best_replica(state: &ClusterState, record: &PartitionRecord) -> Option<BrokerId> {
    let can_lead = |broker: &BrokerId| {
        state.eligibility(*broker) >= Eligibility::LastResort && !record.unfit.contains(*broker)
    };
    let rank = |broker: &BrokerId| {
        let reported = record.leaderless.iter().flat_map(|leaderless| &leaderless.log_ends);
        let rivals = reported.filter(|end| can_lead(&end.broker));
        let own = rivals.clone().find(|end| end.broker == *broker);
        let log_end = own.map(|end| end.recency(rivals, record));
        (log_end, !record.suspects.contains(*broker), !record.adding.contains(*broker))
    };
    // `max_by_key` returns the last of equal elements, so iterate in reverse.
    record.replicas.as_slice().iter().rev().copied().filter(can_lead).max_by_key(rank)
}
