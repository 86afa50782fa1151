//! Errors from opening the metadata and from changing the quorum. Messages include the remedy.

use cairn_disk::DiskError;
use cairn_storage::{AppendError, OpenError, StoreFailure};
use std::path::PathBuf;

/// Why this broker may not act for the cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LeadershipError {
    /// Another broker leads the quorum, or none does.
    #[error("this broker does not lead the metadata quorum")]
    NotLeader,
    /// A majority did not confirm the leadership in time, so another broker may lead by now.
    #[error("a majority of the metadata quorum did not answer in time")]
    Unconfirmed,
    /// The metadata is closed or failed.
    #[error("the metadata is closed")]
    Closed,
}

/// Why a quorum membership change failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// Only the leader can change the membership.
    #[error("this broker does not lead the metadata quorum: ask the leader")]
    NotLeader,
    /// The change is not possible in the quorum's current state. The text gives the reason.
    #[error("{0}")]
    Rejected(String),
    /// The change started but was not seen to complete. Check the quorum view.
    #[error("outcome unknown: {0}")]
    Unknown(String),
}

/// Why the metadata could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum MetadataError {
    /// The metadata store could not be opened.
    #[error("cannot open the metadata log: {0}")]
    Open(#[from] OpenError),
    /// A disk call failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The store has failed already.
    #[error(transparent)]
    Failed(#[from] StoreFailure),
    /// The log could not be initialized.
    #[error("cannot initialize the metadata log: {0}")]
    Begin(#[from] AppendError),
    /// Written by a newer version.
    #[error(
        "{file} has format {found}, this build reads up to {known}: start the newer version on this directory"
    )]
    NewerFormat {
        /// The file.
        file: PathBuf,
        /// The file's format version.
        found: u32,
        /// The newest format version that this build reads.
        known: u32,
    },
    /// Corruption makes the state unrecoverable.
    #[error(
        "{file} is damaged: {detail}. Nothing was changed. Restore the directory from a copy, or start with an empty --data-dir"
    )]
    Damaged {
        /// The file, or the log's directory.
        file: PathBuf,
        /// What was found, and where.
        detail: String,
    },
    /// A logged command that this build cannot apply.
    #[error("command {index} in {directory} cannot be applied: {detail}")]
    Command {
        /// The metadata directory.
        directory: PathBuf,
        /// The command's index.
        index: u64,
        /// Why it cannot be applied.
        detail: String,
    },
    /// The consensus core failed to start.
    #[error("cannot start the metadata quorum: {0}")]
    Quorum(String),
    /// The metadata thread could not be spawned.
    #[error("cannot start the metadata thread: {0}")]
    Thread(String),
}
