//! Removes the journal's copies of deleted records. A *pass* [marks](super::leftovers) everything in the ring, waits for
//! [`DELAY`], and then overwrites with zeros what is still there. A checkpoint, and a new generation in another file, first free
//! the files that are in use. Deletions during a pass share the next one.
//!
//! A pass follows each startup, and each deletion of records that no earlier pass has covered. Retention of old segments
//! therefore rarely causes one. A pass writes no more zeros than the journal has written frames.
//!
//! Invariants:
//! * Only free files are written. Recovery reads none of their frames, so a power failure at any point is safe.
//! * A file's header is erased last, after a sync of the zeros. A file without a header therefore has no frames, and startup need
//!   not read it. A header that stayed would offer its missing frames to a recovery that has lost the checkpoint.
//! * No generation begins while a piece is in flight.

use super::{Journal, file::RingFile, leftovers::Piece, queue::Stage, ring::Ring, shared::Shared};
use crate::{
    StoreFailure,
    load::{PIECE_BYTES, Work},
};
use cairn_base::clock::Monotonic;
use cairn_disk::{AlignedBuffer, DiskResult};
use std::{sync::atomic::Ordering, time::Duration};

/// The time from a mark to the first zeros, in which a busy journal overwrites the marked frames by itself. A deletion may have to
/// wait for the current pass, so its records remain for up to twice as long, plus the time to erase them.
pub(crate) const DELAY: Duration = Duration::from_secs(20);
/// The wait for a second file, or for memory.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Bytes per step while commits are not delayed.
const STEP_BYTES: u64 = 1 << 20;

/// The result of one call of [`Journal::erase`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Erasure {
    /// The journal has no deleted records.
    Complete,
    /// Call again after this time.
    Continues(Duration),
    /// A checkpoint must come first.
    NeedsCheckpoint,
}

/// The next action of a pass that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    WriteZeros,
    Checkpoint,
    BeginGeneration,
    WaitForFile,
}

/// Decides the next step, if the ring has marked bytes.
fn next_step(ring: &Ring) -> Option<Step> {
    let is_marked = |file: &RingFile| ring.leftovers.is_marked(file.number);
    if !ring.leftovers.has_marked() {
        None
    } else if ring.free_files().any(is_marked) {
        // First, so that the next generation begins in a file without marked bytes.
        Some(Step::WriteZeros)
    } else if !is_marked(ring.current()) || !ring.is_covered(ring.leftovers.marked_below()) {
        // Before the new generation, which then frees an idle journal's file at once. Otherwise the ring would grow.
        Some(Step::Checkpoint)
    } else if ring.free_count() > 0 {
        Some(Step::BeginGeneration)
    } else {
        Some(Step::WaitForFile)
    }
}

impl Journal {
    /// Requests the erasure of all frames below this sequence. Never blocks. Returns whether the request is new.
    pub(crate) fn request_erasure(&self, below: u64) -> bool {
        self.0.shared.erase_below.fetch_max(below, Ordering::AcqRel) < below
    }

    /// Like [`Self::request_erasure`], without the [`DELAY`].
    pub(crate) fn request_urgent_erasure(&self, below: u64) {
        self.0.shared.urgent_below.fetch_max(below, Ordering::AcqRel);
        self.request_erasure(below);
    }

    /// Whether passes have erased all frames below this sequence.
    pub(crate) fn has_erased(&self, below: u64) -> bool {
        self.0.shared.erased_below.load(Ordering::Acquire) >= below
    }

    /// Whether a pass is waiting for a checkpoint.
    pub(crate) fn erasure_needs_checkpoint(&self) -> bool {
        let shared = &self.0.shared;
        let ring = shared.ring.lock();
        ring.erase_at.is_some_and(|at| at <= shared.clock.now()) && next_step(&ring) == Some(Step::Checkpoint)
    }

