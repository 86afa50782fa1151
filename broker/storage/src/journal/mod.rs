//! The journal of one directory. It records every change of every log as a frame, in one order, in a ring of prewritten
//! files. A commit group of frames takes one aligned write and one sync, and is durable after that sync. A file's
//! *generation* increases each time the journal starts writing a file from its beginning. A *sync marker* is a later
//! frame that proves that earlier ones were synced.
//!
//! Invariants:
//! * A frame's sequence number is its position among all frames in the store's lifetime. Numbers are never reused.
//! * Every group begins on a new block. A synced block is not rewritten within its generation.
//! * Nothing is reported durable before the sync that covers it has succeeded. The first failed write or sync of a
//!   group is permanent: nothing is written, synced or reported after it.

mod append_timer;
mod chain;
mod check;
pub(crate) mod commits;
mod committer;
mod deferred;
pub(crate) mod erase;
mod file;
mod file_bytes;
pub(crate) mod frame;
mod frame_codec;
mod fuzz;
mod group;
mod handle;
mod header;
mod in_place;
mod io_timer;
mod leftovers;
mod live_file;
mod open;
mod prepare;
mod queue;
mod ring;
mod scan;
mod shared;
#[cfg(test)]
mod tests;
pub(crate) mod torn;
mod walk;
mod write_back;

pub(crate) use check::check;
pub use fuzz::fuzz_journal_frame;
pub use io_timer::SyncStats;
pub(crate) use queue::{BatchLocation, Queued};
pub(crate) use scan::Scan;

use crate::{
    DelayMean, JournalOptions, OpenError, StoreFailure, load::DiskMonitor, options::Planted,
    segment::write_buffer::StagedFiles,
};
use append_timer::TimedAppend;
use cairn_base::{
    clock::SharedClock,
    ids::{LogId, Offset},
};
use cairn_disk::{DiskError, SharedDisk};
use frame_codec::{APPEND_BYTES, encoded_bytes};
use handle::Handle;
use queue::Stage;
use std::{path::PathBuf, sync::Arc};

/// The ring must have this much spare room to last through a checkpoint on a saturated disk.
const CHECKPOINT_ROOM_BYTES: u64 = 8 << 20;

/// Everything needed to open a journal.
pub(crate) struct JournalSetup {
    pub(crate) disk: SharedDisk,
    /// The journal's own directory; created if it is missing (its parent must exist).
    pub(crate) directory: PathBuf,
    pub(crate) options: JournalOptions,
    pub(crate) clock: SharedClock,
    pub(crate) planted: Planted,
    /// The size of the cache of segment files.
    pub(crate) open_segments_max: usize,
    /// The segments to write before each commit group.
    pub(crate) staged: Arc<StagedFiles>,
}

/// The effect of one group's frames on a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JournalEnd {
    /// The log ends at `end` as of the frame with this sequence (append, truncate, create).
    At { sequence: u64, end: Offset },
    /// The log was deleted.
    Deleted { sequence: u64 },
    /// The log's end did not move (log start, epoch).
    Unmoved { sequence: u64 },
}

impl JournalEnd {
    /// The sequence of the frame that had this effect.
    pub(crate) fn sequence(self) -> u64 {
        match self {
            JournalEnd::At { sequence, .. }
            | JournalEnd::Deleted { sequence }
            | JournalEnd::Unmoved { sequence } => sequence,
        }
    }

    /// Combines two effects, of which `self` is the later.
    fn after(self, earlier: JournalEnd) -> JournalEnd {
        if matches!(self, JournalEnd::Unmoved { .. }) { earlier } else { self }
    }
}

/// Receives notifications from the committing thread. Methods must be short and must not block. The committer's lock is
/// held, and no other journal lock, so they must not call [`Journal::step`].
pub(crate) trait CommitListener: Send + Sync {
    /// All frames below this sequence are durable. `ends` has one entry for each log that they changed since the last
    /// call, in ascending order.
    fn synced(&self, below: u64, ends: &[(LogId, JournalEnd)]);
    /// Whether to call [`CommitListener::written`]. Queried once per group.
    fn wants_written(&self) -> bool {
        false
    }
    /// A group's write has returned, so it survives a process crash but not necessarily a power failure. `ends` has one
    /// entry for each log in the group, in ascending order. Returns `true` if nothing waits for the group's sync, which
    /// may then be delayed.
    fn written(&self, _ends: &[(LogId, JournalEnd)]) -> bool {
        false
    }
    /// The directory is fenced. Called once.
    fn failed(&self, failure: &StoreFailure);
}

/// The result of waiting for room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum Room {
    /// An append may be enqueued.
    Free,
    /// The ring is full and needs a checkpoint. In stepped mode, everything queued is synced and there is still no
    /// space. Otherwise, there has been no space and no progress for a short time.
    RingFull,
}

/// A journal. Cheap to clone; when the last clone is dropped, the thread ends after the group in flight.
#[derive(Clone)]
pub(crate) struct Journal(Arc<Handle>);

