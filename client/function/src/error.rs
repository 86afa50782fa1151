//! The error of reading or changing a pool.

use cairn_client::{AdminError, ConsumeError, ErrorCode, GroupError, ProduceError, TransactionError};
use cairn_pool::{Conflict, Invalid, Unreadable};
use cairn_values::ProbableTime;

/// Why a pool could not be read or changed. A change has no effect unless the error
/// [says otherwise](TransactionError::may_have_committed).
#[derive(Debug, thiserror::Error)]
pub enum PoolError {
    /// A name or the spec breaks a rule.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// The code does not compile or start, or no sandbox could check it.
    #[error(transparent)]
    Code(#[from] cairn_sandbox::Error),
    /// The pool's other definitions rule out the deployment.
    #[error(transparent)]
    Conflict(#[from] Conflict),
    /// The start offset was probably meant as a time.
    #[error("{0}")]
    ProbableTime(ProbableTime),
    /// A new function has no start position, and its input, which has this name, already has records.
    #[error("topic {0} already has records, so a new function needs a start position")]
    StartRequired(String),
    /// The pool has no function of this name.
    #[error("function '{0}' does not exist")]
    UnknownFunction(String),
    /// The pool has no table of this name.
    #[error("table '{0}' does not exist")]
    UnknownTable(String),
    /// The table's definition cannot be changed, because it cannot be read.
    #[error("cannot read the table's definition: {0}")]
    UnreadableTable(Unreadable),
    /// A table's declared column has an invalid name or type.
    #[error("{0}")]
    InvalidColumn(String),
    /// The function's definition cannot be changed, because it cannot be read.
    #[error("cannot read the function's definition: {0}")]
    Unreadable(#[from] Unreadable),
    /// The stored chunks do not make up the definition's module.
    #[error(
        "the stored module of function '{0}' is incomplete or has been replaced: if this persists, deploy it again"
    )]
    Module(String),
    /// A topic has the name of the pool's definitions topic, but would lose definitions.
    #[error("topic {0} cannot store functions: it needs 2 partitions and cleanup.policy=compact")]
    UnusableTopic(String),
    /// The default retention would delete letters from an existing topic, whose settings the caller may not change.
    #[error("dead letters would expire in topic {topic}, and you may not change its settings")]
    ExpiringLetters {
        /// The dead-letter topic.
        topic: String,
        /// The settings that must become -1.
        limits: Vec<String>,
    },
    /// The caller may not read the settings of an existing dead-letter topic, which has this name.
    #[error("cannot tell whether dead letters would expire in topic {0}: you may not read its settings")]
    UnknownLetterRetention(String),
    /// The deployment asks for bare unions, which the cluster's feature level does not allow.
    #[error(
        "bare unions need feature level 6, and the cluster has level {0}: finish its upgrade, or set the option unions to wrapped"
    )]
    BareUnions(u32),
    /// An output topic is one that only brokers write to.
    #[error("a function cannot write to the internal topic {0}")]
    InternalTopic(String),
    /// The function's dead-letter topic does not exist.
    #[error("the function has no dead letters: topic {0} does not exist")]
    NoDeadLetters(String),
    /// The stored position of a redrive does not match the dead-letter topic.
    #[error(
        "cannot tell which dead letters in {0} were already retried: the topic was truncated since the last redrive"
    )]
    UnknownRedrivePosition(String),
    /// A redrive has run, and the group with its position no longer exists.
    #[error(
        "an earlier redrive has retried dead letters in {topic}, and the group {group} with its position is missing"
    )]
    MissingRedrivePosition {
        /// The dead-letter topic.
        topic: String,
        /// The group that stored the position.
        group: String,
    },
    /// The dead-letter topic has letters from a mirror, and the redrive's options do not say which of them to retry.
    #[error(
        "topic {0} has dead letters that a mirror copied, and a redrive in their cluster may have retried them"
    )]
    MirroredLetters(String),
    /// A redrive would run the function with a permission on this topic that its pool's users lack.
    #[error(
        "the function would use your permission on topic {0}, which some current or former workers and deployers of its pool lack"
    )]
    RestrictedTopic(String),
    /// A topic's leader sent nothing for too long.
    #[error("timed out reading topic {0}")]
    Timeout(String),
    /// A request about a topic failed.
    #[error(transparent)]
    Admin(#[from] AdminError),
    /// A topic could not be read.
    #[error(transparent)]
    Consume(#[from] ConsumeError),
    /// A request about the function's group failed.
    #[error(transparent)]
    Group(#[from] GroupError),
    /// The change's transaction failed.
    #[error(transparent)]
    Transaction(#[from] TransactionError),
}

impl PoolError {
    /// Whether an ACL denied a request.
    pub fn is_denial(&self) -> bool {
        let (Self::Admin(AdminError::Rejected { code, .. })
        | Self::Consume(
            ConsumeError::Rejected { code, .. } | ConsumeError::Group(GroupError::Rejected { code, .. }),
        )
        | Self::Group(GroupError::Rejected { code, .. })
        | Self::Transaction(
            TransactionError::Rejected { code, .. }
            | TransactionError::Produce(ProduceError::Rejected { code, .. }),
        )) = self
        else {
            return false;
        };
        *code == ErrorCode::NotAuthorized
    }
}
