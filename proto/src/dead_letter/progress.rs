//! How far redrives have come in one partition of the dead-letter topic. Does no I/O.

use super::{UNSENT_PREFIX, unsent_offsets};
use std::collections::BTreeSet;

/// The most unsent letters that one partition keeps. Their offsets must fit in the 4,096 bytes of a commit's metadata.
pub(super) const UNSENT_MAX: usize = 200;

/// Every letter before `next` is finished, except those in `unsent`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    pub(super) next: i64,
    pub(super) unsent: BTreeSet<i64>,
}

impl Progress {
    /// Reads a committed offset and its metadata.
    pub(super) fn parse(next: i64, metadata: &str) -> Self {
        Self { next, unsent: unsent_offsets(metadata).collect() }
    }

    /// The metadata to commit with `next`.
    pub(super) fn metadata(&self) -> String {
        if self.unsent.is_empty() {
            return String::new();
        }
        let offsets: Vec<String> = self.unsent.iter().map(ToString::to_string).collect();
        format!("{UNSENT_PREFIX}{}", offsets.join(","))
    }

    /// Whether `unsent` has no room for another letter.
    pub(super) fn is_full(&self) -> bool {
        self.unsent.len() >= UNSENT_MAX
    }

    /// Moves to the log start, and returns the unsent letters that were deleted.
    pub(super) fn start_at(&mut self, log_start: i64) -> BTreeSet<i64> {
        self.next = self.next.max(log_start);
        let kept = self.unsent.split_off(&log_start);
        std::mem::replace(&mut self.unsent, kept)
    }

    /// The first offset from `from` on whose letter is not finished.
    pub(super) fn first_due(&self, from: i64) -> i64 {
        let new = self.next.max(from);
        self.unsent.range(from..).next().map_or(new, |first| new.min(*first))
    }

    /// Takes the letter at `offset` for an attempt, which must list it in `unsent` until it has an outcome. Returns false if the
    /// letter is finished.
    pub(super) fn take(&mut self, offset: i64) -> bool {
        self.unsent.remove(&offset) || offset >= self.next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsent_letters_are_due_again_and_their_neighbours_are_not() {
        let stored = Progress { next: 10, unsent: [3, 7].into() };
        let mut progress = Progress::parse(10, &stored.metadata());
        assert_eq!(progress, stored);
        assert_eq!(progress.start_at(4), BTreeSet::from([3]));
        assert_eq!([0, 8, 12].map(|from| progress.first_due(from)), [7, 10, 12]);
        assert_eq!([7, 8, 9, 10].map(|offset| progress.take(offset)), [true, false, false, true]);
        assert_eq!(progress.metadata(), "");
    }

    #[test]
    fn position_without_a_list_has_no_unsent_letters() {
        for metadata in ["", "12,13"] {
            assert_eq!(Progress::parse(20, metadata).first_due(0), 20);
        }
    }

    #[test]
    fn longest_list_fits_in_a_commit() {
        let unsent = (0..).take(UNSENT_MAX).map(|back: i64| i64::MAX - back).collect();
        assert!(Progress { next: i64::MAX, unsent }.metadata().len() <= 4096);
    }
}
