//! The queue of frames for the committer, and the threads that wait on it. It has one lock, and nothing slow runs under
//! it.

use super::{
    Room,
    frame::{Frame, is_append},
};
use crate::{DelayProbe, segment::files::OpenSegment};
use cairn_base::clock::{Clock, Monotonic};
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::{collections::VecDeque, sync::Weak, time::Duration};

/// A ring that stays full without progress for this long needs a checkpoint.
const RING_WAIT: Duration = Duration::from_millis(20);
/// A group with this many frames came from several writers, or from one that pipelines. More are likely, so the next
/// group waits for as many. A single writer that waits for each frame is never delayed.
const LINGER_FRAMES: usize = 4;
/// A group of this many bytes is committed without waiting for more.
const LINGER_BYTES: usize = 256 << 10;
/// The longest wait for more frames. It is shorter than a write and sync on most disks.
const LINGER_TIMEOUT: Duration = Duration::from_millis(1);
/// Written frames that no caller waits for are synced after this long. Each sync delays the next group.
const SYNC_AFTER: Duration = Duration::from_millis(200);

/// The journal's shutdown stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// Frames are accepted.
    Open,
    /// Queued frames are committed, and new ones are rejected.
    Draining,
    /// Nothing more is committed.
    Stopped,
}

/// A queued frame.
pub(crate) struct Queued {
    pub(crate) frame: Frame,
    /// For an append, where the batch is already stored, if the frame need not hold a copy.
    pub(crate) location: Option<BatchLocation>,
    /// Whether a caller may wait for this frame to be durable.
    pub(crate) is_awaited: bool,
}

/// The state of a batch in its segment.
#[derive(Clone)]
pub(crate) enum BatchLocation {
    /// The batch is written to this segment. The reference is weak so that the queue keeps no file open: a hundred
    /// thousand logs may be waiting in it.
    Written(Weak<OpenSegment>),
    /// Like `Written`, and its frame may be [deferred](super::deferred).
    Deferrable(Weak<OpenSegment>),
    /// The batch and the file's name are durable.
    Synced,
}

impl BatchLocation {
    pub(crate) fn is_deferrable(&self) -> bool {
        matches!(self, Self::Deferrable(_))
    }
}

/// What the next group waits for. The wait ends with the first of the three.
#[derive(Clone, Copy, Debug)]
pub(super) struct Linger {
    pub(super) frames: usize,
    pub(super) bytes: usize,
    pub(super) timeout: Duration,
}

impl From<Frame> for Queued {
    fn from(frame: Frame) -> Self {
        Self { frame, location: None, is_awaited: true }
    }
}

/// State shared between the committer and its callers.
pub(super) struct State {
    pub(super) frames: VecDeque<Queued>,
    /// Bytes of the frames that are not written yet, those of the group in flight included.
    pub(super) bytes: usize,
    /// Appends wait while `bytes` is at least this.
    pub(super) bytes_max: usize,
    /// Number of awaited frames in the queue.
    pub(super) awaited_frames: usize,
    /// The same as `bytes` with each frame padded as its own group: an upper bound on their ring space, apart from unused file
    /// ends.
    pub(super) ring_bytes: u64,
    /// The sequence of the next frame.
    pub(super) next_sequence: u64,
    /// All frames below this sequence are durable.
    pub(super) synced: u64,
    /// Bytes of appends that the ring admits.
    pub(super) append_room: u64,
    /// The first frame does not fit in the ring. A checkpoint or a prepared file clears this.
    pub(super) blocked: bool,
    /// When the last group was written or synced, if no sync marker has followed it.
    pub(super) last_group_at: Option<Monotonic>,
    /// When the oldest unsynced group was written.
    pub(super) unsynced_since: Option<Monotonic>,
    /// Bytes of all written but unsynced groups.
    pub(super) unsynced_bytes: usize,
    /// A caller is waiting for the next sync.
    pub(super) is_sync_wanted: bool,
    /// Number of frames in the last group.
    pub(super) last_group_frames: usize,
    /// Replaces the usual wait for a fuller group, on a disk that lacks bandwidth.
    pub(super) long_linger: Option<Linger>,
    /// The committer is waiting for a fuller group, so only the frame that completes it needs to wake the committer.
    is_lingering: bool,
    /// Bytes of the frames in the queue.
    pub(super) queued_bytes: usize,
    /// Threads that are queuing several frames, and will wake the committer after the last one.
    writers_in_round: usize,
    /// Times appends, by sequence, until they are synced. If no caller waits for the sync, it times them until they are written.
    pub(super) delay: DelayProbe<u64>,
    pub(super) stage: Stage,
}

