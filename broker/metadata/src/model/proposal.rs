//! What the proposer of a command receives from the quorum.

use crate::{Outcome, Rejection};
use cairn_base::ids::MetadataIndex;
use cairn_disk::DiskError;
use cairn_storage::StoreFailure;
use std::sync::Arc;

/// A proposal that is durable and applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The first image index that includes the command.
    pub index: MetadataIndex,
    /// The command's result.
    pub outcome: Outcome,
}

/// A fatal metadata failure: the process exits with a documented exit code.
#[derive(Clone, Debug, thiserror::Error)]
pub enum MetadataFailure {
    /// The metadata journal failed.
    #[error("the metadata journal failed: {0}. Check the disk, then restart; nothing acknowledged is lost")]
    Store(#[from] StoreFailure),
    /// A snapshot could not be made durable.
    #[error("the metadata snapshot failed: {0}. Check the disk, then restart; nothing acknowledged is lost")]
    Snapshot(Arc<DiskError>),
    /// The metadata log failed unexpectedly.
    #[error("the metadata log failed: {0}")]
    Log(String),
    /// Another process votes with this broker's id.
    #[error("{0}")]
    Rival(String),
}

/// Why a proposal failed or has an unknown outcome.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ProposeError {
    /// The state machine rejected the command; nothing changed.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The proposal queue is full; nothing changed.
    #[error("{waiting} metadata changes are already queued: retry later")]
    Busy {
        /// The number of queued proposals.
        waiting: usize,
    },
    /// The command exceeds the size limit; nothing changed.
    #[error("the command has {bytes} bytes, at most {bytes_max} are accepted: split it")]
    TooLarge {
        /// The encoded size in bytes.
        bytes: usize,
        /// The limit in bytes.
        bytes_max: usize,
    },
    /// The disk is full; nothing changed. Reads continue, and a retry may succeed.
    #[error("refused, no space left for metadata: {0}")]
    NoSpace(String),
    /// The metadata is closed; nothing changed.
    #[error("the broker is shutting down")]
    Closed,
    /// The quorum has no leader, or the leader could not be reached in time; nothing changed.
    #[error(
        "the metadata quorum has no leader that can be reached: retry when a majority of its voters is up"
    )]
    NoLeader,
    /// The proposal was restricted to a leadership term that has ended; nothing changed.
    #[error("this broker does not lead the metadata quorum any more")]
    Deposed,
    /// The quorum received the proposal but did not respond in time, or this broker skipped ahead to a later state.
    /// Read the metadata to find out whether the change was made.
    #[error("outcome unknown: the metadata quorum did not answer in time. Check whether the change was made")]
    Unanswered,
    /// The metadata failed while the proposal was in flight. The change may or may not be present after a restart.
    #[error("outcome unknown: {0}")]
    OutcomeUnknown(MetadataFailure),
    /// The metadata had already failed; nothing changed.
    #[error(transparent)]
    Failed(MetadataFailure),
}

impl ProposeError {
    /// Whether the same proposal may succeed later.
    pub fn retryable(&self) -> bool {
        matches!(self, Self::Busy { .. } | Self::NoSpace(_) | Self::NoLeader)
    }

    /// Whether this broker was decommissioned, so that restarting it cannot succeed.
    pub fn is_decommissioned(&self) -> bool {
        matches!(self, Self::Rejected(Rejection::Decommissioned { .. }))
    }

    /// Whether another process uses this broker's id.
    pub fn is_duplicate_broker_id(&self) -> bool {
        match self {
            Self::Rejected(rejection) => matches!(rejection, Rejection::SessionActive { .. }),
            Self::Failed(failure) | Self::OutcomeUnknown(failure) => {
                matches!(failure, MetadataFailure::Rival(_))
            }
            _ => false,
        }
    }
}
