//! The stop conditions of `consume`: a record count, or the end offsets that the partitions had at startup.

use std::collections::BTreeMap;

/// Tracks what is left to print.
#[derive(Debug)]
pub(super) struct ReadLimit {
    /// The number of records left to print; `None` means no limit.
    records_left: Option<u64>,
    /// The exclusive end offsets of unfinished partitions; `None` means follow indefinitely.
    ends: Option<BTreeMap<u32, i64>>,
}

impl ReadLimit {
    /// Stops after `count` records, if given.
    pub(super) fn records(count: Option<u64>) -> Self {
        Self { records_left: count, ends: None }
    }

    /// Also stops once every partition has reached its end. `ends` holds the end offsets of consecutive partitions from
    /// `first`.
    pub(super) fn ends(mut self, first: u32, ends: impl Iterator<Item = i64>) -> Self {
        self.ends = Some((first..).zip(ends).collect());
        self
    }

    /// Returns whether a stop condition is met.
    pub(super) fn is_done(&self) -> bool {
        self.records_left == Some(0) || self.ends.as_ref().is_some_and(BTreeMap::is_empty)
    }

    /// The first offset of the partition that must not be printed.
    pub(super) fn end_of(&self, partition: u32) -> i64 {
        self.ends.as_ref().map_or(i64::MAX, |ends| ends.get(&partition).copied().unwrap_or(0))
    }

    /// Counts one record against the limit. Returns `false` if the limit is already reached.
    pub(super) fn take_record(&mut self) -> bool {
        match &mut self.records_left {
            None => true,
            Some(0) => false,
            Some(left) => {
                *left -= 1;
                true
            }
        }
    }

    /// Records that the partition has been read up to this offset.
    pub(super) fn reached(&mut self, partition: u32, offset: i64) {
        if let Some(ends) = &mut self.ends
            && ends.get(&partition).is_some_and(|end| offset >= *end)
        {
            ends.remove(&partition);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stops_after_the_record_count() {
        let mut limit = ReadLimit::records(Some(2));
        assert!(!limit.is_done());
        assert!(limit.take_record() && limit.take_record());
        assert!(limit.is_done());
        assert!(!limit.take_record());
        assert!(ReadLimit::records(Some(0)).is_done());
    }

    #[test]
    fn all_partitions_must_reach_their_ends() {
        let mut limit = ReadLimit::records(None).ends(3, [10, 0].into_iter());
        assert_eq!((limit.end_of(3), limit.end_of(4)), (10, 0));
        limit.reached(4, 0);
        assert!(!limit.is_done());
        limit.reached(3, 9);
        assert!(!limit.is_done());
        limit.reached(3, 12);
        assert!(limit.is_done());
        assert_eq!(limit.end_of(3), 0, "a finished partition prints no more");
    }

    #[test]
    fn never_stops_without_limits() {
        let mut limit = ReadLimit::records(None);
        limit.reached(0, i64::MAX);
        assert!(limit.take_record() && !limit.is_done());
        assert_eq!(limit.end_of(0), i64::MAX);
    }
}
