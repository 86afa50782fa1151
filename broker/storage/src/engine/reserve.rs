//! Reserved disk space. On a full disk, a checkpoint, a truncation or startup releases reserved space, retries, and
//! immediately reclaims what is left. Space that one of them needs temporarily is therefore available to the next, and
//! to any number of consecutive startups. Another program can take whatever is released, especially if the broker is
//! killed at that moment, so a small write releases only a sixteenth of the reserve.
//!
//! An open transaction suspends retention, so the appends that end one may keep a part of the reserve ([`Claim`]). So may the
//! copy that a follower makes before it truncates.
//!
//! Invariants:
//! * While the reserve is incomplete, other appends and the journal's ring get no new space. Freed space refills the
//!   reserve first.
//! * A thread that needs both a log's state and the reserve locks the state first.
//!
//! Other transactional appends get none of it, because retrying producers would use it up. A follower cannot choose among
//! its leader's batches, so it uses the reserve only once the ISR is below its minimum.

use crate::segment::layout::RESERVE_FILE;
use cairn_disk::{Caching, DiskError, DiskErrorKind, DiskFile, DiskResult, OpenMode, SharedDisk};
use parking_lot::Mutex;
use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

/// A smaller allocation is not worth a system call.
pub(crate) const CHUNK_BYTES_MIN: u64 = 4096;
/// The reserve is allocated in this many parts, unless they would be smaller than [`EXTENT_BYTES_MIN`].
const EXTENTS: u64 = 16;
const EXTENT_BYTES_MIN: u64 = 64 << 10;

/// Why an append may keep reserved space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Claim {
    /// A marker that ends an open transaction. Markers may use a quarter of the reserve, so that decisions remain possible.
    Marker,
    /// A coordinator's decision. Decisions leave half of the reserve to checkpoints and startup.
    Decision,
}

/// The reserve of one store.
pub(crate) struct Reserve {
    disk: SharedDisk,
    file: PathBuf,
    bytes: u64,
    /// Size of the file, or `None` if it never existed. Locked while the space is released, so that it has one user at
    /// a time.
    held: Mutex<Option<u64>>,
    /// Whether nothing needs refilling: the file has its full size, or there was never room to create it.
    is_full: AtomicBool,
}

impl Reserve {
    /// Reads the current size of the reserve file.
    pub(crate) fn open(disk: &SharedDisk, store: &Path, bytes: u64) -> DiskResult<Self> {
        let file = store.join(RESERVE_FILE);
        let held = match disk.exists(&file)? {
            true => Some(disk.open(&file, OpenMode::ReadWrite, Caching::Buffered)?.len()?),
            false => None,
        };
        let is_full = AtomicBool::new(held.is_none_or(|held| held >= bytes));
        Ok(Self { disk: disk.clone(), file, bytes, held: Mutex::new(held), is_full })
    }

    /// Returns whether the reserve file has its full size.
    pub(crate) fn is_present(&self) -> bool {
        self.held.lock().is_some_and(|held| held >= self.bytes)
    }

    /// Runs an operation that needs space. On a full disk, releases one extent of the reserve and retries; if that is
    /// not enough, releases the rest and retries again. Not reentrant.
    pub(crate) fn with_space<T>(&self, mut run: impl FnMut() -> DiskResult<T>) -> DiskResult<T> {
        let mut outcome = run();
        if !lacks_space(&outcome) {
            return outcome;
        }
        let mut held = self.held.lock();
        let before = held.unwrap_or(0);
        let extent = self.extent_bytes();
        for keep in [before.saturating_sub(extent) / extent * extent, 0] {
            if lacks_space(&outcome) && self.release(&mut held, keep)? {
                tracing::warn!(bytes = before - keep, "the disk is full: using reserved space");
                outcome = run();
            }
        }
        let released_bytes = before - held.unwrap_or(0);
        if released_bytes > 0
            && let Err(error) = self.refill(&mut held, released_bytes)
        {
            tracing::warn!(%error, "cannot refill the reserved space");
        }
        outcome
    }

    /// Like [`Reserve::with_space`], for an operation that keeps about `bytes`. Releases nothing beyond the claim's limit.
    pub(crate) fn with_claim<T>(
        &self,
        claim: Claim,
        bytes: u64,
        mut run: impl FnMut() -> DiskResult<T>,
    ) -> DiskResult<T> {
        let kept = match claim {
            Claim::Marker => self.bytes - self.bytes / 4,
            Claim::Decision => self.bytes / 2,
        };
        let is_within_limit = self.held.lock().is_some_and(|held| held >= kept.saturating_add(bytes));
        if is_within_limit { self.with_space(run) } else { run() }
    }

    /// Returns whether appends or the journal's ring may allocate space. An incomplete reserve is refilled first.
    ///
    /// # Errors
    /// An I/O error other than lack of space.
    pub(crate) fn allows_allocation(&self) -> DiskResult<bool> {
        if self.is_full.load(Ordering::Acquire) {
            return Ok(true);
        }
        // While another thread is using the reserve, its space is not available.
        let Some(mut held) = self.held.try_lock() else { return Ok(false) };
        let missing = self.bytes.saturating_sub(held.unwrap_or(self.bytes));
        if self.disk.free_bytes(self.directory())? >= missing {
            self.refill(&mut held, 0)?;
        }
        Ok(self.is_full.load(Ordering::Acquire))
    }

