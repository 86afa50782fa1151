//! Counts the records that have failed within [`RECENT_PERIOD`]. Does no I/O.

use cairn_pool::RECENT_PERIOD;
use std::{collections::VecDeque, time::Duration};
use tokio::time::Instant;

/// The failures of this long share one entry, and expire together.
const RESOLUTION: Duration = Duration::from_secs(10);

/// The time and the number of recent failures, oldest first.
#[derive(Debug, Default)]
pub(super) struct RecentFailures(VecDeque<(Instant, u64)>);

impl RecentFailures {
    pub(super) fn add(&mut self, count: u64, now: Instant) {
        match self.0.back_mut() {
            Some((time, sum)) if now < *time + RESOLUTION => *sum += count,
            _ => self.0.push_back((now, count)),
        }
    }

    /// Forgets the expired failures, and returns the number of the others.
    pub(super) fn count(&mut self, now: Instant) -> u64 {
        self.0.retain(|(time, _)| now < *time + RECENT_PERIOD);
        self.0.iter().map(|(_, count)| count).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_share_entries_and_expire() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let mut recent = RecentFailures::default();
        for second in 0..100 {
            recent.add(2, at(second));
        }
        assert_eq!(recent.0.len(), 10);
        assert_eq!([299, 300, 389, 390].map(|second| recent.count(at(second))), [200, 180, 20, 0]);
    }
}
