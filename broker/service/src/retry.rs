//! The retry loop of every call that follows a leader: for records, for queues and for the schema registry.
//!
//! The loop decides when the next attempt starts, and when to give up. The attempt decides whether a repeat is safe, because
//! only its caller knows what a failure may have changed.

use crate::Base;
use cairn_base::clock::Monotonic;
use cairn_pacing::Backoff;
use std::{ops::ControlFlow, time::Duration};

/// How close to the deadline the loop goes on.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Cutoff {
    /// The last delay is shortened to end at the deadline. The attempt must check the deadline itself.
    AtDeadline,
    /// The loop gives up unless the next attempt would have more time than the delay before it.
    BeforeDeadline,
}

impl Cutoff {
    /// Returns the delay before the next attempt, or `None` to give up.
    fn delay(self, backoff: Duration, time_left: Duration) -> Option<Duration> {
        match self {
            Self::AtDeadline => Some(backoff.min(time_left)),
            Self::BeforeDeadline => (time_left > backoff * 2).then_some(backoff),
        }
    }
}

/// Why the loop stopped without a final result.
pub(crate) struct GaveUp<E> {
    /// The last attempt's error.
    pub(crate) error: E,
    /// Whether retries were futile. Otherwise, too little time was left.
    pub(crate) is_futile: bool,
}

/// The schedule of one call's attempts.
pub(crate) struct Retry<'a> {
    pub(crate) base: &'a Base,
    pub(crate) backoff: Backoff,
    pub(crate) deadline: Monotonic,
    pub(crate) cutoff: Cutoff,
}

impl Retry<'_> {
    /// Repeats `attempt` until it returns `Break`. An attempt receives the error with which the previous one returned
    /// `Continue`. A delay ends early once the future from `wake` completes.
    pub(crate) async fn run<T, E, A, W>(
        mut self,
        attempt: impl Fn(Option<E>) -> A,
        is_futile: impl Fn() -> bool,
        wake: impl Fn(&E) -> W,
    ) -> Result<T, GaveUp<E>>
    where
        A: Future<Output = ControlFlow<T, E>>,
        W: Future<Output = ()>,
    {
        let mut previous = None;
        loop {
            let error = match attempt(previous).await {
                ControlFlow::Break(result) => return Ok(result),
                ControlFlow::Continue(error) => error,
            };
            let is_futile = is_futile();
            let time_left = self.deadline.since(self.base.clock.now());
            let delay = self.cutoff.delay(self.backoff.next_delay(), time_left);
            let Some(delay) = delay.filter(|_| !is_futile) else {
                return Err(GaveUp { error, is_futile });
            };
            let woken = wake(&error);
            self.base.with_timeout(delay, woken).await;
            previous = Some(error);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cutoff_decides_the_last_delay() {
        let ms = Duration::from_millis;
        assert_eq!(Cutoff::AtDeadline.delay(ms(50), ms(80)), Some(ms(50)));
        assert_eq!(Cutoff::AtDeadline.delay(ms(50), ms(20)), Some(ms(20)));
        assert_eq!(Cutoff::BeforeDeadline.delay(ms(50), ms(101)), Some(ms(50)));
        assert_eq!(Cutoff::BeforeDeadline.delay(ms(50), ms(100)), None);
    }
}