    /// Refills the reserve as far as space allows. Creates the file once there is room for twice its size. Lack of
    /// space is not an error.
    pub(crate) fn restore(&self) -> DiskResult<()> {
        let Some(mut held) = self.held.try_lock() else { return Ok(()) };
        if held.is_some() {
            return self.refill(&mut held, 0);
        }
        if self.bytes == 0 || self.disk.free_bytes(self.directory())? < self.bytes.saturating_mul(2) {
            return Ok(());
        }
        *held = Some(0);
        self.refill(&mut held, 0)
    }

    fn directory(&self) -> &Path {
        self.file.parent().unwrap_or(Path::new("."))
    }

    fn truncate_file(&self) -> DiskResult<Arc<dyn DiskFile>> {
        self.disk.open(&self.file, OpenMode::CreateOrTruncate, Caching::Buffered)
    }

    /// No allocation crosses a multiple of this size, because btrfs frees an extent only when all of it is truncated.
    fn extent_bytes(&self) -> u64 {
        (self.bytes / EXTENTS).next_multiple_of(CHUNK_BYTES_MIN).max(EXTENT_BYTES_MIN)
    }

    /// Releases all space after the first `keep` bytes, or returns `false` if there is none. An empty file remains, to
    /// record that the reserve needs refilling.
    fn release(&self, held: &mut Option<u64>, keep: u64) -> DiskResult<bool> {
        if held.is_none_or(|held| held <= keep) {
            return Ok(false);
        }
        if keep == 0 {
            self.truncate_file()?;
        } else {
            let file = self.disk.open(&self.file, OpenMode::ReadWrite, Caching::Buffered);
            // If the file was removed externally or cannot be shortened, the caller's next step empties it.
            if file.and_then(|file| file.set_len(keep)).is_err() {
                return Ok(false);
            }
        }
        self.disk.reclaim_space(self.directory());
        *held = Some(keep);
        self.is_full.store(false, Ordering::Release);
        Ok(true)
    }

    /// Refills the reserve. `released_bytes` were just released and may not show as free space, because ext4 excludes the
    /// blocks that only root may use.
    fn refill(&self, held: &mut Option<u64>, released_bytes: u64) -> DiskResult<()> {
        if held.is_none_or(|held| held >= self.bytes) {
            return Ok(());
        }
        let file = match self.disk.open(&self.file, OpenMode::ReadWrite, Caching::Buffered) {
            // The file was removed externally to free its space.
            Err(error) if error.kind == DiskErrorKind::NotFound => {
                *held = Some(0);
                self.truncate_file()
            }
            other => other,
        };
        match ignore_no_space(file.map(Some))? {
            Some(file) => self.extend(held, &*file, released_bytes),
            None => Ok(()),
        }
    }

    /// Allocates all missing bytes, or as many as the disk allows.
    fn extend(&self, held: &mut Option<u64>, file: &dyn DiskFile, released_bytes: u64) -> DiskResult<()> {
        let mut from = held.unwrap_or(0);
        let free = self.disk.free_bytes(self.directory())?.max(released_bytes);
        let missing = self.bytes.saturating_sub(from);
        let end = from + if free >= missing { missing } else { free - free % CHUNK_BYTES_MIN };
        let extent = self.extent_bytes();
        let mut piece_max = extent;
        while piece_max > 0 && from < end {
            let chunk = piece_max.min(end - from).min(extent - from % extent);
            if ignore_no_space(file.allocate(from, chunk).map(Some))?.is_some() {
                from += chunk;
                *held = Some(from);
            } else {
                piece_max = chunk / 2 - chunk / 2 % CHUNK_BYTES_MIN;
            }
        }
        self.is_full.store(held.is_some_and(|held| held >= self.bytes), Ordering::Release);
        Ok(())
    }
}

pub(crate) fn lacks_space<T>(result: &DiskResult<T>) -> bool {
    matches!(result, Err(DiskError { kind: DiskErrorKind::NoSpace, .. }))
}

fn ignore_no_space<T>(result: DiskResult<Option<T>>) -> DiskResult<Option<T>> {
    match result {
        Err(DiskError { kind: DiskErrorKind::NoSpace, .. }) => Ok(None),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_disk::OsDisk;

    const BYTES: u64 = 4 << 20;

    /// Returns the size of the reserve file during each attempt of an operation that needs `needed` released bytes.
    fn sizes_during_attempts(needed: u64) -> anyhow::Result<Vec<u64>> {
        let directory = tempfile::tempdir()?;
        let disk = OsDisk::shared();
        let reserve = Reserve::open(&disk, directory.path(), BYTES)?;
        reserve.restore()?;
        let size = || disk.open(&reserve.file, OpenMode::ReadWrite, Caching::Buffered)?.len();
        let mut sizes = Vec::new();
        reserve.with_space(|| {
            sizes.push(size()?);
            if BYTES - size()? >= needed {
                return Ok(());
            }
            Err(DiskError::from_io("write", &reserve.file, &rustix::io::Errno::NOSPC.into()))
        })?;
        assert_eq!(size()?, BYTES);
        Ok(sizes)
    }

    #[test]
    fn small_write_releases_only_one_extent() -> anyhow::Result<()> {
        assert_eq!(sizes_during_attempts(4096)?, [BYTES, BYTES - BYTES / 16]);
        Ok(())
    }

    #[test]
    fn large_write_releases_the_whole_reserve() -> anyhow::Result<()> {
        assert_eq!(sizes_during_attempts(BYTES / 2)?, [BYTES, BYTES - BYTES / 16, 0]);
        Ok(())
    }
}
