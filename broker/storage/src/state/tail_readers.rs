//! Tracks the readers of a log's uncommitted tail, so that a truncation knows whether it may shorten a file in place. Readers hold
//! slices of memory maps, whose bytes must neither change nor disappear. Does no I/O.
//!
//! A reader is forgotten once the log's recorded high watermark has passed all that it can access, because stalled consumers and
//! the scrubber keep their slices for a long time.

use bytes::Bytes;
use cairn_base::ids::Offset;
use std::sync::Arc;

/// The readers of one log.
#[derive(Default)]
pub(crate) struct TailReaders {
    /// The highest high watermark so far. Untracked readers of the records below it may remain, even if it has since fallen.
    high_watermark_max: Offset,
    /// The readers that have arrived since the last [`Self::update`].
    pins: Arc<()>,
    /// Earlier readers, with the log end that limits them.
    earlier: Vec<(Offset, Arc<()>)>,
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
    /// Call it when the high watermark changes, and before it or the log end falls.
    pub(crate) fn update(&mut self, high_watermark: Offset, log_end: Offset) {
        self.high_watermark_max = self.high_watermark_max.max(high_watermark);
        if is_held(&mut self.pins) {
            self.earlier.push((log_end, std::mem::take(&mut self.pins)));
        }
        self.earlier.retain_mut(|(to, pins)| *to > self.high_watermark_max && is_held(pins));
    }

    /// Returns the pin that a reader must hold while it accesses a segment that ends at `segment_end`, if it needs one.
    pub(crate) fn pin(&self, segment_end: Offset, high_watermark: Offset) -> Option<TailPin> {
        let from = self.high_watermark_max.max(high_watermark);
        (segment_end > from).then(|| TailPin { _pin: Arc::clone(&self.pins), from })
    }

    /// Whether a reader may access batches at or after `end`. The log's lock keeps a result of `false` valid.
    pub(crate) fn may_reach(&mut self, end: Offset, high_watermark: Offset) -> bool {
        end < self.high_watermark_max.max(high_watermark)
            || is_held(&mut self.pins)
            || self.earlier.iter_mut().any(|(to, pins)| *to > end && is_held(pins))
    }
}

/// Unlike a reference count, a result of `false` also orders the last reader's accesses before the caller's.
fn is_held(pins: &mut Arc<()>) -> bool {
    Arc::get_mut(pins).is_none()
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
