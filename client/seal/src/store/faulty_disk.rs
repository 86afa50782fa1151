//! A disk that fails at a chosen operation, and can lose whatever was not synced. It changes real files.

#![expect(clippy::disallowed_methods, reason = "evidence is not broker data")]

use crate::{
    CHECKPOINT_FILE, SealError,
    disk::{Disk, FileSystem},
};
use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard},
};

/// A change that is not durable yet.
#[derive(Debug)]
enum Change {
    Content(PathBuf),
    Created(PathBuf),
    Renamed { from: PathBuf, to: PathBuf, replaced: Option<Vec<u8>> },
}

#[derive(Debug, Default)]
pub(super) struct State {
    /// The number of operations so far.
    pub(super) operations: usize,
    /// The operation that fails. A write that fails leaves half of its bytes.
    pub(super) fails_at: Option<usize>,
    /// Every checkpoint that a reader could have seen.
    pub(super) published: BTreeSet<String>,
    unsynced: Vec<Change>,
}

#[derive(Debug, Default)]
pub(super) struct FaultyDisk(Mutex<State>);

impl FaultyDisk {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    /// Undoes the unsynced changes for which `is_lost` returns true, the latest first.
    pub(super) fn lose_power(&self, mut is_lost: impl FnMut() -> bool) {
        for change in std::mem::take(&mut self.state().unsynced).into_iter().rev().filter(|_| is_lost()) {
            match change {
                Change::Content(path) if path.exists() => fs::write(path, [0xff; 7]).unwrap(),
                Change::Created(path) if path.is_dir() => fs::remove_dir_all(path).unwrap(),
                Change::Created(path) if path.exists() => fs::remove_file(path).unwrap(),
                Change::Renamed { from, to, replaced } if to.exists() => {
                    if from.is_dir() {
                        fs::remove_dir_all(&from).unwrap();
                    }
                    fs::rename(&to, from).unwrap();
                    replaced.into_iter().for_each(|bytes| fs::write(&to, bytes).unwrap());
                }
                _ => {}
            }
        }
    }

    fn begin(&self, path: &Path) -> Result<MutexGuard<'_, State>, SealError> {
        let mut state = self.state();
        state.operations += 1;
        if state.fails_at == Some(state.operations) {
            return Err(SealError::io("change", path)(io::ErrorKind::StorageFull.into()));
        }
        Ok(state)
    }
}

impl Disk for FaultyDisk {
    fn write(&self, path: &Path, bytes: &[u8]) -> Result<(), SealError> {
        let outcome = self.begin(path).map(drop);
        let mut state = self.state();
        let missing = path.ancestors().take_while(|path| !path.exists());
        state.unsynced.extend(missing.map(|path| Change::Created(path.to_owned())));
        state.unsynced.push(Change::Content(path.to_owned()));
        FileSystem.write(path, if outcome.is_ok() { bytes } else { &bytes[..bytes.len() / 2] }).unwrap();
        outcome
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), SealError> {
        let mut state = self.begin(from)?;
        let replaced = fs::read(to).ok();
        FileSystem.rename(from, to).unwrap();
        // The unsynced content of a replaced file says nothing about the file that now has its name.
        state.unsynced.retain(|change| !matches!(change, Change::Content(path) if path == to));
        for change in &mut state.unsynced {
            if let Change::Content(path) = change
                && let Ok(below) = path.strip_prefix(from)
            {
                *path = to.join(below).components().collect();
            }
        }
        state.unsynced.push(Change::Renamed { from: from.to_owned(), to: to.to_owned(), replaced });
        let checkpoint = if to.is_dir() { to.join(CHECKPOINT_FILE) } else { to.to_owned() };
        if checkpoint.ends_with(CHECKPOINT_FILE) {
            state.published.insert(fs::read_to_string(checkpoint).unwrap());
        }
        Ok(())
    }

    fn remove_dir(&self, path: &Path) -> Result<(), SealError> {
        drop(self.begin(path)?);
        FileSystem.remove_dir(path)
    }

    fn sync(&self, paths: &BTreeSet<PathBuf>) -> Result<(), SealError> {
        assert!(paths.iter().all(|path| path.exists()), "{paths:?}");
        self.begin(Path::new(""))?.unsynced.retain(|change| match change {
            Change::Content(path) => !paths.contains(path),
            Change::Created(path) | Change::Renamed { to: path, .. } => {
                !paths.contains(path.parent().unwrap())
            }
        });
        Ok(())
    }
}
