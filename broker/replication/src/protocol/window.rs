//! The flow-control window of a connection to a follower. Bytes in flight cannot be overtaken, so the window holds only
//! what the follower consumes in one round trip and [`QUEUE_TIME`]. It is measured as in delay-based congestion control,
//! with one sample at a time. Does no I/O.

use cairn_base::clock::Monotonic;
use std::time::Duration;

/// The time that bytes may spend in the sockets and in the follower's queue. It covers several of its commit groups.
const QUEUE_TIME: Duration = Duration::from_millis(60);
/// The smallest window.
const BYTES_MIN: u64 = 1 << 20;
/// A sample with at most this many bytes in flight measures the path instead of a queue.
const UNQUEUED_BYTES_MAX: u64 = 128 << 10;
/// A follower that has consumed nothing for this long is stalled instead of slow.
const STALL_TIME: Duration = Duration::from_secs(1);
/// Producers wait once the records that are not yet sent fill this many windows, and at least `UNSENT_BYTES_MIN`. A
/// follower that cannot write that much within the lag time leaves the ISR, and then makes no producer wait for unsent records.
const UNSENT_WINDOWS_MAX: u64 = 4;
const UNSENT_BYTES_MIN: u64 = 16 << 20;

/// A push whose round trip is being timed.
#[derive(Clone, Copy, Debug)]
struct Sample {
    sent_at: Monotonic,
    /// The connection's counters just after the push was sent.
    bytes_sent: u64,
    bytes_consumed: u64,
}

/// The bytes in flight on one connection, and their limit.
#[derive(Debug)]
pub(crate) struct Window {
    /// The current limit.
    bytes: u64,
    /// The configured limit.
    bytes_max: u64,
    bytes_sent: u64,
    bytes_consumed: u64,
    /// When `bytes_consumed` last rose.
    consumed_at: Option<Monotonic>,
    /// The time from a push to its report if it waits for no other push.
    round_trip: Duration,
    /// The shortest sample, counting from the last one without a queue. Unlike `round_trip`, a standing queue never raises it.
    round_trip_min: Duration,
    /// See [`Self::growth_bytes_max`].
    growth_bytes_max: u64,
    sample: Option<Sample>,
}

