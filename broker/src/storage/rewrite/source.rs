//! The state of a segment when a rewrite began. The segment may be replaced only if it is still unchanged.

use crate::{
    ids::Offset,
    storage::{layout::SegmentId, segment::Segment},
};

/// A snapshot of a segment's identity and extent.
#[derive(Clone, Copy, Debug)]
pub(in crate::storage) struct Source {
    pub(in crate::storage) id: SegmentId,
    pub(in crate::storage) end: Offset,
    pub(in crate::storage) first_append_ms: i64,
    pub(in crate::storage) last_append_ms: i64,
    generation: u32,
    pub(in crate::storage) bytes: u64,
    pub(in crate::storage) gapless: bool,
}

impl Source {
    pub(in crate::storage) fn of(segment: &Segment) -> Self {
        Self {
            id: segment.id(),
            end: segment.end,
            first_append_ms: segment.first_append_ms,
            last_append_ms: segment.index.last_append_ms(),
            generation: segment.generation,
            bytes: segment.bytes,
            gapless: segment.gapless,
        }
    }

    /// Returns whether `segment` is this source, unchanged.
    pub(in crate::storage) fn is(&self, segment: &Segment) -> bool {
        self.is_in(segment) && segment.bytes == self.bytes
    }

    /// Returns whether `segment` is this source, unchanged or only appended to.
    pub(in crate::storage) fn is_in(&self, segment: &Segment) -> bool {
        segment.id() == self.id && segment.generation == self.generation && segment.bytes >= self.bytes
    }
}