impl Journal {
    /// Starts a dedicated thread that commits from now on.
    ///
    /// # Errors
    /// The operating system could not create the thread.
    pub(crate) fn start_thread(&self, listener: Arc<dyn CommitListener>) -> Result<(), OpenError> {
        assert!(self.has_begun(), "commits started before the journal's first generation began");
        *self.0.shared.listener.lock() = Some(listener);
        Ok(self.0.start_thread()?)
    }

    /// Commits when [`Journal::step`] is called.
    pub(crate) fn start_stepped(&self, listener: Arc<dyn CommitListener>) {
        assert!(self.has_begun(), "commits started before the journal's first generation began");
        *self.0.shared.listener.lock() = Some(listener);
    }

    /// Queues a frame and returns its sequence. Called under the log's lock. Never blocks on I/O.
    ///
    /// # Errors
    /// The directory failed or the journal is closed. Nothing was queued.
    pub(crate) fn enqueue(&self, frame: impl Into<Queued>) -> Result<u64, StoreFailure> {
        let queued = frame.into();
        let bytes = encoded_bytes(&queued.frame);
        let ring_bytes = (bytes as u64).next_multiple_of(self.0.shared.block_bytes);
        let shared = &self.0.shared;
        shared.queue.push(queued, bytes, ring_bytes, &*shared.clock).ok_or_else(|| shared.closed_error())
    }

    /// Announces several frames, so that the first does not start a commit group alone. [`Journal::end_round`] must follow.
    pub(crate) fn begin_round(&self) {
        self.0.shared.queue.begin_round();
    }

    /// Wakes the committer for the frames since [`Journal::begin_round`].
    pub(crate) fn end_round(&self) {
        self.0.shared.queue.end_round();
    }

    /// Blocks (or steps) while the queue is full, and briefly while the ring is full. Call it before an append, outside
    /// the log's lock.
    ///
    /// # Errors
    /// The directory failed, or the journal is closed.
    pub(crate) fn wait_for_room(&self) -> Result<Room, StoreFailure> {
        let shared = &self.0.shared;
        if !self.0.is_stepped() {
            let room = shared.queue.wait_for_room();
            return room.ok_or_else(|| shared.closed_error());
        }
        while shared.failure().is_none() {
            if shared.queue.lock().has_room() {
                return Ok(Room::Free);
            }
            shared.queue.request_sync();
            if !shared.step() {
                return if shared.failure().is_none() {
                    Ok(Room::RingFull)
                } else {
                    Err(shared.closed_error())
                };
            }
        }
        Err(shared.closed_error())
    }

    /// Blocks (or steps) until all frames below this sequence are durable and the listener has been notified. Returns
    /// `false` only in stepped mode, if the ring is full.
    ///
    /// # Errors
    /// The directory failed, or the journal was closed first.
    pub(crate) fn wait_synced(&self, below: u64) -> Result<bool, StoreFailure> {
        let shared = &self.0.shared;
        if !self.0.is_stepped() {
            return if shared.queue.wait_synced(below) { Ok(true) } else { Err(shared.closed_error()) };
        }
        while self.synced() < below {
            shared.queue.request_sync();
            if !shared.step() {
                return shared.failure().map_or(Ok(false), Err);
            }
        }
        Ok(true)
    }

    /// Commits one group, or a sync or sync marker that is due: collects, writes, syncs and notifies. Returns `false`
    /// if there is no work or no space.
    pub(crate) fn step(&self) -> bool {
        self.0.shared.step()
    }

    /// Requests a prompt sync, for a caller that polls [`Journal::synced`].
    pub(crate) fn request_sync(&self) {
        self.0.shared.queue.request_sync();
    }

    /// All frames below this sequence are durable, and the listener has been notified.
    pub(crate) fn synced(&self) -> u64 {
        self.0.shared.queue.lock().synced
    }

    /// The sequence of the next frame.
    pub(crate) fn next_sequence(&self) -> u64 {
        self.0.shared.queue.lock().next_sequence
    }

    /// Bytes of the ring that hold frames no checkpoint covers, and an eighth of what such frames left in place.
    pub(crate) fn uncheckpointed_bytes(&self) -> u64 {
        self.0.shared.bytes_uncovered.load(std::sync::atomic::Ordering::Acquire)
    }

    /// The size to which the ring may grow.
    pub(crate) fn ring_bytes_max(&self) -> u64 {
        self.0.shared.ring_bytes_max
    }

    pub(crate) fn monitor(&self) -> &DiskMonitor {
        &self.0.shared.monitor
    }

    /// Whether [`Journal::wait_for_room`] would wait now, or soon.
    pub(crate) fn is_queue_full(&self) -> bool {
        self.0.shared.queue.lock().is_crowded()
    }

    pub(crate) fn sync_stats(&self) -> SyncStats {
        self.0.shared.timer.stats(&*self.0.shared.clock)
    }

