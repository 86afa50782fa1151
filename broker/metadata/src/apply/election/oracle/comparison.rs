//! Elects a leader by comparing logs when every available ELR member has restarted (decision 100).
//!
//! A restarted broker may run on a snapshot of its disk, and cannot know that. The election assumes that at most one disk went
//! back in time. Of two ELR members, the one with the more recent log is then complete. A single member is compared with the
//! replicas outside the ELR, so that a cluster returns with one broker missing. `dispute.rs` handles the case in which only the
//! missing replica had some of the records.

use super::context::{PartitionContext, can_serve};
use crate::{
    BrokerSet, LossCause, PartitionRecord, RecoveryState, ReportedLogEnd, model::eligibility::Eligibility,
};
use cairn_base::ids::{BrokerId, LeaderEpoch, Offset};
use std::cmp::Reverse;

/// How many leader epochs an election skips while a replica is missing. The metadata may have gone back together with a voter's
/// disk, so that replica can have records of later epochs. In a reused epoch, its log would seem to match the leader's.
const EPOCH_GAP: i32 = 100;

/// The result of a comparison.
#[derive(Clone, Copy)]
enum Decision {
    /// This replica is complete, whichever disk went back.
    Confirmed(BrokerId),
    /// No running replica contradicts this one, but a missing one may.
    Unconfirmed(BrokerId),
    /// A running replica has yet to report.
    Pending,
    /// The running replicas are not enough.
    Blocked,
}

impl PartitionRecord {
    /// Whether the next election may have to compare logs.
    pub(crate) fn old_compares_logs(&self) -> bool {
        self.leader.is_none() && self.elr.iter().any(|broker| self.restarted.contains(broker))
    }

    /// The replicas whose logs take part in a comparison. A replica that is still being added proves nothing.
    pub(crate) fn old_compared_replicas(&self) -> BrokerSet {
        self.replicas.filter(|broker| {
            !self.adding.contains(broker) || self.isr.contains(broker) || self.elr.contains(broker)
        })
    }

    /// Returns the last leader if no replica is complete, and nothing but corrupt batches is known against its log.
    pub(crate) fn old_corrupt_last_leader(&self) -> Option<BrokerId> {
        let last = self.last_known_leader.filter(|_| self.leader.is_none() && self.elr.is_empty())?;
        let is_contradicted = |own: ReportedLogEnd| {
            let mut others = self.log_ends().filter(|log| !self.suspects.contains(log.broker));
            own.corrupt_span().is_none()
                || others.any(|log| {
                    (log.last_epoch, log.end) > (own.last_epoch, own.end)
                        || (self.old_is_evidence(&log)
                            && log.history.unwrap_or_default().high_watermark > own.end)
                })
        };
        // After a quorum recovery, there may have been later leaders.
        let is_known = self.recovery_state != RecoveryState::Suspect(LossCause::Accepted);
        let was_complete = is_known && self.last_elr.contains(last) && !self.suspects.contains(last);
        let own = self.log_ends().find(|log| log.broker == last);
        hit!("corrupt: not formerly complete", !was_complete);
        hit!("corrupt: unreported", was_complete && own.is_none());
        hit!(
            "corrupt: contradicted",
            was_complete && own.is_some_and(|own| own.corrupt_span().is_some() && is_contradicted(own))
        );
        (was_complete && own.map_or_else(|| self.unfit.contains(last), |own| !is_contradicted(own)))
            .then_some(last)
    }

    /// Whether a log is evidence against other logs. One that predates a loss event may hold records that were given up.
    fn old_is_evidence(&self, log: &ReportedLogEnd) -> bool {
        !log.suspect
            && !self.suspects.contains(log.broker)
            && self.loss_events.last().is_none_or(|loss| loss.leader_epoch <= log.last_epoch)
    }
}

