//! Appends that go past the page cache. Filling it is the dearest part of an append, and of no use to a log that nobody reads, such
//! as a follower's. The end of such a log, its *tail*, gathers in a buffer and is written from there in large direct writes.
//!
//! What always holds: a tail is to its file what dirty pages are. A sync writes it first and a read finds it; a crash loses it, and
//! the journal has what was acknowledged of it. Few files have one, and none has for long without appends.

mod buffer;
mod demand;
mod file;

pub(super) use demand::Demand;
pub(super) use file::TailedFile;

use super::options::TailOptions;
use crate::{
    clock::Monotonic,
    disk::{DiskFile as _, DiskResult},
};
use buffer::Pool;
use parking_lot::Mutex;
use std::{path::Path, sync::Arc, time::Duration};

/// A tail to which nothing was appended for so long ends.
const QUIET: Duration = Duration::from_secs(1);

/// The files of one store that may have a tail.
pub(super) struct Tails {
    files_max: usize,
    pool: Arc<Pool>,
    seats: Mutex<Vec<Arc<Seat>>>,
}

/// The right of a file to have a tail. It is not taken away while somebody has it in hand.
pub(super) struct Seat {
    file: Arc<TailedFile>,
    /// What others find the file by. Opened a second time, it would be without its tail.
    _handle: Arc<dyn Send + Sync>,
    pool: Arc<Pool>,
    used_at: Mutex<Monotonic>,
}

impl Seat {
    /// Appends to the file's tail. The file has space up to the end of the last block.
    ///
    /// # Errors
    /// The disk's, also of an earlier write of the tail.
    pub(super) fn append(&self, position: u64, parts: &[&[u8]]) -> DiskResult<()> {
        self.file.append(&self.pool, position, parts)
    }
}

impl Tails {
    pub(super) fn new(options: &TailOptions) -> Self {
        let pool = Arc::new(Pool::new(options.buffer_bytes));
        Self { files_max: options.files_max, pool, seats: Mutex::default() }
    }

    /// For one append to this file; `None`: others have them all. Who has one keeps it: a change between cached and direct writes
    /// costs more than either.
    pub(super) fn seat(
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

    /// Before a segment is opened by its name: all that was appended to it is in its file.
    ///
    /// # Errors
    /// A write of its tail has failed.
    pub(super) fn end_at(&self, path: &Path) -> DiskResult<()> {
        self.files_where(|seat| seat.file.path() == path).iter().try_for_each(|file| file.end_tail())
    }

    /// Writes tails before appends have to wait for that, and ends the quiet ones. Whether any are left.
    ///
    /// # Errors
    /// A write of a tail has failed, now or for a reader.
    pub(super) fn maintain(&self, now: Monotonic) -> DiskResult<bool> {
        let is_quiet = |seat: &Seat| now.since(*seat.used_at.lock()) >= QUIET;
        self.files_where(|seat| seat.file.is_half_full()).iter().try_for_each(|file| file.write_tail())?;
        self.files_where(is_quiet).iter().try_for_each(|file| file.end_tail())?;
        let mut seats = self.seats.lock();
        let is_over =
            |seat: &mut Arc<Seat>| is_quiet(seat) && Arc::get_mut(seat).is_some() && !seat.file.has_tail();
        // To close a file that has no name any more takes long.
        let _closed_later: Vec<_> = seats.extract_if(.., is_over).collect();
        let left = seats.len();
        drop(seats);
        self.pool.shrink_to(2 * left);
        Ok(left > 0)
    }
}
