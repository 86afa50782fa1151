//! Why a data directory cannot be used, and what to do about it.

use super::{FORMAT, META_FILE};
use crate::{DiskError, DiskErrorKind};
use cairn_base::ids::{BrokerId, ClusterId};
use std::path::PathBuf;

/// Why a directory cannot be used.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DirectoryError {
    /// A disk call failed, or another broker holds the lock.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// Written by a newer version.
    #[error(
        "{file} has data format {found}, this build reads up to {FORMAT}: start the newer version on this directory, or \
         choose another --data-dir"
    )]
    NewerFormat {
        /// The file.
        file: PathBuf,
        /// The format number in the file.
        found: u32,
    },
    /// A file is corrupt.
    #[error(
        "{file} is damaged at byte {byte}: {detail}. Nothing was changed. Restore the file from a copy, or choose another \
         --data-dir"
    )]
    Corrupt {
        /// The file.
        file: PathBuf,
        /// Byte position of the corruption.
        byte: usize,
        /// What is wrong there.
        detail: String,
    },
    /// The directory is not empty and is not a Cairn data directory.
    #[error(
        "{directory} is not empty and not a Cairn data directory: it has no {META_FILE}, but {found:?}. Choose an empty or \
         a new directory with --data-dir"
    )]
    Foreign {
        /// The directory.
        directory: PathBuf,
        /// One of the entries found in it.
        found: String,
    },
    /// The directory belongs to another broker.
    #[error(
        "{directory} belongs to broker {found}, this one is broker {wanted}: set --broker-id {found}, or choose another --data-dir"
    )]
    OtherBroker {
        /// The directory.
        directory: PathBuf,
        /// The broker id stored in the directory.
        found: BrokerId,
        /// The configured broker id.
        wanted: BrokerId,
    },
    /// The directory belongs to another cluster.
    #[error(
        "{directory} belongs to cluster {found}, not to {wanted}: choose another --data-dir, or the cluster's own address"
    )]
    OtherCluster {
        /// The directory.
        directory: PathBuf,
        /// The cluster id stored in the directory.
        found: ClusterId,
        /// The cluster that the broker registered with.
        wanted: ClusterId,
    },
}

impl DirectoryError {
    /// Whether a retry may succeed without a change to the directory: another broker may release the lock, or space may
    /// become free.
    pub fn retryable(&self) -> bool {
        matches!(self, Self::Disk(error) if matches!(error.kind, DiskErrorKind::Locked | DiskErrorKind::NoSpace))
    }
}
