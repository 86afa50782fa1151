//! Read requests and their results. Reads stop at the high watermark (I28). A new leader shows no high watermark until
//! it reaches the epoch start offset (I14). A consumer whose records were truncated gets an error instead of different
//! records (I31).
//!
//! A follower can adopt a local start before its image has the pointer that allowed it. In a cluster with a store, it
//! therefore leaves every read below that start to the leader.

mod records;

use super::{Partition, Role};
use crate::{FetchError, Isolation, setup::is_planted};
use bytes::Bytes;
use cairn_base::ids::{LeaderEpoch, Offset, TopicPartition};
use cairn_record::Arrival;
use cairn_storage::{AbortedTransaction, Log, ReadError, Residency};
use records::read_with_aborted;
use std::sync::atomic::Ordering;

/// A read of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadRequest {
    /// The partition to read.
    pub partition: TopicPartition,
    /// The first offset to read.
    pub offset: Offset,
    /// The current leader epoch, as the client knows it.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The leader epoch of the record before `offset`, as the client read it. Used to detect truncation.
    pub last_epoch: Option<LeaderEpoch>,
    /// Maximum bytes to return, except that one whole batch is always returned. With 0, only the partition's offsets
    /// are returned.
    pub bytes_max: usize,
    /// Whether an in-sync follower may serve the read, up to its own high watermark.
    pub from_follower: bool,
    /// Whether the read stops at the last stable offset and lists aborted transactions.
    pub isolation: Isolation,
}

/// The result of a read.
#[derive(Clone, Debug)]
pub struct Read {
    /// Whole batches below the high watermark, starting with the first that contains or follows the requested offset.
    /// Empty at the high watermark. Every batch has records, unless none remain below the high watermark: then this is
    /// one empty batch.
    pub batches: Bytes,
    /// When the batches arrived, for a link to pass on.
    pub arrival: Option<Arrival>,
    /// The offset for the next read.
    pub next_offset: Offset,
    /// The exclusive end of what is committed.
    pub high_watermark: Offset,
    /// The exclusive end of what `read_committed` consumers see.
    pub last_stable_offset: Offset,
    /// For a `read_committed` consumer, the aborted transactions that overlap `batches`, by first offset.
    pub aborted: Vec<AbortedTransaction>,
    /// The first offset of the log.
    pub log_start: Offset,
    /// The current leader epoch.
    pub leader_epoch: LeaderEpoch,
}

impl Read {
    /// Returns the end of what a consumer with this isolation could read.
    pub fn readable_end(&self, isolation: Isolation) -> Offset {
        match isolation {
            Isolation::ReadUncommitted => self.high_watermark,
            Isolation::ReadCommitted => self.last_stable_offset,
        }
    }
}

/// The offset to look up. Searches by time or epoch cover only the local records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetQuery {
    /// The log start.
    Earliest,
    /// The first offset on the leader's disk.
    EarliestLocal,
    /// The last offset of the tiered prefix.
    LatestTiered,
    /// The offset after the tiered prefix.
    EarliestPendingUpload,
    /// The high watermark, or for a `read_committed` consumer the last stable offset.
    Latest,
    /// The first record with this timestamp or a later one, in ms.
    Timestamp(i64),
    /// The record with the greatest timestamp.
    MaxTimestamp,
    /// The offset after the last record of this leader epoch, or of the largest epoch before it.
    EpochEnd(LeaderEpoch),
}

/// The result of an offset lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetLookup {
    /// The offset, or `None` if no record matches.
    pub offset: Option<Offset>,
    /// The record's timestamp, for the two timestamp queries.
    pub timestamp_ms: Option<i64>,
    /// The record's leader epoch, or the current one.
    pub leader_epoch: Option<LeaderEpoch>,
}

