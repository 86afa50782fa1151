//! The errors that end a mirror, and the classification of the client's errors into those and transient ones.

use crate::Loss;
use cairn_client::{AdminError, ConsumeError, ErrorCode, GroupError, ProduceError, TransactionError};
use std::{fmt, sync::Arc};

/// A login can fail temporarily, for example while a token is being renewed.
const UNAUTHENTICATED: ErrorCode = ErrorCode::Unauthenticated;

/// One of the two clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The cluster that the mirror reads.
    Source,
    /// The cluster that the mirror writes.
    Target,
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Source { "source" } else { "target" })
    }
}

/// Why a mirror cannot continue. A restart continues after the last committed record.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MirrorError {
    /// Another instance with the same name has started, or an operator aborted the mirror's transaction.
    #[error(
        "this mirror was fenced: another instance with its name has started, or its transaction was aborted"
    )]
    Fenced,
    /// A topic that the options name does not exist on the source, or is internal.
    #[error("topic '{0}' does not exist on the source, or is internal")]
    UnknownTopic(String),
    /// The mirror would copy topics onto themselves.
    #[error("the source and the target are the same cluster")]
    SameCluster,
    /// The mirror's name is in use with another source or prefix.
    #[error(
        "the target has a mirror named '{name}' that copies from cluster {source_cluster} with the prefix '{prefix}'"
    )]
    NameInUse {
        /// The mirror's name.
        name: String,
        /// The stored id of the source cluster.
        source_cluster: String,
        /// The stored prefix.
        prefix: String,
    },
    /// The source was restored from the mirror's cluster, and may be a rehearsal.
    #[error(
        "mirror '{name}' copies from cluster {source_cluster}, and the source is a restored copy that has not replaced that cluster"
    )]
    SourceNotAdopted {
        /// The mirror's name.
        name: String,
        /// The stored id of the source cluster.
        source_cluster: String,
    },
    /// The target was restored or truncated, and the mirror cannot tell which source record its last copy belongs to.
    #[error(
        "{topic}/{partition}: the target was restored or truncated, and the original of its last copy (target offset {target_offset}) cannot be \
         identified on the source; the last position that is known to be copied is source offset {position}"
    )]
    PositionUnknown {
        /// The topic's name on the source.
        topic: String,
        /// The partition number.
        partition: u32,
        /// The offset of the last restored copy.
        target_offset: i64,
        /// The source offset from which [`Options::accept_repeats`](crate::Options::accept_repeats) would copy.
        position: i64,
    },
    /// A mirror of an earlier release continued on the restored target, and left out the copies that the restore had lost.
    #[error(
        "{topic}/{partition}: an earlier release of the mirror ran after the target was restored, and skipped some or all of source \
         offsets {from} to {}", .to - 1
    )]
    SkippedAfterRestore {
        /// The topic's name on the source.
        topic: String,
        /// The partition number.
        partition: u32,
        /// The first source offset that the target may lack.
        from: i64,
        /// The offset after the last one.
        to: i64,
    },
    /// The source that was given for a [`MirrorReport`](crate::MirrorReport) is not that of any selected mirror.
    #[error("the given source is cluster {given}, but mirror '{name}' copies from cluster {source_cluster}")]
    OtherSource {
        /// The id of the given cluster.
        given: String,
        /// The name of one selected mirror.
        name: String,
        /// The id of that mirror's source.
        source_cluster: String,
    },
    /// The state topic is missing, or has a record that this version cannot read.
    #[error("cannot use the state topic {topic}: {reason}")]
    InvalidState {
        /// The state topic's name.
        topic: String,
        /// What is wrong with it.
        reason: String,
    },
    /// There was a loss, and [`Options::stop_on_loss`](crate::Options::stop_on_loss) is set.
    #[error("{0}")]
    Loss(Loss),
    /// The mirror has copied what it could, but not everything, for these reasons.
    #[error("the copy is incomplete: {}", .0.join("; "))]
    Incomplete(Vec<String>),
    /// A cluster did not respond to a request for a [`MirrorReport`](crate::MirrorReport).
    #[error("{0}")]
    Unavailable(String),
    /// A cluster rejected a request or a record, and would reject it again.
    #[error("{side}: {reason}")]
    Rejected {
        /// The cluster.
        side: Side,
        /// The client's error.
        reason: String,
    },
}

