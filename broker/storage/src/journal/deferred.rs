//! Batches that are stored only in their segments, and whose frames are written before those segments are synced. Such a
//! *deferred* frame survives a process crash with its batch. After a power failure either may be missing, so recovery
//! verifies each deferred frame that no later frame records as synced, and ends the journal at the first torn batch.
//!
//! Invariants:
//! * The journal's sync covers the segments of all deferred frames before it.
//! * Only appends that no caller needs to be durable follow a deferred frame before that sync. Ending the journal there
//!   therefore loses nothing else.
//!
//! A sync blocks the next commit group, so groups of async appends postpone theirs for up to 200 ms. A batch is deferred
//! only if it is in no write buffer, and is not the first of a segment, whose name must be durable. It is still copied
//! where that writes fewer blocks, or shortly after an awaited group, so that synced writes do not wait for async segments.

use super::in_place::{SegmentKey, SegmentWrite};
use crate::load::CommitPlan;
use cairn_base::clock::Monotonic;
use std::{
    collections::{BTreeMap, btree_map::Entry},
    time::Duration,
};

/// Up to this many segments are synced even if each receives little, because their syncs are rare.
const FEW_SEGMENTS: usize = 64;
/// A sync writes several blocks, so a copy is smaller below this many bytes between two syncs.
const BUSY_BYTES: usize = 16 << 10;
/// While awaited groups are this frequent, each would have to wait for the deferred segments.
const AWAITED_INTERVAL: Duration = Duration::from_millis(20);

/// The most open files that the broker's budget has for pending segments, besides those in the cache.
const OPEN_FILES_MAX: usize = 400;

/// The segments that the journal's next sync must cover, and the activity from which they are chosen.
#[derive(Default)]
pub(super) struct Deferred {
    pending: BTreeMap<SegmentKey, SegmentWrite>,
    pending_max: usize,
    /// The deferrable bytes of each segment since the last sync.
    current: BTreeMap<SegmentKey, usize>,
    /// The same between the last two syncs.
    previous: BTreeMap<SegmentKey, usize>,
    awaited_at: Option<Monotonic>,
}

impl Deferred {
    pub(super) fn new(open_segments_max: usize) -> Self {
        Self { pending_max: open_segments_max.min(OPEN_FILES_MAX), ..Self::default() }
    }

    /// Whether the pending segments keep too many files open. The cache cannot close them before their sync.
    pub(super) fn is_full(&self) -> bool {
        self.pending.len() > self.pending_max
    }

    /// Whether the next sync is likely to be far enough away.
    pub(super) fn is_useful(&self, now: Monotonic) -> bool {
        self.awaited_at.is_none_or(|at| now.since(at) >= AWAITED_INTERVAL)
    }

    pub(super) fn record_awaited_group(&mut self, now: Monotonic) {
        self.awaited_at = Some(now);
    }

    /// Whether a segment that now receives `bytes` gets enough between two syncs to be worth its own.
    pub(super) fn is_busy(&self, key: &SegmentKey, bytes: usize, plan: &CommitPlan) -> bool {
        let bytes_in = |period: &BTreeMap<SegmentKey, usize>| period.get(key).copied().unwrap_or(0);
        let bytes = (bytes_in(&self.current) + bytes).max(bytes_in(&self.previous));
        self.pending.contains_key(key)
            || bytes >= plan.segment_bytes_min
            || bytes >= BUSY_BYTES && self.pending.len() < FEW_SEGMENTS
    }

    pub(super) fn record_activity(&mut self, key: SegmentKey, bytes: usize) {
        *self.current.entry(key).or_default() += bytes;
    }

    pub(super) fn add(&mut self, key: SegmentKey, write: SegmentWrite) {
        match self.pending.entry(key) {
            // Every handle of a file syncs all of it, and no frame is deferred after a truncation has replaced the file.
            Entry::Occupied(mut pending) => pending.get_mut().bytes += write.bytes,
            Entry::Vacant(slot) => drop(slot.insert(write)),
        }
    }

    pub(super) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Returns the segments to sync, and begins the next period.
    pub(super) fn take_pending(&mut self) -> Vec<SegmentWrite> {
        self.previous = std::mem::take(&mut self.current);
        std::mem::take(&mut self.pending).into_values().collect()
    }
}