impl Partition {
    pub(crate) fn read(&self, request: &ReadRequest, residency: Residency) -> Result<Read, FetchError> {
        let (log, view) = self.read_view(request.leader_epoch, request.from_follower)?;
        // Committed records stay readable, but a consumer that has read them must look for the next ones elsewhere.
        let is_at_end = |visible| request.offset >= readable_end(log, visible, request.isolation);
        if self.is_cut_off() && view.visible_high_watermark.is_none_or(is_at_end) {
            return Err(FetchError::NotLeader);
        }
        let high_watermark = view.visible_high_watermark.ok_or(FetchError::NotAvailable)?;
        let start = view.start;
        let end = log.end();
        let offset = request.offset;
        let out_of_range = FetchError::OutOfRange { offset, start, end: high_watermark };
        let is_local = offset >= start.max(view.local_start);
        if !is_local {
            match self.below_local_start(log, offset, high_watermark) {
                FetchError::Tiered if request.bytes_max == 0 => {}
                error => return Err(error),
            }
        }
        // Only the manifest has the epochs below the local start.
        let last_epoch = request.last_epoch.filter(|_| is_local);
        if residency == Residency::Required && last_epoch.is_some() && log.is_blocked() {
            return Err(FetchError::WouldBlock);
        }
        // Check this before the log end, so that a client beyond the end also learns of a truncation.
        self.check_not_truncated(log, offset, last_epoch)?;
        if offset > end {
            // A follower may just be lagging.
            return Err(if view.is_leader { out_of_range } else { FetchError::NotAvailable });
        }
        let last_stable_offset = log.stable_offset(high_watermark);
        let is_committed = request.isolation == Isolation::ReadCommitted;
        let bound = if is_committed { last_stable_offset } else { high_watermark };
        let (batches, arrival, next_offset, aborted) = if offset >= bound || request.bytes_max == 0 {
            (Bytes::new(), None, offset, Vec::new())
        } else {
            let run = read_with_aborted(log, request, bound, residency);
            let (run, aborted) = run.map_err(|error| match self.client_read_error(log, error) {
                // The local start has advanced in the meantime.
                FetchError::OutOfRange { offset, .. } => self.below_local_start(log, offset, high_watermark),
                error => error,
            })?;
            assert!(run.next_offset <= high_watermark, "I28: read up to {:?}", run.next_offset);
            (run.bytes, run.arrival, run.next_offset, aborted)
        };
        Ok(Read {
            batches,
            arrival,
            next_offset,
            high_watermark,
            last_stable_offset,
            aborted,
            log_start: start,
            leader_epoch: view.leader_epoch,
        })
    }

    pub(crate) fn list_offset(
        &self,
        query: OffsetQuery,
        isolation: Isolation,
        leader_epoch: Option<LeaderEpoch>,
    ) -> Result<OffsetLookup, FetchError> {
        let (log, leader) = self.read_view(leader_epoch, false)?;
        let current = |offset| OffsetLookup {
            offset: Some(offset),
            timestamp_ms: None,
            leader_epoch: Some(leader.leader_epoch),
        };
        let readable = leader.visible_high_watermark.map(|visible| readable_end(log, visible, isolation));
        let bound = || readable.ok_or(FetchError::NotAvailable);
        let found = match query {
            OffsetQuery::Earliest => return Ok(current(leader.start)),
            OffsetQuery::EarliestLocal => return Ok(current(leader.local_start.max(leader.start))),
            OffsetQuery::LatestTiered => {
                let pointer = self.tier().prefix();
                let offset = pointer.map(|pointer| Offset(pointer.end.get() - 1));
                let leader_epoch = pointer.and_then(|pointer| pointer.last_epoch);
                return Ok(OffsetLookup { offset, timestamp_ms: None, leader_epoch });
            }
            OffsetQuery::EarliestPendingUpload => {
                let pointer = self.tier().prefix();
                match pointer {
                    Some(pointer) => return Ok(current(pointer.end)),
                    None => Ok(None),
                }
            }
            OffsetQuery::Latest => return Ok(current(bound()?)),
            OffsetQuery::Timestamp(timestamp_ms) => {
                log.offset_for_timestamp_in(timestamp_ms, leader.start..bound()?)
            }
            OffsetQuery::MaxTimestamp => log.max_timestamp_in(leader.start..bound()?),
            OffsetQuery::EpochEnd(epoch) => {
                let (epoch, end) = log.end_offset_for(epoch).unwrap_or_else(|| latest_end(log));
                return Ok(OffsetLookup { leader_epoch: Some(epoch), ..current(end) });
            }
        };
        let found = found.map_err(|error| self.client_read_error(log, error))?;
        Ok(OffsetLookup {
            offset: found.map(|found| found.offset),
            timestamp_ms: found.map(|found| found.timestamp_ms),
            leader_epoch: found.map(|found| found.leader_epoch),
        })
    }

    /// Returns the error for a read below one of the two starts.
    fn below_local_start(&self, log: &Log, offset: Offset, high_watermark: Offset) -> FetchError {
        let state = self.state.lock();
        // A follower may adopt its leader's local start before it learns of the pointer, or even of the policy.
        if !matches!(state.role, Role::Leader(_)) && self.shared.tiers.has_store.load(Ordering::Relaxed) {
            return FetchError::NotLeader;
        }
        state.tier.below_start(log, offset, high_watermark)
    }

