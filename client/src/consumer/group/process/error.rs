//! The errors of a handler and of a processor.

use crate::{ConsumeError, GroupError};
use std::time::Duration;

/// The error of a handler or of a dead-letter function. Any error type and any string converts into it.
pub type HandlerError = Box<dyn std::error::Error + Send + Sync>;

/// Why a [`Processor`](crate::Processor) stopped. A record that the error names was not committed, so the partition's
/// next owner receives it again.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProcessError {
    /// The handler failed or panicked, and the [`ErrorPolicy`](crate::ErrorPolicy) allows no further attempt.
    #[error("the handler failed on offset {offset} of {topic}/{partition}: {error}")]
    Handler {
        /// The topic name.
        topic: String,
        /// The partition number.
        partition: u32,
        /// The record's offset.
        offset: i64,
        /// The error of the last attempt.
        error: HandlerError,
    },
    /// The dead-letter function failed or panicked.
    #[error("the dead-letter function failed on offset {offset} of {topic}/{partition}: {error}")]
    DeadLetter {
        /// The topic name.
        topic: String,
        /// The partition number.
        partition: u32,
        /// The record's offset.
        offset: i64,
        /// The function's error.
        error: HandlerError,
    },
    /// One call of the handler or of the dead-letter function exceeded the consumer's `processing_timeout`. It was
    /// aborted. It is not retried, because a call that blocks its thread keeps running.
    #[error(
        "offset {offset} of {topic}/{partition} was not handled within {timeout:?}: give the handler's slow \
         steps a timeout, or raise `processing_timeout`"
    )]
    TimedOut {
        /// The topic name.
        topic: String,
        /// The partition number.
        partition: u32,
        /// The record's offset.
        offset: i64,
        /// The timeout that expired.
        timeout: Duration,
    },
    /// The options are invalid, or the consumer cannot continue with a partition or with its group.
    #[error(transparent)]
    Consume(#[from] ConsumeError),
    /// The final commit failed. Records that were finished since the previous commit may be delivered again.
    #[error("the final commit failed: {0}")]
    Commit(GroupError),
}
