//! File access. All changes to the evidence go through [`Disk`], which tests replace with one that fails.
//!
//! On Linux, a round that changes many files uses `syncfs`. That waits for every writer on the file system, and reports
//! write errors only from Linux 5.8 on.

#![expect(clippy::disallowed_methods, reason = "evidence is not broker data")]

use crate::SealError;
use std::{
    collections::BTreeSet,
    fmt::Debug,
    fs::{self, File},
    io::{self, ErrorKind, Read as _},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    str::FromStr,
};

/// Above this many files and directories, one sync of the whole file system is cheaper than one for each.
#[cfg(target_os = "linux")]
const SEPARATE_SYNCS_MAX: usize = 32;

const LOCK_FILE: &str = "lock";

/// Changes files. A file's content is durable once the file is synced, and its name once its directory is.
pub(crate) trait Disk: Debug + Send + Sync {
    /// Creates or overwrites a file, and creates its directory if necessary.
    fn write(&self, path: &Path, bytes: &[u8]) -> Result<(), SealError>;
    /// Renames a file or a directory within its parent.
    fn rename(&self, from: &Path, to: &Path) -> Result<(), SealError>;
    /// Removes a directory with its content, if it exists.
    fn remove_dir(&self, path: &Path) -> Result<(), SealError>;
    /// Syncs files and directories of one file system.
    fn sync(&self, paths: &BTreeSet<PathBuf>) -> Result<(), SealError>;
}

/// The real file system.
#[derive(Debug)]
pub(crate) struct FileSystem;

impl Disk for FileSystem {
    fn write(&self, path: &Path, bytes: &[u8]) -> Result<(), SealError> {
        let written = match (fs::write(path, bytes), path.parent()) {
            (Err(error), Some(parent)) if error.kind() == ErrorKind::NotFound => {
                fs::create_dir_all(parent).and_then(|()| fs::write(path, bytes))
            }
            (written, _) => written,
        };
        written.map_err(SealError::io("write", path))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), SealError> {
        fs::rename(from, to).map_err(SealError::io("replace", to))
    }

    fn remove_dir(&self, path: &Path) -> Result<(), SealError> {
        unless_missing(fs::remove_dir_all(path)).map(drop).map_err(SealError::io("remove", path))
    }

    fn sync(&self, paths: &BTreeSet<PathBuf>) -> Result<(), SealError> {
        for path in paths {
            let file = File::open(path).map_err(SealError::io("open", path))?;
            let failed = |error: io::Error| match error.kind() {
                // The sealer writes the files again, so it does not depend on what the kernel has dropped.
                ErrorKind::StorageFull | ErrorKind::QuotaExceeded => SealError::io("sync", path)(error),
                _ => SealError::Sync { path: path.clone(), error },
            };
            #[cfg(target_os = "linux")]
            if paths.len() > SEPARATE_SYNCS_MAX {
                return rustix::fs::syncfs(&file).map_err(|error| failed(error.into()));
            }
            file.sync_all().map_err(failed)?;
        }
        Ok(())
    }
}

/// Changes that one sync makes durable together.
#[derive(Debug)]
pub(crate) struct Batch<'a> {
    disk: &'a dyn Disk,
    unsynced: BTreeSet<PathBuf>,
}

impl<'a> Batch<'a> {
    pub(crate) fn new(disk: &'a dyn Disk) -> Self {
        Self { disk, unsynced: BTreeSet::new() }
    }

    /// Writes the file `name`, a relative path below the durable directory `dir`.
    pub(crate) fn write(&mut self, dir: &Path, name: &str, bytes: &[u8]) -> Result<(), SealError> {
        self.disk.write(&dir.join(name), bytes)?;
        self.include(dir, name);
        Ok(())
    }

    pub(crate) fn rename(&mut self, dir: &Path, from: &str, to: &str) -> Result<(), SealError> {
        self.disk.rename(&dir.join(from), &dir.join(to))?;
        self.unsynced.insert(dir.to_owned());
        Ok(())
    }

