//! The only module of the library that reads clocks.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Longer than any process runs. Caps application-supplied durations, which could overflow an `Instant`.
pub(crate) const FOREVER: Duration = Duration::from_secs(10 * 365 * 86_400);

/// Returns the monotonic time, used for all timeouts and deadlines. It comes from Tokio, so that deadlines and timers
/// agree when a test pauses the runtime's clock.
pub(crate) fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// Returns the deadline that is `wait` from now.
pub(crate) fn after(wait: Duration) -> Instant {
    now() + wait.min(FOREVER)
}

/// Returns the wall-clock time in milliseconds since the Unix epoch. Used only for record timestamps.
#[expect(clippy::disallowed_methods, reason = "this is the library's clock")]
pub(crate) fn wall_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
