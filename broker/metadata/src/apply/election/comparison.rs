//! Elects a leader by comparing logs when every available ELR member has restarted (decision 100).
//!
//! A restarted broker may run on a snapshot of its disk, and cannot know that. The election assumes that at most one disk went
//! back in time. Of two ELR members, the one with the more recent log is then complete, and its election is *confirmed*. A
//! single member is compared with the replicas outside the ELR, so that a cluster returns with one broker missing. If only the
//! missing replica had some of the records, it *disputes* that unconfirmed election when it returns (I15).

use super::{Awaited, Decision, Election, Rule};
use crate::{
    BrokerSet, LossCause, PartitionRecord, RecoveryState, ReportedLogEnd,
    model::{leaderless::EmptiedLog, trust::Completeness},
};
use cairn_base::ids::{BrokerId, LeaderEpoch, Offset};
use std::cmp::Reverse;

impl Election<'_> {
    /// Elects the replica that the reported logs show to be complete.
    pub(super) fn compare(&self) -> Decision {
        let Self { record, context, .. } = self;
        let resigned = self.resigned();
        let compared = record.compared_replicas();
        let serving = compared.filter(|broker| self.can_serve(broker));
        let may_lead = |log: &ReportedLogEnd| {
            serving.contains(log.broker) && !log.suspect && resigned != Some(log.broker)
        };
        let logs: Vec<_> = record.log_ends().filter(may_lead).collect();
        let ranking = record.ranking(&logs, EmptiedLog::IfAligned);
        // Of two logs with the same end, the one that has applied more deletions is the more recent.
        let recency = |log: &ReportedLogEnd| (ranking(log), log.start());
        let rank = |log: &&ReportedLogEnd| {
            (recency(log), (context.eligibility)(log.broker), Reverse(record.replicas.position(log.broker)))
        };
        let members = logs.iter().filter(|log| record.trust(log.broker).is_in_elr());
        let best = members.clone().max_by_key(rank);
        if let Some(best) = best.filter(|_| members.count() > 1) {
            return Rule::Confirmed.elect(best.broker, None);
        }
        if serving.iter().any(|broker| record.log_of(broker).is_none()) {
            return Decision::Wait(Awaited::Reports);
        }
        // A running replica that cannot serve counts too: its disk is the faulty one.
        let running = compared.filter(|broker| context.is_running(broker));
        if let Some(best) = best.filter(|_| running.len() > 1 || compared.len() <= 2) {
            let is_rival = |log: &&ReportedLogEnd| {
                record.is_evidence(log)
                    && !record.trust(log.broker).is_unaligned
                    && recency(log) > recency(best)
            };
            match logs.iter().filter(is_rival).max_by_key(rank) {
                Some(rival) if rival.covers(best) => return Rule::Unconfirmed.elect(rival.broker, None),
                // The logs may diverge. Either the ELR member went back, or the rival has records that were never committed.
                // A stopped ELR member can decide that.
                Some(_) if !record.elr.is_subset(&running) => {}
                _ => return Rule::Unconfirmed.elect(best.broker, None),
            }
        }
        // The running replicas are not enough, so a leader that has resigned continues.
        let resumed = resigned.filter(|leader| record.trust(*leader).is_in_elr() && self.can_serve(*leader));
        resumed.map_or(Decision::Wait(Awaited::Replica), |leader| Rule::ResignedLeader.elect(leader, None))
    }

    /// Chooses between a deposed leader and the follower that has committed records which it lacks. The follower's log wins,
    /// unless the leader may have committed newer records. Both histories use the same offsets, so only one can be kept.
    ///
    /// Returns `None` unless both are running. The other rules then apply, and the follower can dispute their result.
    pub(super) fn dispute(&self) -> Option<Decision> {
        let Self { record, context, .. } = self;
        let is_running = |broker: &BrokerId| record.replicas.contains(*broker) && context.is_running(*broker);
        let follower = record.leaderless.as_ref()?.disputed_by.filter(is_running)?;
        let leader = record.last_known_leader.filter(is_running)?;
        let Some((leader_log, follower_log)) = record.log_of(leader).zip(record.log_of(follower)) else {
            return Some(Decision::Wait(Awaited::Reports));
        };
        let leader_has_appended = leader_log.was_emptied() || leader_log.last_epoch > follower_log.last_epoch;
        let trust = record.trust(follower);
        let may_lead = self.can_serve(follower) && !trust.is_unaligned;
        let loss = Some(LossCause::LostDirectory);
        // While the follower is in the ELR, the leader has committed nothing.
        Some(match (may_lead, trust.is_in_elr(), leader_has_appended) {
            (true, true, false) => Rule::Dispute.elect(follower, None),
            (true, true, true) | (true, false, false) => Rule::Dispute.elect(follower, loss),
            _ => Rule::Dispute.elect(leader, loss),
        })
    }

    /// Lets a leader with corrupt batches resume if a shorter log can repair them. Otherwise each choice may lose readable
    /// records, because a follower cannot catch up across a corrupt range.
    pub(super) fn corrupt_leader(&self) -> Option<Decision> {
        let Self { record, context, .. } = self;
        let last = record.corrupt_last_leader()?;
        let running = record.compared_replicas().filter(|broker| context.is_running(broker));
        if !running.contains(last) {
            return Some(Decision::Wait(Awaited::Replica));
        }
        let Some(logs) = running.iter().map(|broker| record.log_of(broker)).collect::<Option<Vec<_>>>()
        else {
            return Some(Decision::Wait(Awaited::Reports));
        };
        let own = record.log_of(last)?;
        let (_, corrupt_end) = own.corrupt_span()?;
        let can_repair = |log: &ReportedLogEnd| {
            !log.suspect && !record.trust(log.broker).is_corrupt && own.common_end(log) >= corrupt_end
        };
        logs.iter().any(can_repair).then(|| Rule::CorruptLeader.elect(last, None))
    }
}

