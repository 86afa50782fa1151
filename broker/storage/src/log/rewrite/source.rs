//! The state of a segment when a rewrite began. The segment may be replaced only if it is still unchanged.

use crate::segment::{Segment, index::gaps::Boundary, layout::SegmentId};
use cairn_base::ids::Offset;

/// A snapshot of a segment's identity and extent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Source {
    pub(crate) id: SegmentId,
    pub(crate) end: Offset,
    pub(crate) first_append_ms: i64,
    pub(crate) last_append_ms: i64,
    generation: u32,
    pub(crate) bytes: u64,
    pub(crate) gapless: bool,
    /// See [`Segment::end_boundary`].
    pub(crate) end_boundary: Option<Boundary>,
}

impl Source {
    pub(crate) fn of(segment: &Segment) -> Self {
        Self {
            id: segment.id(),
            end: segment.end,
            first_append_ms: segment.first_append_ms,
            last_append_ms: segment.index.last_append_ms(),
            generation: segment.generation,
            bytes: segment.bytes,
            gapless: segment.gapless,
            end_boundary: segment.end_boundary(),
        }
    }

    /// Returns whether `segment` is this source, unchanged.
    pub(crate) fn is_unchanged(&self, segment: &Segment) -> bool {
        self.is_prefix_of(segment) && segment.bytes == self.bytes
    }

    /// Returns whether `segment` is this source, unchanged or only appended to.
    pub(crate) fn is_prefix_of(&self, segment: &Segment) -> bool {
        segment.id() == self.id && segment.generation == self.generation && segment.bytes >= self.bytes
    }
}
