//! The broker's exit codes, in one place: scripts and supervisors rely on them, and `--help-all` prints this list.

use crate::node::{NodeFailure, StartError};
use std::process::ExitCode;

/// Why the process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// Shut down cleanly, or had nothing to do.
    Clean = 0,
    /// Failed while running, was stopped before it was ready, received a second stop signal, or failed a health check.
    Runtime = 1,
    /// Invalid flag, environment variable or configuration file.
    Usage = 2,
    /// The data directory is locked, damaged, of a newer version or another cluster, or not a Cairn directory.
    DataDirectory = 3,
    /// The metadata journal failed.
    Metadata = 4,
    /// A listener's address is in use or does not exist, or the lookup of its name failed temporarily.
    Listener = 5,
    /// Another process runs as this broker, the cluster has removed it, or the cluster was recovered without it.
    Replaced = 6,
}

/// The list that `--help-all` prints after the flags.
pub(super) const MEANINGS: [(Exit, &str); 7] = [
    (Exit::Clean, "shut down cleanly"),
    (
        Exit::Runtime,
        "failed while running, was stopped before it was ready, or got a second stop signal during shutdown; or --health-check or --set-advertised failed",
    ),
    (Exit::Usage, "wrong flag, environment variable or configuration file"),
    (
        Exit::DataDirectory,
        "the data directory cannot be used: in use, damaged, of a newer version or another cluster, or not Cairn's",
    ),
    (
        Exit::Metadata,
        "the metadata journal failed; acknowledged data is safe, but check the disk before restarting",
    ),
    (Exit::Listener, "a listener could not be bound, or the lookup of its host name failed temporarily"),
    (
        Exit::Replaced,
        "another process runs with the same --broker-id, the broker was removed from the cluster, or the cluster was recovered without it",
    ),
];

impl Exit {
    /// The exit code for a startup error.
    pub(super) fn from_start_error(error: &StartError) -> Self {
        match error {
            StartError::Address(_) => Self::Usage,
            StartError::Bind { .. } => Self::Listener,
            StartError::Locked { .. }
            | StartError::Directory(_)
            | StartError::Cluster(_)
            | StartError::Open(_)
            | StartError::Metadata(_) => Self::DataDirectory,
            StartError::Register(error) if error.is_duplicate_broker_id() => Self::Replaced,
            StartError::Register(error) if error.is_decommissioned() => Self::Replaced,
            StartError::Register(_) => Self::Metadata,
            StartError::Failed(NodeFailure::Metadata(_)) => Self::Metadata,
            StartError::Failed(NodeFailure::Replaced(_)) => Self::Replaced,
            StartError::Process(_) | StartError::Failed(NodeFailure::Listener(_)) => Self::Runtime,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        ExitCode::from(exit as u8)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_base::ids::BrokerId;
    use cairn_metadata::Rejection;
    use cairn_metadata::{MetadataFailure, ProposeError};

    #[test]
    fn duplicate_broker_id_is_not_reported_as_a_metadata_failure() {
        let code = |error| Exit::from_start_error(&StartError::Register(error));
        assert_eq!(code(Rejection::SessionActive { broker: BrokerId(2) }.into()), Exit::Replaced);
        let rival = MetadataFailure::Rival("broker 2 is running already".into());
        assert_eq!(code(ProposeError::Failed(rival.clone())), Exit::Replaced);
        assert_eq!(code(ProposeError::OutcomeUnknown(rival)), Exit::Replaced);
        assert_eq!(code(ProposeError::Failed(MetadataFailure::Log("a hole".into()))), Exit::Metadata);
    }
}
