//! Decides when to commit a small file. Does no I/O.

use super::metadata::Metadata;

/// The property with the time at which the table regains its whole burst of small files.
pub(super) const SMALL_FILES_RESET: &str = "cairn.small-files-reset-ms";
pub(super) const SMALL_FILE_BYTES: u64 = 8 << 20;
const SMALL_FILES_BURST: i64 = 60;
const INTERVALS_PER_SMALL_FILE: i64 = 15;

/// A token bucket for small files, stored as one time (the generic cell rate algorithm).
#[derive(Clone, Copy)]
pub(super) struct SmallFiles {
    reset_ms: i64,
    interval_ms: i64,
}

impl SmallFiles {
    pub(super) fn of(metadata: &Metadata, interval_ms: i64) -> Self {
        let reset_ms = metadata.property(SMALL_FILES_RESET).and_then(|text| text.parse().ok());
        Self { reset_ms: reset_ms.unwrap_or(0), interval_ms }
    }

    /// Returns how long a small file must wait. One period always yields a token, whatever clock wrote the property.
    pub(super) fn delay_ms(self, now_ms: i64) -> i64 {
        if self.reset_ms.saturating_sub(now_ms) <= self.periods_ms(SMALL_FILES_BURST - 1) {
            self.interval_ms
        } else {
            self.periods_ms(1)
        }
    }

    /// Returns the property's value after a commit of a small file.
    pub(super) fn reset_after_commit_ms(self, now_ms: i64) -> i64 {
        let latest_ms = now_ms.saturating_add(self.periods_ms(SMALL_FILES_BURST));
        self.reset_ms.max(now_ms).saturating_add(self.periods_ms(1)).min(latest_ms)
    }

    fn periods_ms(self, count: i64) -> i64 {
        self.interval_ms.saturating_mul(INTERVALS_PER_SMALL_FILE * count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE_MS: i64 = 60_000;
    const DAY_MS: i64 = 1440 * MINUTE_MS;

    /// Returns the commits of one day, if a small file is always waiting.
    fn commits_in_a_day(bucket: &mut SmallFiles, start_ms: i64) -> usize {
        let mut commits = vec![start_ms];
        for now_ms in (1..=1440).map(|minute| start_ms + minute * MINUTE_MS) {
            if now_ms - commits.last().unwrap() >= bucket.delay_ms(now_ms) {
                bucket.reset_ms = bucket.reset_after_commit_ms(now_ms);
                commits.push(now_ms);
            }
        }
        commits.len() - 1
    }

    #[test]
    fn quiet_topic_gets_one_burst_and_then_96_files_a_day() {
        let mut bucket = SmallFiles { reset_ms: 0, interval_ms: MINUTE_MS };
        assert!((150..=60 + 96).contains(&commits_in_a_day(&mut bucket, 0)));
        assert!((95..=97).contains(&commits_in_a_day(&mut bucket, DAY_MS)));
        assert_eq!(bucket.delay_ms(3 * DAY_MS), MINUTE_MS, "an idle table regains its burst");
    }

    #[test]
    fn property_from_a_wrong_clock_delays_a_file_by_one_period() {
        let mut bucket = SmallFiles { reset_ms: i64::MAX, interval_ms: MINUTE_MS };
        assert_eq!(commits_in_a_day(&mut bucket, 0), 96);
    }
}
