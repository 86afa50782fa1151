//! Tracks the readers of a log's uncommitted tail, so that a truncation knows whether it may shorten a file in place. Readers hold
//! slices of memory maps, whose bytes must neither change nor disappear. Does no I/O.
//!
//! Readers of records below the log's recorded high watermark are not tracked, because slow consumers hold their slices for a
//! long time.

use bytes::Bytes;
use cairn_base::ids::Offset;
use std::sync::Arc;

/// The readers of one log.
#[derive(Default)]
pub(crate) struct TailReaders {
    /// The highest high watermark that was replaced. Readers of the records below it may remain, even if it has since fallen.
    former_high_watermark: Offset,
    pins: Arc<()>,
}

/// Keeps truncations from changing a file of the log in place.
#[derive(Clone)]
pub(crate) struct TailPin {
    _pin: Arc<()>,
    /// The first offset that needs the pin.
    from: Offset,
}

/// Bytes that hold a pin.
struct PinnedBytes {
    bytes: Bytes,
    _pin: TailPin,
}

impl AsRef<[u8]> for PinnedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl TailReaders {
    /// Call it before the log's high watermark may fall.
    pub(crate) fn record_former(&mut self, high_watermark: Offset) {
        self.former_high_watermark = self.former_high_watermark.max(high_watermark);
    }

    /// Returns the pin that a reader must hold while it accesses a segment that ends at `segment_end`, if it needs one.
    pub(crate) fn pin(&self, segment_end: Offset, high_watermark: Offset) -> Option<TailPin> {
        let from = self.former_high_watermark.max(high_watermark);
        (segment_end > from).then(|| TailPin { _pin: Arc::clone(&self.pins), from })
    }

    /// Whether a reader may access batches at or after `end`. The log's lock keeps a result of `false` valid.
    pub(crate) fn may_reach(&mut self, end: Offset, high_watermark: Offset) -> bool {
        end < self.former_high_watermark.max(high_watermark) || Arc::get_mut(&mut self.pins).is_none()
    }
}

impl TailPin {
    /// Attaches the pin to batches that end at `next_offset`, unless they are all committed.
    pub(crate) fn attach(&self, bytes: Bytes, next_offset: Offset) -> Bytes {
        if next_offset <= self.from {
            return bytes;
        }
        Bytes::from_owner(PinnedBytes { bytes, _pin: self.clone() })
    }
}
