//! The calls of [`Replicas`] for tiered storage. They use the policies and pointers of the last applied image.

use super::Replicas;
use crate::{
    Backlog, FetchError, ProduceError,
    partition::tier::{
        rebuild::{self, PendingReset, Rebuild},
        upload::Uploadable,
    },
    stream::tier_schedule::ProofRequest,
};
use bytes::Bytes;
use cairn_base::{
    clock::Monotonic,
    ids::{LeaderEpoch, Offset, TopicPartition},
};
use cairn_record::{Arrival, Batch};
use cairn_storage::{CompactionPause, Log, LogOptions, UploadRange};
use std::{ops::Range, sync::atomic::Ordering};

impl Replicas {
    /// Returns the log start that clients see, and the first offset on this broker's disk. Never blocks.
    pub fn starts(&self, partition: TopicPartition) -> Option<(Offset, Offset)> {
        let partition = self.inner.table.get(partition)?;
        let log = partition.log.as_ref()?;
        Some(partition.tier().starts(log))
    }

    /// Returns the tiered and backed-up partitions that this broker leads, in a fixed order. Never blocks.
    pub fn uploaded_partitions(&self) -> Vec<TopicPartition> {
        let partitions = self.inner.shared.tiers.partitions();
        partitions.iter().filter(|partition| partition.is_leading()).map(|partition| partition.id).collect()
    }

    /// Describes what waits for upload from offset `from` on. Does no I/O.
    ///
    /// # Errors
    /// This broker cannot upload the partition now, or its log is blocked on disk I/O (`WouldBlock`).
    pub fn backlog(&self, partition: TopicPartition, from: Offset) -> Result<Backlog, FetchError> {
        let partition = self.partition(partition)?;
        Uploadable::of(&partition, None)?.backlog(from)
    }

    /// Reads `offsets`, up to [`Backlog::end`]: at most `bytes_max`, but at least one batch. Blocking.
    ///
    /// # Errors
    /// This broker does not lead in `leader_epoch`, the first offset is not local, or the first batch cannot be read.
    pub fn read_upload(
        &self,
        partition: TopicPartition,
        leader_epoch: LeaderEpoch,
        offsets: Range<Offset>,
        bytes_max: usize,
    ) -> Result<UploadRange, FetchError> {
        let partition = self.partition(partition)?;
        Uploadable::of(&partition, Some(leader_epoch))?.read(offsets, bytes_max)
    }

    /// Sets whether this broker may delete the uploaded segments that it has a proof for. Until the first call it keeps them.
    /// Total retention and DeleteRecords apply regardless. Never blocks.
    pub fn accept_proofs(&self, accepts: bool) {
        self.inner.shared.tiers.accepts_proofs.store(accepts, Ordering::Relaxed);
    }

    /// Returns the start that a `retention.ms` would give this broker's replica, if it deletes any local segment.
    pub fn expired_below(&self, partition: TopicPartition, retention_ms: i64) -> Option<Offset> {
        let limits =
            LogOptions { retention_ms: Some(retention_ms), retention_bytes: None, ..LogOptions::default() };
        let log = self.log(partition)?;
        log.expired_below(&limits, log.end())
    }

    /// Takes the replicas' requests. A replica repeats its request every second until it has a proof. Never blocks.
    pub fn take_proof_requests(&self) -> Vec<ProofRequest> {
        self.inner.shared.tiers.take_proof_requests().into_values().collect()
    }

    /// Lets a replica delete the offsets of `proven` until `expires`. They may end before those of its request. Never blocks.
    pub fn grant_proof(&self, proven: &ProofRequest, expires: Monotonic) {
        if let Some(partition) = self.inner.table.get(proven.partition) {
            partition.tier().grant_proof(&partition, proven, expires);
            self.inner.table.request_maintenance();
        }
    }

    /// Suspends the compaction of this broker's replica. A copy that reaches any later [`Backlog::end`] during the pause has
    /// the newest value of every key at that offset. Never blocks.
    pub fn pause_compaction(&self, partition: TopicPartition) -> Option<CompactionPause> {
        self.inner.table.get(partition)?.log.as_ref().map(Log::pause_compaction)
    }

    /// Returns the partitions that serve nothing until [`Replicas::reset_to_tier`], with their leader epochs. Never blocks.
    pub fn pending_resets(&self) -> Vec<(TopicPartition, LeaderEpoch)> {
        let partitions = self.inner.shared.tiers.partitions();
        partitions
            .iter()
            .filter_map(|partition| Some((partition.id, PendingReset::epoch_of(partition)?)))
            .collect()
    }

    /// Starts to lead after a wait for the store. A backed-up log must continue its pointer by now. A tiered log is discarded,
    /// and continues at the pointer's `end`. `producers` is the snapshot that was uploaded with that end. Without it, the leader
    /// cannot recognize the retry of a tiered batch. Blocking.
    ///
    /// # Errors
    /// The partition does not wait in this epoch or for this end, or the disk is full or has failed.
    pub fn reset_to_tier(
        &self,
        partition: TopicPartition,
        leader_epoch: LeaderEpoch,
        end: Offset,
        producers: Option<Bytes>,
    ) -> Result<(), FetchError> {
        let partition = self.partition(partition)?;
        Rebuild::lock(&partition, leader_epoch)?.finish(end, producers)?;
        self.inner.table.request_maintenance();
        Ok(())
    }

    /// Removes the records from `end` on from a log that waits for its backup. If none remain from `backup_start` on, the log
    /// continues there. Blocking.
    ///
    /// # Errors
    /// The partition does not wait in this epoch, or the disk is full or has failed.
    pub fn truncate_for_backup(
        &self,
        partition: TopicPartition,
        leader_epoch: LeaderEpoch,
        end: Offset,
        backup_start: Offset,
    ) -> Result<(), FetchError> {
        let partition = self.partition(partition)?;
        Rebuild::lock(&partition, leader_epoch)?.truncate(end, backup_start)
    }

    /// Appends batches of a backup at their own offsets, with their age. The caller has verified them. Blocking.
    ///
    /// # Errors
    /// This broker was not elected in that epoch, the partition neither is being restored nor waits for its backup, or the log
    /// rejects a batch. The batches before that one stay in the log.
    pub fn append_restored(
        &self,
        partition: TopicPartition,
        leader_epoch: LeaderEpoch,
        batches: &[Batch],
        arrival: Option<Arrival>,
    ) -> Result<(), ProduceError> {
        let table = &self.inner.table;
        let partition = table.get(partition).ok_or(ProduceError::UnknownPartition)?;
        let appended = rebuild::append_restored(&partition, leader_epoch, batches, arrival);
        table.track_retention(&partition);
        table.request_maintenance();
        appended
    }
}