    /// Checks that the log still has `last_epoch` directly before `offset`, where the client stopped reading.
    fn check_not_truncated(
        &self,
        log: &Log,
        offset: Offset,
        last_epoch: Option<LeaderEpoch>,
    ) -> Result<(), FetchError> {
        let Some(last_epoch) = last_epoch else { return Ok(()) };
        match log.end_offset_for(last_epoch) {
            Some(found) if found == (last_epoch, offset) && offset == log.start() => {
                let state = self.state.lock();
                state.tier.check_forgotten_epoch(offset, last_epoch, matches!(state.role, Role::Leader(_)))
            }
            Some((epoch, end)) if epoch == last_epoch && end >= offset => Ok(()),
            // A replica of a compacted log does not know epochs whose records have all been compacted away.
            Some((_, end)) if end >= offset && self.settings().log.compaction.is_some() => Ok(()),
            Some((epoch, end)) => Err(FetchError::Truncated { epoch, end }),
            // Everything that the client read is deleted, and the log knows no epoch to compare.
            None if log.latest_epoch().is_none() && offset <= log.end() => Ok(()),
            // The epoch is newer than any in this log.
            None => {
                let (epoch, end) = latest_end(log);
                Err(FetchError::Truncated { epoch, end })
            }
        }
    }

    /// Reports corruption as final only if every other assigned replica and the remote store lack the records (I48), because
    /// mirrors, tables and the group coordinator then skip them. Otherwise the error is retriable. Records other failures for
    /// the broker's status.
    fn client_read_error(&self, log: &Log, error: ReadError) -> FetchError {
        match fetch_error(error) {
            FetchError::Damaged { from, to, .. } if self.may_peer_have(from, to) => {
                FetchError::Repairing { from, to, is_from_store: false }
            }
            FetchError::Damaged { from, to, .. }
                if self.tier().awaits_store_repair(&self.shared, log, from..to) =>
            {
                FetchError::Repairing { from, to, is_from_store: true }
            }
            FetchError::Storage(cause) => {
                let begun = self.shared.read_failures.lock().record(&cause, self.shared.clock.now());
                if let Some(problem) = begun {
                    tracing::warn!("{problem}");
                }
                FetchError::Storage(cause)
            }
            error => error,
        }
    }

    /// Whether another assigned replica, running or not, may have the batches that make `from..to` unreadable here.
    fn may_peer_have(&self, from: Offset, to: Offset) -> bool {
        // An error about transactions with an unknown outcome names more offsets than are corrupt.
        let ranges = self.log.as_ref().map(Log::damaged_ranges).unwrap_or_default();
        let overlapping = ranges.iter().filter(|range| range.from < to && from < range.to);
        let mut starts: Vec<Offset> = overlapping.map(|range| range.from).collect();
        if starts.is_empty() {
            starts.push(from);
        }
        let live = |broker| self.shared.live(broker);
        match &self.state.lock().role {
            Role::Leader(leading) if is_planted!(self.shared, CorruptionFinalWithoutIsr) => {
                leading.state.metadata.isr.len() > 1
            }
            Role::Leader(leading) => starts.iter().any(|start| leading.state.may_follower_have(*start, live)),
            // Only the leader knows the other replicas' logs.
            _ => true,
        }
    }

    /// Returns the end offset of `epoch`, or of the largest epoch below it. The current epoch ends at the log end.
    /// Returns `None` for an epoch newer than any in this log.
    pub(crate) fn epoch_end(
        &self,
        epoch: LeaderEpoch,
        leader_epoch: Option<LeaderEpoch>,
        residency: Residency,
    ) -> Result<Option<(LeaderEpoch, Offset)>, FetchError> {
        let (log, _) = self.read_view(leader_epoch, false)?;
        match residency {
            Residency::Required if log.is_blocked() => Err(FetchError::WouldBlock),
            _ => Ok(log.end_offset_for(epoch)),
        }
    }
}

/// Returns the end of what a consumer may read.
pub(super) fn readable_end(log: &Log, high_watermark: Offset, isolation: Isolation) -> Offset {
    match isolation {
        Isolation::ReadUncommitted => high_watermark,
        Isolation::ReadCommitted => log.stable_offset(high_watermark),
    }
}

fn latest_end(log: &Log) -> (LeaderEpoch, Offset) {
    (log.latest_epoch().unwrap_or(LeaderEpoch(-1)), log.end())
}

pub(crate) fn fetch_error(error: ReadError) -> FetchError {
    match error {
        ReadError::OutOfRange { offset, start, end } => FetchError::OutOfRange { offset, start, end },
        ReadError::Damaged { from, to, ref file, position, ref detail } => {
            let detail = format!("{detail}, in {} at byte {position}", file.display());
            FetchError::Damaged { from, to, detail }
        }
        ReadError::WouldBlock => FetchError::WouldBlock,
        ReadError::Disk(error) => FetchError::Storage(error.to_string()),
        ReadError::Closed => FetchError::UnknownPartition,
    }
}
