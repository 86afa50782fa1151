//! Errors of topic operations.

use crate::{AdmissionError, security::Permissions};
use cairn_metadata::{ConfigError, ProposeError, Rejection};

/// Why a topic could not be created, altered, deleted or described.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TopicError {
    /// Admission control rejected the call.
    #[error(transparent)]
    Rejected(#[from] AdmissionError),
    /// No topic of that name.
    #[error("there is no topic {name:?}")]
    Unknown {
        /// The requested topic name.
        name: String,
    },
    /// The topic is internal.
    #[error("the topic {name:?} is internal: clients cannot create, alter or delete it")]
    Internal {
        /// The requested topic name.
        name: String,
    },
    /// The partition count is invalid.
    #[error("invalid partition count {given}: {allowed}")]
    Partitions {
        /// The requested count.
        given: i64,
        /// A description of the valid counts.
        allowed: String,
    },
    /// The request names nothing to change.
    #[error("the request changes nothing: specify a partition count, or a setting to set or reset")]
    NothingToChange,
    /// A reassignment would change the replication factor, and the request forbids that.
    #[error("the request does not allow changing the replication factor from {current} to {wanted}")]
    FactorChange {
        /// The number of replicas, or the target of a reassignment in progress.
        current: usize,
        /// The requested number.
        wanted: usize,
    },
    /// A list of replicas or a reassignment is below the minimum replication factor.
    #[error(
        "replication factor {given} is below the broker's replication-factor-min: use at least {min} replicas"
    )]
    TooFewReplicas {
        /// The requested number of replicas.
        given: u32,
        /// The minimum.
        min: u32,
    },
    /// The cluster is too small for the minimum replication factor.
    #[error(
        "replication-factor-min is {min}, but the number of brokers that can hold a replica is {brokers}: add brokers, or lower that setting"
    )]
    TooFewBrokers {
        /// The number of brokers that are not being drained.
        brokers: u32,
        /// The minimum.
        min: u32,
    },
    /// The change to the settings is invalid.
    #[error(transparent)]
    Config(#[from] ConfigChangeError),
    /// The metadata proposal failed.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The change is committed, but this broker's data directory is fenced.
    #[error("the change was committed, but this broker's replicas are unavailable: {0}")]
    DirectoryFailed(String),
    /// The deadline passed before the outcome was known.
    #[error("the request timed out and may still take effect: check its result before retrying")]
    TimedOut,
    /// The client has used up its `controller_mutation_rate`. The call had no effect.
    #[error("too many partitions were created or deleted for the quota controller_mutation_rate: retry in {} s", retry_after.as_secs() + 1)]
    Throttled {
        /// The time until the quota allows another change.
        retry_after: std::time::Duration,
    },
}

impl TopicError {
    /// Hides the name of a topic that the caller may not describe, in the rejections that can name one that the request did not.
    pub(crate) fn redacted(mut self, permissions: &Permissions<'_>) -> Self {
        if let Self::Propose(ProposeError::Rejected(
            Rejection::TopicNameCollides { existing: name, .. }
            | Rejection::TopicProtected { name }
            | Rejection::Config(ConfigError::InTopic { topic: name, .. }),
        )) = &mut self
            && !permissions.may_describe_topic(name)
        {
            *name = Rejection::HIDDEN_TOPIC.into();
        }
        self
    }

    /// Whether the same request may succeed later.
    pub fn retryable(&self) -> bool {
        match self {
            Self::Rejected(rejection) => rejection.retryable(),
            Self::Propose(error) => error.retryable(),
            Self::TimedOut | Self::Throttled { .. } => true,
            Self::DirectoryFailed(_)
            | Self::Unknown { .. }
            | Self::Internal { .. }
            | Self::Partitions { .. }
            | Self::Config(_)
            | Self::FactorChange { .. }
            | Self::TooFewReplicas { .. }
            | Self::TooFewBrokers { .. }
            | Self::NothingToChange => false,
        }
    }
}

/// Why a change to a topic's settings was rejected before it was proposed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigChangeError {
    /// The request names a setting twice.
    #[error("the request names the setting {name:?} twice")]
    Duplicate {
        /// The setting's name, truncated if it is long.
        name: String,
    },
    /// The request appends to or subtracts from a setting that is not a list.
    #[error("{name} is not a list: it can only be set or reset to its default")]
    NotAList {
        /// The setting's name.
        name: &'static str,
    },
    /// The change would delete records, and the request does not allow that.
    #[error(
        "the change would delete {deletions}. Nothing was changed: check the value and its unit, or confirm with --allow-data-loss (allow_data_loss in ChangeSettings and the HTTP API)"
    )]
    NeedsConsent {
        /// A description of the records.
        deletions: String,
    },
    /// No such setting.
    #[error(transparent)]
    Config(#[from] ConfigError),
}
