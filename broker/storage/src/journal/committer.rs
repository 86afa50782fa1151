//! The journal's writer. It collects queued frames into a commit group, writes the group with one write, syncs it, and
//! only then reports it durable. Listeners that count written records are notified before the sync, and a group with
//! only such records shares a later sync. It is a state machine that a thread or a test steps.

use super::{
    JournalEnd,
    frame::{Frame, FrameBody},
    frame_codec::{FramePosition, encode, encoded_bytes},
    header::GenerationEnd,
    in_place::InPlace,
    queue::{BatchLocation, Queued},
    ring::Ring,
    shared::Shared,
    write_back::WriteBack,
};
use crate::segment::files::OpenSegment;
use cairn_base::ids::{LogId, Offset};
use cairn_disk::{AlignedBuffer, DiskResult};
use std::{
    collections::VecDeque,
    sync::{Arc, Weak},
};

/// The size of a commit group, in the queue's accounting.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct GroupBytes {
    /// Bytes of the frames, without padding.
    pub(super) bytes: usize,
    /// Ring bytes if each frame were padded as its own group.
    pub(super) ring_bytes: u64,
    /// Bytes of the frames as written, which excludes batches that stay in their segments.
    written: usize,
}

/// The result of collecting a group.
enum Gathered {
    Group(GroupBytes),
    /// The queue is empty, or the first frame does not fit and waits for a checkpoint or a prepared file.
    Nothing,
    /// The next generation must begin. A sync comes first, because the new header declares everything before it
    /// durable.
    GenerationEnded,
}

/// The committer's buffers, reused for each group.
pub(super) struct Committer {
    staging: AlignedBuffer,
    group: Vec<Frame>,
    /// The log ends after the current group.
    ends: Vec<(LogId, JournalEnd)>,
    /// The log ends after all groups that are written but not synced.
    unsynced: Vec<(LogId, JournalEnd)>,
    in_place: InPlace,
    write_back: WriteBack<Weak<OpenSegment>>,
}

impl Committer {
    pub(super) fn new() -> DiskResult<Self> {
        Ok(Self {
            staging: AlignedBuffer::new(1)?,
            group: Vec::new(),
            ends: Vec::new(),
            unsynced: Vec::new(),
            in_place: InPlace::default(),
            write_back: WriteBack::default(),
        })
    }

    /// Commits one group, or performs a sync that is due. Returns `false` if there was no work, no space, or a failure.
    pub(super) fn step(&mut self, shared: &Shared) -> bool {
        if shared.failure().is_some() {
            return false;
        }
        self.try_step(shared).unwrap_or_else(|error| {
            shared.fail(error);
            false
        })
    }

    fn try_step(&mut self, shared: &Shared) -> DiskResult<bool> {
        match self.gather(shared)? {
            Gathered::Nothing if !shared.queue.lock().is_sync_due(shared.clock.now()) => return Ok(false),
            Gathered::Nothing | Gathered::GenerationEnded => self.sync(shared)?,
            Gathered::Group(group) => {
                self.write(shared, group)?;
                if shared.queue.lock().is_sync_due(shared.clock.now()) {
                    self.sync(shared)?;
                }
                self.start_write_back(shared)?;
            }
        }
        Ok(true)
    }

    /// Runs after the group's listeners were notified, when the disk is most likely to be idle.
    fn start_write_back(&mut self, shared: &Shared) -> DiskResult<()> {
        while let Some((segment, range)) = self.write_back.next_due() {
            let Some(segment) = segment.upgrade() else { continue };
            let start = || segment.file.start_writeback(range.start, range.end - range.start);
            shared.timer.write(&*shared.clock, start)?;
        }
        Ok(())
    }

