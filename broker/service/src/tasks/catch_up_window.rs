//! Adapts the bytes in flight to followers that are catching up, by additive increase and multiplicative decrease. The
//! window shrinks while this broker's produce requests or journal syncs are slower than before the catch-up, and is largest
//! while the broker has no other work.

use crate::{AppliedImages, Totals};
use cairn_replication::Replicas;
use cairn_telemetry::metrics::RequestMeters;
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// A push is half the window. The follower would copy a much smaller one into its journal.
const WINDOW_BYTES_MIN: u64 = 128 << 10;
const WINDOW_STEP_BYTES: u64 = 32 << 10;
const WINDOW_BYTES_MAX: u64 = 4 << 20;
const INTERVAL: Duration = Duration::from_millis(50);
/// The interval while no follower is catching up.
const IDLE_INTERVAL: Duration = Duration::from_millis(250);
/// The window shrinks when a mean latency exceeds its baseline by this factor. The tail grows faster than the mean.
const SLOWDOWN_MAX: f64 = 1.5;
/// If the smallest window does not help for this many intervals, the load itself has changed. The baseline then starts again,
/// so that a follower always catches up.
const STARVED_INTERVALS: u32 = 40;
/// The weight of one interval in a baseline.
const BASELINE_WEIGHT: f64 = 0.25;

/// What happened in one interval.
#[derive(Clone, Copy, Debug)]
struct Sample {
    is_catching_up: bool,
    /// The mean seconds of produce requests and of journal syncs, if there were any. A follower has only syncs.
    latencies: [Option<f64>; 2],
}

impl Sample {
    fn between(before: &Totals, now: &Totals, is_catching_up: bool) -> Self {
        let mean = |time: Duration, count: u64| (count > 0).then(|| time.as_secs_f64() / count as f64);
        let latencies = [
            mean(now.produce_time.saturating_sub(before.produce_time), now.produces - before.produces),
            mean(now.sync_time.saturating_sub(before.sync_time), now.syncs - before.syncs),
        ];
        Self { is_catching_up, latencies }
    }
}

/// Decides the window. Does no I/O.
#[derive(Debug, Default)]
struct Controller {
    window_bytes: u64,
    /// The moving averages of the latencies without catch-up traffic.
    baselines: [Option<f64>; 2],
    starved: u32,
}

impl Controller {
    /// Returns the window for the next interval.
    fn update(&mut self, Sample { is_catching_up, latencies }: Sample) -> u64 {
        let mut is_slow = false;
        for (baseline, latency) in self.baselines.iter_mut().zip(latencies) {
            let Some(latency) = latency else { continue };
            let known = baseline.get_or_insert(latency);
            is_slow |= latency > *known * SLOWDOWN_MAX;
            if !is_catching_up || latency < *known {
                *known += (latency - *known) * BASELINE_WEIGHT;
            }
        }
        let is_starved = is_catching_up && is_slow && self.window_bytes == WINDOW_BYTES_MIN;
        self.starved = if is_starved { self.starved + 1 } else { 0 };
        if self.starved == STARVED_INTERVALS {
            self.baselines = [None; 2];
            self.starved = 0;
        }
        let window_bytes = match (latencies == [None; 2], is_catching_up, is_slow) {
            // A single quiet interval may be a gap between two requests.
            (true, true, _) => 2 * self.window_bytes,
            (true, false, _) => WINDOW_BYTES_MAX,
            (false, false, _) => WINDOW_BYTES_MIN,
            (false, true, true) => self.window_bytes / 2,
            (false, true, false) => self.window_bytes + WINDOW_STEP_BYTES,
        };
        self.window_bytes = window_bytes.clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX);
        self.window_bytes
    }
}

/// Samples this broker's latencies and sets the window.
pub(crate) struct CatchUpControl {
    pub(crate) replicas: Replicas,
    pub(crate) requests: Arc<RequestMeters>,
}

impl CatchUpControl {
    fn totals(&self) -> Totals {
        Totals::read(&self.replicas, &self.requests)
    }

    /// Runs until `stop` is cancelled. Sleeps while this is the only broker.
    pub(crate) async fn run(self, mut images: AppliedImages, stop: CancellationToken) {
        let adapt = async {
            let mut controller = Controller::default();
            let mut interval = IDLE_INTERVAL;
            while images.wait_for(|image| image.brokers.len() > 1).await.is_ok() {
                let totals = self.totals();
                let sent = self.replicas.catch_up_bytes_sent();
                sleep(interval).await;
                let is_catching_up = self.replicas.catch_up_bytes_sent() > sent;
                let sample = Sample::between(&totals, &self.totals(), is_catching_up);
                self.replicas.set_catch_up_window(controller.update(sample));
                interval = if is_catching_up { INTERVAL } else { IDLE_INTERVAL };
            }
        };
        stop.run_until_cancelled(adapt).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs the controller while each MiB of its window adds `cost` to a latency of `base`. Returns the last windows.
    fn run(controller: &mut Controller, is_catching_up: bool, base: f64, cost: f64) -> Vec<u64> {
        let step = |_| {
            let latency = base + cost * controller.window_bytes as f64 / f64::from(1 << 20);
            controller.update(Sample { is_catching_up, latencies: [Some(latency), None] })
        };
        (0..300).map(step).skip(250).collect()
    }

    #[test]
    fn window_stays_near_the_size_that_the_foreground_tolerates() {
        let mut controller = Controller::default();
        run(&mut controller, false, 1.0, 0.0);
        let windows = run(&mut controller, true, 1.0, 1.0);
        assert!(windows.iter().all(|bytes| (256 << 10..=576 << 10).contains(bytes)), "{windows:?}");
        assert_eq!(run(&mut controller, true, 1.0, 0.0), [WINDOW_BYTES_MAX; 50], "separate disks");
    }

    #[test]
    fn idle_broker_uses_the_largest_window() {
        let mut controller = Controller::default();
        let idle = |is_catching_up| Sample { is_catching_up, latencies: [None; 2] };
        assert_eq!(controller.update(idle(false)), WINDOW_BYTES_MAX);
        assert_eq!(run(&mut controller, false, 1.0, 0.0), [WINDOW_BYTES_MIN; 50]);
        assert_eq!((0..6).map(|_| controller.update(idle(true))).max(), Some(WINDOW_BYTES_MAX));
    }

    #[test]
    fn heavier_foreground_load_does_not_starve_the_follower() {
        let mut controller = Controller::default();
        run(&mut controller, false, 1.0, 0.0);
        assert_eq!(run(&mut controller, true, 20.0, 1.0), [WINDOW_BYTES_MAX; 50]);
    }
}
