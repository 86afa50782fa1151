//! Which logs are worth a tail, pure: those that take much, and that nobody has asked for lately.

use crate::{clock::Monotonic, storage::options::TailOptions};
use std::time::Duration;

/// Over which appends are counted.
const PERIOD: Duration = Duration::from_secs(1);

/// How one log was used lately.
#[derive(Debug, Default)]
pub(in crate::storage) struct Demand {
    is_read: bool,
    /// Of the first append behind the last read: readers need not look at the clock.
    read_at: Option<Monotonic>,
    counted_since: Monotonic,
    counted_bytes: u64,
    busy_at: Option<Monotonic>,
}

impl Demand {
    /// Somebody asks for its records, whether there are any or not.
    pub(in crate::storage) fn on_read(&mut self) {
        self.is_read = true;
    }

    /// So many bytes are appended. Whether they should go past the page cache.
    pub(in crate::storage) fn on_append(
        &mut self,
        bytes: u64,
        now: Monotonic,
        options: &TailOptions,
    ) -> bool {
        if std::mem::take(&mut self.is_read) {
            self.read_at = Some(now);
        }
        if now.since(self.counted_since) >= PERIOD {
            (self.counted_since, self.counted_bytes) = (now, 0);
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

    /// In which of these seconds every append went past the page cache, of ten each with so many KiB.
    fn uncached(demand: &mut Demand, seconds: std::ops::Range<u64>, kibibytes: u64) -> Vec<u64> {
        let mut append = |tenth: u64| {
            let now = Monotonic(Duration::from_millis(100 * tenth));
            demand.on_append(kibibytes << 10, now, &TailOptions::default())
        };
        seconds.filter(|second| (0..10).filter(|tenth| append(10 * second + tenth)).count() == 10).collect()
    }

    #[test]
    fn a_log_goes_past_the_cache_without_a_break_while_it_takes_much() {
        let mut demand = Demand::default();
        assert!(uncached(&mut demand, 0..100, 100).is_empty());
        assert_eq!(uncached(&mut demand, 100..104, 110), [101, 102, 103]);
        assert_eq!(uncached(&mut demand, 104..200, 100), [104]);
    }

    #[test]
    fn a_read_keeps_it_in_the_cache_for_a_minute_of_appends() {
        let mut demand = Demand::default();
        demand.on_read();
        assert_eq!(uncached(&mut demand, 1000..1062, 2000), [1060, 1061]);
    }
}
