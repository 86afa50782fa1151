//! Hedged requests. The next broker is tried when the previous one fails or is slow to respond. The first success wins
//! and the other attempts are dropped, so a dead host costs a short delay instead of a full timeout.

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    task::Poll,
    time::Duration,
};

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
    let mut running: Vec<Pin<Box<F>>> = Vec::new();
    let mut failures = Vec::new();
    loop {
        let next = attempts.next();
        let is_last = next.is_none();
        running.extend(next.map(Box::pin));
        if running.is_empty() {
            return Err(failures);
        }
        let mut timer = pin!(tokio::time::sleep(delay));
        let step = poll_fn(|context| {
            let mut index = 0;
            while let Some(attempt) = running.get_mut(index) {
                match attempt.as_mut().poll(context) {
                    Poll::Ready(Ok(value)) => return Poll::Ready(Some(value)),
                    Poll::Ready(Err(failure)) => {
                        failures.push(failure);
                        drop(running.swap_remove(index));
                        if !is_last || running.is_empty() {
                            return Poll::Ready(None);
                        }
                    }
                    Poll::Pending => index += 1,
                }
            }
            if is_last { Poll::Pending } else { timer.as_mut().poll(context).map(|()| None) }
        });
        if let Some(value) = step.await {
            return Ok(value);
        }
    }
}

/// Runs all futures concurrently and returns their outputs in input order.
pub(crate) async fn join_all<T, F: Future<Output = T>>(futures: impl IntoIterator<Item = F>) -> Vec<T> {
    let mut running: Vec<(Pin<Box<F>>, Option<T>)> =
        futures.into_iter().map(|future| (Box::pin(future), None)).collect();
    poll_fn(|context| {
        let mut is_done = true;
        for (future, outcome) in running.iter_mut().filter(|(_, outcome)| outcome.is_none()) {
            match future.as_mut().poll(context) {
                Poll::Ready(done) => *outcome = Some(done),
                Poll::Pending => is_done = false,
            }
        }
        if is_done { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    running.into_iter().filter_map(|(_, outcome)| outcome).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{future::pending, time::Instant};

    const SHORT: Duration = Duration::from_millis(20);

    async fn attempt(after_ms: u64, outcome: Result<u8, &'static str>) -> Result<u8, &'static str> {
        match after_ms {
            u64::MAX => pending().await,
            _ => tokio::time::sleep(Duration::from_millis(after_ms)).await,
        }
        outcome
    }

    #[tokio::test]
    async fn hanging_attempt_does_not_block_later_ones() {
        #[expect(clippy::disallowed_methods, reason = "a test of real time")]
        let started = Instant::now();
        let attempts = [attempt(u64::MAX, Ok(1)), attempt(0, Err("refused")), attempt(0, Ok(3))];
        assert_eq!(first_success(attempts, SHORT).await, Ok(3));
        assert!(started.elapsed() < Duration::from_secs(2));
    }

    #[tokio::test]
    async fn slow_first_attempt_can_still_win() {
        let attempts = [attempt(40, Ok(1)), attempt(u64::MAX, Ok(2))];
        assert_eq!(first_success(attempts, SHORT).await, Ok(1));
    }

    #[tokio::test]
    async fn all_errors_are_returned_when_every_attempt_fails() {
        let attempts = [attempt(30, Err("a")), attempt(0, Err("b")), attempt(0, Err("c"))];
        assert_eq!(first_success(attempts, SHORT).await, Err(vec!["b", "c", "a"]));
        let none: [std::future::Ready<Result<u8, u8>>; 0] = [];
        assert_eq!(first_success(none, SHORT).await, Err(vec![]));
    }
}
