//! Elects the most recent reported log when no replica is known to be complete. Both rules record a loss. They wait while
//! that log's replica cannot serve, because another leader would make it truncate.

use super::{Awaited, Decision, Election, Rule};
use crate::{
    BrokerSet, Durability, LossCause, PartitionRecord, RecoveryState, ReportedLogEnd,
    model::{leaderless::EmptiedLog, plant::is_planted},
};
use cairn_base::{
    ids::{BrokerId, Offset},
    levels::Feature,
};
use std::cmp::Reverse;

impl Election<'_> {
    /// Among enough formerly complete replicas, the most recent log has all acknowledged records, provided that fewer than the
    /// minimum ISR lost any. That assumption is unsafe with `durability=async`.
    pub(super) fn longest_log(&self) -> Decision {
        let Self { record, context, .. } = self;
        let (candidates, needed) = record.longest_log_candidates();
        let is_automatic = record.isr.is_empty()
            && record.election_durability() == Durability::Fsync
            && candidates.len() >= needed;
        let cause = match record.recovery_state {
            RecoveryState::Suspect(cause) if is_automatic => cause,
            _ => return Decision::Wait(Awaited::UncleanElection),
        };
        let logs: Vec<_> = record.log_ends().filter(|log| candidates.contains(log.broker)).collect();
        let is_current_format = context.level.allows(Feature::MetadataFormat5);
        let recency =
            record.ranking(&logs, if is_current_format { EmptiedLog::IfAligned } else { EmptiedLog::Never });
        // Of two logs with the same end, the one that still has records wins. Of equal logs, the last reported one does.
        let best = logs.iter().max_by_key(|log| (recency(log), log.last_epoch));
        match best.filter(|_| logs.len() >= needed) {
            None => Decision::Wait(Awaited::Reports),
            // A cancelled reassignment has dropped that replica, so every remaining log may lack records.
            Some(best) if !record.replicas.contains(best.broker) => Decision::Wait(Awaited::UncleanElection),
            Some(best) if !self.can_serve(best.broker) => Decision::Wait(Awaited::Replica),
            Some(best) => Rule::LongestLog.elect(best.broker, Some(cause)),
        }
    }

    /// Metadata from a quorum recovery may be older than the logs, so its replica set, ISR and suspects prove nothing. Every
    /// intact broker therefore reports its log, whether or not it is a replica.
    pub(super) fn after_recovery(&self) -> Decision {
        let Self { record, context, .. } = self;
        if !record.unreported_brokers().is_empty() && !is_planted!(context, RecoveryElectsEarly) {
            return Decision::Wait(Awaited::Reports);
        }
        let is_available = |broker| self.can_serve(broker);
        match record.best_recovered_log(is_available) {
            None => Decision::Wait(Awaited::UncleanElection),
            Some(best) if !is_available(best) => Decision::Wait(Awaited::Replica),
            Some(best) => Rule::Recovery.elect(best, Some(LossCause::Accepted)),
        }
    }
}

impl PartitionRecord {
    /// Returns the formerly complete replicas whose log ends can be trusted, and how many of them must report.
    pub(crate) fn longest_log_candidates(&self) -> (BrokerSet, usize) {
        let complete = self.leaderless.iter().flat_map(|leaderless| leaderless.candidates.iter());
        let candidates: BrokerSet = complete.chain(self.last_elr.iter()).collect();
        let needed = usize::try_from(self.min_isr).unwrap_or(usize::MAX).min(candidates.len()).max(1);
        let is_trusted = |broker| {
            !self.trust(broker).has_lost_directory && self.log_of(broker).is_none_or(|log| !log.suspect)
        };
        (candidates.filter(is_trusted), needed)
    }

    /// Returns the replica with the most recent log after a quorum recovery. Among equal logs, prefers an undamaged one,
    /// then an available one, then the first replica.
    pub(crate) fn best_recovered_log(&self, is_available: impl Fn(BrokerId) -> bool) -> Option<BrokerId> {
        let intact = &self.leaderless.as_ref()?.intact;
        let is_candidate = |log: &&ReportedLogEnd| {
            // If every replica is lost, the operator decides whether to restart empty. A sole replica always does.
            let may_lead_empty = self.replicas.len() == 1 || (intact.contains(log.broker) && !log.suspect);
            self.replicas.contains(log.broker) && (log.end > Offset::ZERO || may_lead_empty)
        };
        let logs: Vec<_> = self.log_ends().collect();
        let recency = self.ranking(&logs, EmptiedLog::Always);
        let best = logs.iter().filter(is_candidate).max_by_key(|log| {
            (
                recency(log),
                !log.suspect,
                is_available(log.broker),
                Reverse(self.replicas.position(log.broker)),
            )
        });
        best.map(|log| log.broker)
    }
}
