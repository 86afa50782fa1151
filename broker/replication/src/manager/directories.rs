//! What the broker does with its data directories as a whole: the feature level, maintenance, and their condition.

use super::Replicas;
use crate::partition::tier;
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerEpoch, ClusterId, TopicPartition},
    levels::FeatureLevel,
};
use cairn_disk::{DataDirectory, DirectoryError, DiskResult, dir::ExtraDirectory};
use cairn_storage::Store;
use std::time::Duration;

impl Replicas {
    /// The level whose formats this broker may store. It lags the cluster's level until `cairn.meta` records that one.
    pub fn level(&self) -> FeatureLevel {
        self.inner.stores.first().level()
    }

    /// Allows the stored formats of `level`. The caller must first have recorded that level durably in `cairn.meta`.
    pub fn raise_level(&self, level: FeatureLevel) {
        let stores: Vec<_> = self.inner.stores.all().collect();
        // The first store comes last, because `Self::level` reads it.
        stores.iter().rev().for_each(|store| store.raise_level(level));
    }

    /// Runs a write that startup or shutdown needs even on a full disk, using the stores' reserved space.
    ///
    /// # Errors
    /// Those of `run`.
    pub fn with_reserve<T>(&self, run: impl FnMut() -> DiskResult<T>) -> DiskResult<T> {
        self.inner.stores.with_reserve(run)
    }

    /// Durably records a registration in the directories that the stores were opened in. The extra directories come first,
    /// so that a crash leaves none of them with an older epoch than the first directory expects. Blocks.
    ///
    /// # Errors
    /// As [`DataDirectory::write_registration`].
    pub fn write_registration(
        &self,
        first: &mut DataDirectory,
        extra: &mut [ExtraDirectory],
        cluster: ClusterId,
        epoch: BrokerEpoch,
    ) -> Result<(), DirectoryError> {
        let split = |written: Result<(), DirectoryError>| match written {
            Err(DirectoryError::Disk(error)) => Err(error),
            other => Ok(other),
        };
        for (directory, status) in extra.iter_mut().zip(self.directories().iter().skip(1)) {
            if status.failure.is_none() {
                self.with_reserve(|| split(directory.write_registration(cluster, epoch)))??;
            }
        }
        self.with_reserve(|| first.remember(extra, epoch))?;
        self.with_reserve(|| split(first.write_registration(cluster, epoch)))?
    }

    /// Runs one round of background work: retention and store maintenance. Blocking. Returns the longest delay before
    /// the next call, or `None` if none is needed until something is appended.
    pub fn maintain(&self) -> Option<Duration> {
        let stores = self.inner.stores.all().enumerate();
        let partitions =
            stores.filter_map(|(directory, store)| self.maintain_partitions(directory, store)).min();
        partitions.into_iter().chain(self.inner.stores.maintain()).min()
    }

    /// Returns the parts of [`Self::maintain`], each with the name for its thread. A slow disk or job then delays no other.
    pub fn maintenance_jobs(&self) -> Vec<(&'static str, impl Fn() -> Option<Duration> + Send + use<>)> {
        let mut jobs = Vec::new();
        for (directory, store) in self.inner.stores.all().cloned().enumerate() {
            let replicas = self.clone();
            let retained = store.clone();
            let retention: Box<dyn Fn() -> Option<Duration> + Send> =
                Box::new(move || replicas.maintain_partitions(directory, &retained));
            jobs.push(("cairn-retention", retention));
            for job in cairn_storage::MaintenanceJob::ALL {
                let store = store.clone();
                jobs.push((job.thread_name(), Box::new(move || store.run_maintenance(job))));
            }
        }
        jobs
    }

    fn maintain_partitions(&self, directory: usize, store: &Store) -> Option<Duration> {
        let retention = self.apply_retention(directory, store);
        let local_retention = tier::retention::maintain(&self.inner.shared, directory, store);
        // Covers all stores, so each log that is blocked on another disk delays this round briefly.
        let high_watermarks = self.inner.table.store_high_watermarks();
        [retention, local_retention, high_watermarks].into_iter().flatten().min()
    }

    /// Applies retention to each of a store's logs that has records, and trims the store's maps, once per interval.
    fn apply_retention(&self, directory: usize, store: &Store) -> Option<Duration> {
        let inner = &*self.inner;
        if !inner.table.has_records() {
            return None;
        }
        let mut retention_due = inner.retention_due.get(directory)?.lock();
        let now = inner.clock.now();
        if now < *retention_due {
            return Some(retention_due.since(now));
        }
        let logs = inner.table.logs_with_records().into_iter().filter(|log| store.log(*log).is_some());
        for partition in logs.filter_map(|log| inner.table.by_log(log)) {
            partition.apply_retention();
        }
        store.trim_maps();
        *retention_due = Monotonic(now.0.saturating_add(inner.retention_interval));
        Some(inner.retention_interval)
    }

    /// Whether all data directories have failed.
    pub fn has_failed(&self) -> bool {
        self.inner.stores.failure().is_some()
    }

    /// Whether an append was rejected for lack of disk space within this duration, in any directory.
    pub fn rejected_appends(&self, within: Duration) -> bool {
        let rejected_at = self.inner.stores.all().filter_map(Store::last_rejected_at).max();
        rejected_at.is_some_and(|at| self.inner.clock.now().since(at) < within)
    }

    /// Whether every working directory has space for more than the next append. Queries the file systems.
    pub fn has_space(&self) -> bool {
        self.inner.stores.working().all(Store::has_space)
    }

    /// Returns the position of a replica's directory in [`ReplicasStatus::directories`](crate::ReplicasStatus::directories).
    pub fn directory_of(&self, partition: TopicPartition) -> Option<usize> {
        self.inner.stores.directory_of(self.inner.table.get(partition)?.log_id)
    }
}
