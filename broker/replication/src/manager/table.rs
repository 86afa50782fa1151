//! The table of this broker's partitions, by name and by log id. It is also the store's listener. The journal thread
//! takes the table's read lock and one partition's state lock at a time.

use super::high_watermarks::HighWatermarks;
use crate::{
    partition::{Effects, Partition, SharedState},
    stream::attention::Reason,
};
use cairn_base::ids::{LogId, Offset, TopicPartition};
use cairn_storage::{DamagedRange, StoreFailure, StoreListener};
use parking_lot::{Mutex, RwLock};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::sync::watch;

/// The partitions.
pub(crate) struct ReplicaTable {
    maps: RwLock<Maps>,
    shared: Arc<SharedState>,
    /// Whether the broker has several data directories.
    pub(crate) has_several_stores: bool,
    /// Logs that have records. Retention checks only these.
    with_records: Mutex<BTreeSet<LogId>>,
    high_watermarks: Mutex<HighWatermarks>,
    /// A counter that increases when corruption is found.
    pub(crate) damage_events: watch::Sender<u64>,
    /// See [`Replicas::set_maintenance_waker`](crate::Replicas::set_maintenance_waker).
    pub(crate) maintenance_waker: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

#[derive(Default)]
struct Maps {
    by_name: BTreeMap<TopicPartition, Arc<Partition>>,
    by_log: BTreeMap<LogId, Arc<Partition>>,
}

impl ReplicaTable {
    pub(crate) fn new(shared: Arc<SharedState>, has_several_stores: bool) -> Self {
        let damage_events = watch::Sender::new(0);
        Self {
            maps: RwLock::default(),
            shared,
            has_several_stores,
            with_records: Mutex::default(),
            high_watermarks: Mutex::default(),
            damage_events,
            maintenance_waker: OnceLock::new(),
        }
    }

    pub(crate) fn request_maintenance(&self) {
        if let Some(wake) = self.maintenance_waker.get() {
            wake();
        }
    }

    pub(crate) fn get(&self, id: TopicPartition) -> Option<Arc<Partition>> {
        self.maps.read().by_name.get(&id).cloned()
    }

    pub(crate) fn by_log(&self, log: LogId) -> Option<Arc<Partition>> {
        self.maps.read().by_log.get(&log).cloned()
    }

    pub(crate) fn insert(&self, partition: Arc<Partition>) {
        self.track_retention(&partition);
        let mut maps = self.maps.write();
        maps.by_log.insert(partition.log_id, Arc::clone(&partition));
        maps.by_name.insert(partition.id, partition);
    }

    pub(crate) fn remove_log(&self, log: LogId) -> Option<Arc<Partition>> {
        let mut maps = self.maps.write();
        let partition = maps.by_log.remove(&log)?;
        maps.by_name.remove(&partition.id);
        drop(maps);
        self.with_records.lock().remove(&log);
        self.shared.tiers.remove(log);
        Some(partition)
    }

    /// Returns all partitions, ordered by log id.
    pub(crate) fn all(&self) -> Vec<Arc<Partition>> {
        self.maps.read().by_log.values().cloned().collect()
    }

    /// Takes the partitions that need attention for this reason, ordered by log id.
    pub(crate) fn take_queued(&self, reason: Reason) -> Vec<Arc<Partition>> {
        self.shared.attention.take(reason, |log| self.by_log(log))
    }

    /// Visits all partitions under the table's read lock, and collects the results.
    pub(crate) fn filter_map<T>(&self, visit: impl Fn(&Partition) -> Option<T>) -> Vec<T> {
        self.maps.read().by_log.values().filter_map(|partition| visit(partition)).collect()
    }

    pub(crate) fn len(&self) -> usize {
        self.maps.read().by_log.len()
    }

    /// Registers the partition for retention if it now has its first record.
    pub(crate) fn track_retention(&self, partition: &Partition) {
        if partition.register_for_retention() {
            self.with_records.lock().insert(partition.log_id);
        }
    }

    pub(crate) fn has_records(&self) -> bool {
        !self.with_records.lock().is_empty()
    }

    pub(crate) fn logs_with_records(&self) -> Vec<LogId> {
        self.with_records.lock().iter().copied().collect()
    }

    /// Passes the new high watermarks to the logs. Returns the longest delay before the next call: with several brokers, a high
    /// watermark can advance without a local write.
    pub(crate) fn store_high_watermarks(&self) -> Option<Duration> {
        let wait = self
            .high_watermarks
            .lock()
            .store(&self.take_queued(Reason::HighWatermark), self.shared.clock.now());
        (self.has_records() && !self.shared.is_only_broker()).then_some(wait)
    }

    /// Notifies the partitions whose offsets advanced in the journal.
    fn advance(&self, advances: &[(LogId, Offset)], notify: impl Fn(&Arc<Partition>, Offset, &mut Effects)) {
        let mut effects = Effects::default();
        let maps = self.maps.read();
        for (log, end) in advances {
            // A log has no partition if its topic was just deleted, or during recovery.
            if let Some(partition) = maps.by_log.get(log) {
                notify(partition, *end, &mut effects);
            }
        }
        drop(maps);
        effects.run();
    }

    /// Drops all partitions. This breaks a reference cycle: partitions hold logs, and the store holds this table.
    pub(crate) fn clear(&self) {
        let maps = std::mem::take(&mut *self.maps.write());
        self.shared.clear();
        let mut effects = Effects::default();
        maps.by_log.values().for_each(|partition| partition.abandon(&mut effects));
        effects.run();
    }
}

impl StoreListener for ReplicaTable {
    fn written_advanced(&self, advances: &[(LogId, Offset)]) {
        self.advance(advances, Partition::on_written);
    }

    fn durable_advanced(&self, advances: &[(LogId, Offset)]) {
        self.advance(advances, Partition::on_durable);
    }

    fn creation_synced(&self, log: LogId) {
        // Zero is a lower bound for any log, and makes a follower report.
        self.advance(&[(log, Offset::ZERO)], Partition::on_durable);
    }

    fn damage_found(&self, log: LogId, _range: &DamagedRange) {
        self.shared.attention.push_log(log, Reason::Fitness);
        self.damage_events.send_modify(|found| *found += 1);
    }

    fn damage_cleared(&self, log: LogId) {
        self.shared.attention.push_log(log, Reason::Fitness);
        // Repairs run in the order of the offsets, so that of a later range may succeed now.
        self.damage_events.send_modify(|_| {});
    }

    fn cleaning_changed(&self, log: LogId) {
        if let Some(partition) = self.by_log(log) {
            partition.on_log_changed();
        }
    }

    fn store_failed(&self, _failure: &StoreFailure) {
        let mut effects = Effects::default();
        for partition in self.all() {
            let Some(failure) = partition.failure() else { continue };
            partition.on_failure(&failure, &mut effects);
            if self.has_several_stores {
                self.shared.attention.push_log(partition.log_id, Reason::Fitness);
            }
        }
        effects.run();
    }
}
