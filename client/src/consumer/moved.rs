//! The set of partitions whose position has changed, so that a commit need not visit the others.

use std::collections::BTreeSet;

/// A set of partition indexes in which repeating the last insertion costs only a comparison.
#[derive(Debug, Default)]
pub(super) struct Moved {
    indexes: BTreeSet<usize>,
    /// The index that was inserted last, while it is in the set.
    last: Option<usize>,
}

impl Moved {
    pub(super) fn insert(&mut self, index: usize) {
        if self.last.replace(index) != Some(index) {
            self.indexes.insert(index);
        }
    }

    /// Removes an index and returns whether it was in the set.
    pub(super) fn remove(&mut self, index: usize) -> bool {
        self.last = None;
        self.indexes.remove(&index)
    }

    pub(super) fn take(&mut self) -> BTreeSet<usize> {
        std::mem::take(self).indexes
    }
}
