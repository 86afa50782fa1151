//! Decides when a table commits rows that do not fill a file, and tracks how old the table's newest rows are. Does no I/O.

use std::time::Duration;

/// A table that has read all its input waits this long for the rest of a burst.
pub(super) const LINGER: Duration = Duration::from_secs(1);

/// What decides whether uncommitted changes are due.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pending {
    /// The age of the oldest change.
    pub(super) waited: Duration,
    /// Whether the table has read up to the input's last known ends.
    pub(super) is_caught_up: bool,
    /// The time since the last paced commit of any worker. It is negative if that worker's clock was ahead.
    pub(super) since_commit_ms: i64,
    /// The shortest time between two paced commits, which is longer than `interval` after many small files.
    pub(super) delay_ms: i64,
    /// The table's commit interval.
    pub(super) interval: Duration,
}

impl Pending {
    /// The first records after a quiet period appear at once, but a backlog fills its files first.
    pub(super) fn is_due(self) -> bool {
        let wait = if self.is_caught_up { LINGER.min(self.interval) } else { self.interval };
        self.waited >= wait && !(0..self.delay_ms).contains(&self.since_commit_ms)
    }
}

/// The last stable offset of each partition at one time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Ends {
    pub(super) time_ms: i64,
    pub(super) offsets: Vec<i64>,
}

impl Ends {
    pub(super) fn is_reached_by(&self, offsets: &[i64]) -> bool {
        self.offsets.iter().enumerate().all(|(index, end)| offsets.get(index).copied().unwrap_or(0) >= *end)
    }
}

/// Finds a recent time whose records the table has all read, even if it never reaches the latest ends.
#[derive(Debug, Default)]
pub(super) struct Freshness {
    /// The oldest ends that the table has not reached.
    awaited: Option<Ends>,
    pub(super) reached_ms: Option<i64>,
}

impl Freshness {
    pub(super) fn update(&mut self, offsets: &[i64], latest: &Ends) {
        if let Some(reached) = self.awaited.take_if(|awaited| awaited.is_reached_by(offsets)) {
            self.reached_ms = Some(reached.time_ms);
        }
        if latest.is_reached_by(offsets) {
            self.awaited = None;
            self.reached_ms = Some(latest.time_ms);
        } else if self.awaited.is_none() {
            self.awaited = Some(latest.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commit_waits_for_the_delay_and_for_the_end_of_a_backlog() {
        let is_due = |waited, is_caught_up, since_commit_ms| {
            let waited = Duration::from_secs(waited);
            let interval = Duration::from_secs(60);
            Pending { waited, is_caught_up, since_commit_ms, delay_ms: 900_000, interval }.is_due()
        };
        assert!(is_due(1, true, 900_000) && !is_due(0, true, 900_000));
        assert!(!is_due(3600, true, 899_999), "not even a new worker may add a small file earlier");
        assert!(!is_due(59, false, 900_000) && is_due(60, false, 900_000));
        assert!(is_due(1, true, -5), "a wrong clock must not block the table");
    }

    #[test]
    fn freshness_advances_for_a_table_that_stays_behind() {
        let mut freshness = Freshness::default();
        let reached = [1, 2, 3, 4, 5].map(|step| {
            freshness.update(&[step * 10 - 15], &Ends { time_ms: step, offsets: vec![step * 10] });
            freshness.reached_ms
        });
        assert_eq!(reached, [None, None, Some(1), Some(1), Some(3)]);
        freshness.update(&[60], &Ends { time_ms: 6, offsets: vec![60] });
        assert_eq!(freshness.reached_ms, Some(6));
    }
}
