//! Which batches of a group are not written a second time. Every batch stands in its segment before its frame is queued. Where
//! a group brings much to a segment, that is made durable itself, and the frame says only where the batch stands. Of little
//! the frame holds a copy: one sync for everybody costs less than one of each segment.
//!
//! Always: a frame without its batch is written after the sync that made the batch durable, and its file's name.

use super::{
    frame_codec::{IN_PLACE_BYTES, encoded_bytes},
    queue::{Home, Queued},
};
use crate::{
    disk::{Disk, DiskCall, DiskResult},
    ids::{LogId, Offset},
    storage::{
        JournalOptions,
        files::OpenSegment,
        frame::{Frame, FrameBody},
    },
};
use std::{
    collections::{BTreeMap, VecDeque, btree_map::Entry},
    sync::{Arc, Weak},
};

/// A segment gets a sync of its own for this part of what a group must bring to all of them.
const SHARE: usize = 8;

/// What the next group brings to one segment.
struct Share {
    file: Arc<OpenSegment>,
    bytes: usize,
    /// The first of these bytes in the segment.
    position: u64,
}

/// The segments that the next group makes durable.
#[derive(Default)]
pub(super) struct InPlace(BTreeMap<(LogId, Offset), Share>);

impl InPlace {
    /// Looks at what one group can take of the queue, which holds so many bytes.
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
                    // Whoever brings much keeps its file open.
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

    /// Makes the segments durable, names included, and lets go of them. All are on their way to the disk before the first is
    /// waited for.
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

/// Where a batch stands that may stay there once it is synced.
fn place_of(queued: &Queued) -> Option<((LogId, Offset), &Weak<OpenSegment>, u64)> {
    match (&queued.frame.body, &queued.home) {
        (FrameBody::Append { segment_base, position, .. }, Some(Home::Written(segment))) => {
            Some(((queued.frame.log, *segment_base), segment, *position))
        }
        _ => None,
    }
}
