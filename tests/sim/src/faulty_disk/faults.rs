//! Disk operations, fault injection and observers.

use super::{FaultyDisk, Shared, State, error};
use cairn_disk::{DiskError, DiskErrorKind};
use std::path::Path;

/// The kind of a disk call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// A directory is created.
    CreateDir,
    /// A file is created or emptied.
    Create,
    /// An existing file is opened.
    Open,
    /// A file or directory is renamed.
    Rename,
    /// A file is unlinked.
    RemoveFile,
    /// A directory is removed.
    RemoveDir,
    /// A directory's entries are synced.
    SyncDir,
    /// Bytes are written.
    Write,
    /// Space is allocated.
    Allocate,
    /// A file is truncated or extended.
    SetLen,
    /// A file's data is synced.
    SyncData,
    /// Bytes are read or mapped as a slice.
    Read,
    /// Directory entries, lengths or free space are queried.
    Stat,
}

impl Operation {
    /// Whether the operation changes what can survive power loss.
    pub fn is_mutating(self) -> bool {
        !matches!(self, Self::Open | Self::Read | Self::Stat)
    }

    /// Whether the operation makes a change durable.
    pub fn is_sync(self) -> bool {
        matches!(self, Self::SyncData | Self::SyncDir)
    }

    /// Whether the operation may need free space.
    pub fn needs_space(self) -> bool {
        matches!(
            self,
            Self::CreateDir | Self::Create | Self::Rename | Self::Write | Self::Allocate | Self::SyncData
        )
    }

    pub(super) fn verb(self) -> &'static str {
        match self {
            Self::CreateDir => "create directory",
            Self::Create => "create",
            Self::Open => "open",
            Self::Rename => "rename",
            Self::RemoveFile => "remove",
            Self::RemoveDir => "remove directory",
            Self::SyncDir => "sync directory",
            Self::Write => "write",
            Self::Allocate => "allocate space in",
            Self::SetLen => "resize",
            Self::SyncData => "sync",
            Self::Read => "read",
            Self::Stat => "look at",
        }
    }
}

/// One call, as an observer sees it.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    /// Sequence number among all calls, starting at 1.
    pub number: u64,
    /// The kind of call.
    pub operation: Operation,
    /// The target file or directory. For a rename, the old path.
    pub path: &'a Path,
}

/// Is notified of every mutating call: before a sync takes effect, and after any other call does. At either moment,
/// power loss may preserve any part of the call.
pub trait Observer: Send + Sync {
    /// Runs during the call, with no disk lock held.
    fn on_call(&self, disk: &FaultyDisk, call: &Call<'_>);
}

/// How a call fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// An input/output error.
    Eio,
    /// An input/output error on the first file sync at or after the chosen call.
    FailedSync,
    /// No space left.
    Enospc,
}

/// A fault to inject at a given call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The call number, starting at 1. `Enospc` hits the first call at or after it that may need space.
    pub call: u64,
    /// The error to inject.
    pub kind: FaultKind,
    /// Whether all later calls fail too.
    pub persistent: bool,
}

impl Shared {
    /// Numbers a call, and fails it if a fault is due.
    pub(super) fn begin(state: &mut State, operation: Operation, path: &Path) -> Result<u64, DiskError> {
        if state.passthrough {
            return Ok(state.calls);
        }
        state.calls += 1;
        if operation.is_mutating() {
            state.mutations += 1;
        }
        let number = state.calls;
        let Some(fault) = state.fault.filter(|fault| number >= fault.call) else { return Ok(number) };
        let hit = match fault.kind {
            FaultKind::Eio => fault.persistent || number == fault.call,
            FaultKind::FailedSync => operation == Operation::SyncData,
            FaultKind::Enospc => operation.needs_space(),
        };
        if !hit {
            return Ok(number);
        }
        if !fault.persistent {
            state.fault = None;
        }
        Err(match fault.kind {
            FaultKind::Eio | FaultKind::FailedSync => {
                error(DiskErrorKind::Failed, operation.verb(), path, "injected EIO")
            }
            FaultKind::Enospc => error(DiskErrorKind::NoSpace, operation.verb(), path, "injected ENOSPC"),
        })
    }
}
