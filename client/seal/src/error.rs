//! The errors of the sealer and of the evidence directory.

use std::{
    fmt::Display,
    io,
    path::{Path, PathBuf},
};

/// The evidence cannot be read or written, or the sealer cannot continue.
#[derive(Debug, thiserror::Error)]
pub enum SealError {
    /// A file operation failed.
    #[error("cannot {action} {}: {error}", path.display())]
    Io {
        /// The operation, as a verb.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        error: io::Error,
    },
    /// A sync failed. The sealer must not retry it, because the kernel may have dropped the data and would then report success.
    #[error("cannot sync {}: {error}. Check the disk, and start the sealer again", path.display())]
    Sync {
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        error: io::Error,
    },
    /// A file of the evidence is missing, is malformed, or does not match the checkpoint.
    #[error("the evidence in {} is corrupt: {reason}", path.display())]
    Corrupt {
        /// The file or directory.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// A newer release wrote the file.
    #[error("{} has format version {version}, which this release cannot read: use a newer release of cairn", path.display())]
    NewerFormat {
        /// The file.
        path: PathBuf,
        /// The file's version.
        version: u32,
    },
    /// Another process holds the lock of the directory.
    #[error("another sealer is using {}: stop it first, or choose another directory", path.display())]
    Locked {
        /// The topic's directory.
        path: PathBuf,
    },
    /// The directory was sealed with another key.
    #[error("{} belongs to the key {expected}, not to {given}: use that key, or choose another directory", path.display())]
    WrongKey {
        /// The topic's directory.
        path: PathBuf,
        /// The directory's public key.
        expected: String,
        /// The public key of the sealer.
        given: String,
    },
    /// A later sealer with a copy of the directory took over the group.
    #[error(
        "another sealer with a copy of this directory has joined group {group:?}, so this one stops: run one sealer for \
         each directory, and give an additional sealer an empty one"
    )]
    Replaced {
        /// The sealer's consumer group.
        group: String,
    },
    /// An argument is invalid.
    #[error("{0}")]
    Invalid(String),
    /// An admin request failed.
    #[error(transparent)]
    Admin(#[from] cairn_client::AdminError),
    /// A request of a consumer failed.
    #[error(transparent)]
    Consume(#[from] cairn_client::ConsumeError),
    /// The cluster's state does not allow the operation.
    #[error("{0}")]
    Cluster(String),
}

impl SealError {
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::Io { action, path: path.to_owned(), error }
    }

    pub(crate) fn corrupt(path: &Path, reason: impl Display) -> Self {
        Self::Corrupt { path: path.to_owned(), reason: reason.to_string() }
    }
}