impl ReportedLogEnd {
    /// Whether this log has every committed record of `other`, and none that `other` has deleted.
    fn old_covers(&self, other: &Self) -> bool {
        let history = self.history.unwrap_or_default();
        let mut epoch_ends = history.previous_epoch.into_iter().chain([(self.last_epoch, self.end)]);
        let is_prefix = other.last_epoch >= LeaderEpoch(0)
            && epoch_ends.any(|(epoch, end)| epoch == other.last_epoch && end >= other.end);
        hit!("covers: missed a deletion", self.old_start() < other.old_start());
        hit!("covers: prefix", self.old_start() >= other.old_start() && is_prefix);
        hit!(
            "covers: by high watermark",
            self.old_start() >= other.old_start()
                && !is_prefix
                && history.high_watermark.max(history.start) >= other.end
        );
        self.old_start() >= other.old_start()
            && (is_prefix || history.high_watermark.max(history.start) >= other.end)
    }

    /// Returns the offset below which an `older` log is known to match this one.
    fn old_common_end(&self, older: &Self) -> Offset {
        let previous_epoch = self.history.unwrap_or_default().previous_epoch;
        let mut epoch_ends = previous_epoch.into_iter().chain([(self.last_epoch, self.end)]);
        let shared = epoch_ends.find(|(epoch, _)| *epoch == older.last_epoch);
        hit!("common end: shared epoch", shared.is_some());
        hit!("common end: high watermark", shared.is_none());
        shared.map_or(older.history.unwrap_or_default().high_watermark, |(_, end)| end).min(older.end)
    }

    fn old_start(&self) -> Offset {
        self.history.unwrap_or_default().start
    }
}

/// Elects the replica that the reported logs show to be complete, if there is one.
pub(super) fn elect_by_comparison(after: &mut PartitionRecord, context: &PartitionContext<'_>) {
    drop_outdated(after);
    let resigned = after.leaderless.as_ref().and_then(|leaderless| leaderless.resigned);
    let decision = compare(after, resigned, context);
    apply_decision(after, decision, resigned, context);
}

/// Lets a leader with corrupt batches resume if a shorter log can repair them. Otherwise each choice may lose readable
/// records, because a follower cannot catch up across a corrupt range.
pub(super) fn reelect_corrupt_leader(after: &mut PartitionRecord, context: &PartitionContext<'_>) {
    let Some(last) = after.old_corrupt_last_leader() else { return };
    let log_of = |broker| after.log_ends().find(|log| log.broker == broker);
    let Some(own) = log_of(last) else { return };
    let Some((_, corrupt_end)) = own.corrupt_span() else { return };
    let running = after
        .old_compared_replicas()
        .filter(|broker| (context.eligibility)(broker) > Eligibility::Ineligible);
    let have_reported = running.contains(last) && running.iter().all(|broker| log_of(broker).is_some());
    let can_repair = |log: ReportedLogEnd| {
        !log.suspect && !after.unfit.contains(log.broker) && own.old_common_end(&log) >= corrupt_end
    };
    hit!("corrupt: reports missing", !have_reported);
    hit!("corrupt: no repair", have_reported && !running.iter().filter_map(log_of).any(can_repair));
    if have_reported && running.iter().filter_map(log_of).any(can_repair) {
        hit!("corrupt: resumes", true);
        after.recovery_state = RecoveryState::Recovered;
        apply_decision(after, Decision::Unconfirmed(last), None, context);
    }
}

fn apply_decision(
    after: &mut PartitionRecord,
    decision: Decision,
    resigned: Option<BrokerId>,
    context: &PartitionContext<'_>,
) {
    if matches!(decision, Decision::Confirmed(_) | Decision::Unconfirmed(_))
        && after.replicas.iter().any(|broker| (context.eligibility)(broker) == Eligibility::Ineligible)
    {
        hit!("comparison: epoch gap", true);
        after.leader_epoch = LeaderEpoch(after.leader_epoch.get().saturating_add(EPOCH_GAP));
    }
    let leader = match decision {
        Decision::Confirmed(leader) => Some(leader),
        Decision::Unconfirmed(leader) => {
            after.unconfirmed_epoch = Some(after.leader_epoch.next());
            Some(leader)
        }
        Decision::Pending => None,
        // A leader that has resigned continues if no other replica can take over.
        Decision::Blocked => {
            resigned.filter(|leader| after.elr.contains(*leader) && can_serve(after, context, *leader))
        }
    };
    hit!("comparison: resigned leader resumes", matches!(decision, Decision::Blocked) && leader.is_some());
    let Some(leader) = leader else { return };
    after.leader = Some(leader);
    after.isr = BrokerSet::one(leader);
    after.elr = after.elr.without(leader);
    after.last_elr = after.last_elr.without(leader);
    after.suspects = after.suspects.without(leader);
    after.leaderless = None;
}

