//! Reserved disk space. On a full disk, a checkpoint, a truncation or startup releases the reserve, retries once, and
//! immediately reclaims what is left. Space that one of them needs temporarily is therefore available to the next, and
//! to any number of consecutive startups.
//!
//! Invariant: while the reserve is incomplete, appends and the journal's ring get no new space. Freed space refills the
//! reserve first.

use super::layout::RESERVE_FILE;
use crate::disk::{Caching, DiskError, DiskErrorKind, DiskFile, DiskResult, OpenMode, SharedDisk};
use parking_lot::Mutex;
use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

/// A smaller allocation is not worth a system call.
const PIECE_BYTES_MIN: u64 = 4096;

/// The reserve of one store.
pub(super) struct Reserve {
    disk: SharedDisk,
    file: PathBuf,
    bytes: u64,
    /// Size of the file, or `None` if it never existed. Locked while the space is released, so that it has one user at
    /// a time.
    held: Mutex<Option<u64>>,
    /// Whether nothing needs refilling: the file has its full size, or there was never room to create it.
    is_whole: AtomicBool,
}

impl Reserve {
    /// Reads the current size of the reserve file.
    pub(super) fn find(disk: &SharedDisk, store: &Path, bytes: u64) -> DiskResult<Self> {
        let file = store.join(RESERVE_FILE);
        let held = match disk.exists(&file)? {
            true => Some(disk.open(&file, OpenMode::ReadWrite, Caching::Buffered)?.len()?),
            false => None,
        };
        let is_whole = AtomicBool::new(held.is_none_or(|held| held >= bytes));
        Ok(Self { disk: disk.clone(), file, bytes, held: Mutex::new(held), is_whole })
    }

    /// Returns whether the reserve file has its full size.
    pub(super) fn is_present(&self) -> bool {
        self.held.lock().is_some_and(|held| held >= self.bytes)
    }

    /// Runs an operation that needs space. On a full disk, releases the reserve and retries once. Not reentrant.
    pub(super) fn with_space<T>(&self, mut run: impl FnMut() -> DiskResult<T>) -> DiskResult<T> {
        match run() {
            Err(error) if error.kind == DiskErrorKind::NoSpace => {
                let mut held = self.held.lock();
                let lent_bytes = held.unwrap_or(0);
                if !self.give_up(&mut held)? {
                    return Err(error);
                }
                tracing::warn!(%error, "the disk is full: the reserve is given up");
                let outcome = run();
                if let Err(error) = self.take_back(&mut held, lent_bytes) {
                    tracing::warn!(%error, "the reserve could not be taken back");
                }
                outcome
            }
            other => other,
        }
    }

    /// Returns whether appends or the journal's ring may allocate space. An incomplete reserve is refilled first.
    ///
    /// # Errors
    /// An I/O error other than lack of space.
    pub(super) fn leaves_space(&self) -> DiskResult<bool> {
        if self.is_whole.load(Ordering::Acquire) {
            return Ok(true);
        }
        // While another thread is using the reserve, its space is not available.
        let Some(mut held) = self.held.try_lock() else { return Ok(false) };
        let missing = self.bytes.saturating_sub(held.unwrap_or(self.bytes));
        if self.disk.free_bytes(self.directory())? >= missing {
            self.take_back(&mut held, 0)?;
        }
        Ok(self.is_whole.load(Ordering::Acquire))
    }

    /// Refills the reserve as far as space allows. Creates the file once there is room for twice its size. Lack of
    /// space is not an error.
    pub(super) fn restore(&self) -> DiskResult<()> {
        let Some(mut held) = self.held.try_lock() else { return Ok(()) };
        if held.is_some() {
            return self.take_back(&mut held, 0);
        }
        if self.bytes == 0 || self.disk.free_bytes(self.directory())? < self.bytes.saturating_mul(2) {
            return Ok(());
        }
        *held = Some(0);
        self.take_back(&mut held, 0)
    }

    fn directory(&self) -> &Path {
        self.file.parent().unwrap_or(Path::new("."))
    }

    fn emptied(&self) -> DiskResult<Arc<dyn DiskFile>> {
        self.disk.open(&self.file, OpenMode::CreateOrTruncate, Caching::Buffered)
    }

    /// Releases the space, or returns `false` if none was held. The empty file remains, to record that the reserve
    /// needs refilling.
    fn give_up(&self, held: &mut Option<u64>) -> DiskResult<bool> {
        if held.is_none_or(|held| held == 0) {
            return Ok(false);
        }
        self.emptied()?;
        self.disk.reclaim_space(self.directory());
        *held = Some(0);
        self.is_whole.store(false, Ordering::Release);
        Ok(true)
    }

    /// Refills the reserve. `lent_bytes` were just released and may not show as free space, because ext4 excludes the
    /// blocks that only root may use.
    fn take_back(&self, held: &mut Option<u64>, lent_bytes: u64) -> DiskResult<()> {
        if held.is_none_or(|held| held >= self.bytes) {
            return Ok(());
        }
        let file = match self.disk.open(&self.file, OpenMode::ReadWrite, Caching::Buffered) {
            // The file was removed externally to free its space.
            Err(error) if error.kind == DiskErrorKind::NotFound => {
                *held = Some(0);
                self.emptied()
            }
            other => other,
        };
        match no_space_is_fine(file.map(Some))? {
            Some(file) => self.extend(held, &*file, lent_bytes),
            None => Ok(()),
        }
    }

    /// Allocates all missing bytes, or as many as the disk allows.
    fn extend(&self, held: &mut Option<u64>, file: &dyn DiskFile, lent_bytes: u64) -> DiskResult<()> {
        let mut from = held.unwrap_or(0);
        let free = self.disk.free_bytes(self.directory())?.max(lent_bytes);
        let missing = self.bytes.saturating_sub(from);
        let mut piece = if free >= missing { missing } else { free - free % PIECE_BYTES_MIN };
        let end = from + piece;
        while piece > 0 {
            if no_space_is_fine(file.allocate(from, piece).map(Some))?.is_some() {
                from += piece;
                *held = Some(from);
            }
            piece = (piece / 2 - piece / 2 % PIECE_BYTES_MIN).min(end - from);
        }
        self.is_whole.store(held.is_some_and(|held| held >= self.bytes), Ordering::Release);
        Ok(())
    }
}

fn no_space_is_fine<T>(result: DiskResult<Option<T>>) -> DiskResult<Option<T>> {
    match result {
        Err(DiskError { kind: DiskErrorKind::NoSpace, .. }) => Ok(None),
        other => other,
    }
}
