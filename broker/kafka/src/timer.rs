//! A timer for deadlines that change with every request and rarely expire. Registering a timer takes a lock of the runtime, so
//! this one stays registered for an earlier deadline, and moves on when that has passed.

use cairn_base::clock::{Monotonic, SharedClock};
use std::{pin::Pin, time::Duration};
use tokio::time::{Sleep, sleep};

/// Allocates nothing until its first use.
pub(crate) struct LazyTimer {
    clock: SharedClock,
    /// The registered timer and its deadline.
    armed: Option<(Monotonic, Pin<Box<Sleep>>)>,
}

impl LazyTimer {
    pub(crate) fn new(clock: SharedClock) -> Self {
        Self { clock, armed: None }
    }

    pub(crate) fn deadline_after(&self, timeout: Duration) -> Monotonic {
        Monotonic(self.clock.now().0.saturating_add(timeout))
    }

    /// Completes at `deadline`. Cancel-safe.
    pub(crate) async fn until(&mut self, deadline: Monotonic) {
        if let Some((_, earlier)) = self.armed.as_mut().filter(|(end, _)| *end < deadline) {
            earlier.await;
        }
        self.armed.take_if(|(end, _)| *end != deadline);
        let arm = || (deadline, Box::pin(sleep(deadline.since(self.clock.now()))));
        self.armed.get_or_insert_with(arm).1.as_mut().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_base::testing::PausedClock;
    use futures_util::FutureExt as _;
    use std::sync::Arc;

    #[tokio::test(start_paused = true)]
    async fn timer_expires_at_its_latest_deadline() {
        for deadline in [1, 5, 9].map(Duration::from_secs).map(Monotonic) {
            let started = sleep(Duration::ZERO).deadline();
            let mut timer = LazyTimer::new(Arc::new(PausedClock(move || started.elapsed())));
            assert!(timer.until(Monotonic(Duration::from_secs(5))).now_or_never().is_none());
            timer.until(deadline).await;
            assert_eq!(timer.clock.now(), deadline);
        }
    }
}