impl Window {
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self {
            bytes: bytes_max,
            bytes_max,
            bytes_sent: 0,
            bytes_consumed: 0,
            consumed_at: None,
            round_trip: Duration::MAX,
            round_trip_min: Duration::MAX,
            growth_bytes_max: 0,
            sample: None,
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The part of the window that the growth of lagging logs may fill. It has no minimum: a follower that is too slow for that growth
    /// keeps it full indefinitely, and the partitions in which it is in sync would queue behind it.
    pub(crate) fn growth_bytes_max(&self) -> u64 {
        self.growth_bytes_max.min(self.bytes).min(self.bytes_max / 2)
    }

    pub(crate) fn bytes_sent(&self) -> u64 {
        self.bytes_sent
    }

    /// The bytes that were sent but not yet reported as consumed.
    pub(crate) fn bytes_in_flight(&self) -> u64 {
        self.bytes_sent.saturating_sub(self.bytes_consumed)
    }

    /// Whether the bytes in flight are below the configured limit.
    pub(crate) fn is_below_max(&self) -> bool {
        self.bytes_in_flight() < self.bytes_max
    }

    /// Returns how many bytes may wait to be sent before their producers wait too. A stalled follower sets no limit.
    pub(crate) fn unsent_bytes_max(&self, now: Monotonic) -> u64 {
        match self.consumed_at {
            Some(at) if now.since(at) < STALL_TIME => (UNSENT_WINDOWS_MAX * self.bytes).max(UNSENT_BYTES_MIN),
            _ => u64::MAX,
        }
    }

    pub(crate) fn record_sent(&mut self, bytes: u64, now: Monotonic) {
        self.bytes_sent += bytes;
        if bytes > 0 && self.sample.is_none() {
            let Self { bytes_sent, bytes_consumed, .. } = *self;
            self.sample = Some(Sample { sent_at: now, bytes_sent, bytes_consumed });
        }
    }

    /// Records the total bytes that the follower has consumed since the connection opened.
    pub(crate) fn record_consumed(&mut self, bytes_consumed: u64, now: Monotonic) {
        if bytes_consumed <= self.bytes_consumed {
            return;
        }
        self.bytes_consumed = bytes_consumed;
        self.consumed_at = Some(now);
        if let Some(sample) = self.sample.take_if(|sample| sample.bytes_sent <= bytes_consumed) {
            if sample.bytes_sent.saturating_sub(sample.bytes_consumed) <= UNQUEUED_BYTES_MAX {
                // The path may have become slower.
                self.round_trip_min = Duration::MAX;
            }
            self.resize(bytes_consumed - sample.bytes_consumed, now.since(sample.sent_at));
        }
    }

    /// Applies a sample: the follower consumed `bytes` between a push and its report.
    fn resize(&mut self, bytes: u64, elapsed: Duration) {
        // No smaller window would have shortened such a sample, so it also detects a path that has become slower.
        let is_minimal = bytes.min(self.bytes) <= BYTES_MIN;
        self.round_trip = if is_minimal { elapsed } else { self.round_trip.min(elapsed) };
        self.round_trip_min = self.round_trip_min.min(elapsed);
        let bytes_for = |time: Duration| {
            let fitting = u128::from(bytes) * time.as_micros() / elapsed.as_micros().max(1);
            u64::try_from(fitting).unwrap_or(u64::MAX)
        };
        self.growth_bytes_max = bytes_for(self.round_trip_min + QUEUE_TIME);
        let target = self.round_trip + QUEUE_TIME;
        let fitting = bytes_for(target);
        // A fast sample may have had little to send, so it never shrinks the window.
        let bytes = if elapsed > target { fitting } else { fitting.max(self.bytes) };
        self.bytes = bytes.min(2 * self.bytes).max(BYTES_MIN).min(self.bytes_max);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::VecDeque;

    const MIB: u64 = 1 << 20;

    fn at(ms: u64) -> Monotonic {
        Monotonic(Duration::from_millis(ms))
    }

    /// A leader that always has records to send, in steps of a millisecond.
    struct Link {
        window: Window,
        now_ms: u64,
        consumed: u64,
        /// The arrival time and the count of each report in transit.
        reports: VecDeque<(u64, u64)>,
    }

    impl Link {
        fn new() -> Self {
            Self { window: Window::new(32 * MIB), now_ms: 0, consumed: 0, reports: VecDeque::new() }
        }

        /// Runs for 20 s with a follower that reports every 30 ms. Checks that it never lacks records in the second
        /// half, and returns the largest window of that half.
        fn run(&mut self, bytes_per_ms: u64, delay_ms: u64) -> u64 {
            let mut largest = 0;
            for step in 0..20_000 {
                self.now_ms += 1;
                while let Some((_, bytes)) = self.reports.pop_front_if(|(due, _)| *due <= self.now_ms) {
                    self.window.record_consumed(bytes, at(self.now_ms));
                }
                while self.window.bytes_in_flight() < self.window.bytes() {
                    self.window.record_sent(256 << 10, at(self.now_ms));
                }
                let bytes = bytes_per_ms.min(self.window.bytes_sent() - self.consumed);
                self.consumed += bytes;
                if self.now_ms.is_multiple_of(30) {
                    self.reports.push_back((self.now_ms + delay_ms, self.consumed));
                }
                if step >= 10_000 {
                    assert_eq!(bytes, bytes_per_ms, "{:?}", self.window);
                    largest = largest.max(self.window.bytes());
                }
            }
            largest
        }
    }

    #[test]
    fn window_follows_the_speed_of_the_follower_and_keeps_it_busy() {
        let mut link = Link::new();
        assert!(link.run(17_000, 1) <= 5 * MIB);
        assert_eq!(link.run(500_000, 1), 32 * MIB);
        assert!(link.run(17_000, 1) <= 5 * MIB);
    }

    #[test]
    fn window_covers_a_long_round_trip_and_one_that_has_grown() {
        assert!(Link::new().run(50_000, 150) <= 16 * MIB);
        let mut link = Link::new();
        link.run(50_000, 1);
        assert!(link.run(50_000, 200) <= 20 * MIB);
    }

    #[test]
    fn growth_keeps_its_room_when_the_round_trip_grows() {
        let mut window = Window::new(32 * MIB);
        for (sent_ms, reported_ms) in [(0, 1), (1000, 1200)] {
            window.record_sent(MIB / 16, at(sent_ms));
            window.record_consumed(window.bytes_sent(), at(reported_ms));
            assert!(window.growth_bytes_max() > MIB / 16, "{window:?}");
        }
    }

    #[test]
    fn stall_with_little_in_flight_keeps_the_window() {
        let mut window = Window::new(32 * MIB);
        for (sent_ms, reported_ms) in [(0, 1), (10, 5000), (6000, 6000)] {
            window.record_sent(1000, at(sent_ms));
            window.record_consumed(window.bytes_sent(), at(reported_ms));
            assert_eq!(window.bytes(), 32 * MIB);
        }
    }

    #[test]
    fn only_a_follower_that_makes_progress_limits_unsent_bytes() {
        let mut window = Window::new(8 * MIB);
        window.record_sent(MIB, at(0));
        assert_eq!(window.unsent_bytes_max(at(0)), u64::MAX);
        window.record_consumed(1000, at(100));
        assert_eq!(window.unsent_bytes_max(at(1000)), 32 * MIB);
        // A keepalive repeats the count.
        window.record_consumed(1000, at(1000));
        assert_eq!(window.unsent_bytes_max(at(1100)), u64::MAX);
    }
}
