//! Decides which batches of a commit group are not copied into the journal. Every batch is written to its segment
//! before its frame is queued. If a group adds many bytes to a segment, the segment itself is synced and the frame
//! records only the batch's position. Small amounts are copied into the frame, because one shared sync costs less than
//! one per segment.
//!
//! Invariant: a frame without its batch is written only after both the batch and its file's name are durable.

use super::{
    frame::{Frame, FrameBody},
    frame_codec::{IN_PLACE_BYTES, encoded_bytes},
    queue::{BatchLocation, Queued},
};
use crate::{JournalOptions, segment::files::OpenSegment};
use cairn_base::ids::{LogId, Offset};
use cairn_disk::{Disk, DiskCall, DiskResult};
use std::{
    collections::{BTreeMap, VecDeque, btree_map::Entry},
    sync::{Arc, Weak},
};

/// A segment gets its own sync if it receives at least `in_place_bytes_min` divided by this number.
const SEGMENT_MIN_DIVISOR: usize = 8;

/// The bytes that the next group adds to one segment.
struct SegmentWrite {
    file: Arc<OpenSegment>,
    bytes: usize,
    /// The segment position of the first of these bytes.
    position: u64,
}

/// The segments that the next group makes durable.
#[derive(Default)]
pub(super) struct InPlace(BTreeMap<(LogId, Offset), SegmentWrite>);

impl InPlace {
    /// Chooses the segments to sync, from the frames that fit in one group. `queued_bytes` is the size of the whole
    /// queue.
    pub(super) fn choose(&mut self, queue: &VecDeque<Queued>, queued_bytes: usize, options: &JournalOptions) {
        self.0.clear();
        if queued_bytes < options.in_place_bytes_min {
            return;
        }
        let mut all_bytes = 0;
        let mut in_place_bytes = 0;
        for queued in queue {
            let bytes = encoded_bytes(&queued.frame);
            if all_bytes > 0 && all_bytes + bytes > options.group_bytes_max {
                break;
            }
            all_bytes += bytes;
            let Some((key, segment, position)) = location_of(queued) else { continue };
            match self.0.entry(key) {
                Entry::Occupied(mut write) => write.get_mut().bytes += bytes,
                Entry::Vacant(slot) => {
                    // A segment that receives many bytes still has its file open.
                    let Some(file) = segment.upgrade() else { continue };
                    slot.insert(SegmentWrite { file, bytes, position });
                }
            }
            in_place_bytes += bytes;
        }
        let is_large = in_place_bytes >= options.in_place_bytes_min;
        self.0.retain(|_, write| is_large && write.bytes >= options.in_place_bytes_min / SEGMENT_MIN_DIVISOR);
    }

    /// Whether the next group syncs no segment.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn is_in_place(&self, queued: &Queued) -> bool {
        matches!(queued.location, Some(BatchLocation::Synced))
            || !self.0.is_empty() && location_of(queued).is_some_and(|(key, ..)| self.0.contains_key(&key))
    }

    /// Bytes of the frame as it will be written.
    pub(super) fn bytes_of(&self, queued: &Queued) -> usize {
        if self.is_in_place(queued) { IN_PLACE_BYTES } else { encoded_bytes(&queued.frame) }
    }

    /// The frame as it will be written.
    pub(super) fn frame_of(&self, queued: Queued) -> Frame {
        let in_place = self.is_in_place(&queued);
        match queued.frame {
            Frame { log, body: FrameBody::Append { segment_base, position, batch } } if in_place => {
                let header = *batch.header();
                Frame { log, body: FrameBody::InPlace { segment_base, position, header } }
            }
            unchanged => unchanged,
        }
    }

    /// Makes the segments and their names durable, then releases them. Starts writeback on all of them before it waits
    /// for any.
    pub(super) fn sync(&mut self, disk: &dyn Disk) -> DiskResult<()> {
        let writes: Vec<SegmentWrite> = std::mem::take(&mut self.0).into_values().collect();
        for write in &writes {
            write.file.file.start_writeback(write.position, write.bytes as u64)?;
        }
        let syncs =
            writes.iter().map(|write| -> DiskCall<'_> { Box::new(|| write.file.sync_with_directory(disk)) });
        disk.together(&syncs.collect::<Vec<_>>())
    }
}

/// Returns the location of a batch that can stay in place once its segment is synced.
fn location_of(queued: &Queued) -> Option<((LogId, Offset), &Weak<OpenSegment>, u64)> {
    match (&queued.frame.body, &queued.location) {
        (FrameBody::Append { segment_base, position, .. }, Some(BatchLocation::Written(segment))) => {
            Some(((queued.frame.log, *segment_base), segment, *position))
        }
        _ => None,
    }
}