    /// Dequeues as many frames as fit in one group and in the current file. Switches to another file first if not even
    /// one frame fits.
    fn gather(&mut self, shared: &Shared) -> DiskResult<Gathered> {
        self.group.clear();
        let mut ring = shared.ring.lock();
        loop {
            let mut queue = shared.queue.lock();
            if queue.frames.is_empty() {
                if !queue.is_sync_marker_due(shared.clock.now(), shared.options.sync_marker_delay) {
                    return Ok(Gathered::Nothing);
                }
                // The sync marker is an ordinary frame, but no caller waits for it.
                queue.frames.push_back(Frame { log: LogId(0), body: FrameBody::Synced }.into());
                queue.bytes += super::frame_codec::FRAME_HEADER_BYTES;
                queue.queued_bytes += super::frame_codec::FRAME_HEADER_BYTES;
                queue.ring_bytes += shared.block_bytes;
                queue.next_sequence += 1;
            }
            self.in_place.choose(&queue.frames, queue.queued_bytes, &shared.options);
            let Some(first) = queue.frames.front() else { return Ok(Gathered::Nothing) };
            let first_bytes = (self.in_place.bytes_of(first) as u64).next_multiple_of(shared.block_bytes);
            if ring.space(is_append(&first.frame)) >= first_bytes && !ring.wants_next_generation() {
                let bytes = take_group(
                    &mut self.group,
                    &mut queue.frames,
                    &self.in_place,
                    &mut self.write_back,
                    &ring,
                    shared.options.group_bytes_max,
                    shared.block_bytes,
                );
                queue.queued_bytes -= bytes.bytes;
                queue.last_group_frames = self.group.len();
                return Ok(Gathered::Group(bytes));
            }
            // Sync before switching files, because a later sync covers only the new file.
            if !self.unsynced.is_empty() {
                return Ok(Gathered::GenerationEnded);
            }
            let Some((file, header)) = ring.next_generation(first_bytes) else {
                queue.blocked = true;
                drop(queue);
                shared.publish(&ring);
                return Ok(Gathered::Nothing);
            };
            drop(queue);
            file.begin(&header)?;
            ring.begin(file, &header);
            shared.publish(&ring);
        }
    }

    /// Writes the group and notifies a listener that counts written records. A failure here is permanent.
    fn write(&mut self, shared: &Shared, group: GroupBytes) -> DiskResult<()> {
        // Sync the segments first: an in-place frame holds no copy of its batch for recovery to restore.
        if !self.in_place.is_empty() {
            shared.timer.sync(&*shared.clock, || self.in_place.sync(&*shared.disk))?;
        }
        let group_bytes = group.written;
        let (file, end) = {
            let ring = shared.ring.lock();
            (Arc::clone(&ring.current().file), ring.end())
        };
        let block = file.block_bytes();
        let padded = group_bytes.next_multiple_of(block);
        if self.staging.as_slice().len() < padded {
            self.staging =
                AlignedBuffer::new(padded.max(shared.options.group_bytes_max.next_multiple_of(block)))?;
        }
        let synced = shared.queue.lock().synced;
        let chain = self.encode_group(end, synced, group_bytes, padded);
        let sequence = end.sequence + self.group.len() as u64;
        self.collect_ends(end.sequence);
        let bytes = self.staging.as_slice().get(..padded).unwrap_or_default();
        shared.timer.write(&*shared.clock, || file.write_at(end.position, &[bytes]))?;
        let mut ring = shared.ring.lock();
        ring.advance(padded as u64, (group.bytes - group.written) as u64, sequence, chain);
        shared.publish(&ring);
        drop(ring);
        let may_defer =
            shared.notify_listener(|listener| listener.wants_written() && listener.written(&self.ends));
        let is_awaited = may_defer != Some(true) || !self.group.iter().all(is_append);
        let only_sync_marker = matches!(self.group.as_slice(), [Frame { body: FrameBody::Synced, .. }]);
        self.group.clear();
        self.unsynced.append(&mut self.ends);
        merge(&mut self.unsynced);
        shared.group_written(group, only_sync_marker, is_awaited);
        Ok(())
    }

