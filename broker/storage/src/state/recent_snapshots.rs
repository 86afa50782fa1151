//! Producer snapshots near a log's end, kept only in memory. A truncation rebuilds the producer state from the last snapshot before
//! the new end, and without these it would read the whole active segment while commits wait for the replica. Does no I/O.
//!
//! A broker has none after a restart, when it is usually out of sync.

use super::producers::Producers;
use cairn_base::ids::Offset;

/// The log's bytes between two snapshots: this share of a segment, but at most `INTERVAL_BYTES_MAX`.
const SNAPSHOTS_PER_SEGMENT: u64 = 64;
const INTERVAL_BYTES_MAX: u64 = 4 << 20;
/// A large snapshot lengthens the interval to this many times its size, which bounds the cost of encoding.
const INTERVAL_SNAPSHOT_SIZES: u64 = 32;

/// At most two snapshots, with their end offsets in ascending order. The first of two was committed.
#[derive(Default)]
pub(crate) struct RecentSnapshots {
    snapshots: Vec<(Offset, Vec<u8>)>,
    /// The bytes appended since the last snapshot.
    appended_bytes: u64,
}

impl RecentSnapshots {
    /// Counts an appended batch, and returns whether a snapshot is due. None is while the last one may still be truncated.
    pub(crate) fn count(&mut self, batch_bytes: u64, segment_bytes: u64, high_watermark: Offset) -> bool {
        self.appended_bytes = self.appended_bytes.saturating_add(batch_bytes);
        let interval_bytes = (segment_bytes / SNAPSHOTS_PER_SEGMENT).min(INTERVAL_BYTES_MAX);
        self.appended_bytes >= interval_bytes
            && self.snapshots.last().is_none_or(|(end, content)| {
                *end <= high_watermark
                    && self.appended_bytes >= INTERVAL_SNAPSHOT_SIZES * content.len() as u64
            })
    }

    /// Takes a snapshot of the state at the log's `end`.
    pub(crate) fn take(&mut self, producers: &Producers, end: Offset) {
        let previous = self.snapshots.pop();
        self.snapshots = previous.into_iter().chain([(end, producers.encode_snapshot(end))]).collect();
        self.appended_bytes = 0;
    }

    /// Discards the snapshots that include batches at or after `end`.
    pub(crate) fn discard_after(&mut self, end: Offset) {
        self.snapshots.retain(|(at, _)| *at <= end);
    }

    pub(crate) fn all(&self) -> &[(Offset, Vec<u8>)] {
        &self.snapshots
    }
}
