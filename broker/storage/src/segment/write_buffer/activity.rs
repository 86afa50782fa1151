//! Decides which logs get a write buffer: those with a high append rate and no recent reads. Does no I/O.

use crate::options::WriteBufferOptions;
use cairn_base::clock::Monotonic;
use std::time::Duration;

/// The period over which the append rate is measured.
const PERIOD: Duration = Duration::from_secs(1);

/// The recent append and read activity of one log.
#[derive(Debug, Default)]
pub(crate) struct LogActivity {
    is_read: bool,
    /// Time of the first append after the last read. It stands in for the read's time, so that readers need not read
    /// the clock.
    read_at: Option<Monotonic>,
    counted_since: Monotonic,
    counted_bytes: u64,
    busy_at: Option<Monotonic>,
}

impl LogActivity {
    /// Records a read, whether or not it returns records.
    pub(crate) fn on_read(&mut self) {
        self.is_read = true;
    }

    /// Records an append of `bytes`. Returns whether it should bypass the page cache.
    pub(crate) fn on_append(&mut self, bytes: u64, now: Monotonic, options: &WriteBufferOptions) -> bool {
        if std::mem::take(&mut self.is_read) {
            self.read_at = Some(now);
        }
        if now.since(self.counted_since) >= PERIOD {
            self.counted_since = now;
            self.counted_bytes = 0;
        }
        self.counted_bytes += bytes;
        if self.counted_bytes >= options.bytes_per_second_min {
            self.busy_at = Some(now);
        }
        self.busy_at.is_some_and(|at| now.since(at) < 2 * PERIOD)
            && self.read_at.is_none_or(|at| now.since(at) >= options.unread_for)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Appends `kibibytes` ten times per second, and returns the seconds in which every append bypassed the page cache.
    fn uncached(activity: &mut LogActivity, seconds: std::ops::Range<u64>, kibibytes: u64) -> Vec<u64> {
        let mut append = |tenth: u64| {
            let now = Monotonic(Duration::from_millis(100 * tenth));
            activity.on_append(kibibytes << 10, now, &WriteBufferOptions::default())
        };
        seconds.filter(|second| (0..10).filter(|tenth| append(10 * second + tenth)).count() == 10).collect()
    }

    #[test]
    fn log_bypasses_the_cache_continuously_while_its_append_rate_is_high() {
        let mut activity = LogActivity::default();
        assert!(uncached(&mut activity, 0..100, 100).is_empty());
        assert_eq!(uncached(&mut activity, 100..104, 110), [101, 102, 103]);
        assert_eq!(uncached(&mut activity, 104..200, 100), [104]);
    }

    #[test]
    fn read_keeps_appends_in_the_cache_for_a_minute() {
        let mut activity = LogActivity::default();
        activity.on_read();
        assert_eq!(uncached(&mut activity, 1000..1062, 2000), [1060, 1061]);
    }
}