    /// Times an append for [`Journal::take_delays`]. Drop the result once the append's frames are queued.
    pub(crate) fn time_append(&self) -> TimedAppend<'_> {
        self.0.shared.appends.start(&*self.0.shared.clock)
    }

    /// Returns how long appends have waited since the last call, both to be queued and to be committed. Never waits for the disk.
    pub(crate) fn take_delays(&self) -> DelayMean {
        let shared = &self.0.shared;
        let now = shared.clock.now();
        let mut delays = shared.appends.take(now);
        delays += shared.queue.lock().delay.take(now);
        delays
    }

    /// Whether appends are waiting for ring space, which makes a checkpoint urgent. That checkpoint must use the
    /// current [`Journal::synced`] and not wait for a sync.
    pub(crate) fn is_ring_full(&self) -> bool {
        self.0.shared.queue.lock().is_ring_full()
    }

    /// Returns the largest batch that a ring file can hold now. If `batch_bytes` is larger, the next prepared file is
    /// made large enough for it.
    pub(crate) fn request_capacity(&self, batch_bytes: usize) -> usize {
        let shared = &self.0.shared;
        let mut ring = shared.ring.lock();
        let bytes_now = batch_bytes_in(ring.sizes().1);
        if batch_bytes > bytes_now {
            // Include the file's overhead. Otherwise a file that only seems large enough would hide the need for a
            // larger one.
            let frame_bytes = (batch_bytes + APPEND_BYTES) as u64;
            ring.require_capacity(frame_bytes + prepare::extra_bytes(frame_bytes));
            shared.publish(&ring);
        }
        bytes_now
    }

    /// The largest batch that the ring can hold, once it has grown.
    pub(crate) fn batch_bytes_max(&self) -> usize {
        let shared = &self.0.shared;
        let (bytes, largest) = shared.ring.lock().sizes();
        let next = shared.options.file_bytes_max.min(shared.ring_bytes_max.saturating_sub(bytes));
        let file_bytes = largest.max(next.saturating_sub(reserved_bytes(next)));
        batch_bytes_in(file_bytes)
    }

    /// Frees the files that lie entirely below `sequence`, which a durable checkpoint now covers. The listener must not
    /// call this.
    pub(crate) fn recycle(&self, sequence: u64) {
        let mut ring = self.0.shared.ring.lock();
        ring.cover(sequence);
        self.0.shared.unblock(&ring);
    }

    /// Whether [`Journal::prepare`] has work. Becomes true when the committer starts another file, and stays true if
    /// there was no space.
    pub(crate) fn wants_prepare(&self) -> bool {
        self.0.shared.wants_prepare.load(std::sync::atomic::Ordering::Acquire)
    }

    /// Whether a checkpoint is a cheaper way to get a free file than writing a new one.
    pub(crate) fn prefers_checkpoint(&self) -> bool {
        let shared = &self.0.shared;
        if !self.wants_prepare() || !shared.monitor.is_busy_in_place() {
            return false;
        }
        let ring = shared.ring.lock();
        ring.has_used_files() && shared.spare_room(&ring) >= CHECKPOINT_ROOM_BYTES
    }

    /// The maximum number of [`Journal::prepare`] calls in one round of background work. Call it once per round.
    pub(crate) fn chunks_due(&self) -> u64 {
        self.0.shared.chunks_due()
    }

    /// Whether [`Journal::prepare`] would allocate more disk space.
    pub(crate) fn wants_space(&self) -> bool {
        self.wants_prepare() && self.0.shared.preparation.lock().unfinished.is_none()
    }

    /// Zero-fills the next file, one bounded piece per call. Returns `true` if more work remains. If the disk is full,
    /// frees the file's space and returns `false`; call again later.
    ///
    /// # Errors
    /// The directory failed, now or before.
    pub(crate) fn prepare(&self) -> Result<bool, StoreFailure> {
        self.0.shared.prepare()
    }

    /// Fences the directory. The first cause wins and is returned.
    pub(crate) fn fail(&self, cause: DiskError) -> StoreFailure {
        self.0.shared.fail(cause)
    }

    /// Why the directory is fenced, if it is.
    pub(crate) fn failure(&self) -> Option<StoreFailure> {
        self.0.shared.failure()
    }

    /// Commits the queued frames and their sync marker, stops the thread and releases the listener. Frames that do not
    /// fit in the ring stay uncommitted, and [`Journal::synced`] is then below [`Journal::next_sequence`]. Idempotent.
    ///
    /// # Errors
    /// The directory failed, now or before.
    pub(crate) fn close(&self) -> Result<(), StoreFailure> {
        self.0.shut_down(Stage::Draining);
        *self.0.shared.listener.lock() = None;
        if let Some(failure) = self.failure() {
            return Err(failure);
        }
        self.0.shared.abandon_preparation();
        Ok(())
    }
}

/// The largest batch that is guaranteed to fit in a file of this size.
fn batch_bytes_in(file_bytes: u64) -> usize {
    let free_bytes = file_bytes.saturating_sub(reserved_bytes(file_bytes));
    usize::try_from(free_bytes).unwrap_or(usize::MAX).saturating_sub(APPEND_BYTES)
}

/// An upper bound on the bytes that the header and the control frame reserve take in a file of this size.
fn reserved_bytes(file_bytes: u64) -> u64 {
    (file_bytes / 4).clamp(16 << 10, 2 << 20)
}
