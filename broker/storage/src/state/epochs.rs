//! The leader epoch cache (KIP-101): the start offset of each leader epoch, which determines where a follower
//! truncates. Epochs and start offsets strictly increase (I17).

use crate::decode::{Cursor, DecodeError, encode_count};
use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_record::BatchHeader;

/// Encoded size of one entry.
const ENTRY_BYTES: usize = 12;

/// A leader epoch and the first offset that may carry it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EpochStart {
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The log end offset when the epoch began.
    pub start: Offset,
}

/// The epochs of one log, oldest first. An empty cache allocates no memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct EpochCache {
    entries: Vec<EpochStart>,
}

impl EpochCache {
    /// Records that `epoch` begins at `start`, and returns whether the cache changed. Drops trailing entries with the
    /// same or a higher epoch, or that begin at or after `start`, because they belong to a discarded history.
    /// Continuing the latest epoch changes nothing.
    pub(crate) fn assign(&mut self, epoch: LeaderEpoch, start: Offset) -> bool {
        if self.entries.last().is_some_and(|last| last.epoch == epoch && last.start <= start) {
            return false;
        }
        while self.entries.pop_if(|last| last.epoch >= epoch || last.start >= start).is_some() {}
        self.entries.push(EpochStart { epoch, start });
        true
    }

    /// Records that recovered batches show an epoch to begin earlier than the cache knew.
    pub(crate) fn refine(&mut self, found: EpochStart) {
        self.entries.retain(|entry| entry.epoch != found.epoch || entry.start < found.start);
        let at = self.entries.partition_point(|entry| entry.epoch < found.epoch);
        let (before, after) = self.entries.split_at(at);
        let fits = before.last().is_none_or(|before| before.start < found.start)
            && after.first().is_none_or(|after| after.epoch > found.epoch && after.start > found.start);
        if fits {
            self.entries.insert(at, found);
        }
    }

    /// Returns the largest epoch not above `epoch` and its end offset. A replica whose last epoch is `epoch` shares at
    /// most that prefix with this log.
    ///
    /// The latest epoch ends at `log_end`, and an epoch below the first ends where the first begins. Returns `None` for
    /// an epoch above the latest, or if the cache is empty.
    pub(crate) fn end_offset_for(
        &self,
        epoch: LeaderEpoch,
        log_end: Offset,
    ) -> Option<(LeaderEpoch, Offset)> {
        let latest = self.entries.last()?;
        if epoch > latest.epoch {
            return None;
        }
        if epoch == latest.epoch {
            return Some((epoch, log_end));
        }
        let above = self.entries.partition_point(|entry| entry.epoch <= epoch);
        let end = self.entries.get(above)?.start;
        let found = above.checked_sub(1).and_then(|index| self.entries.get(index));
        Some((found.map_or(epoch, |entry| entry.epoch), end))
    }

    /// Returns the epoch of the record at `offset`, or `None` below the first entry.
    pub(crate) fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        let next_index = self.entries.partition_point(|entry| entry.start <= offset);
        next_index.checked_sub(1).and_then(|index| self.entries.get(index)).map(|entry| entry.epoch)
    }

    /// Returns the epoch that this batch must have. Uses its last offset, which is in the log even if its first ones
    /// are deleted.
    pub(crate) fn epoch_of(&self, header: &BatchHeader) -> Option<LeaderEpoch> {
        self.epoch_at(Offset(header.next_offset().saturating_sub(1)))
    }

    /// Returns whether an epoch begins with this batch.
    pub(crate) fn begins_with(&self, header: &BatchHeader) -> bool {
        let is_first = |entry: &EpochStart| entry.epoch.get() == header.leader_epoch;
        self.entries
            .binary_search_by_key(&Offset(header.base_offset), |entry| entry.start)
            .is_ok_and(|at| self.entries.get(at).is_some_and(is_first))
    }

    /// Removes the epochs that begin at or after `end`, the new log end.
    pub(crate) fn truncate_from_end(&mut self, end: Offset) {
        while self.entries.pop_if(|last| last.start >= end).is_some() {}
    }

    /// Removes the epochs that end at or before `start`, the new log start. The epoch that spans `start` now begins
    /// there.
    pub(crate) fn truncate_from_start(&mut self, start: Offset) {
        let next_index = self.entries.partition_point(|entry| entry.start <= start);
        let Some(kept) = next_index.checked_sub(1) else { return };
        self.entries.drain(..kept);
        if let Some(first) = self.entries.first_mut() {
            first.start = start;
        }
    }

    /// Returns the newest entry.
    pub(crate) fn latest(&self) -> Option<EpochStart> {
        self.entries.last().copied()
    }

    /// Returns all entries, oldest first.
    pub(crate) fn entries(&self) -> &[EpochStart] {
        &self.entries
    }

    /// Appends the encoded cache: a count, then each entry's epoch (i32) and start (i64). Adds no checksum.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&encode_count(self.entries.len()));
        for entry in &self.entries {
            out.extend_from_slice(&entry.epoch.get().to_le_bytes());
            out.extend_from_slice(&entry.start.get().to_le_bytes());
        }
    }

    /// Decodes a cache at the cursor.
    ///
    /// # Errors
    /// The data ends early, or epochs or start offsets are negative or do not increase.
    pub(crate) fn decode(bytes: &mut Cursor<'_>) -> Result<Self, DecodeError> {
        let count = bytes.count(ENTRY_BYTES)?;
        let mut entries: Vec<EpochStart> = Vec::with_capacity(count);
        for _ in 0..count {
            let before = *bytes;
            let entry = EpochStart { epoch: LeaderEpoch(bytes.i32()?), start: Offset(bytes.i64()?) };
            if entry.epoch.get() < 0 || entry.start.get() < 0 {
                return Err(before.error("a leader epoch or its start is negative"));
            }
            if entries.last().is_some_and(|last| last.epoch >= entry.epoch || last.start >= entry.start) {
                return Err(before.error("leader epochs or their starts do not increase"));
            }
            entries.push(entry);
        }
        Ok(Self { entries })
    }
}

#[cfg(test)]
mod tests;
