//! The real Linux file system: names, directories and locks. Each method makes the system call that its contract names.
//! A failed call is reported once and never retried, except for opening a directory while too many files are open.

use crate::{
    Caching, CopyOnWrite, DirectoryEntry, DirectoryLock, Disk, DiskCall, DiskError, DiskErrorKind, DiskFile,
    DiskResult, LOCK_FILE, OpenMode, SharedDisk, copy_on_write, mount, os_file::OsFile,
};
use rustix::{
    fs::{FileType, FlockOperation, Mode, OFlags},
    io::{Errno, retry_on_intr},
};
use std::{
    fs::File,
    io,
    os::fd::OwnedFd,
    panic::resume_unwind,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};

/// Maximum attempts to open a directory while too many files are open, and the delay between them.
const OPEN_ATTEMPTS_MAX: usize = 100;
const OPEN_RETRY_DELAY: Duration = Duration::from_millis(50);
/// Maximum concurrent blocking calls. The file system serves all waiting calls with one commit.
const CONCURRENT_CALLS_MAX: usize = 8;

/// The file system of this machine.
#[derive(Debug)]
pub struct OsDisk(());

impl OsDisk {
    /// The file system of this machine, shared.
    pub fn shared() -> SharedDisk {
        Arc::new(Self(()))
    }
}

fn os_error(operation: &'static str, path: &Path, error: Errno) -> DiskError {
    DiskError::from_io(operation, path, &error.into())
}

/// Converts an error from opening a file. Too many open files is a retryable rejection: nothing has changed, and some
/// files will be closed.
fn open_error(operation: &'static str, path: &Path, error: Errno) -> DiskError {
    let failure = os_error(operation, path, error);
    let kind =
        if matches!(error, Errno::MFILE | Errno::NFILE) { DiskErrorKind::NoSpace } else { failure.kind };
    DiskError { kind, ..failure }
}

/// Converts any error from a directory sync to a failure. A rejection would be retried, and the second sync would
/// falsely report success.
fn dir_sync_error(path: &Path, error: Errno) -> DiskError {
    DiskError { kind: DiskErrorKind::Failed, ..os_error("sync directory", path, error) }
}

fn is_directory(path: &Path) -> bool {
    rustix::fs::stat(path).is_ok_and(|status| FileType::from_raw_mode(status.st_mode) == FileType::Directory)
}

fn open_file(path: &Path, flags: OFlags) -> Result<OwnedFd, Errno> {
    retry_on_intr(|| rustix::fs::open(path, flags | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR))
}

/// Opens a directory, retrying for a while if too many files are open. Nothing has changed at that point, and the
/// callers cannot continue without the directory.
fn open_directory<T>(mut open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    for _ in 1..OPEN_ATTEMPTS_MAX {
        match open() {
            Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::MFILE | Errno::NFILE)) => {
                thread::sleep(OPEN_RETRY_DELAY);
            }
            opened => return opened,
        }
    }
    open()
}

impl Disk for OsDisk {
    fn create_dir(&self, path: &Path) -> DiskResult<()> {
        match rustix::fs::mkdir(path, Mode::RWXU) {
            Ok(()) => Ok(()),
            Err(Errno::EXIST) if is_directory(path) => Ok(()),
            Err(error) => Err(os_error("create directory", path, error)),
        }
    }

    #[expect(clippy::disallowed_methods, reason = "this is the disk that everybody else takes")]
    fn read_dir(&self, path: &Path) -> DiskResult<Vec<DirectoryEntry>> {
        let wrap = |error: io::Error| DiskError::from_io("list", path, &error);
        let mut names = Vec::new();
        for entry in open_directory(|| std::fs::read_dir(path)).map_err(wrap)? {
            let entry = entry.map_err(wrap)?;
            let is_directory = entry.file_type().map_err(wrap)?.is_dir();
            names.push(DirectoryEntry {
                name: entry.file_name().to_string_lossy().into_owned(),
                is_directory,
            });
        }
        names.sort();
        Ok(names)
    }

    fn exists(&self, path: &Path) -> DiskResult<bool> {
        match rustix::fs::stat(path) {
            Ok(_) => Ok(true),
            Err(Errno::NOENT) => Ok(false),
            Err(error) => Err(os_error("look for", path, error)),
        }
    }

