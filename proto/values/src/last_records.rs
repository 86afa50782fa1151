//! Finds the offset of the position `-N`. Does no I/O.
//!
//! Transaction markers, aborted records and compaction leave offsets without a record, and a log can only be read forwards. So the
//! caller counts the records in windows of offsets. The windows move towards the log start and double in size, until one has too many
//! records. A binary search in that window follows.

use std::ops::Range;

/// The search for the last records of one partition.
#[derive(Clone, Debug)]
pub struct LastRecords {
    /// The result is in this range, or is its end. The records after it have been counted.
    candidates: Range<i64>,
    /// The records that are still needed.
    missing: i64,
    /// The size of the next window, until the binary search begins.
    step: Option<i64>,
}

impl LastRecords {
    /// Starts the search for the last `count` records among the offsets of `log`.
    #[must_use]
    pub fn new(log: Range<i64>, count: u64) -> Self {
        Self { candidates: log, missing: i64::try_from(count).unwrap_or(i64::MAX), step: Some(0) }
    }

    /// Returns the offsets whose records the caller must count next, or `None` once the search has ended.
    #[must_use]
    pub fn window(&self) -> Option<Range<i64>> {
        let Range { start, end } = self.candidates;
        let offsets = end.saturating_sub(start);
        let size = self.step.unwrap_or(offsets / 2).max(self.missing).min(offsets);
        (self.missing > 0 && offsets > self.missing).then_some(end - size..end)
    }

    /// Whether the window has too many records, so that the caller may stop counting.
    #[must_use]
    pub fn is_exceeded_by(&self, records: i64) -> bool {
        records > self.missing
    }

    /// Takes the number of records in the window.
    pub fn advance(&mut self, records: i64) {
        let Some(window) = self.window() else { return };
        if self.is_exceeded_by(records) {
            self.candidates.start = window.start;
            self.step = None;
        } else {
            self.candidates.end = window.start;
            self.missing -= records;
            self.step = self.step.map(|_| (window.end - window.start).saturating_mul(2));
        }
    }

    /// Returns the result of a search that has ended: the offset before the last records, or the log start if there are fewer.
    #[must_use]
    pub fn offset(&self) -> i64 {
        if self.missing == 0 { self.candidates.end } else { self.candidates.start }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the records from the search's result, and the number of windows.
    fn search(log: Range<i64>, records: &[i64], count: u64) -> (Vec<i64>, u32) {
        let mut search = LastRecords::new(log, count);
        let mut windows = 0;
        while let Some(window) = search.window() {
            search.advance(records.iter().map(|offset| i64::from(window.contains(offset))).sum());
            windows += 1;
        }
        (records.iter().copied().filter(|offset| *offset >= search.offset()).collect(), windows)
    }

    #[test]
    fn every_pattern_of_gaps_gives_the_last_records() {
        for pattern in 0..1 << 12 {
            let records: Vec<i64> = (3..15).filter(|offset| pattern >> (offset - 3) & 1 == 1).collect();
            for count in 0..14 {
                let expected = &records[records.len().saturating_sub(count)..];
                assert_eq!(search(3..15, &records, count as u64).0, expected, "{records:?} {count}");
            }
        }
    }

    #[test]
    fn windows_are_few() {
        let dense = Vec::from_iter(0..100);
        assert_eq!(search(0..100, &dense, 10).1, 1);
        assert_eq!(search(0..100, &dense, u64::MAX).1, 0);
        let (found, windows) = search(0..1 << 40, &dense, 2);
        assert_eq!(found, [98, 99]);
        assert!(windows <= 80, "{windows}");
    }
}
