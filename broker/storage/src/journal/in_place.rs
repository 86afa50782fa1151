//! Decides which batches of a commit group are not copied into the journal. Every batch is written to its segment
//! before its frame is. If a group adds many bytes to a segment, the segment itself is synced and the frame
//! records only the batch's position. Small amounts are copied into the frame, because one shared sync costs less than
//! one per segment.
//!
//! Invariant: an in-place frame is written only after its file's name is durable. So is its batch, unless the frame is
//! [deferred](super::deferred).

use super::{
    deferred::Deferred,
    frame::{Frame, FrameBody},
    frame_codec::{IN_PLACE_BYTES, encoded_bytes},
    queue::{BatchLocation, Queued, State},
};
use crate::{load::CommitPlan, segment::files::OpenSegment};
use cairn_base::ids::{LogId, Offset};
use cairn_disk::{Disk, DiskCall, DiskResult};
use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::{Arc, Weak},
};

const SEGMENT_BYTES_MAX: u64 = u32::MAX as u64;

/// A log, and the base offset of one of its segments.
pub(super) type SegmentKey = (LogId, Offset);

/// How a group's batches for one segment become durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Placement {
    /// Their frames hold copies.
    Copied,
    /// The segment is synced before the group is written.
    Synced,
    /// The segment is synced with the journal's next sync.
    Deferred,
}

/// Consecutive bytes that were written to one segment.
pub(super) struct SegmentWrite {
    pub(super) file: Arc<OpenSegment>,
    pub(super) bytes: usize,
    /// The segment position of the first of these bytes.
    pub(super) position: u64,
}

struct Choice {
    write: SegmentWrite,
    /// Whether all of the batches are [`BatchLocation::Deferrable`].
    is_deferrable: bool,
    placement: Placement,
}

/// The placements for the next group. A segment that is not listed is copied.
#[derive(Default)]
pub(super) struct InPlace(BTreeMap<SegmentKey, Choice>);

impl InPlace {
    /// Chooses the placements, for the frames that fit in one group. `deferred` is given if the group may defer its
    /// segments' syncs.
    pub(super) fn choose(&mut self, queue: &State, plan: &CommitPlan, deferred: Option<&Deferred>) {
        self.0.clear();
        if deferred.is_none() && queue.queued_bytes < plan.in_place_bytes_min {
            return;
        }
        self.collect(queue, plan.group_bytes);
        let is_large = |choice: &Choice| choice.write.bytes >= plan.segment_bytes_min;
        let large = self.0.values().filter(|choice| is_large(choice));
        let syncs = large.map(|choice| choice.write.bytes).sum::<usize>() >= plan.in_place_bytes_min;
        for (key, choice) in &mut self.0 {
            let is_busy = |deferred: &Deferred| deferred.is_busy(key, choice.write.bytes, plan);
            choice.placement = if choice.is_deferrable && deferred.is_some_and(is_busy) {
                // Recovery tells a torn batch from a lost file by the file's name. It may remove a file that has no batch.
                let will_exist = choice.write.position > 0 && choice.write.file.is_dir_synced();
                if will_exist { Placement::Deferred } else { Placement::Synced }
            } else if syncs && is_large(choice) {
                Placement::Synced
            } else {
                Placement::Copied
            };
        }
    }

    fn collect(&mut self, queue: &State, group_bytes: usize) {
        let mut all_bytes = 0;
        for queued in &queue.frames {
            let bytes = encoded_bytes(&queued.frame);
            if all_bytes > 0 && all_bytes + bytes > group_bytes {
                break;
            }
            all_bytes += bytes;
            let Some((key, segment, position)) = location_of(queued) else { continue };
            let is_deferrable = matches!(queued.location, Some(BatchLocation::Deferrable(_)));
            match self.0.entry(key) {
                Entry::Occupied(mut choice) => {
                    choice.get_mut().write.bytes += bytes;
                    choice.get_mut().is_deferrable &= is_deferrable;
                }
                Entry::Vacant(slot) => {
                    // A segment that receives many bytes still has its file open.
                    let Some(file) = segment.upgrade() else { continue };
                    let write = SegmentWrite { file, bytes, position };
                    slot.insert(Choice { write, is_deferrable, placement: Placement::Copied });
                }
            }
        }
    }

    pub(super) fn placement_of(&self, queued: &Queued) -> Placement {
        if matches!(queued.location, Some(BatchLocation::Synced)) {
            return Placement::Synced;
        }
        let choice = location_of(queued).and_then(|(key, ..)| self.0.get(&key));
        choice.map_or(Placement::Copied, |choice| choice.placement)
    }

    /// Bytes of the frame as it will be written.
    pub(super) fn bytes_of(&self, queued: &Queued) -> usize {
        match self.placement_of(queued) {
            Placement::Copied => encoded_bytes(&queued.frame),
            Placement::Synced | Placement::Deferred => IN_PLACE_BYTES,
        }
    }

    /// The frame as it will be written.
    pub(super) fn frame_of(&self, queued: Queued) -> Frame {
        let placement = self.placement_of(&queued);
        match queued.frame {
            Frame { log, body: FrameBody::Append { segment_base, position, batch } }
                if placement != Placement::Copied =>
            {
                let header = *batch.header();
                let is_deferred = placement == Placement::Deferred;
                Frame { log, body: FrameBody::InPlace { segment_base, position, header, is_deferred } }
            }
            unchanged => unchanged,
        }
    }

    /// Hands the deferred segments to `deferred`, and returns those that must be synced before the group is written.
    pub(super) fn take(&mut self, deferred: &mut Deferred) -> Vec<SegmentWrite> {
        let mut synced = Vec::new();
        for (key, Choice { write, is_deferrable, placement }) in std::mem::take(&mut self.0) {
            if is_deferrable {
                deferred.record_activity(key, write.bytes);
            }
            if placement != Placement::Copied {
                write.file.mark_in_place();
            }
            match placement {
                Placement::Copied => {}
                Placement::Synced => synced.push(write),
                Placement::Deferred => deferred.add(key, write),
            }
        }
        synced
    }
}

/// Makes the segments and their names durable. Writes the data of all of them first, so that the file system records
/// their new extents in one commit.
pub(super) fn sync_segments(disk: &dyn Disk, writes: &[SegmentWrite]) -> DiskResult<()> {
    // A sync also writes the batches of later groups, so each range extends to the end of its file.
    for write in writes {
        write.file.file.start_writeback(write.position, SEGMENT_BYTES_MAX)?;
    }
    let buffered = writes.iter().filter(|write| write.file.direct.has_buffer());
    let flushes = buffered.map(|write| -> DiskCall<'_> { Box::new(|| write.file.direct.flush_buffer()) });
    disk.together(&flushes.collect::<Vec<_>>())?;
    for write in writes {
        write.file.finish_writeback(write.position, SEGMENT_BYTES_MAX)?;
    }
    let syncs =
        writes.iter().map(|write| -> DiskCall<'_> { Box::new(|| write.file.sync_with_directory(disk)) });
    disk.together(&syncs.collect::<Vec<_>>())
}

/// Returns the location of a batch that can stay in place once its segment is synced.
pub(super) fn location_of(queued: &Queued) -> Option<(SegmentKey, &Weak<OpenSegment>, u64)> {
    match (&queued.frame.body, &queued.location) {
        (
            FrameBody::Append { segment_base, position, .. },
            Some(BatchLocation::Written(segment) | BatchLocation::Deferrable(segment)),
        ) => Some(((queued.frame.log, *segment_base), segment, *position)),
        _ => None,
    }
}
