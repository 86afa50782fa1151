//! Disk errors, classified by how callers react to them. Every error names the file and the operation.

use std::{
    fmt,
    path::{Path, PathBuf},
};

/// Result of a disk call.
pub type DiskResult<T> = Result<T, DiskError>;

/// The class of a disk error, which decides how the caller reacts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskErrorKind {
    /// No space or quota left (ENOSPC, EDQUOT), or for `create` and `open` too many open files (EMFILE, ENFILE). From
    /// `allocate`, `create` and `open` it is a recoverable rejection. From a write to allocated blocks or a file sync
    /// it is as fatal as `Failed`.
    NoSpace,
    /// The process or the kernel lacks memory or address space (ENOMEM, or EAGAIN from a map). A read or a map may succeed
    /// later. From a write or a sync it is as fatal as `Failed`.
    NoMemory,
    /// The name does not exist.
    NotFound,
    /// The name exists already.
    AlreadyExists,
    /// Another process holds the directory's lock.
    Locked,
    /// More bytes than the reader accepts.
    TooLarge,
    /// No permission.
    Denied,
    /// Any other error, notably EIO.
    Failed,
}

/// A failed disk call.
#[derive(Clone, Debug)]
pub struct DiskError {
    /// The class of the error.
    pub kind: DiskErrorKind,
    /// The operation, as a verb.
    pub operation: &'static str,
    /// The file or directory.
    pub path: PathBuf,
    /// The operating system's error message.
    pub detail: String,
}

impl DiskError {
    /// Converts an I/O error.
    pub fn from_io(operation: &'static str, path: &Path, error: &std::io::Error) -> Self {
        use std::io::ErrorKind;
        let kind = match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => DiskErrorKind::NoSpace,
            ErrorKind::OutOfMemory | ErrorKind::WouldBlock => DiskErrorKind::NoMemory,
            ErrorKind::NotFound => DiskErrorKind::NotFound,
            ErrorKind::AlreadyExists => DiskErrorKind::AlreadyExists,
            ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => DiskErrorKind::Denied,
            _ => DiskErrorKind::Failed,
        };
        Self { kind, operation, path: path.to_path_buf(), detail: error.to_string() }
    }

    /// Whether a read that failed with this error shows that the stored data is missing or unreadable. Other errors describe the
    /// state of the process, such as its memory, open files or permissions, and must never be recorded as corruption.
    pub fn implies_corruption(&self) -> bool {
        match self.kind {
            DiskErrorKind::NotFound | DiskErrorKind::TooLarge => true,
            // Creating a map reads no data.
            DiskErrorKind::Failed => self.operation != "map",
            DiskErrorKind::NoSpace
            | DiskErrorKind::NoMemory
            | DiskErrorKind::AlreadyExists
            | DiskErrorKind::Locked
            | DiskErrorKind::Denied => false,
        }
    }

    /// A file longer than its reader accepts.
    pub fn too_large(path: &Path, bytes: usize, bytes_max: usize) -> Self {
        Self {
            kind: DiskErrorKind::TooLarge,
            operation: "read",
            path: path.to_path_buf(),
            detail: format!("{bytes} bytes, at most {bytes_max} expected"),
        }
    }
}

impl fmt::Display for DiskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cannot {} {}: {}", self.operation, self.path.display(), self.detail)
    }
}

impl std::error::Error for DiskError {}