/// Treats each restarted ELR member whose log ends below another replica's high watermark as one that lost its directory.
fn drop_outdated(after: &mut PartitionRecord) {
    let evidence = after.log_ends().filter(|log| after.old_is_evidence(log));
    let Some(committed) = evidence.filter_map(|log| Some(log.history?.high_watermark)).max() else { return };
    let short = after.log_ends().filter(|log| !log.suspect && log.end < committed).map(|log| log.broker);
    let outdated: BrokerSet = short.filter(|broker| after.restarted.contains(*broker)).collect();
    after.elr = after.elr.filter(|broker| !outdated.contains(broker));
    after.last_elr = after.last_elr.union(&outdated);
    after.suspects = after.suspects.union(&outdated);
    hit!("outdated: dropped", !outdated.is_empty());
    hit!("outdated: ELR emptied", after.elr.is_empty());
    if after.elr.is_empty() {
        after.recovery_state = RecoveryState::Suspect(LossCause::LostDirectory);
    }
}

fn compare(record: &PartitionRecord, resigned: Option<BrokerId>, context: &PartitionContext<'_>) -> Decision {
    let compared = record.old_compared_replicas();
    let serving = compared.filter(|broker| can_serve(record, context, broker));
    let may_lead =
        |log: &ReportedLogEnd| serving.contains(log.broker) && !log.suspect && resigned != Some(log.broker);
    let logs: Vec<ReportedLogEnd> = record.log_ends().filter(may_lead).collect();
    let recency = |log: &ReportedLogEnd| (log.recency(logs.iter(), record), log.old_start());
    let rank = |log: &&ReportedLogEnd| {
        let position = record.replicas.iter().position(|replica| replica == log.broker);
        (recency(log), (context.eligibility)(log.broker), Reverse(position))
    };
    let eligible = logs.iter().filter(|log| record.elr.contains(log.broker));
    let best = eligible.clone().max_by_key(rank);
    if let Some(best) = best.filter(|_| eligible.count() > 1) {
        hit!("comparison: confirmed", true);
        return Decision::Confirmed(best.broker);
    }
    if serving.iter().any(|broker| record.log_ends().all(|log| log.broker != broker)) {
        hit!("comparison: pending", true);
        return Decision::Pending;
    }
    // A running replica that cannot serve counts too: its disk is the faulty one.
    let running = compared.filter(|broker| (context.eligibility)(broker) > Eligibility::Ineligible);
    let Some(best) = best.filter(|_| running.len() > 1 || compared.len() <= 2) else {
        hit!("comparison: no member reported", best.is_none());
        hit!("comparison: too few running", best.is_some());
        return Decision::Blocked;
    };
    let is_rival = |log: &&ReportedLogEnd| {
        record.old_is_evidence(log) && !record.unaligned.contains(log.broker) && recency(log) > recency(best)
    };
    let rival = logs.iter().filter(is_rival).max_by_key(rank);
    hit!("comparison: no rival", rival.is_none());
    hit!("comparison: rival covers", rival.is_some_and(|rival| rival.old_covers(best)));
    hit!(
        "comparison: diverged, waits",
        rival.is_some_and(|rival| !rival.old_covers(best)) && !record.elr.is_subset(&running)
    );
    hit!(
        "comparison: diverged, member leads",
        rival.is_some_and(|rival| !rival.old_covers(best)) && record.elr.is_subset(&running)
    );
    match logs.iter().filter(is_rival).max_by_key(rank) {
        Some(rival) if rival.old_covers(best) => Decision::Unconfirmed(rival.broker),
        // The logs may diverge. Either the ELR member went back, or the rival has records that were never committed.
        Some(_) if !record.elr.is_subset(&running) => Decision::Blocked,
        _ => Decision::Unconfirmed(best.broker),
    }
}
