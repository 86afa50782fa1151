//! Decides which batches of a commit group are not copied into the journal. Every batch is written to its segment
//! before its frame is queued. If a group adds many bytes to a segment, the segment itself is synced and the frame
//! records only the batch's position. Small amounts are copied into the frame, because one shared sync costs less than
//! one per segment.
//!
//! Invariant: a frame without its batch is written only after both the batch and its file's name are durable.

use super::{
    frame::{Frame, FrameBody},
    frame_codec::{IN_PLACE_BYTES, encoded_bytes},
    queue::{Home, Queued},
};
use crate::{JournalOptions, segment::files::OpenSegment};
use cairn_base::ids::{LogId, Offset};
use cairn_disk::{Disk, DiskCall, DiskResult};
use std::{
    collections::{BTreeMap, VecDeque, btree_map::Entry},
    sync::{Arc, Weak},
};

/// A segment gets its own sync if it receives at least `in_place_bytes_min` divided by this number.
const SHARE: usize = 8;

/// The bytes that the next group adds to one segment.
struct Share {
    file: Arc<OpenSegment>,
    bytes: usize,
    /// The segment position of the first of these bytes.
    position: u64,
}

/// The segments that the next group makes durable.
#[derive(Default)]
pub(super) struct InPlace(BTreeMap<(LogId, Offset), Share>);

impl InPlace {
    /// Chooses the segments to sync, from the frames that fit in one group. `queued_bytes` is the size of the whole
    /// queue.
    pub(super) fn choose(&mut self, queue: &VecDeque<Queued>, queued_bytes: usize, options: &JournalOptions) {
        self.0.clear();
        if queued_bytes < options.in_place_bytes_min {
            return;
        }
        let (mut all_bytes, mut in_place_bytes) = (0, 0);
        for queued in queue {
            let bytes = encoded_bytes(&queued.frame);
            if all_bytes > 0 && all_bytes + bytes > options.group_bytes_max {
                break;
            }
            all_bytes += bytes;
            let Some((key, segment, position)) = place_of(queued) else { continue };
            match self.0.entry(key) {
                Entry::Occupied(mut share) => share.get_mut().bytes += bytes,
                Entry::Vacant(place) => {
                    // A segment that receives many bytes still has its file open.
                    let Some(file) = segment.upgrade() else { continue };
                    place.insert(Share { file, bytes, position });
                }
            }
            in_place_bytes += bytes;
        }
        let is_much = in_place_bytes >= options.in_place_bytes_min;
        self.0.retain(|_, share| is_much && share.bytes >= options.in_place_bytes_min / SHARE);
    }

    fn holds(&self, queued: &Queued) -> bool {
        matches!(queued.home, Some(Home::Synced))
            || !self.0.is_empty() && place_of(queued).is_some_and(|(key, ..)| self.0.contains_key(&key))
    }

    /// Bytes of the frame as it will be written.
    pub(super) fn bytes_of(&self, queued: &Queued) -> usize {
        if self.holds(queued) { IN_PLACE_BYTES } else { encoded_bytes(&queued.frame) }
    }

    /// The frame as it will be written.
    pub(super) fn frame_of(&self, queued: Queued) -> Frame {
        let in_place = self.holds(&queued);
        match queued.frame {
            Frame { log, body: FrameBody::Append { segment_base, position, batch } } if in_place => {
                let header = *batch.header();
                Frame { log, body: FrameBody::InPlace { segment_base, position, header } }
            }
            whole => whole,
        }
    }

    /// Makes the segments and their names durable, then releases them. Starts writeback on all of them before it waits
    /// for any.
    pub(super) fn sync(&mut self, disk: &dyn Disk) -> DiskResult<()> {
        let shares: Vec<Share> = std::mem::take(&mut self.0).into_values().collect();
        for share in &shares {
            share.file.file.start_writeback(share.position, share.bytes as u64)?;
        }
        let syncs =
            shares.iter().map(|share| -> DiskCall<'_> { Box::new(|| share.file.sync_with_name(disk)) });
        disk.together(&syncs.collect::<Vec<_>>())
    }
}

/// Returns the location of a batch that can stay in place once its segment is synced.
fn place_of(queued: &Queued) -> Option<((LogId, Offset), &Weak<OpenSegment>, u64)> {
    match (&queued.frame.body, &queued.home) {
        (FrameBody::Append { segment_base, position, .. }, Some(Home::Written(segment))) => {
            Some(((queued.frame.log, *segment_base), segment, *position))
        }
        _ => None,
    }
}
