//! This broker's part in the erasures that the metadata lists: it compacts its replicas, purges its stores, and reports each
//! partition's step. It stores nothing, so after a restart it checks every partition again.

use super::Replicas;
use crate::OffsetQuery;
use cairn_base::ids::{BrokerEpoch, BrokerId, MetadataIndex, Offset, PartitionEpoch, TopicPartition};
use cairn_metadata::{ClusterState, Command, ErasureChange, ErasureReport, ErasureStep, PartitionRecord};
use cairn_storage::{ForcedCompaction, Purge};
use std::{collections::BTreeMap, sync::Arc};

/// Bounds the size of one command.
const REPORTS_PER_COMMAND: usize = 1_000;

/// One purge for each store, or the reason why they could not begin.
type Purges = Result<Arc<[Purge]>, ErasureStep>;

/// Advances the erasures on one broker.
#[derive(Debug)]
pub struct Eraser {
    replicas: Replicas,
    broker: BrokerId,
    epoch: BrokerEpoch,
    /// The purges that began after a partition's records had left this broker's log, by partition, erasure and partition epoch.
    purges: BTreeMap<(TopicPartition, MetadataIndex, PartitionEpoch), Arc<[Purge]>>,
}

impl Eraser {
    /// For the broker with these replicas and this registration.
    pub fn new(replicas: Replicas, broker: BrokerId, epoch: BrokerEpoch) -> Self {
        Self { replicas, broker, epoch, purges: BTreeMap::new() }
    }

    /// Advances all erasures, and returns the reports that `image` lacks. The replicas must have applied `image`. Blocks.
    pub fn poll(&mut self, image: &ClusterState) -> Vec<Command> {
        let partitions = image.erasures.values().flat_map(|erasure| erasure.pending.keys());
        let mut reports: Vec<_> = partitions.filter_map(|id| self.compact(image, *id)).collect();
        // Only now, so that one purge covers all logs that are compacted.
        self.purge(&mut reports);
        reports.retain(|report| self.is_needed(image, report));
        if reports.is_empty() {
            return Vec::new();
        }
        // A purge empties quarantine of torn writes.
        let is_done = reports.iter().any(|report| report.step == ErasureStep::Done);
        let has_quarantine = is_done && self.replicas.inner.stores.all().any(|store| store.has_quarantine());
        let command = |reports: &[ErasureReport]| {
            let Self { broker, epoch, .. } = *self;
            Command::AlterErasure(ErasureChange::Report {
                broker,
                epoch,
                has_quarantine,
                reports: reports.to_vec(),
            })
        };
        reports.chunks(REPORTS_PER_COMMAND).map(command).collect()
    }

    /// Returns a partition's report, with [`ErasureStep::Done`] if only the purge remains. Returns `None` until the end of the
    /// offsets is known.
    fn compact(&self, image: &ClusterState, partition: TopicPartition) -> Option<ErasureReport> {
        let (id, pending) = image.pending_erasure(partition)?;
        let record = image.partition(partition)?;
        let latest = self.replicas.list_offset(partition, OffsetQuery::Latest, Some(record.leader_epoch));
        let latest =
            latest.ok().filter(|_| record.leader == Some(self.broker)).and_then(|found| found.offset);
        let below = pending.below.into_iter().chain(latest).min()?;
        let step = self.compact_log(partition, record, below);
        Some(ErasureReport { partition, id, partition_epoch: record.partition_epoch, below, step })
    }

    fn compact_log(&self, partition: TopicPartition, record: &PartitionRecord, below: Offset) -> ErasureStep {
        let inner = &*self.replicas.inner;
        if inner.stores.blocking_directories().contains(&true) {
            return ErasureStep::DiskFailed;
        }
        let log = inner.stores.log(record.log);
        if !record.replicas.contains(self.broker) {
            return if log.is_some() { ErasureStep::Purging } else { ErasureStep::Done };
        }
        // Any other replica may still have to truncate records that the partition never committed.
        let is_in_sync = record.isr.contains(self.broker) || record.standby.contains(self.broker);
        let Some(log) = log.filter(|_| is_in_sync) else { return ErasureStep::CatchingUp };
        if let Some(replica) = inner.table.get(partition) {
            replica.store_high_watermark();
        }
        match log.force_compaction(below) {
            ForcedCompaction::Uncommitted => ErasureStep::CatchingUp,
            ForcedCompaction::OpenTransaction => ErasureStep::OpenTransaction,
            ForcedCompaction::Corrupt => ErasureStep::Corrupt,
            ForcedCompaction::NotCompacted => ErasureStep::NotCompacted,
            ForcedCompaction::Running => ErasureStep::Compacting,
            ForcedCompaction::Complete => ErasureStep::Done,
        }
    }

    /// Lowers the step of each report that is done until a purge has completed. Forgets the purges of all other partitions.
    fn purge(&mut self, reports: &mut [ErasureReport]) {
        let mut earlier = std::mem::take(&mut self.purges);
        let mut begun: Option<Purges> = None;
        for report in reports.iter_mut().filter(|report| report.step == ErasureStep::Done) {
            let key = (report.partition, report.id, report.partition_epoch);
            let begin = || begun.get_or_insert_with(|| self.begin_purges()).clone();
            match earlier.remove(&key).map_or_else(begin, Ok) {
                Ok(purges) => {
                    if !purges.iter().all(Purge::is_complete) {
                        report.step = ErasureStep::Purging;
                    }
                    self.purges.insert(key, purges);
                }
                Err(step) => report.step = step,
            }
        }
    }

    /// Purges every store, because a replica that was removed and added again may have been in another one.
    fn begin_purges(&self) -> Purges {
        let stores = self.replicas.inner.stores.all();
        stores
            .map(|store| store.begin_purge().or(Err(ErasureStep::DiskFailed))?.ok_or(ErasureStep::DiskFull))
            .collect()
    }

    fn is_needed(&self, image: &ClusterState, report: &ErasureReport) -> bool {
        let is_known = image.pending_erasure(report.partition).is_some_and(|(_, pending)| {
            pending.below == Some(report.below)
                && pending.step(self.broker, report.partition_epoch) == Some(report.step)
        });
        // Only a report completes an erasure, also after the removal of the broker that it waited for.
        !is_known || image.erasure_waits(report.partition).is_empty()
    }
}
