//! Tracks whether a partition's high watermark must be stored, and whether in the journal. Takes no lock.

use cairn_metadata::PartitionRecord;
use std::sync::atomic::{AtomicBool, Ordering};

/// What maintenance must do with a partition's high watermark.
#[derive(Default)]
pub(crate) struct HighWatermarkFlags {
    /// Whether the high watermark has advanced since it was last passed to the log.
    has_advanced: AtomicBool,
    /// See [`PartitionRecord::needs_durable_high_watermark`].
    is_journaled: AtomicBool,
}

impl HighWatermarkFlags {
    /// Records an advance. Returns `true` for the first one since [`Self::clear_advanced`]: the caller then queues the partition.
    pub(super) fn mark_advanced(&self) -> bool {
        !self.has_advanced.load(Ordering::Relaxed) && !self.has_advanced.swap(true, Ordering::AcqRel)
    }

    /// Call it before reading the high watermark, or an advance in between would not queue the partition again.
    pub(super) fn clear_advanced(&self) {
        self.has_advanced.store(false, Ordering::Release);
    }

    /// Decides from the partition's record whether new high watermarks go to the journal.
    pub(crate) fn update_journaling(&self, record: &PartitionRecord) {
        self.is_journaled.store(record.needs_durable_high_watermark(), Ordering::Relaxed);
    }

    pub(crate) fn is_journaled(&self) -> bool {
        self.is_journaled.load(Ordering::Relaxed)
    }
}
