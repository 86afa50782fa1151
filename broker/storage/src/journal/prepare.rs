//! Grows the ring. The next file is zero-filled in the background, in bounded pieces, so a
//! concurrent journal write waits for at most one piece. Running out of space or memory frees the unfinished file and
//! changes nothing else. Any other error fences the directory.

use super::{file::UnfinishedFile, ring::Ring, shared::Shared};
use crate::{StoreFailure, load::PIECE_BYTES};
use cairn_disk::{DiskError, DiskErrorKind, DiskResult};

/// Bytes of zeros per call, on a disk that is idle or fast. Otherwise a call writes [`PIECE_BYTES`], or more if the
/// disk has a long latency.
pub(super) const CHUNK_BYTES: u64 = 1 << 20;
/// Free files to keep ready: one for the next generation, and one for control frames and the next startup.
const FREE_FILES: usize = 2;
/// With more uncovered bytes than this, a checkpoint of many logs is running and will not free a file soon. The ring then keeps the
/// room of a whole file, because its free files may be the small first ones, which appends would fill before the next is ready.
const LONG_JOURNAL_BYTES: u64 = 72 << 20;

/// The state of preparing the next file.
pub(super) struct Preparation {
    pub(super) unfinished: Option<UnfinishedFile>,
    /// The number of the next file.
    pub(super) next_number: u32,
    /// The size of the last file made; the next one is twice as large.
    pub(super) last_bytes: u64,
    /// The ring's journal bytes at the last round that wrote zeros.
    pub(super) bytes_seen: u64,
    /// The size of the next pieces.
    pub(super) chunk_bytes: u64,
}

impl Shared {
    /// Whether the ring needs to grow and is allowed to.
    pub(super) fn is_prepare_wanted(&self, ring: &Ring) -> bool {
        let may_grow =
            ring.sizes().0.saturating_add(self.options.file_bytes_first.min(self.ring_bytes_max / 4))
                <= self.ring_bytes_max;
        let lacks_room = lacks_room(ring.bytes_uncovered(), ring.append_room(), self.options.file_bytes_max);
        ring.needed_bytes().is_some() || (may_grow && (ring.free_count() < FREE_FILES || lacks_room))
    }

    /// The room that a full queue leaves. Appends are admitted as if all were copied.
    pub(super) fn spare_room(&self, ring: &Ring) -> u64 {
        ring.append_room().saturating_sub(self.queue.lock().bytes_max as u64)
    }

    /// Does one piece of work. Returns `true` if more remains.
    pub(super) fn prepare(&self) -> Result<bool, StoreFailure> {
        if let Some(failure) = self.failure() {
            return Err(failure);
        }
        let mut preparation = self.preparation.lock();
        match self.prepare_chunk(&mut preparation) {
            Ok(more) => Ok(more),
            Err(error) if matches!(error.kind, DiskErrorKind::NoSpace | DiskErrorKind::NoMemory) => {
                let number =
                    preparation.unfinished.take().map_or(preparation.next_number, |file| file.number());
                UnfinishedFile::discard(&*self.disk, &self.directory, number);
                tracing::debug!(%error, "the journal's ring cannot grow");
                Ok(false)
            }
            Err(error) => Err(self.fail(error)),
        }
    }

    /// Removes an unfinished file to free its space.
    pub(super) fn abandon_preparation(&self) {
        if let Some(unfinished) = self.preparation.lock().unfinished.take() {
            UnfinishedFile::discard(&*self.disk, &self.directory, unfinished.number());
        }
    }

    /// Returns the number of pieces to write in this round.
    pub(super) fn chunks_due(&self) -> u64 {
        let mut preparation = self.preparation.lock();
        let ring = self.ring.lock();
        let written = ring.journal_bytes() - preparation.bytes_seen;
        let file_bytes = preparation.last_bytes.saturating_mul(2).min(self.options.file_bytes_max);
        let missing = preparation.unfinished.as_ref().map_or(file_bytes, UnfinishedFile::missing_bytes);
        let room = match ring.free_count() == 0 || ring.needed_bytes().is_some() {
            true => 0,
            // In-place groups fill the queue, but need little of the ring.
            false if self.monitor.is_busy_in_place() => self.spare_room(&ring),
            false => ring.append_room().saturating_sub(file_bytes / 8),
        };
        let due = zeros_due(written, room, missing);
        let piece_bytes = PIECE_BYTES as u64;
        if self.is_prepare_wanted(&ring)
            && due < piece_bytes.min(missing)
            && self.monitor.has_delayed_commits()
        {
            return 0;
        }
        preparation.bytes_seen = ring.journal_bytes();
        let is_fast = written > 2 * CHUNK_BYTES && !self.monitor.lacks_bytes();
        let chunk_bytes = if written == 0 || is_fast { CHUNK_BYTES } else { piece_bytes };
        // Pieces are written one at a time. With a long latency, small ones would grow the ring more slowly than appends fill it.
        preparation.chunk_bytes = chunk_bytes.max(piece_bytes * self.monitor.latency_factor());
        // The first call only creates the file.
        (due / preparation.chunk_bytes).max(1) + u64::from(preparation.unfinished.is_none())
    }

