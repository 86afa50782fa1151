//! Schedules records at a fixed rate. Latency is measured from the scheduled time, not the actual send, so that a broker
//! stall counts against every record that it delays (avoiding coordinated omission).

use cairn_checker::stopwatch::Stopwatch;
use std::{sync::Arc, thread, time::Duration};
use tokio::sync::Notify;

/// How often a waiting sender checks for due records.
const TICK: Duration = Duration::from_micros(500);

/// The times, since a common start, at which one connection's records are due.
#[derive(Clone, Copy, Debug)]
pub(super) struct Schedule {
    /// The time between two records of this connection.
    interval: Option<Duration>,
    /// When this connection's first record is due.
    first: Duration,
}

impl Schedule {
    /// The schedule of connection `index` out of `connections`, which interleave to reach the total rate.
    #[expect(clippy::cast_precision_loss, reason = "rates below 2^53")]
    pub(super) fn share(rate: Option<u64>, index: u64, connections: u64) -> Self {
        let interval = rate.map(|rate| Duration::from_secs_f64(connections as f64 / rate as f64));
        let first = rate.map(|rate| Duration::from_secs_f64(index as f64 / rate as f64));
        Self { interval, first: first.unwrap_or_default() }
    }

    /// Whether there is a rate.
    pub(super) fn is_rate_limited(&self) -> bool {
        self.interval.is_some()
    }

    /// When this record is due; `None` for as soon as possible.
    pub(super) fn due(&self, record: u64) -> Option<Duration> {
        let interval = self.interval?;
        #[expect(clippy::cast_precision_loss, reason = "a bench has fewer than 2^53 records")]
        Some(self.first + interval.mul_f64(record as f64))
    }
}

/// Wakes a sender at sub-millisecond intervals. The runtime's timers have only millisecond resolution.
#[derive(Debug)]
pub(super) struct Ticker(Arc<Notify>);

impl Ticker {
    /// Starts a thread that ticks until the ticker is dropped.
    pub(super) fn start() -> Self {
        let notify = Arc::new(Notify::new());
        let ticked = Arc::downgrade(&notify);
        thread::spawn(move || {
            while let Some(notify) = ticked.upgrade() {
                notify.notify_one();
                drop(notify);
                thread::sleep(TICK);
            }
        });
        Self(notify)
    }

    /// Starts a ticker only if `enabled` is true.
    pub(super) fn start_if(enabled: bool) -> Option<Self> {
        enabled.then(Self::start)
    }

    /// Resolves when the stopwatch reaches `due`.
    pub(super) async fn wait_until(&self, stopwatch: Stopwatch, due: Duration) {
        while stopwatch.elapsed() < due {
            self.0.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_take_turns_in_the_total_rate() {
        let shares = [0, 1].map(|index| Schedule::share(Some(1000), index, 2));
        let due = |record: u64, share: usize| shares[share].due(record).unwrap().as_micros();
        assert_eq!([due(0, 0), due(0, 1), due(1, 0), due(1, 1)], [0, 1000, 2000, 3000]);
        assert_eq!(due(500_000, 0), 1_000_000_000);
        assert_eq!(Schedule::share(None, 0, 1).due(7), None);
    }

    #[tokio::test]
    async fn ticker_waits_until_due_and_its_thread_exits_on_drop() {
        let stopwatch = Stopwatch::start();
        let ticker = Ticker::start();
        ticker.wait_until(stopwatch, Duration::from_millis(5)).await;
        assert!(stopwatch.elapsed() >= Duration::from_millis(5));
        let weak = Arc::downgrade(&ticker.0);
        drop(ticker);
        while weak.strong_count() > 0 {
            thread::yield_now();
        }
    }
}
