//! The stop conditions of `consume`: a record count, or an end offset for each partition.

use std::{collections::BTreeMap, sync::Arc};

/// A topic and a partition number.
pub(super) type Partition = (Arc<str>, u32);

/// Tracks what is left to print.
#[derive(Debug)]
pub(super) struct ReadLimit {
    /// The number of records left to print; `None` means no limit.
    records_left: Option<u64>,
    /// The exclusive end offsets of unfinished partitions; `None` means follow indefinitely.
    ends: Option<BTreeMap<Partition, i64>>,
}

impl ReadLimit {
    /// Stops after `count` records, if given.
    pub(super) fn records(count: Option<u64>) -> Self {
        Self { records_left: count, ends: None }
    }

    /// Also stops once every partition has reached its end.
    pub(super) fn ends(mut self, ends: impl IntoIterator<Item = (Partition, i64)>) -> Self {
        self.ends = Some(ends.into_iter().collect());
        self
    }

    /// Returns whether the read stops at end offsets.
    pub(super) fn has_ends(&self) -> bool {
        self.ends.is_some()
    }

    /// Returns whether a stop condition is met.
    pub(super) fn is_done(&self) -> bool {
        self.records_left == Some(0) || self.ends.as_ref().is_some_and(BTreeMap::is_empty)
    }

    /// The first offset of the partition that must not be printed.
    pub(super) fn end_of(&self, partition: &Partition) -> i64 {
        self.ends.as_ref().map_or(i64::MAX, |ends| ends.get(partition).copied().unwrap_or(0))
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
    pub(super) fn reached(&mut self, partition: &Partition, offset: i64) {
        if let Some(ends) = &mut self.ends
            && ends.get(partition).is_some_and(|end| offset >= *end)
        {
            ends.remove(partition);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(number: u32) -> Partition {
        ("t".into(), number)
    }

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
        let mut limit = ReadLimit::records(None).ends([(partition(3), 10), (partition(4), 0)]);
        assert_eq!((limit.end_of(&partition(3)), limit.end_of(&partition(4))), (10, 0));
        limit.reached(&partition(4), 0);
        assert!(!limit.is_done());
        limit.reached(&partition(3), 9);
        assert!(!limit.is_done());
        limit.reached(&partition(3), 12);
        assert!(limit.is_done());
        assert_eq!(limit.end_of(&partition(3)), 0, "a finished partition prints no more");
    }

    #[test]
    fn never_stops_without_limits() {
        let mut limit = ReadLimit::records(None);
        limit.reached(&partition(0), i64::MAX);
        assert!(limit.take_record() && !limit.is_done());
        assert_eq!(limit.end_of(&partition(0)), i64::MAX);
    }
}