    /// Syncs everything written and notifies the listener. A failure here is permanent.
    fn sync(&mut self, shared: &Shared) -> DiskResult<()> {
        let (file, sequence) = {
            let ring = shared.ring.lock();
            (Arc::clone(&ring.current().file), ring.end().sequence)
        };
        shared.timer.sync(&*shared.clock, || file.sync_data())?;
        // Notify the listener first, so that a caller waiting for this sync finds the log ends already advanced.
        shared.notify_listener(|listener| listener.synced(sequence, &self.unsynced));
        self.unsynced.clear();
        shared.group_synced(sequence);
        Ok(())
    }

    /// Encodes the frames consecutively into the staging buffer and pads it with zeros. Returns the last frame's
    /// checksum.
    fn encode_group(&mut self, end: GenerationEnd, synced: u64, group_bytes: usize, padded: usize) -> u32 {
        let mut at = 0;
        let mut chain = end.chain;
        let count = self.group.len();
        for (index, (frame, sequence)) in self.group.iter().zip(end.sequence..).enumerate() {
            let first = index == 0;
            let last = index + 1 == count;
            let position = FramePosition { generation: end.generation, sequence, synced, chain, first, last };
            let out = self.staging.as_mut_slice().get_mut(at..group_bytes).unwrap_or_default();
            chain = encode(frame, position, out);
            at += encoded_bytes(frame);
        }
        assert!(at == group_bytes, "a group of {group_bytes} bytes was gathered and {at} were written");
        if let Some(padding) = self.staging.as_mut_slice().get_mut(group_bytes..padded) {
            padding.fill(0);
        }
        chain
    }

    /// Collects one entry per log, with its state after its last frame.
    fn collect_ends(&mut self, first_sequence: u64) {
        self.ends.clear();
        let frames = self.group.iter().zip(first_sequence..);
        self.ends
            .extend(frames.filter_map(|(frame, sequence)| Some((frame.log, end_after(frame, sequence)?))));
        merge(&mut self.ends);
    }
}

/// Merges the entries into one per log, in ascending order of log id.
fn merge(ends: &mut Vec<(LogId, JournalEnd)>) {
    ends.sort_unstable_by_key(|(log, end)| (*log, end.sequence()));
    ends.dedup_by(|later, kept| {
        let same = later.0 == kept.0;
        if same {
            kept.1 = later.1.after(kept.1);
        }
        same
    });
}

fn is_append(frame: &Frame) -> bool {
    matches!(frame.body, FrameBody::Append { .. } | FrameBody::InPlace { .. })
}

/// Moves frames from the queue to the group, and returns their size. The caller has checked that the first one fits.
fn take_group(
    group: &mut Vec<Frame>,
    frames: &mut VecDeque<Queued>,
    in_place: &InPlace,
    write_back: &mut WriteBack<Weak<OpenSegment>>,
    ring: &Ring,
    group_bytes_max: usize,
    block: u64,
) -> GroupBytes {
    let mut taken = GroupBytes::default();
    let mut has_appends = false;
    while let Some(queued) = frames.front() {
        let appends = has_appends || is_append(&queued.frame);
        let frame_bytes = encoded_bytes(&queued.frame);
        let written = taken.written + in_place.bytes_of(queued);
        let fits = (written as u64).next_multiple_of(block) <= ring.space(appends);
        if !group.is_empty() && (taken.bytes + frame_bytes > group_bytes_max || !fits) {
            break;
        }
        taken.bytes += frame_bytes;
        taken.written = written;
        taken.ring_bytes += (frame_bytes as u64).next_multiple_of(block);
        has_appends = appends;
        if let FrameBody::Append { position, batch, .. } = &queued.frame.body
            && let Some(BatchLocation::Written(segment)) = &queued.location
            && !in_place.is_in_place(queued)
        {
            write_back.record(segment, *position, batch.total_bytes() as u64);
        }
        group.extend(frames.pop_front().map(|queued| in_place.frame_of(queued)));
    }
    taken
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
        FrameBody::LogStart { .. } | FrameBody::Reset { .. } | FrameBody::Epoch { .. } => {
            JournalEnd::Unmoved { sequence }
        }
        FrameBody::Synced => return None,
    })
}
