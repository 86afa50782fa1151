//! Loads a shard: replays all records that its partition held when the shard was created, and any committed after them.
//!
//! A coordinator must not hold a thread while it waits for its high watermark. With too few in-sync replicas the wait is
//! long, and fifty partitions would exhaust the blocking pool.

use super::{Context, Event, Machine, Shard};
use bytes::Bytes;
use cairn_base::{clock::SharedClock, ids::Offset};
use cairn_record::{Batch, BatchError, DecompressLimit};
use cairn_replication::{CommittedMarker, FetchError, Isolation, ReadRequest, Residency};
use std::sync::Arc;

/// Maximum bytes per read.
const READ_BYTES: usize = 1 << 20;
/// Limit on the decompressed size of a batch. It is above anything that a coordinator writes.
const DECOMPRESS_LIMIT: DecompressLimit = DecompressLimit { bytes_max: 64 << 20 };

/// The result of one read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Continue,
    Complete,
    /// The leadership is new, or the remaining records are not committed or not repaired yet.
    RetryLater,
    /// The partition cannot be read.
    Failed,
}

/// The position of a load.
pub(super) struct Load<M> {
    pub(super) shard: Arc<Shard<M>>,
    offset: Offset,
    /// The log end when the load began.
    end: Option<Offset>,
    /// Whether the load has logged that it waits for a repair.
    has_logged_wait: bool,
}

impl<M: Machine> Load<M> {
    pub(super) fn new(shard: Arc<Shard<M>>) -> Self {
        Self { shard, offset: Offset::ZERO, end: None, has_logged_wait: false }
    }

    /// Reads and replays the next batches. May block.
    pub(super) fn step(&mut self, context: &Context<M>) -> Progress {
        let partition = self.shard.partition;
        let offset = self.offset;
        self.end = self.end.or_else(|| self.begin(context));
        let Some(end) = self.end else { return Progress::RetryLater };
        let request = ReadRequest {
            partition,
            offset,
            leader_epoch: Some(self.shard.leader_epoch),
            last_epoch: None,
            from_follower: false,
            isolation: Isolation::ReadUncommitted,
            bytes_max: READ_BYTES,
        };
        let topic = M::TOPIC;
        self.offset = match context.host.replicas.read(&request, Residency::MayBlock) {
            Ok(read) if read.batches.is_empty() && read.next_offset >= read.high_watermark => {
                return if read.high_watermark >= end { Progress::Complete } else { Progress::RetryLater };
            }
            Ok(read) => {
                self.replay(read.batches, &context.host.clock);
                read.next_offset
            }
            Err(FetchError::OutOfRange { start, .. }) if offset < start => start,
            Err(FetchError::Damaged { to, .. }) if M::SKIPS_DAMAGE => {
                tracing::error!(topic, %partition, from = %offset, %to,
                    "the coordinator's partition is corrupt: what it stored in this range may be lost");
                to
            }
            Err(error @ (FetchError::Storage(_) | FetchError::Offline(_) | FetchError::Damaged { .. })) => {
                tracing::warn!(topic, %partition, "cannot load the coordinator's partition, retrying: {error}");
                return Progress::Failed;
            }
            Err(error @ FetchError::Repairing { .. }) => {
                if !std::mem::replace(&mut self.has_logged_wait, true) {
                    tracing::warn!(topic, %partition, "cannot load the coordinator's partition, retrying: {error}");
                }
                return Progress::RetryLater;
            }
            // The replica is not the leader yet, or no longer is. The next image resolves which.
            Err(error) => {
                tracing::debug!(topic, %partition, "the coordinator's partition cannot be loaded yet: {error}");
                return Progress::RetryLater;
            }
        };
        Progress::Continue
    }

    /// Subscribes to the partition's markers and returns its log end, in this order, so that no marker is missed.
    fn begin(&self, context: &Context<M>) -> Option<Offset> {
        let shard = Arc::downgrade(&self.shard);
        let events = context.events.clone();
        let watcher = move |marker| {
            if let Some(shard) = shard.upgrade() {
                let _ = events.send(Event::Marker(shard, marker));
            }
        };
        let shard = Arc::downgrade(&self.shard);
        let events = context.events.clone();
        let on_cut_off = move || {
            if let Some(shard) = shard.upgrade() {
                let _ = events.send(Event::CutOff(shard));
            }
        };
        let replicas = &context.host.replicas;
        let partition = self.shard.partition;
        // Under the lock, so that an unloaded shard cannot replace the watcher of its successor.
        let shards = context.shards.read();
        let is_current =
            shards.led.get(&partition.partition).is_some_and(|led| Arc::ptr_eq(led, &self.shard));
        let is_watching = is_current
            && replicas.watch_cut_off(partition, Box::new(on_cut_off))
            && replicas.watch_markers(partition, Arc::new(watcher));
        drop(shards);
        replicas.describe(partition).filter(|_| is_watching).map(|status| status.log_end)
    }

    fn replay(&self, mut batches: Bytes, clock: &SharedClock) {
        while let Some(batch) = Batch::split_first(&mut batches).transpose() {
            // The worker takes this lock too, and serves no other shard while it waits.
            let mut state = self.shard.state.lock();
            let is_split = batch.is_ok();
            if let Err(error) = batch.and_then(|batch| self.replay_batch(&mut state, &batch, clock)) {
                tracing::error!(topic = M::TOPIC, partition = %self.shard.partition, "skipping invalid records: {error}");
            }
            if !is_split {
                return;
            }
        }
    }

    fn replay_batch(&self, machine: &mut M, batch: &Batch, clock: &SharedClock) -> Result<(), BatchError> {
        let header = batch.header();
        if let Some(marker) = batch.marker() {
            let producer_id = header.producer_id;
            let offset = Offset(header.base_offset);
            machine
                .on_marker(CommittedMarker { producer_id, commits: marker.commits, offset }, clock.wall_ms());
            return Ok(());
        }
        for record in batch.records(DECOMPRESS_LIMIT)? {
            let record = record?;
            if let Err(problem) = machine.replay(header, &record, clock) {
                let partition = self.shard.partition;
                let offset = record.offset;
                tracing::warn!(topic = M::TOPIC, %partition, offset, "skipping a record: {problem}");
            }
        }
        Ok(())
    }
}
