//! The error of the tier's background work.

use crate::{format::FormatError, status::Ownership};
use cairn_base::ids::{ClusterId, Offset};
use cairn_objects::ErrorKind;
use cairn_replication::FetchError;

/// Why a step failed. The caller may retry.
#[derive(Debug, thiserror::Error)]
pub enum TierError {
    /// A request to the store failed.
    #[error(transparent)]
    Store(#[from] cairn_objects::Error),
    /// An object is missing, too short or fails its checksum.
    #[error("{name} is missing or corrupt: {detail}")]
    Corrupt {
        /// The object's name.
        name: String,
        /// What is wrong with it.
        detail: String,
    },
    /// A later version wrote the object.
    #[error("cannot read {0}: {1}")]
    Unsupported(String, FormatError),
    /// The store acknowledged an upload, and does not return it.
    #[error("the store accepted {0} but does not return the same bytes: check the store")]
    NotStored(String),
    /// The store lists an object after its deletion.
    #[error("the store still lists {0} after its deletion: check the store")]
    NotDeleted(String),
    /// The metadata names no marker yet.
    #[error(
        "the cluster has no store yet, because no broker can write to it: \
         `cairn tier status` shows the store's error"
    )]
    NoStore,
    /// The store lacks the cluster's marker.
    #[error(
        "the store lacks the marker {0}: check that it is mounted, and that `remote-store` is the same on all brokers. \
         If a lifecycle rule has expired or archived the marker, remove the rule and run `cairn tier adopt`"
    )]
    MarkerMissing(String),
    /// The store lacks the cluster that this one restores.
    #[error(
        "the store has no objects of cluster {0}: check that it is mounted, and that `remote-store` is the same on all brokers"
    )]
    SourceMissing(ClusterId),
    /// The cluster cannot prove that it owns the objects.
    #[error("the store is read-only for this cluster, because {0}: `cairn doctor` shows how to continue")]
    NotOwner(String),
    /// The name of a new object is taken.
    #[error(
        "the store already has another {0}: stop any copy of this cluster's directories that uses the same store"
    )]
    NameTaken(String),
    /// The local log cannot be used.
    #[error("cannot use the local log: {0}")]
    Log(#[from] FetchError),
    /// The local log starts after the uploaded records end.
    #[error(
        "offsets {0} to {1} (exclusive) are neither local nor in the store, usually because a quorum recovery lost their \
         deletion: to resume uploads, give up all records before {1} with `cairn topic delete-records`"
    )]
    Gap(Offset, Offset),
    /// The data to upload breaks an invariant of the formats.
    #[error("cannot upload inconsistent data ({0}): run `cairn doctor`")]
    Inconsistent(String),
}

impl From<Ownership> for TierError {
    fn from(ownership: Ownership) -> Self {
        Self::NotOwner(match ownership {
            Ownership::NotOwner(reason) => reason,
            Ownership::Recovered => "its metadata was recovered".into(),
            Ownership::Unproven | Ownership::Owner => {
                "this broker is still checking who owns the objects".into()
            }
        })
    }
}

impl TierError {
    pub(crate) fn corrupt(name: &str, detail: impl ToString) -> Self {
        Self::Corrupt { name: name.to_string(), detail: detail.to_string() }
    }

    /// Whether an object is archived. That is no [`Self::Corrupt`], for which callers may give the records up.
    pub(crate) fn is_archived(&self) -> bool {
        matches!(self, Self::Store(error) if error.kind() == ErrorKind::Archived)
    }

    /// Classifies the failed download of an object that must exist.
    pub(crate) fn of_download(name: &str, error: cairn_objects::Error) -> Self {
        match error.kind() {
            ErrorKind::NotFound => Self::corrupt(name, "the object does not exist"),
            ErrorKind::Corrupt => Self::corrupt(name, "the object is too short"),
            _ => Self::Store(error),
        }
    }
}
