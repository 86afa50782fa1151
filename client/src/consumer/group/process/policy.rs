//! [`ErrorPolicy`]: retries and dead letters for records whose handler fails.

use super::error::HandlerError;
use crate::ConsumedRecord;
use futures_util::future::BoxFuture;
use std::{fmt, sync::Arc, time::Duration};

const BACKOFF_FIRST_DEFAULT: Duration = Duration::from_millis(100);
const BACKOFF_MAX_DEFAULT: Duration = Duration::from_secs(10);

type DeadLetter =
    Arc<dyn Fn(ConsumedRecord, HandlerError) -> BoxFuture<'static, Result<(), HandlerError>> + Send + Sync>;

/// What a [`Processor`](crate::Processor) does when its handler returns an error or panics.
///
/// Later records of the same key or partition wait until the failed record is finished.
///
/// # Examples
/// ```no_run
/// use cairn_client::{ErrorPolicy, Record};
///
/// # fn example(producer: std::sync::Arc<cairn_client::Producer>) {
/// // Try four times, then move the record to another topic and continue.
/// let policy = ErrorPolicy::retry(3).dead_letter(move |record, error| {
///     let producer = producer.clone();
///     let letter = Record::to("orders-dead").value(record.value.unwrap_or_default());
///     async move { producer.send_and_wait(letter.header("error", error.to_string())).await.map(drop) }
/// });
/// # }
/// ```
#[derive(Clone)]
#[must_use = "a policy does nothing until it is passed to `on_error`"]
pub struct ErrorPolicy {
    retries: u32,
    backoff_first: Duration,
    backoff_max: Duration,
    pub(super) dead_letter: Option<DeadLetter>,
}

impl fmt::Debug for ErrorPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ErrorPolicy")
            .field("retries", &self.retries)
            .field("backoff_first", &self.backoff_first)
            .field("backoff_max", &self.backoff_max)
            .field("has_dead_letter", &self.dead_letter.is_some())
            .finish()
    }
}

impl ErrorPolicy {
    /// Stops the processor at the first failure, without committing the record.
    pub fn stop() -> Self {
        Self::retry(0)
    }

    /// Calls the handler again up to `retries` times, and stops the processor if the last call fails too.
    pub fn retry(retries: u32) -> Self {
        Self {
            retries,
            backoff_first: BACKOFF_FIRST_DEFAULT,
            backoff_max: BACKOFF_MAX_DEFAULT,
            dead_letter: None,
        }
    }

    /// Sets the wait before the first retry. It doubles with each retry, up to `max`. Default 100 ms and 10 s.
    pub fn backoff(mut self, first: Duration, max: Duration) -> Self {
        self.backoff_first = first;
        self.backoff_max = max;
        self
    }

    /// Passes a record that has no retry left to `function`, with its last error, instead of stopping.
    ///
    /// The record is finished if the function returns `Ok`. Otherwise the processor stops without committing it.
    pub fn dead_letter<D, F, E>(mut self, function: D) -> Self
    where
        D: Fn(ConsumedRecord, HandlerError) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Into<HandlerError>,
    {
        self.dead_letter = Some(Arc::new(move |record, error| {
            let stored = function(record, error);
            Box::pin(async move { stored.await.map_err(Into::into) })
        }));
        self
    }

    /// Returns the wait before the next retry of a record that was retried `retried` times, or `None` if it has none left.
    pub(super) fn next_wait(&self, retried: u32) -> Option<Duration> {
        let wait = self.backoff_first.saturating_mul(2_u32.saturating_pow(retried));
        (retried < self.retries).then_some(wait.min(self.backoff_max))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_doubles_up_to_the_maximum_until_no_retry_is_left() {
        let second = Duration::from_secs(1);
        let policy = ErrorPolicy::retry(100).backoff(second, 5 * second);
        let waits = [0, 1, 2, 3, 99, 100].map(|retried| policy.next_wait(retried).map(|wait| wait.as_secs()));
        assert_eq!(waits, [Some(1), Some(2), Some(4), Some(5), Some(5), None]);
        assert_eq!(ErrorPolicy::stop().next_wait(0), None);
    }
}