    /// Begins a pass if one is requested, and runs its next step if that is due. May sleep, to yield to commits.
    ///
    /// # Errors
    /// The directory failed.
    pub(crate) fn erase(&self) -> Result<Erasure, StoreFailure> {
        let shared = &self.0.shared;
        if shared.queue.lock().stage != Stage::Open {
            return Ok(Erasure::Complete);
        }
        let now = shared.clock.now();
        let mut ring = shared.ring.lock();
        ring.record_written();
        if !ring.leftovers.has_marked() {
            shared.erased_below.store(ring.leftovers.marked_below(), Ordering::Release);
            let is_requested = shared.erase_below.load(Ordering::Acquire) > ring.leftovers.marked_below();
            ring.erase_at = is_requested.then(|| Monotonic(now.0.saturating_add(DELAY)));
            if is_requested {
                let end = ring.end();
                ring.leftovers.mark(end);
            }
        }
        if !self.has_erased(shared.urgent_below.load(Ordering::Acquire)) {
            ring.erase_at = ring.erase_at.map(|at| at.min(now));
        }
        let Some(wait) = ring.erase_at.map(|at| at.since(now)) else { return Ok(Erasure::Complete) };
        let step = next_step(&ring).filter(|_| wait.is_zero());
        drop(ring);
        match step {
            None => Ok(Erasure::Continues(wait)),
            Some(Step::WriteZeros) => shared.erase_piece().map(Erasure::Continues),
            Some(Step::Checkpoint) => Ok(Erasure::NeedsCheckpoint),
            Some(Step::BeginGeneration) => {
                shared.committer.lock().leave_file(shared)?;
                Ok(Erasure::Continues(Duration::ZERO))
            }
            Some(Step::WaitForFile) => Ok(Erasure::Continues(RETRY_AFTER)),
        }
    }
}

impl Shared {
    /// Erases one piece of a free file. Returns the time until the next step.
    fn erase_piece(&self) -> Result<Duration, StoreFailure> {
        let slot = self.monitor.scheduler.wait_for_slot(Work::Cleanup);
        let bytes = if slot.is_some() { PIECE_BYTES as u64 } else { STEP_BYTES };
        let ring = self.ring.lock();
        let generation = ring.end().generation;
        let next = ring.free_files().find_map(|file| {
            let piece = ring.leftovers.next_piece(file.number, bytes.next_multiple_of(file.block_bytes()))?;
            Some((file.clone(), piece))
        });
        let Some((file, piece)) = next else { return Ok(Duration::ZERO) };
        let mut erasing = self.erasing.lock();
        drop(ring);
        let length = (piece.range.end - piece.range.start).max(file.data_start());
        let Ok(mut buffer) = AlignedBuffer::new(usize::try_from(length).unwrap_or(usize::MAX)) else {
            return Ok(RETRY_AFTER);
        };
        self.monitor.record_transfer(length);
        let written = write_zeros(&file, &piece, buffer.as_mut_slice());
        let written = written.inspect_err(|error| *erasing = Err(error.clone()));
        drop(erasing);
        written.map_err(|error| self.fail(error))?;
        let mut ring = self.ring.lock();
        if ring.end().generation == generation {
            ring.leftovers.record_erased(file.number, &piece);
        }
        Ok(Duration::ZERO)
    }
}

/// Erases a piece, and the header if no frames remain. `buffer` holds zeros, and is large enough for either.
fn write_zeros(ring_file: &RingFile, piece: &Piece, buffer: &mut [u8]) -> DiskResult<()> {
    let file = &ring_file.file;
    let start = piece.range.start;
    let length = piece.range.end - start;
    let blocks = first_bytes(buffer, length);
    // Reading costs a disk less than writing. Bytes that cannot be read are overwritten.
    let is_zero = piece.may_be_zero && file.read_at(start, blocks).is_ok() && has_only_zeros(blocks);
    if !is_zero {
        blocks.fill(0);
        file.write_at(start, &[blocks])?;
        // For a file system without direct I/O.
        file.start_writeback(start, length)?;
        file.finish_writeback(start, length)?;
    }
    if piece.is_last {
        file.sync_data()?;
    }
    if start == ring_file.data_start() {
        file.write_at(0, &[first_bytes(buffer, start)])?;
        file.sync_data()?;
    }
    Ok(())
}

fn first_bytes(buffer: &mut [u8], length: u64) -> &mut [u8] {
    usize::try_from(length).ok().and_then(|length| buffer.get_mut(..length)).unwrap_or_default()
}

fn has_only_zeros(bytes: &[u8]) -> bool {
    const ZEROS: [u8; 4096] = [0; 4096];
    bytes.chunks(ZEROS.len()).all(|chunk| ZEROS.starts_with(chunk))
}
