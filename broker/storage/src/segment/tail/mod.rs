//! Appends that bypass the page cache. Filling the cache is the most expensive part of an append, and is useless for a
//! log without readers, such as a follower's. The end of such a log, its *tail*, collects in a buffer and is written
//! with large direct I/O writes.
//!
//! Invariants:
//! * A tail behaves like dirty pages of its file. A sync writes it first, and a read sees it. A crash loses it, but the
//!   journal holds whatever part was acknowledged.
//! * Few files have a tail, and none keeps it for long without appends.

mod buffer;
mod demand;
mod file;

pub(crate) use demand::Demand;
pub(crate) use file::TailedFile;

use crate::options::TailOptions;
use buffer::Pool;
use cairn_base::clock::Monotonic;
use cairn_disk::{DiskFile as _, DiskResult};
use parking_lot::Mutex;
use std::{path::Path, sync::Arc, time::Duration};

/// A tail ends after this long without an append.
const QUIET: Duration = Duration::from_secs(1);

/// The files of one store that may have a tail.
pub(crate) struct Tails {
    files_max: usize,
    pool: Arc<Pool>,
    seats: Mutex<Vec<Arc<Seat>>>,
}

/// A buffer lease: permission for a file to have a tail. It is not revoked while a caller holds a reference to it.
pub(crate) struct Seat {
    file: Arc<TailedFile>,
    /// Keeps alive the handle through which other code finds the file. A newly opened handle would not see the tail.
    _handle: Arc<dyn Send + Sync>,
    pool: Arc<Pool>,
    used_at: Mutex<Monotonic>,
}

impl Seat {
    /// Appends to the file's tail. The file must have space allocated up to the end of the last block.
    ///
    /// # Errors
    /// An I/O operation failed, now or in an earlier write of the tail.
    pub(crate) fn append(&self, position: u64, parts: &[&[u8]]) -> DiskResult<()> {
        self.file.append(&self.pool, position, parts)
    }
}

impl Tails {
    pub(crate) fn new(options: &TailOptions) -> Self {
        let pool = Arc::new(Pool::new(options.buffer_bytes));
        Self { files_max: options.files_max, pool, seats: Mutex::default() }
    }

    /// Returns the lease for one append to this file, or `None` if other files hold all leases. A file keeps its lease,
    /// because switching between cached and direct writes costs more than either.
    pub(crate) fn seat(
        &self,
        file: &Arc<TailedFile>,
        handle: Arc<dyn Send + Sync>,
        now: Monotonic,
    ) -> Option<Arc<Seat>> {
        let mut seats = self.seats.lock();
        if let Some(seat) = seats.iter().find(|seat| Arc::ptr_eq(&seat.file, file)) {
            *seat.used_at.lock() = now;
            return Some(Arc::clone(seat));
        }
        if seats.len() >= self.files_max {
            return None;
        }
        let (file, pool) = (Arc::clone(file), Arc::clone(&self.pool));
        seats.push(Arc::new(Seat { file, _handle: handle, pool, used_at: Mutex::new(now) }));
        seats.last().cloned()
    }

    fn files_where(&self, is_wanted: impl Fn(&Seat) -> bool) -> Vec<Arc<TailedFile>> {
        self.seats.lock().iter().filter(|seat| is_wanted(seat)).map(|seat| Arc::clone(&seat.file)).collect()
    }

    /// Ends the tail of the segment at `path`, so that all appended data is in the file. Call before opening a segment
    /// by name.
    ///
    /// # Errors
    /// A write of its tail has failed.
    pub(crate) fn end_at(&self, path: &Path) -> DiskResult<()> {
        self.files_where(|seat| seat.file.path() == path).iter().try_for_each(|file| file.end_tail())
    }

    /// Writes half-full tails, so that appends need not wait for that, and ends idle ones. Returns whether any leases
    /// remain.
    ///
    /// # Errors
    /// A write of a tail has failed, now or earlier on behalf of a reader.
    pub(crate) fn maintain(&self, now: Monotonic) -> DiskResult<bool> {
        let is_quiet = |seat: &Seat| now.since(*seat.used_at.lock()) >= QUIET;
        self.files_where(|seat| seat.file.is_half_full()).iter().try_for_each(|file| file.write_tail())?;
        self.files_where(is_quiet).iter().try_for_each(|file| file.end_tail())?;
        let mut seats = self.seats.lock();
        let is_over =
            |seat: &mut Arc<Seat>| is_quiet(seat) && Arc::get_mut(seat).is_some() && !seat.file.has_tail();
        // Closing an unlinked file is slow, so do it after releasing the lock.
        let _closed_later: Vec<_> = seats.extract_if(.., is_over).collect();
        let left = seats.len();
        drop(seats);
        self.pool.shrink_to(2 * left);
        Ok(left > 0)
    }
}
