//! Handles replicas that may have diverged completely from their leader after a recorded loss. Logs cannot be compared
//! at deleted offsets, so such a replica is removed and replicated again from the leader's log start. This applies only
//! to replicas that the cluster does not rely on. A log that starts after its leader's once tiering is off is replaced in
//! the same way.

use super::{Reconciler, removal::Removal};
use crate::{partition::Partition, stream::attention::Reason};
use cairn_base::ids::{Offset, TopicPartition};
use cairn_metadata::{BrokerRecord, ClusterState, PartitionRecord, log_deletion::Evidence};
use cairn_storage::Log;

impl Reconciler {
    /// Recreates the logs that their replica receivers have found to be completely diverged.
    pub(super) fn replace_diverged(&mut self, image: &ClusterState, record: &BrokerRecord) {
        for replica in self.table.take_queued(Reason::Diverged) {
            // If the log cannot be recreated now, its receiver detects the divergence again.
            if replica.lacks_oldest_records() {
                self.realign(image, &replica, record);
            } else if let Some(partition) =
                image.partition(replica.id).filter(|one| self.may_start_empty(one))
            {
                self.remove_diverged(replica.id, partition);
                self.reconcile_partition(image, replica.id, partition, &replica.settings(), record);
            }
        }
    }

    /// Recreates a log that starts after its leader's.
    fn realign(&mut self, image: &ClusterState, replica: &Partition, record: &BrokerRecord) {
        let id = replica.id;
        let Some(partition) = image.partition(id) else { return };
        if !self.may_start_empty(partition) {
            self.fitness_unreported.insert(id);
        } else if image.may_realign(id, self.broker)
            && self.delete(partition.log, Evidence::Unaligned(partition)) == Removal::Deleted
        {
            tracing::info!(
                event = "log_recreated",
                topic_id = %id.topic,
                partition = id.partition.get(),
                "tiering was turned off and the log starts after the leader's, replicating it again"
            );
            self.reconcile_partition(image, id, partition, &replica.settings(), record);
            // The old log must not return after a crash, once this replica is no longer unaligned.
            self.has_unsynced_logs = true;
        }
    }

    /// Whether a replica that is about to follow a new leader may have diverged undetectably: the partition has a
    /// recorded loss, and the replica has no record left to compare.
    pub(super) fn may_have_diverged(&self, partition: &PartitionRecord) -> bool {
        let is_emptied = |log: Log| log.start() == log.end() && log.start() > Offset::ZERO;
        let replica = self.table.by_log(partition.log);
        !partition.loss_events.is_empty()
            && self.may_start_empty(partition)
            && !replica.is_some_and(|replica| replica.follows_in(partition.leader_epoch))
            && self.stores.log(partition.log).is_some_and(is_emptied)
    }

    pub(super) fn remove_diverged(&mut self, id: TopicPartition, partition: &PartitionRecord) {
        if self.delete(partition.log, Evidence::Diverged(partition)) != Removal::Deleted {
            return;
        }
        tracing::info!(
            event = "log_recreated",
            topic_id = %id.topic,
            partition = id.partition.get(),
            "the log may have diverged from the leader's after a recorded loss, replicating it again"
        );
    }
}