    /// Makes the next sync cover `name` and the directories from there up to `dir`.
    pub(crate) fn include(&mut self, dir: &Path, name: &str) {
        self.unsynced.extend(Path::new(name).ancestors().map(|below| dir.join(below)));
    }

    pub(crate) fn sync(&mut self) -> Result<(), SealError> {
        if self.unsynced.is_empty() { Ok(()) } else { self.disk.sync(&std::mem::take(&mut self.unsynced)) }
    }

    /// Atomically replaces the file `name` in each directory with the given text. The change is durable after the next sync.
    pub(crate) fn replace(&mut self, name: &str, texts: &[(String, PathBuf)]) -> Result<(), SealError> {
        let next = next_name(name);
        texts.iter().try_for_each(|(text, dir)| self.write(dir, &next, text.as_bytes()))?;
        // Sync before the renames, or a power failure could replace an intact file with a torn one.
        self.sync()?;
        texts.iter().try_for_each(|(_, dir)| self.rename(dir, &next, name))
    }
}

/// Returns the name under which the sealer prepares a file or directory.
pub(crate) fn next_name(name: &str) -> String {
    format!("{name}.next")
}

/// Reads a file, or returns `None` if it does not exist.
pub(crate) fn read_file(path: &Path, bytes_max: usize) -> Result<Option<Vec<u8>>, SealError> {
    // Opening a named pipe would block.
    if fs::metadata(path).is_ok_and(|found| !found.is_file()) {
        return Err(SealError::corrupt(path, "it is not a regular file"));
    }
    let mut bytes = Vec::with_capacity(bytes_max.min(8192) + 1);
    let read = File::open(path).and_then(|file| file.take(bytes_max as u64 + 1).read_to_end(&mut bytes));
    match unless_missing(read).map_err(SealError::io("read", path))? {
        Some(length) if length > bytes_max => {
            Err(SealError::corrupt(path, format!("the file is larger than {bytes_max} bytes")))
        }
        length => Ok(length.map(|_| bytes)),
    }
}

/// Returns the entries of a directory whose names are the text of a `T`. A missing directory has none.
pub(crate) fn list_names<T: FromStr + ToString>(dir: &Path) -> Result<Vec<T>, SealError> {
    let entries = fs::read_dir(dir).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let entries = unless_missing(entries).map_err(SealError::io("list", dir))?.unwrap_or_default();
    let parse = |name: String| name.parse().ok().filter(|value: &T| value.to_string() == name);
    Ok(entries.iter().filter_map(|entry| parse(entry.file_name().into_string().ok()?)).collect())
}

/// Creates `dir` durably, and locks it until the returned file is closed.
pub(crate) fn lock(dir: &Path) -> Result<File, SealError> {
    let dir = &std::path::absolute(dir).map_err(SealError::io("find", dir))?;
    let missing = dir.ancestors().take_while(|path| !path.exists());
    let parents = missing.filter_map(Path::parent).map(Path::to_owned).collect();
    fs::create_dir_all(dir).map_err(SealError::io("create", dir))?;
    FileSystem.sync(&parents)?;
    let path = dir.join(LOCK_FILE);
    let file = File::options().create(true).append(true).open(&path).map_err(SealError::io("open", &path))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(fs::TryLockError::WouldBlock) => Err(SealError::Locked { path: dir.clone() }),
        Err(fs::TryLockError::Error(error)) => Err(SealError::io("lock", &path)(error)),
    }
}

/// Fails unless `dir` still holds the file that [`lock`] returned. It does not if it was moved or unmounted.
pub(crate) fn require_locked(dir: &Path, lock: &File) -> Result<(), SealError> {
    let identity = |found: fs::Metadata| (found.dev(), found.ino());
    let held = lock.metadata().map(identity).map_err(SealError::io("use", dir))?;
    if fs::metadata(dir.join(LOCK_FILE)).is_ok_and(|found| identity(found) == held) {
        return Ok(());
    }
    let reason = "it is no longer the directory that the sealer locked; put that back, or restart the sealer";
    Err(SealError::io("use", dir)(io::Error::other(reason)))
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