impl State {
    pub(super) fn has_room(&self) -> bool {
        self.bytes < self.bytes_max && self.ring_bytes < self.append_room
    }

    /// Whether at most a third of the queue is free.
    pub(super) fn is_crowded(&self) -> bool {
        self.bytes >= self.bytes_max / 3 * 2 || !self.has_room()
    }

    pub(super) fn is_ring_full(&self) -> bool {
        self.blocked || self.append_room <= self.ring_bytes
    }

    /// Whether the next group should wait, because more frames are likely and have not arrived yet.
    fn should_linger(&self, now: Monotonic) -> bool {
        let is_busy = self.last_group_at.is_some_and(|at| now.since(at) < LINGER_TIMEOUT);
        is_busy && self.last_group_frames >= LINGER_FRAMES && !self.is_group_ready()
    }

    /// Whether the committer would start a group with the queued frames.
    fn is_awaited(&self) -> bool {
        !self.frames.is_empty() && (!self.is_lingering || self.is_group_ready())
    }

    /// Whether waking the committer can wait for the end of a writer's round. The writer may block on the disk first, so this
    /// needs a committer that will soon wake by itself, for the last group's sync marker.
    fn may_delay_wake(&self) -> bool {
        let wakes_soon = self.last_group_at.is_some() && self.unsynced_since.is_none();
        self.writers_in_round > 0 && wakes_soon && self.queued_bytes < LINGER_BYTES
    }

    /// Whether the next group is as large as the last one, or large enough.
    fn is_group_ready(&self) -> bool {
        let linger = self.linger();
        self.frames.len() >= linger.frames || self.queued_bytes >= linger.bytes
    }

    fn linger(&self) -> Linger {
        self.long_linger.unwrap_or(Linger {
            frames: self.last_group_frames,
            bytes: LINGER_BYTES,
            timeout: LINGER_TIMEOUT,
        })
    }

    /// Adds a frame of `bytes`, and returns its sequence.
    pub(super) fn push(&mut self, frame: Queued, bytes: usize, ring_bytes: u64) -> u64 {
        self.next_sequence += 1;
        self.bytes += bytes;
        self.ring_bytes += ring_bytes;
        self.queued_bytes += bytes;
        self.awaited_frames += usize::from(frame.is_awaited);
        self.frames.push_back(frame);
        self.next_sequence - 1
    }

    /// Returns the time until written frames must be synced, or `None` if all are synced.
    fn time_to_sync(&self, now: Monotonic) -> Option<Duration> {
        let is_urgent = self.is_sync_wanted || self.stage != Stage::Open;
        let wait =
            |since| if is_urgent { Duration::ZERO } else { SYNC_AFTER.saturating_sub(now.since(since)) };
        self.unsynced_since.map(wait)
    }

    /// Whether written frames must be synced now.
    pub(super) fn is_sync_due(&self, now: Monotonic) -> bool {
        self.time_to_sync(now).is_some_and(|wait| wait.is_zero())
    }

    /// Returns the time until the last group needs a sync marker, or `None` if it has one or is not synced yet.
    fn time_to_sync_marker(&self, now: Monotonic, sync_marker_delay: Duration) -> Option<Duration> {
        let last_group_at = self.last_group_at.filter(|_| self.unsynced_since.is_none());
        last_group_at.map(|at| sync_marker_delay.saturating_sub(now.since(at)))
    }

