//! Limits how far `cairn produce` reads ahead of the broker's acknowledgements. The delivery timeout includes the time in the
//! producer's buffer, so on a slow link a full buffer would expire before it is sent. Does no I/O.

use std::{collections::VecDeque, time::Duration};

/// Always allowed in flight: 33 s at 256 kbit/s.
const BASE_BYTES: usize = 1 << 20;
/// The window also holds as much as was acknowledged in the current period and the one before.
const PERIOD: Duration = Duration::from_secs(15);

/// The input blocks that were sent and are not known to be acknowledged.
#[derive(Debug, Default)]
pub(super) struct Window {
    /// The number of each block's last record, and its bytes.
    blocks: VecDeque<(u64, usize)>,
    in_flight_bytes: usize,
    period: u64,
    /// In the previous period and in the current one.
    acknowledged_bytes: (usize, usize),
}

impl Window {
    pub(super) fn sent(&mut self, last_record: u64, bytes: usize) {
        self.blocks.push_back((last_record, bytes));
        self.in_flight_bytes += bytes;
    }

    /// If the window is full, returns the record that the caller must wait for before it calls [`Self::acknowledged`].
    pub(super) fn record_to_await(&mut self, elapsed: Duration) -> Option<u64> {
        self.advance(elapsed);
        let (previous, current) = self.acknowledged_bytes;
        let is_full = self.in_flight_bytes > BASE_BYTES + previous + current;
        self.blocks.front().filter(|_| is_full).map(|(last_record, _)| *last_record)
    }

    /// Records that the oldest block was acknowledged.
    pub(super) fn acknowledged(&mut self, elapsed: Duration) {
        self.advance(elapsed);
        let (_, bytes) = self.blocks.pop_front().unwrap_or_default();
        self.in_flight_bytes -= bytes;
        self.acknowledged_bytes.1 += bytes;
    }

    fn advance(&mut self, elapsed: Duration) {
        let period = elapsed.as_secs() / PERIOD.as_secs();
        self.acknowledged_bytes = match period.saturating_sub(self.period) {
            0 => self.acknowledged_bytes,
            1 => (self.acknowledged_bytes.1, 0),
            _ => (0, 0),
        };
        self.period = period;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCK_BYTES: usize = 256 << 10;

    /// Sends 1,000 blocks over a link. Returns the longest wait for an acknowledgement, and the total time.
    fn simulate(per_block: Duration, round_trip: Duration) -> (Duration, Duration) {
        let mut window = Window::default();
        let mut now = Duration::ZERO;
        let mut link_free_at = Duration::ZERO;
        let mut longest = Duration::ZERO;
        let mut acknowledged_at = Vec::new();
        for line in 0..1000 {
            link_free_at = link_free_at.max(now) + per_block;
            acknowledged_at.push(link_free_at + round_trip);
            longest = longest.max(link_free_at + round_trip - now);
            window.sent(line, BLOCK_BYTES);
            while let Some(line) = window.record_to_await(now) {
                now = now.max(acknowledged_at[usize::try_from(line).unwrap()]);
                window.acknowledged(now);
            }
        }
        (longest, link_free_at)
    }

    #[test]
    fn slow_link_stays_busy_and_within_the_delivery_timeout() {
        let per_block = Duration::from_millis(8192);
        let (longest, total) = simulate(per_block, Duration::from_millis(600));
        assert!(longest < Duration::from_secs(80), "{longest:?}");
        assert_eq!(total, 1000 * per_block);
    }

    #[test]
    fn fast_link_loses_only_a_few_round_trips() {
        let per_block = Duration::from_micros(250);
        let round_trip = Duration::from_millis(10);
        let (_, total) = simulate(per_block, round_trip);
        assert!(total < 1000 * per_block + 4 * round_trip, "{total:?}");
    }
}
