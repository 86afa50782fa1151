//! The journal's writer. It collects queued frames into a commit group, writes the group with one write, syncs it, and
//! only then reports it durable. Listeners that count written records are notified before the sync, and a group with
//! only such records shares a later sync. It is a state machine that a thread or a test steps.

use super::{
    JournalEnd,
    deferred::Deferred,
    file::RingFile,
    frame::{Frame, FrameBody, is_append},
    frame_codec::FRAME_HEADER_BYTES,
    group::{Group, GroupBytes, merge},
    header::FileHeader,
    in_place::{SegmentWrite, sync_segments},
    queue::{Linger, State},
    ring::Ring,
    shared::Shared,
};
use crate::{
    JournalOptions, StoreFailure,
    load::{Commit, CommitPlan, DiskCost},
    options::StoreBug,
    segment::write_buffer::StagedFiles,
};
use cairn_base::{clock::Monotonic, ids::LogId};
use cairn_disk::{AlignedBuffer, DiskResult};
use std::{sync::Arc, time::Duration};

/// The longest wait for a fuller group on a disk that lacks bandwidth.
const LONG_LINGER_MAX: Duration = Duration::from_millis(3);

/// The result of collecting a group.
enum Gathered {
    Group(GroupBytes),
    /// The queue is empty, or the first frame does not fit and waits for a checkpoint or a prepared file.
    Nothing,
    /// A sync comes first. The next generation must begin, whose header declares everything before it durable, or an
    /// awaited frame would follow a deferred one, or deferred frames keep too many files open.
    SyncFirst,
}

/// The committer's state and buffers.
pub(super) struct Committer {
    staging: AlignedBuffer,
    group: Group,
    /// The log ends after the current group.
    ends: Vec<(LogId, JournalEnd)>,
    /// The log ends after all groups that are written but not synced.
    unsynced: Vec<(LogId, JournalEnd)>,
    /// Whether one of those groups has a live append.
    has_unsynced_live_append: bool,
    deferred: Deferred,
    staged_segments: Arc<StagedFiles>,
    cost: DiskCost,
    /// The disk operations of the current step.
    commit: Commit,
}

impl Committer {
    pub(super) fn new(
        options: &JournalOptions,
        open_segments_max: usize,
        staged_segments: Arc<StagedFiles>,
    ) -> DiskResult<Self> {
        Ok(Self {
            staging: AlignedBuffer::new(1)?,
            group: Group::default(),
            ends: Vec::new(),
            unsynced: Vec::new(),
            has_unsynced_live_append: false,
            deferred: Deferred::new(open_segments_max),
            staged_segments,
            cost: DiskCost::new(options),
            commit: Commit::default(),
        })
    }

    /// Commits one group, or performs a sync that is due. Returns `false` if there was no work, no space, or a failure.
    pub(super) fn step(&mut self, shared: &Shared) -> bool {
        if shared.failure().is_some() {
            return false;
        }
        self.commit = Commit::default();
        self.try_step(shared).unwrap_or_else(|error| {
            shared.fail(error);
            false
        })
    }

    /// Ends the generation early, so that its file can be erased.
    pub(super) fn leave_file(&mut self, shared: &Shared) -> Result<(), StoreFailure> {
        shared.failure().map_or(Ok(()), Err)?;
        self.try_leave_file(shared).map_err(|error| shared.fail(error))
    }

    fn try_leave_file(&mut self, shared: &Shared) -> DiskResult<()> {
        // The next header declares everything before it durable.
        let written = shared.ring.lock().end().sequence;
        if shared.queue.lock().synced < written {
            self.sync(shared)?;
        }
        let mut ring = shared.ring.lock();
        if let Some((file, header)) = ring.next_generation(0) {
            begin_generation(shared, &mut ring, file, &header)?;
            // The committer's thread may have to write a sync marker, or retry a frame that did not fit.
            shared.unblock(&ring);
        }
        Ok(())
    }