    /// Whether the last group's sync marker is due.
    pub(super) fn is_sync_marker_due(&self, now: Monotonic, sync_marker_delay: Duration) -> bool {
        let remaining = self.time_to_sync_marker(now, sync_marker_delay);
        remaining.is_some_and(|remaining| remaining.is_zero() || self.stage == Stage::Draining)
    }
}

/// The frame queue and its condition variables.
pub(super) struct Queue {
    state: Mutex<State>,
    /// The committer waits here.
    work: Condvar,
    /// All other threads wait here.
    progress: Condvar,
}

impl Queue {
    pub(super) fn new(next_sequence: u64, append_room: u64, bytes_max: usize) -> Self {
        let state = State {
            frames: VecDeque::new(),
            bytes: 0,
            bytes_max,
            awaited_frames: 0,
            ring_bytes: 0,
            next_sequence,
            synced: next_sequence,
            append_room,
            blocked: false,
            last_group_at: None,
            unsynced_since: None,
            unsynced_bytes: 0,
            is_sync_wanted: false,
            last_group_frames: 0,
            long_linger: None,
            is_lingering: false,
            queued_bytes: 0,
            writers_in_round: 0,
            delay: DelayProbe::default(),
            stage: Stage::Open,
        };
        Self { state: Mutex::new(state), work: Condvar::new(), progress: Condvar::new() }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Queues a frame and returns its sequence, or `None` if the journal no longer accepts frames.
    pub(super) fn push(
        &self,
        frame: Queued,
        bytes: usize,
        ring_bytes: u64,
        clock: &dyn Clock,
    ) -> Option<u64> {
        let mut state = self.state.lock();
        if state.stage != Stage::Open {
            return None;
        }
        let is_timed = is_append(&frame.frame);
        let sequence = state.push(frame, bytes, ring_bytes);
        if is_timed {
            state.delay.start(sequence + 1, || clock.now());
        }
        let is_awaited = state.is_awaited() && !state.may_delay_wake();
        drop(state);
        if is_awaited {
            self.work.notify_one();
        }
        Some(sequence)
    }

    pub(super) fn begin_round(&self) {
        self.state.lock().writers_in_round += 1;
    }

    pub(super) fn end_round(&self) {
        let mut state = self.state.lock();
        state.writers_in_round -= 1;
        let is_awaited = state.is_awaited();
        drop(state);
        if is_awaited {
            self.work.notify_one();
        }
    }

    /// Wakes the committer and all other waiters.
    pub(super) fn notify(&self) {
        self.work.notify_one();
        self.progress.notify_all();
    }

    /// Requests that queued and written frames be synced as soon as possible.
    pub(super) fn request_sync(&self) {
        self.state.lock().is_sync_wanted = true;
        self.work.notify_one();
    }

    /// Wakes the threads that wait for the committer's progress.
    pub(super) fn notify_progress(&self) {
        self.progress.notify_all();
    }

    /// Moves to the given stage, unless the journal has already stopped.
    pub(super) fn set_stage(&self, stage: Stage) {
        let mut state = self.state.lock();
        if state.stage != Stage::Stopped {
            state.stage = stage;
        }
        drop(state);
        self.notify();
    }

    /// Blocks until the ring and the queue have room, or the ring stays full without progress. Returns `None` if the
    /// journal has stopped.
    pub(super) fn wait_for_room(&self) -> Option<Room> {
        let mut state = self.state.lock();
        while !state.has_room() {
            if state.stage == Stage::Stopped {
                return None;
            }
            if !state.is_ring_full() {
                self.progress.wait(&mut state);
                continue;
            }
            // Only a checkpoint frees ring space, and it covers only synced frames.
            state.is_sync_wanted = true;
            self.work.notify_one();
            if self.progress.wait_for(&mut state, RING_WAIT).timed_out()
                && !state.has_room()
                && state.is_ring_full()
            {
                return (state.stage == Stage::Open).then_some(Room::RingFull);
            }
        }
        (state.stage == Stage::Open).then_some(Room::Free)
    }

    /// Blocks until all frames below this sequence are durable. Returns `false` if the journal stopped first.
    pub(super) fn wait_synced(&self, below: u64) -> bool {
        let mut state = self.state.lock();
        while state.synced < below && state.stage != Stage::Stopped {
            state.is_sync_wanted = true;
            self.work.notify_one();
            self.progress.wait(&mut state);
        }
        state.synced >= below
    }

    /// Parks the committer until there is work. Returns `false` if it should exit. An idle committer has no periodic
    /// wake-ups.
    pub(super) fn wait_for_work(&self, clock: &dyn Clock, sync_marker_delay: Duration) -> bool {
        let mut state = self.state.lock();
        loop {
            match state.stage {
                Stage::Stopped => return false,
                Stage::Draining if state.blocked => return false,
                Stage::Draining => return !state.frames.is_empty() || state.last_group_at.is_some(),
                Stage::Open => {}
            }
            let now = clock.now();
            match state.time_to_sync(now).or(state.time_to_sync_marker(now, sync_marker_delay)) {
                _ if state.blocked => self.work.wait(&mut state),
                _ if !state.frames.is_empty() => {
                    self.linger(&mut state, clock);
                    return true;
                }
                Some(wait) if wait.is_zero() => return true,
                Some(wait) => {
                    self.work.wait_for(&mut state, wait);
                }
                None => self.work.wait(&mut state),
            }
        }
    }

    /// After a group of several frames, waits briefly for the queue to fill, because fewer and larger groups are
    /// cheaper for all writers. Returns early when enough is queued or the journal shuts down.
    fn linger(&self, state: &mut MutexGuard<'_, State>, clock: &dyn Clock) {
        if !state.should_linger(clock.now()) {
            return;
        }
        state.is_lingering = true;
        // Other notifications may end the wait early. That is rare and harmless.
        let timeout = state.linger().timeout;
        self.work.wait_for(state, timeout);
        state.is_lingering = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::frame::FrameBody;
    use cairn_base::{clock::SystemClock, ids::LogId};

    fn push(queue: &Queue, bytes: usize) {
        let frame = Frame { log: LogId(1), body: FrameBody::Synced };
        queue.push(frame.into(), bytes, 4096, &*SystemClock::shared()).expect("open");
    }

    /// Returns a queue whose last group had this many frames and was synced at time 0.
    fn queue_after_group(last_group_frames: usize) -> Queue {
        let queue = Queue::new(0, u64::MAX, usize::MAX);
        let mut state = queue.lock();
        state.last_group_frames = last_group_frames;
        state.last_group_at = Some(Monotonic(Duration::ZERO));
        drop(state);
        queue
    }

    fn should_linger(queue: &Queue, after: Duration) -> bool {
        queue.lock().should_linger(Monotonic(after))
    }

    #[test]
    fn next_group_waits_only_after_a_group_of_several_frames() {
        for (frames, waits) in [(0, false), (1, false), (LINGER_FRAMES - 1, false), (LINGER_FRAMES, true)] {
            let queue = queue_after_group(frames);
            push(&queue, 100);
            assert_eq!(should_linger(&queue, Duration::ZERO), waits, "after {frames} frames");
        }
    }

    #[test]
    fn group_wait_ends_with_enough_frames_or_bytes_and_is_skipped_when_idle() {
        let queue = queue_after_group(6);
        for _ in 0..5 {
            push(&queue, 100);
            assert!(should_linger(&queue, Duration::ZERO));
            assert!(!should_linger(&queue, LINGER_TIMEOUT), "an occasional writer does not wait");
        }
        push(&queue, 100);
        assert!(!should_linger(&queue, Duration::ZERO), "all six frames have arrived");
        let queue = queue_after_group(6);
        push(&queue, LINGER_BYTES);
        assert!(!should_linger(&queue, Duration::ZERO), "the group is large enough");
    }
}
