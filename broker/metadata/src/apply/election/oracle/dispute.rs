//! Chooses between the logs of a deposed leader and the follower that has committed records which it lacks (I15).
//!
//! The follower's log wins, unless the leader may have committed newer records. The cluster cannot keep both histories, because
//! they use the same offsets. The election then records a loss, and the replicas that truncate keep the bytes in quarantine.

use super::{
    context::{PartitionContext, can_serve},
    election::elect_with_loss,
};
use crate::{BrokerSet, LossCause, PartitionRecord, model::eligibility::Eligibility};
use cairn_base::ids::{BrokerId, LeaderEpoch, Offset};

/// The two sides of a dispute.
#[derive(Clone, Copy)]
pub(super) struct Dispute {
    leader: BrokerId,
    follower: BrokerId,
}

impl Dispute {
    /// Returns the partition's dispute while both sides are running. Otherwise the ordinary election applies, and the follower
    /// can dispute its result.
    pub(super) fn of(record: &PartitionRecord, context: &PartitionContext<'_>) -> Option<Self> {
        let follower = record.leaderless.as_ref()?.disputed_by?;
        let leader = record.last_known_leader?;
        let is_running = |broker| {
            record.replicas.contains(broker) && (context.eligibility)(broker) > Eligibility::Ineligible
        };
        hit!("dispute: a side is stopped", !(is_running(leader) && is_running(follower)));
        (is_running(leader) && is_running(follower)).then_some(Self { leader, follower })
    }

    /// Elects one side once both have reported their log ends.
    pub(super) fn elect(self, after: &mut PartitionRecord, context: &PartitionContext<'_>) {
        let log_of = |broker| after.log_ends().find(|log| log.broker == broker);
        hit!("dispute: unreported", log_of(self.leader).zip(log_of(self.follower)).is_none());
        let Some((leader, follower)) = log_of(self.leader).zip(log_of(self.follower)) else { return };
        // A log whose records were all deleted has no last epoch.
        let was_emptied = leader.last_epoch < LeaderEpoch(0) && leader.end > Offset::ZERO;
        let has_new_records = was_emptied || leader.last_epoch > follower.last_epoch;
        // While the follower is in the ELR, the leader has committed nothing.
        let is_complete = after.elr.contains(self.follower);
        let may_lead = can_serve(after, context, self.follower) && !after.unaligned.contains(self.follower);
        hit!("dispute: emptied leader", was_emptied);
        hit!("dispute: follower may not lead", !may_lead);
        hit!("dispute: follower, no loss", may_lead && is_complete && !has_new_records);
        hit!("dispute: complete follower, loss", may_lead && is_complete && has_new_records);
        hit!("dispute: other follower, loss", may_lead && !is_complete && !has_new_records);
        hit!("dispute: leader has new records", may_lead && !is_complete && has_new_records);
        if may_lead && is_complete && !has_new_records {
            after.leader = Some(self.follower);
            after.isr = BrokerSet::one(self.follower);
            after.elr = BrokerSet::default();
        } else {
            let winner = if may_lead && (is_complete || !has_new_records) { follower } else { leader };
            elect_with_loss(after, winner.broker, LossCause::LostDirectory, context.index);
        }
    }
}