    fn try_step(&mut self, shared: &Shared) -> DiskResult<bool> {
        match self.gather(shared)? {
            Gathered::Nothing if !shared.queue.lock().is_sync_due(shared.clock.now()) => return Ok(false),
            Gathered::Nothing | Gathered::SyncFirst => self.sync(shared)?,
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

    /// Updates the estimates from the last step's operations, and the queue's limits from the estimates. Only the journal's
    /// thread calls this, so that a stepped store does not depend on time.
    pub(super) fn record_commit(&mut self, shared: &Shared) {
        let now = shared.clock.now();
        let options = &shared.options;
        let commit = self.commit;
        self.group.write_back.resize_pieces(shared.monitor.latency_factor(), now);
        shared.monitor.set_slow_appends(self.group.write_back.has_slow_appends());
        let is_delayed = self.cost.is_delayed(&commit);
        self.cost.record(&commit, options, now);
        let plan = self.cost.plan(options, now);
        shared.monitor.record_commit(&commit, is_delayed, &plan, now);
        let mut queue = shared.queue.lock();
        // One group is in flight while the next one fills. The third is for sparse writers.
        let bytes_max =
            if plan.group_bytes < options.group_bytes_max { 3 * plan.group_bytes } else { usize::MAX };
        let before = std::mem::replace(&mut queue.bytes_max, bytes_max.min(options.queue_bytes_max));
        // Each group writes a few blocks besides its batches. It therefore waits for the writers of the last group to join
        // those that are already waiting.
        queue.long_linger = plan.lacks_bytes.then(|| Linger {
            frames: queue.last_group_frames + queue.frames.len(),
            bytes: plan.group_bytes / 2,
            timeout: (commit.time() / 2).min(LONG_LINGER_MAX),
        });
        if queue.bytes_max > before {
            shared.queue.notify_progress();
        }
    }

    /// Runs after the group's listeners were notified, when the disk is most likely to be idle.
    fn start_write_back(&mut self, shared: &Shared) -> DiskResult<()> {
        while let Some((segment, range)) = self.group.write_back.next_due() {
            let Some(segment) = segment.upgrade() else { continue };
            let bytes = range.end - range.start;
            let start = || segment.file.start_writeback(range.start, bytes);
            shared.timer.write(&*shared.clock, &mut self.commit.journal_time, start)?;
            // The sync of a segment that is in place counts its bytes.
            if !segment.is_in_place() {
                shared.monitor.record_transfer(bytes);
            }
        }
        Ok(())
    }

    /// Dequeues as many frames as fit in one group and in the current file. Switches to another file first if not even
    /// one frame fits.
    fn gather(&mut self, shared: &Shared) -> DiskResult<Gathered> {
        self.group.frames.clear();
        let mut ring = shared.ring.lock();
        loop {
            let mut queue = shared.queue.lock();
            let now = shared.clock.now();
            if self.deferred.is_full() || (queue.awaited_frames > 0 && self.deferred.has_pending()) {
                return Ok(Gathered::SyncFirst);
            }
            if queue.awaited_frames > 0 {
                self.deferred.record_awaited_group(now);
            }
            if queue.frames.is_empty() {
                if !queue.is_sync_marker_due(now, shared.options.sync_marker_delay) {
                    return Ok(Gathered::Nothing);
                }
                // The sync marker is an ordinary frame, but no caller waits for it.
                let marker = Frame { log: LogId(0), body: FrameBody::Synced };
                queue.push(marker.into(), FRAME_HEADER_BYTES, shared.block_bytes);
            }
            let plan = self.choose(&shared.options, &queue, now);
            let Some(first) = queue.frames.front() else { return Ok(Gathered::Nothing) };
            let first_bytes =
                (self.group.in_place.bytes_of(first) as u64).next_multiple_of(shared.block_bytes);
            if ring.space(is_append(&first.frame)) >= first_bytes && !ring.wants_next_generation() {
                return Ok(Gathered::Group(self.group.take(
                    &mut queue,
                    &ring,
                    plan.group_bytes,
                    shared.block_bytes,
                )));
            }
            // Sync before switching files, because a later sync covers only the new file.
            if !self.unsynced.is_empty() {
                return Ok(Gathered::SyncFirst);
            }
            let Some((file, header)) = ring.next_generation(first_bytes) else {
                queue.blocked = true;
                drop(queue);
                shared.publish(&ring);
                return Ok(Gathered::Nothing);
            };
            drop(queue);
            begin_generation(shared, &mut ring, file, &header)?;
        }
    }

    /// Chooses the placement of the next group's batches, and returns the plan that it follows.
    fn choose(&mut self, options: &JournalOptions, queue: &State, now: Monotonic) -> CommitPlan {
        let plan = match options.random_plans {
            true => CommitPlan::random(queue.next_sequence, options),
            // A group always takes its first frame.
            false if self.cost.wants_probe() => CommitPlan { group_bytes: 0, ..self.cost.plan(options, now) },
            false => self.cost.plan(options, now),
        };
        let may_defer = queue.awaited_frames == 0 && (options.random_plans || self.deferred.is_useful(now));
        self.group.in_place.choose(queue, &plan, may_defer.then_some(&self.deferred));
        plan
    }

    /// Writes the group and notifies a listener that counts written records. A failure here is permanent.
    fn write(&mut self, shared: &Shared, group: GroupBytes) -> DiskResult<()> {
        // These writes go to the page cache, so their time says nothing about the disk's limits.
        let mut staged_time = Duration::ZERO;
        shared.timer.write(&*shared.clock, &mut staged_time, || self.staged_segments.write(|_| true))?;
        // Sync the segments first: an in-place frame holds no copy of its batch for recovery to restore.
        let writes = self.group.in_place.take(&mut self.deferred);
        self.sync_segments(shared, writes)?;
        let (file, end) = {
            let ring = shared.ring.lock();
            (Arc::clone(&ring.current().file), ring.end())
        };
        let block = file.block_bytes();
        let padded = group.written.next_multiple_of(block);
        if self.staging.as_slice().len() < padded {
            self.staging =
                AlignedBuffer::new(padded.max(shared.options.group_bytes_max.next_multiple_of(block)))?;
        }
        let synced = shared.queue.lock().synced;
        let bytes = self.staging.as_mut_slice().get_mut(..padded).unwrap_or_default();
        let chain = self.group.encode(end, synced, group.written, bytes);
        let sequence = end.sequence + self.group.frames.len() as u64;
        self.group.collect_ends(end.sequence, &mut self.ends);
        self.commit.journal_bytes = padded;
        self.commit.is_live = group.has_live_append;
        self.has_unsynced_live_append |= group.has_live_append;
        let write = || file.write_at(end.position, &[bytes]);
        shared.timer.write(&*shared.clock, &mut self.commit.journal_time, write)?;
        let mut ring = shared.ring.lock();
        ring.advance(padded as u64, (group.bytes - group.written) as u64, sequence, chain);
        shared.publish(&ring);
        drop(ring);
        let may_defer =
            shared.notify_listener(|listener| listener.wants_written() && listener.written(&self.ends));
        let is_awaited = may_defer != Some(true) || !self.group.frames.iter().all(is_append);
        let only_sync_marker =
            matches!(self.group.frames.as_slice(), [Frame { body: FrameBody::Synced, .. }]);
        self.group.frames.clear();
        self.unsynced.append(&mut self.ends);
        merge(&mut self.unsynced);
        shared.group_written(group, sequence, only_sync_marker, is_awaited);
        Ok(())
    }

    /// Syncs the segments, and then releases their files.
    fn sync_segments(&mut self, shared: &Shared, writes: Vec<SegmentWrite>) -> DiskResult<()> {
        if writes.is_empty() {
            return Ok(());
        }
        self.commit.segments += writes.len();
        self.commit.segment_bytes += writes.iter().map(|write| write.bytes).sum::<usize>();
        shared
            .timer
            .sync(&*shared.clock, &mut self.commit.segment_time, || sync_segments(&*shared.disk, &writes))
    }

    /// Syncs everything written and notifies the listener. A failure here is permanent.
    fn sync(&mut self, shared: &Shared) -> DiskResult<()> {
        let writes = self.deferred.take_pending();
        if !shared.planted.is(StoreBug::DeferredNotSynced) {
            self.sync_segments(shared, writes)?;
        }
        let (file, sequence) = {
            let ring = shared.ring.lock();
            (Arc::clone(&ring.current().file), ring.end().sequence)
        };
        shared.timer.sync(&*shared.clock, &mut self.commit.journal_time, || file.sync_data())?;
        // Notify the listener first, so that a caller waiting for this sync finds the log ends already advanced.
        shared.notify_listener(|listener| listener.synced(sequence, &self.unsynced));
        self.unsynced.clear();
        self.commit.is_live |= std::mem::take(&mut self.has_unsynced_live_append);
        self.commit.durable_bytes = shared.group_synced(sequence);
        Ok(())
    }
}

/// Continues the journal in a file that the ring has chosen.
fn begin_generation(shared: &Shared, ring: &mut Ring, file: RingFile, header: &FileHeader) -> DiskResult<()> {
    // Wait for zeros that may be in flight to this file. No more can start while the ring is locked.
    shared.erasing.lock().clone()?;
    file.begin(header)?;
    ring.begin(file, header);
    shared.publish(ring);
    Ok(())
}
