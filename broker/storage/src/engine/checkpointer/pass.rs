//! Spreads the syncs of one checkpoint over the appends that follow its start. Does no I/O.
//!
//! A *position* is the number of journal bytes that no checkpoint covers. It only grows during a pass.

use cairn_base::{clock::Monotonic, ids::LogId};
use std::{collections::BTreeSet, time::Duration};

/// The journal grows by this much for each log that a pass syncs. A sync writes several blocks besides the log's new bytes, so
/// more frequent syncs would multiply the disk's work.
const BYTES_PER_LOG: u64 = 256 << 10;
/// A pass is scheduled to end within the ring's size divided by this number. The journal holds the appends of two passes.
const RING_DIVISOR: u64 = 4;
/// A step is due after this long, however few the appends are.
const STEP_INTERVAL_MAX: Duration = Duration::from_millis(250);

/// A checkpoint in progress.
#[derive(Debug)]
pub(super) struct Pass {
    /// Once all logs are staged, the entries include every frame below this sequence.
    pub(super) covers: u64,
    /// The logs that are not staged yet.
    pub(super) logs: BTreeSet<LogId>,
    log_count: u64,
    start: u64,
    span_max: u64,
    stepped_at: Monotonic,
}

impl Pass {
    pub(super) fn new(
        covers: u64,
        logs: BTreeSet<LogId>,
        start: u64,
        ring_bytes: u64,
        now: Monotonic,
    ) -> Self {
        let log_count = logs.len() as u64;
        Self { covers, logs, log_count, start, span_max: ring_bytes / RING_DIVISOR, stepped_at: now }
    }

    /// Records a step. `truncating` is the sequence of a frame that one of its entries lacks.
    pub(super) fn record_step(&mut self, truncating: Option<u64>, now: Monotonic) {
        self.covers = self.covers.min(truncating.unwrap_or(u64::MAX));
        self.stepped_at = now;
    }

    pub(super) fn is_due(&self, position: u64, now: Monotonic) -> bool {
        let span = self.span_max.min(self.log_count * BYTES_PER_LOG);
        self.logs.is_empty()
            || position >= self.position_in(span)
            || now.since(self.stepped_at) >= STEP_INTERVAL_MAX
    }

    /// Returns the position from which appends wait for the next step. They then slow down evenly, instead of filling the ring
    /// and waiting for the whole pass.
    pub(super) fn overdue_at(&self) -> u64 {
        self.position_in(self.span_max) + self.span_max / 2
    }

    /// Returns the position of the next step in a pass that lasts for `span` bytes.
    fn position_in(&self, span: u64) -> u64 {
        let staged = self.log_count - self.logs.len() as u64;
        self.start + span.saturating_mul(staged) / self.log_count.max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RING_BYTES: u64 = 1 << 30;

    fn half_finished(logs: u64) -> Pass {
        let mut pass = Pass::new(0, (0..logs).map(LogId).collect(), 1_000, RING_BYTES, Monotonic::default());
        assert!(pass.is_due(1_000, Monotonic::default()), "the first step runs at once");
        pass.logs.retain(|log| log.get() >= logs / 2);
        pass
    }

    #[test]
    fn span_follows_the_number_of_logs_up_to_a_quarter_of_the_ring() {
        for (logs, half_span) in [(100, 50 * BYTES_PER_LOG), (10_000, RING_BYTES / 8)] {
            let pass = half_finished(logs);
            assert!(!pass.is_due(999 + half_span, Monotonic::default()));
            assert!(pass.is_due(1_000 + half_span, Monotonic::default()));
            assert_eq!(pass.overdue_at(), 1_000 + RING_BYTES / 4);
        }
    }

    #[test]
    fn pass_continues_without_appends() {
        assert!(half_finished(100).is_due(1_000, Monotonic(STEP_INTERVAL_MAX)));
    }
}
