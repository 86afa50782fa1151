//! Defers the partitions that are blocked on disk I/O, so that one hung disk does not keep an image from the other partitions.
//! A deferred partition skips images, like a broker that lags, and the reconciler reports neither its log end nor a completed
//! durability switch.

use super::Reconciler;
use crate::partition::blocked::LOCK_TIMEOUT;
use cairn_base::ids::TopicPartition;
use cairn_metadata::{BrokerRecord, ClusterState, PartitionRecord};
use std::{sync::atomic::Ordering, time::Duration};

/// How long a retry waits for a lock. It is not zero, because on a slow disk the next append takes the lock as soon as it is free.
const RETRY_LOCK_TIMEOUT: Duration = Duration::from_millis(20);

impl Reconciler {
    /// Returns whether the partition must wait for a later call of [`Reconciler::apply`]. It then stops acting as a leader that
    /// `partition` has replaced.
    pub(super) fn defer_if_blocked(&mut self, id: TopicPartition, partition: &PartitionRecord) -> bool {
        let timeout = if self.deferred.remove(&id) { RETRY_LOCK_TIMEOUT } else { LOCK_TIMEOUT };
        let is_simulated = self.shared.reconciling.simulates_blocked_partitions.load(Ordering::Relaxed);
        let blocked = self
            .table
            .by_log(partition.log)
            .filter(|replica| is_simulated || replica.stays_blocked_for(timeout));
        let Some(replica) = blocked else { return false };
        replica.withdraw(partition);
        self.deferred.insert(id);
        self.unconfirmed.remove(&id);
        self.switched.remove(&id);
        true
    }

    /// Applies `image` to the deferred partitions that are no longer blocked.
    pub(super) fn retry_deferred(&mut self, image: &ClusterState, record: &BrokerRecord) {
        for id in self.deferred.clone() {
            if let Some((topic, partition)) = image.topic(id.topic).zip(image.partition(id)) {
                self.reconcile_partitions(image, id.topic, topic, vec![(id.partition, partition)], record);
            } else {
                self.deferred.remove(&id);
            }
        }
        self.shared.reconciling.deferred.store(self.deferred.len(), Ordering::Relaxed);
    }
}