    fn open(&self, path: &Path, mode: OpenMode, caching: Caching) -> DiskResult<Arc<dyn DiskFile>> {
        let flags = match mode {
            OpenMode::Read => OFlags::RDONLY,
            OpenMode::ReadWrite => OFlags::RDWR,
            OpenMode::CreateNew => OFlags::RDWR | OFlags::CREATE | OFlags::EXCL,
            OpenMode::CreateOrTruncate => OFlags::RDWR | OFlags::CREATE | OFlags::TRUNC,
        };
        let operation = if flags.contains(OFlags::CREATE) { "create" } else { "open" };
        let (opened, direct) = match caching {
            Caching::Buffered => (open_file(path, flags), false),
            Caching::Direct => match open_file(path, flags | OFlags::DIRECT) {
                // A file system without direct access may have created the name before it rejected the flag.
                Err(Errno::INVAL) => (open_file(path, flags.difference(OFlags::EXCL)), false),
                other => (other, true),
            },
        };
        let file = File::from(opened.map_err(|error| open_error(operation, path, error))?);
        Ok(Arc::new(OsFile::new(file, path, mode != OpenMode::Read, caching, direct)))
    }

    fn rename(&self, from: &Path, to: &Path) -> DiskResult<()> {
        rustix::fs::rename(from, to).map_err(|error| os_error("rename", from, error))
    }

    fn remove_file(&self, path: &Path) -> DiskResult<()> {
        rustix::fs::unlink(path).map_err(|error| os_error("remove", path, error))
    }

    fn remove_dir(&self, path: &Path) -> DiskResult<()> {
        rustix::fs::rmdir(path).map_err(|error| os_error("remove directory", path, error))
    }

    fn sync_dir(&self, path: &Path) -> DiskResult<()> {
        let open = || open_file(path, OFlags::RDONLY | OFlags::DIRECTORY).map_err(io::Error::from);
        let directory =
            open_directory(open).map_err(|error| DiskError::from_io("open directory", path, &error))?;
        rustix::fs::fsync(&directory).map_err(|error| dir_sync_error(path, error))
    }

    fn free_bytes(&self, path: &Path) -> DiskResult<u64> {
        let status =
            rustix::fs::statvfs(path).map_err(|error| os_error("ask the free space of", path, error))?;
        Ok(status.f_bavail.saturating_mul(status.f_frsize))
    }

    fn total_bytes(&self, path: &Path) -> DiskResult<u64> {
        let status = rustix::fs::statvfs(path).map_err(|error| os_error("ask the size of", path, error))?;
        Ok(status.f_blocks.saturating_mul(status.f_frsize))
    }

    fn lock_dir(&self, path: &Path) -> DiskResult<DirectoryLock> {
        let name = path.join(LOCK_FILE);
        let file = open_file(&name, OFlags::RDWR | OFlags::CREATE)
            .map_err(|error| os_error("open", &name, error))?;
        match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(Errno::WOULDBLOCK) => return Err(locked_error(&name, file)),
            Err(error) => return Err(os_error("lock", &name, error)),
        }
        let owner = format!("{}\n", std::process::id());
        rustix::fs::ftruncate(&file, 0).map_err(|error| os_error("write", &name, error))?;
        // The process id only helps an operator: a full disk must not keep a broker from starting.
        if let Err(error) = rustix::io::pwrite(&file, owner.as_bytes(), 0) {
            tracing::debug!(file = %name.display(), %error, "cannot note the process id in the lock file");
        }
        Ok(DirectoryLock(Box::new(LockedFile(file))))
    }

    fn mount_id(&self, directory: &Path) -> Option<String> {
        mount::identify(directory)
    }

    fn disable_copy_on_write(&self, directory: &Path) -> DiskResult<CopyOnWrite> {
        copy_on_write::disable(directory)
    }

    fn is_copy_on_write(&self, file: &Path) -> bool {
        copy_on_write::is_set(file)
    }

    fn shares_blocks(&self, directory: &Path) -> bool {
        let entries = self.read_dir(directory).unwrap_or_default();
        entries.iter().any(|entry| copy_on_write::shares_blocks(&directory.join(&entry.name)))
    }

    fn reclaim_space(&self, directory: &Path) {
        copy_on_write::commit(directory);
    }

    fn together(&self, calls: &[DiskCall<'_>]) -> DiskResult<()> {
        let next = AtomicUsize::new(0);
        let run_calls = || {
            while let Some(call) = calls.get(next.fetch_add(1, Ordering::Relaxed)) {
                call()?;
            }
            Ok(())
        };
        thread::scope(|scope| {
            // If a thread cannot be spawned, the other threads do its share.
            let helper = |_| thread::Builder::new().name("disk".into()).spawn_scoped(scope, run_calls).ok();
            let helpers: Vec<_> = (1..calls.len().min(CONCURRENT_CALLS_MAX)).map_while(helper).collect();
            let own = run_calls();
            let others =
                helpers.into_iter().map(|helper| helper.join().unwrap_or_else(|panic| resume_unwind(panic)));
            others.fold(own, Result::and)
        })
    }
}

