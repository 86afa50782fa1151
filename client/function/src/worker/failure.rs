//! Why a session ended, and how long the runner waits before the next. Does no I/O.

use cairn_pacing::Backoff;
use cairn_pool::Fault;
use std::{fmt::Display, time::Duration};

const BACKOFF_FIRST: Duration = Duration::from_secs(1);
const ENVIRONMENT_BACKOFF: Backoff = Backoff::new(BACKOFF_FIRST, Duration::from_secs(10));
const CODE_BACKOFF: Backoff = Backoff::new(BACKOFF_FIRST, Duration::from_secs(60));

/// What has to change before the function can continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// The cluster or the worker's host: an outage, a full disk, a missing topic or permission.
    Environment,
    /// The function's code, or its input.
    Code,
    /// The definition or the group's offsets. Only an operator can change them.
    Stop,
}

/// A fault that keeps a function at its position. It never makes a record a dead letter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) cause: Cause,
    pub(super) message: String,
    /// Replaces a message that can quote a record, for users who may not read the input.
    pub(super) summary: Option<String>,
    /// The input partition and offset that the function cannot pass.
    pub(super) position: Option<(u32, i64)>,
    /// See [`Fault::is_failed_audit`].
    pub(super) is_failed_audit: bool,
}

impl Failure {
    pub(super) fn new(cause: Cause, message: String) -> Self {
        Self { cause, message, summary: None, position: None, is_failed_audit: false }
    }

    /// Returns the failure for an error of the client. `action` continues the word "cannot".
    pub(super) fn cannot(action: &str, error: &impl Display) -> Self {
        Self::new(Cause::Environment, format!("cannot {action}: {error}"))
    }

    pub(super) fn at(self, partition: u32, offset: i64) -> Self {
        Self { position: Some((partition, offset)), ..self }
    }

    /// Marks the message as one that can quote a record.
    pub(super) fn private(self, summary: impl Into<String>) -> Self {
        Self { summary: Some(summary.into()), ..self }
    }

    /// Returns the error with its complete message.
    pub(super) fn fault(&self, timestamp_ms: i64) -> Fault {
        let (partition, offset) = self.position.unzip();
        Fault {
            message: self.message.clone(),
            partition,
            offset,
            timestamp_ms,
            is_failed_audit: self.is_failed_audit,
            ..Fault::default()
        }
    }

    /// Returns the pause after `earlier` failed attempts, or `None` if only a changed offset can help.
    pub(super) fn backoff(&self, earlier: u32) -> Option<Duration> {
        match self.cause {
            Cause::Environment => Some(ENVIRONMENT_BACKOFF.delay(earlier)),
            Cause::Code => Some(CODE_BACKOFF.delay(earlier)),
            // Without a position, the next attempt only checks the group's offsets.
            Cause::Stop => self.position.is_none().then_some(BACKOFF_FIRST * 2),
        }
    }
}

impl From<cairn_sandbox::Error> for Failure {
    fn from(error: cairn_sandbox::Error) -> Self {
        // A module writes its own errors, and can build the subject of a registry request from a record.
        let message = error.to_string();
        let failure = match &error {
            cairn_sandbox::Error::Invalid(_) => {
                Self::new(Cause::Code, message).private("the code cannot start")
            }
            _ => Self::new(Cause::Environment, message)
                .private("cannot use the sandbox or the schema registry"),
        };
        Self { position: error.position(), ..failure }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_up_to_the_limit_of_its_cause() {
        let seconds = |cause| {
            let failure = Failure::new(cause, String::new()).at(0, 0);
            [0, 1, 3, 5, 6, u32::MAX]
                .map(|earlier| failure.backoff(earlier).map_or(0, |pause| pause.as_secs()))
        };
        assert_eq!(seconds(Cause::Code), [1, 2, 8, 32, 60, 60]);
        assert_eq!(seconds(Cause::Environment), [1, 2, 8, 10, 10, 10]);
        assert_eq!(seconds(Cause::Stop), [0; 6]);
    }
}
