//! Checks whether consumers reached the end. A stalled consumer has failed even if it received no wrong data.

use std::fmt;

/// A partition that was not read to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Unread {
    partition: u32,
    read_to: i64,
    end: i64,
}

impl Unread {
    /// Returns the first unfinished partition, if any. Both arguments are in partition order.
    pub(super) fn first(read_to: impl IntoIterator<Item = i64>, ends: &[i64]) -> Option<Self> {
        let partitions = (0..).zip(read_to).zip(ends);
        let mut unread = partitions.map(|((partition, read_to), end)| Self { partition, read_to, end: *end });
        unread.find(|entry| entry.read_to < entry.end)
    }
}

impl fmt::Display for Unread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { partition, read_to, end } = self;
        write!(f, "partition {partition} ends at {end}, but was read only to {read_to}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_unfinished_partition_is_reported() {
        assert_eq!(Unread::first([5, 0, 9], &[5, 0, 7]), None);
        assert_eq!(Unread::first(std::iter::repeat(5), &[5, 5]), None);
        let unread = Unread::first([5, 0, 6], &[5, 0, 7]).map(|unread| unread.to_string());
        assert_eq!(unread.as_deref(), Some("partition 2 ends at 7, but was read only to 6"));
    }
}