/// Unlocks the file when dropped. Closing it is not enough: a child process that another thread is spawning holds a copy of the
/// descriptor, and so the lock, until it calls `exec`.
struct LockedFile(OwnedFd);

impl Drop for LockedFile {
    fn drop(&mut self) {
        // After an error, closing the last copy of the descriptor still releases the lock.
        let _ = rustix::fs::flock(&self.0, FlockOperation::Unlock);
    }
}

fn locked_error(name: &Path, file: OwnedFd) -> DiskError {
    let mut buffer = [0; 32];
    let length = rustix::io::pread(&file, &mut buffer, 0).unwrap_or(0);
    let owner = String::from_utf8_lossy(buffer.get(..length).unwrap_or_default()).trim().to_string();
    let by = if owner.is_empty() { "process unknown".to_string() } else { format!("process {owner}") };
    DiskError {
        kind: DiskErrorKind::Locked,
        operation: "lock",
        path: name.to_path_buf(),
        detail: format!("another broker ({by}) is using this directory; stop it, or choose another one"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropped_lock_is_released_despite_a_copy_of_its_descriptor() {
        let disk = OsDisk::shared();
        let directory = tempfile::tempdir().expect("a directory");
        let lock = disk.lock_dir(directory.path()).expect("not locked yet");
        let LockedFile(file) = lock.0.downcast_ref::<LockedFile>().expect("a locked file");
        let _inherited = file.try_clone().expect("a copy");
        drop(lock);
        disk.lock_dir(directory.path()).expect("the lock was released");
    }

    #[test]
    fn too_many_open_files_is_a_rejection() {
        let path = Path::new("a segment");
        for (error, kind) in [
            (Errno::MFILE, DiskErrorKind::NoSpace),
            (Errno::NFILE, DiskErrorKind::NoSpace),
            (Errno::NOENT, DiskErrorKind::NotFound),
            (Errno::IO, DiskErrorKind::Failed),
        ] {
            assert_eq!(open_error("open", path, error).kind, kind);
        }
    }

    #[test]
    fn lack_of_a_resource_does_not_imply_corruption() {
        let path = Path::new("a segment");
        for error in [Errno::NOMEM, Errno::AGAIN, Errno::MFILE, Errno::NFILE, Errno::ACCESS] {
            assert!(!open_error("open", path, error).implies_corruption(), "{error}");
        }
        assert!(!os_error("map", path, Errno::NODEV).implies_corruption());
        for error in [Errno::IO, Errno::FAULT, Errno::BADMSG] {
            assert!(os_error("read", path, error).implies_corruption(), "{error}");
        }
    }

    #[test]
    fn a_directory_is_opened_once_few_enough_files_are_open() {
        let mut errors = vec![Errno::MFILE, Errno::NFILE];
        let opened = open_directory(|| errors.pop().map_or(Ok("opened"), |error| Err(error.into())));
        assert_eq!(opened.expect("some were closed"), "opened");
        let mut errors = vec![Errno::MFILE, Errno::IO];
        let opened = open_directory(|| errors.pop().map_or(Ok("opened"), |error| Err(error.into())));
        assert!(opened.is_err() && errors.len() == 1, "any other error is told at once");
    }

    #[test]
    fn no_space_to_sync_a_directory_is_not_a_rejection() {
        let path = Path::new("logs");
        assert_eq!(os_error("create", path, Errno::NOSPC).kind, DiskErrorKind::NoSpace);
        for error in [Errno::NOSPC, Errno::DQUOT, Errno::IO] {
            assert_eq!(dir_sync_error(path, error).kind, DiskErrorKind::Failed);
        }
    }
}
