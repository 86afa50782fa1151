//! Polls until a condition holds.

use anyhow::{Context as _, Result};
use std::time::{Duration, Instant};

/// Long enough for a busy machine.
const WITHIN: Duration = Duration::from_secs(60);

/// Calls `poll` until it returns a value. Errors count as "not yet".
///
/// # Errors
/// A minute has passed. The error is that of the last call, or names `condition`.
pub async fn eventually<T>(condition: &str, poll: impl AsyncFn() -> Result<Option<T>>) -> Result<T> {
    let started = Instant::now();
    loop {
        match poll().await {
            Ok(Some(found)) => return Ok(found),
            Ok(None) if started.elapsed() < WITHIN => {}
            Err(_) if started.elapsed() < WITHIN => {}
            last => return last?.with_context(|| format!("{condition} within {WITHIN:?}")),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
