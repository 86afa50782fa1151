//! One commit group: taking its frames from the queue, encoding them, and their effect on the logs' ends. Does no I/O.

use super::{
    JournalEnd,
    frame::{Frame, FrameBody, is_append},
    frame_codec::{FramePosition, encode, encoded_bytes},
    header::GenerationEnd,
    in_place::{InPlace, Placement, location_of},
    queue::{BatchLocation, State},
    ring::Ring,
    write_back::WriteBack,
};
use crate::segment::files::OpenSegment;
use cairn_base::ids::{LogId, Offset};
use std::sync::Weak;

/// The size of a commit group, in the queue's accounting.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct GroupBytes {
    /// Bytes of the frames, without padding.
    pub(super) bytes: usize,
    /// Ring bytes if each frame were padded as its own group.
    pub(super) ring_bytes: u64,
    /// Bytes of the frames as written, which excludes batches that stay in their segments.
    pub(super) written: usize,
    /// Whether it has a live append: one whose batch was not already synced as part of a large backlog run.
    pub(super) has_live_append: bool,
}

/// The frames of the current group, and where their batches go. Its buffers are reused.
#[derive(Default)]
pub(super) struct Group {
    pub(super) frames: Vec<Frame>,
    pub(super) in_place: InPlace,
    pub(super) write_back: WriteBack<Weak<OpenSegment>>,
}

impl Group {
    /// Moves frames from the queue to the group, and returns their size. The caller has checked that the first one fits.
    pub(super) fn take(
        &mut self,
        queue: &mut State,
        ring: &Ring,
        bytes_max: usize,
        block: u64,
    ) -> GroupBytes {
        let mut taken = GroupBytes::default();
        let mut has_appends = false;
        while let Some(queued) = queue.frames.front() {
            let appends = has_appends || is_append(&queued.frame);
            let frame_bytes = encoded_bytes(&queued.frame);
            let written = taken.written + self.in_place.bytes_of(queued);
            let fits = (written as u64).next_multiple_of(block) <= ring.space(appends);
            if !self.frames.is_empty() && (taken.bytes + frame_bytes > bytes_max || !fits) {
                break;
            }
            taken.bytes += frame_bytes;
            taken.written = written;
            taken.ring_bytes += (frame_bytes as u64).next_multiple_of(block);
            taken.has_live_append |=
                is_append(&queued.frame) && !matches!(queued.location, Some(BatchLocation::Synced));
            has_appends = appends;
            if let FrameBody::Append { batch, .. } = &queued.frame.body
                && let Some((_, segment, position)) = location_of(queued)
                && self.in_place.placement_of(queued) != Placement::Synced
            {
                self.write_back.record(segment, position, batch.total_bytes() as u64);
            }
            queue.awaited_frames -= usize::from(queued.is_awaited);
            let frame = queue.frames.pop_front().map(|queued| self.in_place.frame_of(queued));
            self.frames.extend(frame);
        }
        queue.queued_bytes -= taken.bytes;
        queue.last_group_frames = self.frames.len();
        taken
    }

    /// Encodes the frames consecutively at the start of `out`, and fills the rest with zeros. Returns the last frame's
    /// checksum.
    pub(super) fn encode(&self, end: GenerationEnd, synced: u64, group_bytes: usize, out: &mut [u8]) -> u32 {
        let mut at = 0;
        let mut chain = end.chain;
        let count = self.frames.len();
        for (index, (frame, sequence)) in self.frames.iter().zip(end.sequence..).enumerate() {
            let first = index == 0;
            let last = index + 1 == count;
            let position = FramePosition { generation: end.generation, sequence, synced, chain, first, last };
            chain = encode(frame, position, out.get_mut(at..group_bytes).unwrap_or_default());
            at += encoded_bytes(frame);
        }
        assert!(at == group_bytes, "a group of {group_bytes} bytes was gathered and {at} were written");
        out.get_mut(group_bytes..).unwrap_or_default().fill(0);
        chain
    }

    /// Collects one entry per log, with its state after its last frame.
    pub(super) fn collect_ends(&self, first_sequence: u64, ends: &mut Vec<(LogId, JournalEnd)>) {
        ends.clear();
        let frames = self.frames.iter().zip(first_sequence..);
        ends.extend(frames.filter_map(|(frame, sequence)| Some((frame.log, end_after(frame, sequence)?))));
        merge(ends);
    }
}

/// Merges the entries into one per log, in ascending order of log id.
pub(super) fn merge(ends: &mut Vec<(LogId, JournalEnd)>) {
    ends.sort_unstable_by_key(|(log, end)| (*log, end.sequence()));
    ends.dedup_by(|later, kept| {
        let same = later.0 == kept.0;
        if same {
            kept.1 = later.1.after(kept.1);
        }
        same
    });
}

/// Returns a frame's effect on its log's end, or `None` for a sync marker.
fn end_after(frame: &Frame, sequence: u64) -> Option<JournalEnd> {
    Some(match &frame.body {
        FrameBody::Append { batch, .. } => {
            JournalEnd::At { sequence, end: Offset(batch.header().next_offset()) }
        }
        FrameBody::InPlace { header, .. } => JournalEnd::At { sequence, end: Offset(header.next_offset()) },
        FrameBody::Truncate { end, .. } => JournalEnd::At { sequence, end: *end },
        FrameBody::Create { start } => JournalEnd::At { sequence, end: *start },
        FrameBody::Delete { .. } => JournalEnd::Deleted { sequence },
        FrameBody::LogStart { .. }
        | FrameBody::Reset { .. }
        | FrameBody::Epoch { .. }
        | FrameBody::HighWatermark { .. } => JournalEnd::Unmoved { sequence },
        FrameBody::Synced => return None,
    })
}