/// Why the mirror interrupts its work.
#[derive(Clone, Debug)]
pub(crate) enum Interruption {
    /// A transient failure, with its reason. The mirror continues from its committed state after a pause.
    Retry(String),
    /// The topics or positions have changed. The mirror continues from its committed state at once.
    Reconfigure,
    /// One topic has failed. The mirror continues without it, and retries it later.
    Topic {
        topic: Arc<str>,
        reason: String,
        is_permanent: bool,
    },
    Fatal(MirrorError),
}

impl Interruption {
    /// Limits a failed or rejected request to the topic that it concerned.
    pub(crate) fn in_topic(self, topic: &str) -> Self {
        let is_permanent = match self {
            Self::Retry(_) => false,
            Self::Fatal(MirrorError::Rejected { .. }) => true,
            _ => return self,
        };
        Self::Topic { topic: topic.into(), reason: self.to_string(), is_permanent }
    }
}

impl From<MirrorError> for Interruption {
    fn from(error: MirrorError) -> Self {
        Self::Fatal(error)
    }
}

impl fmt::Display for Interruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Retry(reason) | Self::Topic { reason, .. } => f.write_str(reason),
            Self::Reconfigure => f.write_str("the topics have changed"),
            Self::Fatal(error) => error.fmt(f),
        }
    }
}

/// An error of the client.
pub(crate) trait ClientError: fmt::Display {
    /// Returns whether the mirror would get the same error after it has checked its topics again.
    fn is_permanent(&self) -> bool;

    fn on(&self, side: Side) -> Interruption {
        match self.is_permanent() {
            true => MirrorError::Rejected { side, reason: self.to_string() }.into(),
            false => Interruption::Retry(format!("{side}: {self}")),
        }
    }
}

/// Adds the cluster to the result of a client's call.
pub(crate) trait OnSide<T> {
    fn on(self, side: Side) -> Result<T, Interruption>;
}

impl<T, E: ClientError> OnSide<T> for Result<T, E> {
    fn on(self, side: Side) -> Result<T, Interruption> {
        self.map_err(|error| error.on(side))
    }
}

impl ClientError for AdminError {
    fn is_permanent(&self) -> bool {
        match self {
            Self::Rejected { code, retryable, .. } => !retryable && *code != UNAUTHENTICATED,
            error => *error == Self::Closed,
        }
    }
}

impl ClientError for ConsumeError {
    fn is_permanent(&self) -> bool {
        match self {
            Self::Rejected { code, .. } => *code != UNAUTHENTICATED,
            error => matches!(error, Self::InvalidOptions(_) | Self::Closed),
        }
    }
}

impl ClientError for GroupError {
    fn is_permanent(&self) -> bool {
        matches!(self, Self::Rejected { code, .. } if *code != UNAUTHENTICATED)
    }
}

impl ClientError for TransactionError {
    fn is_permanent(&self) -> bool {
        match self {
            Self::Produce(ProduceError::UnknownTopic { .. } | ProduceError::UnknownPartition { .. }) => false,
            Self::Produce(ProduceError::Rejected { code, .. }) | Self::Rejected { code, .. } => {
                *code != UNAUTHENTICATED
            }
            error => !error.retryable() && !matches!(error, Self::OutcomeUnknown { .. }),
        }
    }

    fn on(&self, side: Side) -> Interruption {
        match self {
            Self::Fenced { .. } => MirrorError::Fenced.into(),
            Self::OutcomeUnknown { reason } => {
                Interruption::Retry(format!("{side}: no result for a commit: {reason}"))
            }
            _ if self.is_permanent() => MirrorError::Rejected { side, reason: self.to_string() }.into(),
            _ => Interruption::Retry(format!("{side}: {self}")),
        }
    }
}
