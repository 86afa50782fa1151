//! Repeats one HTTP request after a passing failure, so that a throttling store does not fail a whole upload or listing.
//!
//! A request that timed out is not repeated, and the delays add up to at most 1.5 s. The caller therefore still learns of an
//! outage promptly.

use std::hash::{BuildHasher as _, RandomState};
use std::pin::pin;
use std::time::Duration;

use cairn_pacing::Backoff;
use futures_util::future::{Either, select};
use tokio::time::sleep;

use crate::error::Recourse;
use crate::{Error, ErrorKind};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(800));
const RETRIES_MAX: u32 = 4;
/// No retry starts this long after the first failure, in case each attempt fails slowly.
const WINDOW: Duration = Duration::from_secs(10);

/// Calls `attempt` until it succeeds, fails permanently or has no retry left.
pub(super) async fn retry<T, F>(attempt: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let mut error = match attempt().await {
        Err(error) if error.recourse() == Recourse::Retry => error,
        result => return result,
    };
    let mut window = pin!(sleep(WINDOW));
    let mut backoff = BACKOFF;
    for retry in 0..RETRIES_MAX {
        // The jitter spreads the requests that the store throttled together.
        let random = RandomState::new().hash_one(retry) as f64 / u64::MAX as f64;
        let delay = pin!(sleep(backoff.next_jittered(random)));
        if let Either::Left(_) = select(window.as_mut(), delay).await {
            break;
        }
        error = match attempt().await {
            Err(error) if error.recourse() == Recourse::Retry => error,
            Err(error) if error.kind() == ErrorKind::Exists => return Err(error.with(Recourse::Compare)),
            result => return result,
        };
    }
    Err(error)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Returns the number of attempts, each of which fails after `latency`.
    async fn attempts(latency: Duration, recourse: Recourse) -> u32 {
        let count = Cell::new(0);
        let attempt = || async {
            count.set(count.get() + 1);
            sleep(latency).await;
            Err::<(), _>(Error::unavailable("busy").with(recourse))
        };
        let limit = 3 * latency + Duration::from_secs(2);
        let result = tokio::time::timeout(limit, retry(attempt)).await.unwrap();
        assert_eq!(result.unwrap_err().kind(), ErrorKind::Unavailable);
        count.get()
    }

    #[tokio::test(start_paused = true)]
    async fn retries_are_bounded_in_number_and_time() {
        assert_eq!(attempts(Duration::ZERO, Recourse::None).await, 1);
        assert_eq!(attempts(Duration::ZERO, Recourse::Retry).await, 5);
        assert_eq!(attempts(Duration::from_secs(30), Recourse::Retry).await, 2);
    }
}
