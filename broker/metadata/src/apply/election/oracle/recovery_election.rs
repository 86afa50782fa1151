//! The first election of a partition after a quorum recovery. The recovered metadata may be older than the logs, so its replica
//! set, ISR and suspects prove nothing. Every broker therefore reports its log end, whether or not it is a replica, and the most
//! recent log leads once all intact brokers have reported.

use super::{
    context::{PartitionContext, can_serve},
    election::elect_with_loss,
};
use crate::{BrokerSet, LossCause, PartitionRecord, ReportedLogEnd, model::plant::is_planted};
use cairn_base::ids::{BrokerId, LeaderEpoch, Offset};
use std::cmp::Reverse;

impl PartitionRecord {
    /// Whether the partition waits for its first election after a quorum recovery.
    pub fn old_is_recovering(&self) -> bool {
        self.leaderless.as_ref().is_some_and(|leaderless| !leaderless.intact.is_empty())
    }

    /// The intact brokers whose log ends that election still lacks.
    pub(crate) fn old_unreported_brokers(&self) -> BrokerSet {
        let Some(leaderless) = &self.leaderless else { return BrokerSet::default() };
        leaderless.intact.filter(|broker| self.log_ends().all(|end| end.broker != broker))
    }

    /// Returns the most recent reported log. Among equal logs, prefers an undamaged one, then an available one, then the
    /// first replica.
    pub(crate) fn most_recent_log(&self, is_available: impl Fn(BrokerId) -> bool) -> Option<ReportedLogEnd> {
        let intact = &self.leaderless.as_ref()?.intact;
        // If every replica is lost, the operator decides whether to restart empty. A sole replica always does.
        let may_lead_empty =
            |end: &ReportedLogEnd| self.replicas.len() == 1 || (intact.contains(end.broker) && !end.suspect);
        let is_candidate = |end: &ReportedLogEnd| {
            self.replicas.contains(end.broker) && (end.end > Offset::ZERO || may_lead_empty(end))
        };
        // A log whose records were all deleted has no last epoch. Its end was committed, so it competes by that alone,
        // unless an earlier loss may have reused its offsets. It then outranks only logs whose committed records were deleted.
        let latest = self.log_ends().map(|end| end.last_epoch).max()?;
        let with_epoch = |end: ReportedLogEnd| match end.last_epoch {
            LeaderEpoch(-1) if self.loss_events.is_empty() => ReportedLogEnd { last_epoch: latest, ..end },
            _ => end,
        };
        self.log_ends().filter(is_candidate).map(with_epoch).max_by_key(|end| {
            let position = self.replicas.iter().position(|replica| replica == end.broker);
            (end.last_epoch, end.end, !end.suspect, is_available(end.broker), Reverse(position))
        })
    }
}

/// Makes each broker that reported an unassigned log a replica. A reassignment removes it again once the assigned replicas are
/// in sync.
pub(super) fn assign_reported_logs(after: &mut PartitionRecord) {
    let is_unassigned = |end: &ReportedLogEnd| end.end > Offset::ZERO && !after.replicas.contains(end.broker);
    let holders: BrokerSet = after.log_ends().filter(is_unassigned).map(|end| end.broker).collect();
    hit!("recovery: unassigned log", !holders.is_empty());
    if !holders.is_empty() {
        after.target = after.target_replicas().clone();
        after.replicas = after.replicas.union(&holders);
        after.removing = after.removing.union(&holders);
    }
}

/// Elects the most recent log once all intact brokers have reported. Waits while that log is damaged or its broker is down,
/// because another leader would make it truncate.
pub(super) fn elect_most_recent_log(after: &mut PartitionRecord, context: &PartitionContext<'_>) {
    if !after.old_unreported_brokers().is_empty() && !is_planted!(context, RecoveryElectsEarly) {
        hit!("recovery: unreported", true);
        return;
    }
    let is_available = |broker| can_serve(after, context, broker);
    let Some(best) = after.most_recent_log(is_available).filter(|best| is_available(best.broker)) else {
        hit!("recovery: no candidate", after.most_recent_log(is_available).is_none());
        hit!("recovery: best cannot serve", after.most_recent_log(is_available).is_some());
        return;
    };
    // An empty log competes with another log's epoch. The adoption of tiered records needs the one that it reported.
    let best = after.log_ends().find(|end| end.broker == best.broker).unwrap_or(best);
    hit!("recovery: elected", true);
    hit!("recovery: log without an epoch elected", best.last_epoch.get() < 0);
    elect_with_loss(after, best.broker, LossCause::Accepted, context.index);
    // The former candidates may be far behind, and must not count in a later election by log end.
    after.last_elr = BrokerSet::default();
    after.suspects = BrokerSet::default();
    if let Some(event) = after.loss_events.last_mut() {
        event.log_end = Some((best.last_epoch, best.end));
    }
}
