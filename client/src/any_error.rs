//! One error type for applications that do not need to distinguish the client's operations.

use crate::{
    AckError, AdminError, ConnectError, ConsumeError, GroupError, PayloadError, ProduceError, SchemaError,
    TransactionError,
};

/// Any error of this crate. Each operation's error converts into it, so `?` works for all of them in one function.
///
/// The exception is [`ProcessError`](crate::ProcessError), which holds the application's own error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The client could not connect.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// A record was not produced, or its outcome is unknown.
    #[error(transparent)]
    Produce(#[from] ProduceError),
    /// A conditional append wrote nothing, or its outcome is unknown.
    #[error(transparent)]
    Append(#[from] crate::AppendError),
    /// A consumer cannot continue.
    #[error(transparent)]
    Consume(#[from] ConsumeError),
    /// A consumer group request failed.
    #[error(transparent)]
    Group(#[from] GroupError),
    /// An admin request failed.
    #[error(transparent)]
    Admin(#[from] AdminError),
    /// A key, value or header could not be converted.
    #[error(transparent)]
    Payload(#[from] PayloadError),
    /// A transaction did not commit, or its outcome is unknown.
    #[error(transparent)]
    Transaction(#[from] TransactionError),
    /// A request to the schema registry failed.
    #[error(transparent)]
    Schema(#[from] SchemaError),
    /// A key or value could not be converted with its schema.
    #[cfg(feature = "schema-parser")]
    #[error(transparent)]
    Typed(#[from] crate::typed::TypedError),
    /// A queue's message was not acknowledged, or the outcome is unknown.
    #[error(transparent)]
    Ack(#[from] AckError),
    /// The import or the fetch of a link's partition failed.
    #[error(transparent)]
    Link(#[from] crate::link::PartitionError),
}

impl Error {
    /// Whether repeating the failed call is safe and may succeed.
    #[must_use]
    pub fn retryable(&self) -> bool {
        match self {
            Self::Connect(error) => error.retryable(),
            Self::Produce(error) => error.retryable(),
            Self::Append(error) => error.retryable(),
            Self::Consume(error) => error.retryable(),
            Self::Group(error) => error.retryable(),
            Self::Admin(error) => error.retryable(),
            Self::Transaction(error) => error.retryable(),
            Self::Schema(error) => error.retryable(),
            #[cfg(feature = "schema-parser")]
            Self::Typed(error) => error.retryable(),
            Self::Link(error) => error.retryable(),
            Self::Payload(_) | Self::Ack(_) => false,
        }
    }
}
