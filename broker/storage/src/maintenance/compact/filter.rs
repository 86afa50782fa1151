//! Decides which records of one batch compaction keeps. A record is kept unless it is certainly superseded. Does no
//! I/O.

use super::offset_map::{KeyHasher, OffsetMap};
use crate::{AbortedTransaction, state::transactions::is_in_transaction};
use cairn_base::ids::Offset;
use cairn_record::{Batch, BatchError, DecompressLimit, KeyedRecord, Retained};
use std::collections::{BTreeMap, BTreeSet};

/// A stored batch that decompresses to more than this is corrupt. No broker accepts a larger one from a producer.
pub(super) const DECOMPRESS_LIMIT: DecompressLimit = DecompressLimit { bytes_max: 256 << 20 };
/// A rewritten batch may grow up to this size, the largest that a producer may send. Followers cannot receive much more.
pub(super) const REWRITTEN_BYTES_MAX: usize = 56 << 20;

/// How a round recognizes a superseded record.
pub(super) enum Superseded {
    /// By the newest offset of each key from the uncompacted part.
    ByKey(OffsetMap),
    /// By its offset. The job loads each batch's offsets from the spill before it filters the batch.
    Listed(BTreeSet<i64>),
}

/// The inputs of one compaction round's decisions.
pub(super) struct Round {
    pub(super) hasher: KeyHasher,
    pub(super) superseded: Superseded,
    /// The first offset that the map does not cover.
    pub(super) mapped_to: Offset,
    /// The wall-clock time, if the clock is trusted.
    pub(super) now_ms: Option<i64>,
    /// How long a tombstone is kept from now on, if its batch has no delete horizon yet.
    pub(super) delete_retention_ms: i64,
    /// Whether all tombstones are kept, because earlier data was not examined and may hold records that they delete.
    pub(super) keeps_tombstones: bool,
    /// Tombstones and markers at or above this offset stay, whatever their age.
    pub(super) floor: Offset,
    pub(super) aborted: AbortedRanges,
}

/// The marker offsets of aborted transactions, by producer id and first offset.
#[derive(Default)]
pub(super) struct AbortedRanges(BTreeMap<(i64, Offset), Offset>);

impl FromIterator<AbortedTransaction> for AbortedRanges {
    fn from_iter<I: IntoIterator<Item = AbortedTransaction>>(aborted: I) -> Self {
        let entry = |aborted: AbortedTransaction| {
            ((aborted.producer_id, aborted.first_offset), aborted.marker_offset)
        };
        Self(aborted.into_iter().map(entry).collect())
    }
}

impl Round {
    /// Returns whether a batch holds records of an aborted transaction. They are dropped and supersede nothing.
    pub(super) fn is_aborted(&self, batch: &Batch) -> bool {
        let producer_id = batch.header().producer_id;
        let base = Offset(batch.header().base_offset);
        let mut begun = self.aborted.0.range((producer_id, Offset::ZERO)..=(producer_id, base));
        is_in_transaction(batch.header()) && begun.next_back().is_some_and(|(_, marker)| base < *marker)
    }

    /// Returns what compaction keeps of a batch. Kept records no longer belong to a transaction, so that its marker can
    /// be dropped once every replica has compacted them.
    ///
    /// # Errors
    /// The records cannot be decoded although the checksum matches, or recompression makes them too large to replicate.
    pub(super) fn filter_batch(&self, batch: &Batch) -> Result<Retained, BatchError> {
        let header = batch.header();
        if header.base_offset >= self.mapped_to.get() {
            return Ok(Retained::Whole);
        }
        if header.is_control() {
            let is_needed = self.keeps_tombstones || header.base_offset >= self.floor.get();
            return Ok(if is_needed { Retained::Whole } else { Retained::Nothing });
        }
        if self.is_aborted(batch) {
            return Ok(Retained::Nothing);
        }
        Ok(match self.filter_within(batch, REWRITTEN_BYTES_MAX)? {
            Retained::Whole if header.is_transactional() => Retained::Rewritten(batch.without_transaction()),
            Retained::Rewritten(kept) => Retained::Rewritten(kept.without_transaction()),
            other => other,
        })
    }

    fn filter_within(&self, batch: &Batch, bytes_max: usize) -> Result<Retained, BatchError> {
        let header = batch.header();
        let is_past = |now_ms: i64| header.has_delete_horizon() && header.base_timestamp_ms <= now_ms;
        let drops_tombstones = !self.keeps_tombstones && self.now_ms.is_some_and(is_past);
        // Set a delete horizon only if this round removes everything that the batch's tombstones delete.
        let is_mapped = header.next_offset() <= self.mapped_to.get() && !self.keeps_tombstones;
        let horizon_ms = self.now_ms.filter(|_| is_mapped);
        let horizon_ms = horizon_ms.map(|now_ms| now_ms.saturating_add(self.delete_retention_ms));
        let keeps = |record: KeyedRecord<'_>| self.keeps_record(record, drops_tombstones);
        let retain = |horizon_ms| match batch.retain(DECOMPRESS_LIMIT, horizon_ms, keeps)? {
            Retained::Rewritten(kept) if kept.total_bytes() > bytes_max => {
                Err(BatchError::Full { record_count: kept.header().record_count, bytes: kept.total_bytes() })
            }
            retained => Ok(retained),
        };
        // A horizon lengthens every timestamp delta, and the delta of a very early timestamp overflows. Such a batch
        // gets no horizon and keeps its tombstones, which is always safe.
        retain(horizon_ms).or_else(|error| if horizon_ms.is_some() { retain(None) } else { Err(error) })
    }

    /// Returns whether a batch that this round keeps may hold tombstones that a later round can drop. One without a delete horizon
    /// holds none, unless this round could not give it one.
    pub(super) fn may_drop_later(&self, kept: &Batch) -> bool {
        let header = kept.header();
        let mapped_to = self.mapped_to.get();
        let lacks_horizon = self.now_ms.is_none() || header.next_offset() > mapped_to;
        !self.keeps_tombstones
            && header.base_offset < mapped_to
            && (header.has_delete_horizon() || lacks_horizon)
    }

    fn keeps_record(&self, record: KeyedRecord<'_>, drops_tombstones: bool) -> bool {
        // A record without a key predates compaction of the topic, and nothing supersedes it.
        let Some(key) = record.key else { return true };
        let is_superseded = match &self.superseded {
            Superseded::ByKey(newest) => newest.supersedes(self.hasher.hash(key), Offset(record.offset)),
            Superseded::Listed(offsets) => offsets.contains(&record.offset),
        };
        let is_expired_tombstone =
            record.is_tombstone && drops_tombstones && record.offset < self.floor.get();
        !(is_superseded || is_expired_tombstone)
    }
}

#[cfg(test)]
mod tests;
