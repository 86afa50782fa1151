//! Hedged requests. The next broker is tried when the previous one fails or is slow to respond. The first success wins
//! and the other attempts are dropped, so a dead host costs a short delay instead of a full timeout.

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use std::time::Duration;

/// How long an attempt runs before the next one starts.
pub(crate) const HEDGE_DELAY: Duration = Duration::from_millis(250);

/// Starts each attempt at most `delay` after the previous one, and returns the first success. If all fail, returns
/// their errors in order of occurrence.
pub(crate) async fn first_success<T, E, F>(
    attempts: impl IntoIterator<Item = F>,
    delay: Duration,
) -> Result<T, Vec<E>>
where
    F: Future<Output = Result<T, E>>,
{
    let mut attempts = attempts.into_iter().fuse();
    let mut running = FuturesUnordered::new();
    let mut failures = Vec::new();
    loop {
        let next = attempts.next();
        let may_start_another = next.is_some();
        running.extend(next);
        tokio::select! {
            biased;
            finished = running.next() => match finished {
                Some(Ok(value)) => return Ok(value),
                Some(Err(failure)) => failures.push(failure),
                None => return Err(failures),
            },
            () = tokio::time::sleep(delay), if may_start_another => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::pending;
    use tokio::time::Instant;

    const SHORT: Duration = Duration::from_millis(20);

    async fn attempt(after_ms: u64, outcome: Result<u8, &'static str>) -> Result<u8, &'static str> {
        match after_ms {
            u64::MAX => pending().await,
            _ => tokio::time::sleep(Duration::from_millis(after_ms)).await,
        }
        outcome
    }

    #[tokio::test(start_paused = true)]
    async fn hanging_attempt_does_not_block_later_ones() {
        let started = Instant::now();
        let attempts = [attempt(u64::MAX, Ok(1)), attempt(0, Err("refused")), attempt(0, Ok(3))];
        assert_eq!(first_success(attempts, SHORT).await, Ok(3));
        assert!(started.elapsed() < 2 * SHORT);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_first_attempt_can_still_win() {
        let attempts = [attempt(40, Ok(1)), attempt(u64::MAX, Ok(2))];
        assert_eq!(first_success(attempts, SHORT).await, Ok(1));
    }

    #[tokio::test(start_paused = true)]
    async fn all_errors_are_returned_when_every_attempt_fails() {
        let attempts = [attempt(30, Err("a")), attempt(0, Err("b")), attempt(0, Err("c"))];
        assert_eq!(first_success(attempts, SHORT).await, Err(vec!["b", "c", "a"]));
        let none: [std::future::Ready<Result<u8, u8>>; 0] = [];
        assert_eq!(first_success(none, SHORT).await, Err(vec![]));
    }
}