    fn prepare_chunk(&self, preparation: &mut Preparation) -> DiskResult<bool> {
        let Some(unfinished) = preparation.unfinished.as_mut() else {
            let Some(bytes) = self.next_file_bytes(preparation.last_bytes) else { return Ok(false) };
            let created =
                UnfinishedFile::create(&*self.disk, &self.directory, preparation.next_number, bytes);
            // Nothing has been written yet, so any failure to create the file is recoverable, like a full disk.
            preparation.unfinished =
                Some(created.map_err(|error| DiskError { kind: DiskErrorKind::NoSpace, ..error })?);
            return Ok(true);
        };
        let chunk_bytes = preparation.chunk_bytes;
        self.monitor.record_transfer(chunk_bytes);
        if unfinished.write_zeros(chunk_bytes)? {
            return Ok(true);
        }
        let Some(unfinished) = preparation.unfinished.take() else { return Ok(false) };
        let number = unfinished.number();
        let bytes = unfinished.bytes();
        let file = unfinished.finish(&*self.disk, &self.directory)?;
        preparation.next_number = number + 1;
        preparation.last_bytes = bytes;
        let mut ring = self.ring.lock();
        ring.add(file);
        self.unblock(&ring);
        Ok(self.is_prepare_wanted(&ring))
    }

    /// Returns the size of the next file, or `None` if none is needed.
    fn next_file_bytes(&self, last_bytes: u64) -> Option<u64> {
        let ring = self.ring.lock();
        if !self.is_prepare_wanted(&ring) {
            return None;
        }
        let left = self.ring_bytes_max.saturating_sub(ring.sizes().0);
        let doubled = last_bytes.saturating_mul(2).min(self.options.file_bytes_max).min(left);
        // A waiting frame that fits in no file may take the ring beyond its limit: it was admitted, so it must be
        // written.
        let needed = ring.needed_bytes().map_or(0, |needed| needed + extra_bytes(needed));
        Some(doubled.max(needed))
    }
}

/// Whether the journal is long, and appends have less room than a whole file.
fn lacks_room(uncovered_bytes: u64, room: u64, file_bytes_max: u64) -> bool {
    uncovered_bytes > LONG_JOURNAL_BYTES && room < file_bytes_max
}

/// Returns the zeros to write after `written` bytes of appends, so that the `missing` ones are complete well before appends have used
/// their `room`.
fn zeros_due(written: u64, room: u64, missing: u64) -> u64 {
    written.saturating_mul(missing + missing / 4).checked_div(room).unwrap_or(missing).min(missing)
}

/// A generous allowance for the header and the control frame reserve: [`super::kept_bytes`] for a file of this size,
/// plus some blocks.
pub(super) fn extra_bytes(needed: u64) -> u64 {
    (needed / 3).clamp(16 << 10, 2 << 20) + (64 << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_journal_keeps_the_room_of_a_whole_file() {
        let file_bytes = 64 << 20;
        assert!(lacks_room(LONG_JOURNAL_BYTES + 1, file_bytes - 1, file_bytes));
        assert!(!lacks_room(LONG_JOURNAL_BYTES + 1, file_bytes, file_bytes), "the room is enough");
        assert!(!lacks_room(LONG_JOURNAL_BYTES, 0, file_bytes), "a checkpoint frees a file soon");
    }

    #[test]
    fn file_is_filled_evenly_before_the_room_is_used() {
        let written = 256 << 10;
        let mut missing = 64 << 20;
        for rounds_left in (1..=256).rev() {
            let due = zeros_due(written, rounds_left * written, missing);
            assert!(due <= written + written / 4, "a burst of {due} bytes");
            missing -= due;
        }
        assert_eq!(missing, 0);
        assert_eq!(zeros_due(0, 0, 1_000), 1_000, "appends are waiting");
    }
}