impl PartitionRecord {
    /// Whether the next election may have to compare logs.
    pub(crate) fn compares_logs(&self) -> bool {
        self.leader.is_none() && self.elr.iter().any(|broker| self.restarted.contains(broker))
    }

    /// Whether a comparison without one replica could miss the records that are committed now. The replicas then journal their
    /// high watermarks, which prove such a loss later.
    pub fn needs_durable_high_watermark(&self) -> bool {
        let replicas = self.compared_replicas().len();
        replicas > 1 && self.isr.len() < replicas.max(3)
    }

    /// The replicas whose logs take part in a comparison. A replica that is still being added proves nothing.
    pub(crate) fn compared_replicas(&self) -> BrokerSet {
        self.replicas.filter(|broker| {
            !self.adding.contains(broker) || self.isr.contains(broker) || self.elr.contains(broker)
        })
    }

    /// Returns the restarted ELR members whose logs end below another replica's high watermark.
    pub(super) fn outdated_members(&self) -> BrokerSet {
        let short = self.log_ends().filter(|log| !log.suspect && self.is_committed_beyond(log));
        let is_restarted = |broker: &BrokerId| self.trust(*broker).completeness == Completeness::Restarted;
        short.map(|log| log.broker).filter(is_restarted).collect()
    }

    /// Returns the last leader if nothing but corrupt batches is known against its log. The ELR must be empty.
    pub(crate) fn corrupt_last_leader(&self) -> Option<BrokerId> {
        // After a quorum recovery, there may have been later leaders.
        let is_known = self.recovery_state != RecoveryState::Suspect(LossCause::Accepted);
        let last = self.last_known_leader.filter(|_| is_known)?;
        let trust = self.trust(last);
        let recency = self.ranking(&[], EmptiedLog::Never);
        let is_only_corrupt = self.log_of(last).map_or(trust.is_corrupt, |own| {
            let is_ahead = |log: ReportedLogEnd| {
                !self.trust(log.broker).has_lost_directory && recency(&log) > recency(&own)
            };
            own.corrupt_span().is_some() && !self.log_ends().any(is_ahead) && !self.is_committed_beyond(&own)
        });
        let was_complete = trust.completeness == Completeness::Disqualified && !trust.has_lost_directory;
        (was_complete && is_only_corrupt).then_some(last)
    }

    /// Whether a replica's high watermark proves that `log` lacks committed records.
    fn is_committed_beyond(&self, log: &ReportedLogEnd) -> bool {
        let mut evidence = self.log_ends().filter(|other| self.is_evidence(other));
        evidence.any(|other| other.history.is_some_and(|history| history.high_watermark > log.end))
    }

    /// Whether a log is evidence against other logs. One that predates a loss event may hold records that were given up.
    fn is_evidence(&self, log: &ReportedLogEnd) -> bool {
        !log.suspect
            && !self.trust(log.broker).has_lost_directory
            && self.loss_events.last().is_none_or(|loss| loss.leader_epoch <= log.last_epoch)
    }
}

impl ReportedLogEnd {
    /// Whether this log has every committed record of `other`, and none that `other` has deleted.
    fn covers(&self, other: &Self) -> bool {
        let history = self.history.unwrap_or_default();
        let is_prefix = other.last_epoch >= LeaderEpoch(0)
            && self.epoch_ends().any(|(epoch, end)| epoch == other.last_epoch && end >= other.end);
        self.start() >= other.start() && (is_prefix || history.high_watermark.max(history.start) >= other.end)
    }

    /// Returns the offset below which an `older` log is known to match this one.
    fn common_end(&self, older: &Self) -> Offset {
        let shared = self.epoch_ends().find(|(epoch, _)| *epoch == older.last_epoch);
        shared.map_or(older.history.unwrap_or_default().high_watermark, |(_, end)| end).min(older.end)
    }

    fn epoch_ends(&self) -> impl Iterator<Item = (LeaderEpoch, Offset)> {
        self.history.unwrap_or_default().previous_epoch.into_iter().chain([(self.last_epoch, self.end)])
    }

    fn start(&self) -> Offset {
        self.history.unwrap_or_default().start
    }
}

#[cfg(test)]
mod tests;
