//! Errors of startup, of a running broker and of shutdown. Each message tells the operator what to do.

use cairn_disk::{DirectoryError, DiskError, DiskErrorKind};
use cairn_metadata::{MetadataFailure, ProposeError};
use cairn_quorum::MetadataError;
use cairn_replication::ReplicationError;
use std::path::PathBuf;
use tokio::{sync::watch, task::JoinError};

/// Why a broker failed to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A listener or the remote store cannot work as configured: its address, its certificates or its authentication.
    #[error("{0}")]
    Address(String),
    /// A socket could not be bound.
    #[error("cannot listen on {address} for {listener}: {detail}")]
    Bind {
        /// The configuration key.
        listener: &'static str,
        /// The address.
        address: String,
        /// The cause, with advice.
        detail: String,
    },
    /// Another broker uses the directory.
    #[error(
        "the data directory {directory} is in use by another broker ({detail}): stop that one, or choose another --data-dir"
    )]
    Locked {
        /// The directory.
        directory: PathBuf,
        /// The error from the lock attempt.
        detail: String,
    },
    /// The directory cannot be used.
    #[error("the data directory cannot be used: {0}")]
    Directory(DirectoryError),
    /// The directory belongs to another cluster than the quorum's, or its cluster's metadata is lost.
    #[error("{0}")]
    Cluster(String),
    /// The metadata store cannot be opened.
    #[error(transparent)]
    Metadata(#[from] MetadataError),
    /// The partitions cannot be opened.
    #[error(transparent)]
    Open(#[from] ReplicationError),
    /// The broker's registration failed.
    #[error("the broker cannot be registered: {0}")]
    Register(#[from] ProposeError),
    /// A process-level failure, such as a thread that cannot start or a limit that is too low.
    #[error("{0}")]
    Process(String),
    /// The broker failed while it waited for the cluster's feature level, or to be unfenced.
    #[error(transparent)]
    Failed(NodeFailure),
}

impl StartError {
    /// Converts a directory error. A lock held by another process becomes [`Self::Locked`], and a
    /// permission error gets advice.
    pub(super) fn directory(directory: PathBuf, error: DirectoryError) -> Self {
        match error {
            DirectoryError::Disk(DiskError { kind: DiskErrorKind::Locked, detail, .. }) => {
                Self::Locked { directory, detail }
            }
            DirectoryError::Disk(mut error) if error.kind == DiskErrorKind::Denied => {
                let user = rustix::process::geteuid().as_raw();
                error.detail = format!(
                    "{}; make {} a writable directory of user id {user}, or choose another --data-dir",
                    error.detail,
                    directory.display()
                );
                Self::Directory(error.into())
            }
            other => Self::Directory(other),
        }
    }
}

/// Why a shutdown was not clean. Nothing acknowledged is lost; the next start recovers.
#[derive(Debug, thiserror::Error)]
pub enum ShutdownError {
    /// The partitions could not be made durable.
    #[error("not a clean shutdown, the next start recovers: {0}")]
    Replicas(ReplicationError),
    /// The metadata had failed.
    #[error("not a clean shutdown, the next start recovers: {0}")]
    Metadata(MetadataFailure),
    /// The clean-shutdown file could not be written.
    #[error("not a clean shutdown, the next start recovers: {0}")]
    CleanFile(DiskError),
    /// The shutdown task was interrupted.
    #[error("not a clean shutdown, the next start recovers: {0}")]
    Cut(String),
}

/// A fatal failure of a running broker.
#[derive(Clone, Debug, thiserror::Error)]
pub enum NodeFailure {
    /// The metadata journal failed, so no metadata change can be committed.
    #[error("{0}")]
    Metadata(String),
    /// A listener ended.
    #[error("{0}")]
    Listener(String),
    /// Another process runs as this broker, or the broker was removed from the cluster.
    #[error("{0}")]
    Replaced(String),
}

pub(super) fn metadata_failure(failure: Option<MetadataFailure>) -> NodeFailure {
    match failure {
        Some(MetadataFailure::Rival(reason)) => NodeFailure::Replaced(reason),
        Some(failure) => NodeFailure::Metadata(failure.to_string()),
        None => NodeFailure::Metadata("the metadata layer stopped unexpectedly".into()),
    }
}

/// Runs a step of the startup, unless the metadata fails first. A step that waits for a metadata change would then never end.
pub(super) async fn unless_metadata_fails<T>(
    mut fatal: watch::Receiver<Option<MetadataFailure>>,
    step: impl Future<Output = T>,
) -> Result<T, StartError> {
    tokio::select! {
        output = step => Ok(output),
        failure = fatal.wait_for(Option::is_some) => {
            Err(StartError::Failed(metadata_failure(failure.ok().and_then(|failure| failure.clone()))))
        }
    }
}

pub(super) fn listener_failure(ended: Result<Result<(), String>, JoinError>) -> NodeFailure {
    NodeFailure::Listener(match ended {
        Ok(Err(problem)) => problem,
        Ok(Ok(())) => "a listener stopped unexpectedly".into(),
        Err(error) => format!("a listener failed: {error}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use std::{future::pending, pin::pin};

    #[test]
    fn metadata_failure_ends_a_waiting_step() {
        let (failures, fatal) = watch::channel(None);
        let mut step = pin!(unless_metadata_fails(fatal, pending::<()>()));
        assert!(step.as_mut().now_or_never().is_none());
        failures.send_replace(Some(MetadataFailure::Log("a hole".into())));
        assert!(matches!(step.now_or_never(), Some(Err(StartError::Failed(NodeFailure::Metadata(_))))));
    }
}
