//! Tracks which of a group consumer's returned records no transaction has committed yet. Does no I/O.
//!
//! Invariant: after a partition with such records is released, no offsets are offered to a transaction until the
//! consumer rewinds. The partition's next owner processes those records again, so their results must be aborted. This
//! holds even if the partition returns to this member.

use super::{
    GroupPartition,
    membership::{AssignmentId, PartitionKey},
};
use crate::{aborts::AbortWatch, consumer::position::Position};
use std::collections::BTreeMap;

/// How far the application has read one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ReadPoint {
    pub(super) key: PartitionKey,
    pub(super) assignment: AssignmentId,
    pub(super) position: Position,
    /// The partition's count of returned records.
    pub(super) returned: u64,
}

/// The state of one partition at its assignment, at the last committed transaction, or at the last rewind.
#[derive(Debug)]
struct Baseline {
    assignment: AssignmentId,
    position: Position,
    /// Whether `position` is the group's committed offset. Otherwise it is where this member started.
    is_committed: bool,
    returned: u64,
}

/// The baselines of the assigned partitions.
#[derive(Debug, Default)]
pub(super) struct ReadTracker {
    baselines: BTreeMap<PartitionKey, Baseline>,
    /// A partition that was released with uncommitted records since the last rewind.
    released: Option<GroupPartition>,
    pub(super) aborts: AbortWatch,
}

impl ReadTracker {
    /// Sets a partition's baseline to a position, with whether the group has committed it.
    pub(super) fn assign(
        &mut self,
        key: PartitionKey,
        assignment: AssignmentId,
        position: Position,
        is_committed: bool,
        returned: u64,
    ) {
        self.baselines.insert(key, Baseline { assignment, position, is_committed, returned });
    }

    /// Removes a partition that was revoked or lost.
    pub(super) fn release(&mut self, key: &PartitionKey, returned: u64) {
        if self.baselines.remove(key).is_some_and(|baseline| baseline.returned != returned) {
            self.released = Some(key.partition.clone());
        }
    }

    /// Takes the first seek in a partition without a start offset as its start.
    pub(super) fn on_seek(&mut self, topic: &str, partition: u32, position: Position) {
        let partition = GroupPartition { topic: topic.into(), partition };
        let first = PartitionKey { partition, topic_id: bytes::Bytes::new() };
        if let Some((key, baseline)) = self.baselines.range_mut(&first..).next()
            && key.partition == first.partition
            && baseline.position == Position::UNSET
        {
            baseline.position = position;
        }
    }

    /// Keeps the points that a transaction must commit. Fails with a partition that was released with uncommitted records.
    pub(super) fn uncommitted(&self, mut points: Vec<ReadPoint>) -> Result<Vec<ReadPoint>, GroupPartition> {
        if let Some(partition) = &self.released {
            return Err(partition.clone());
        }
        let is_committed = |point: &ReadPoint, baseline: &Baseline| {
            baseline.is_committed
                && (baseline.position, baseline.returned) == (point.position, point.returned)
        };
        points.retain(|point| {
            !self.baselines.get(&point.key).is_some_and(|baseline| is_committed(point, baseline))
        });
        Ok(points)
    }

    /// Records that a transaction committed these points. Ignores those from an earlier assignment.
    pub(super) fn on_commit(&mut self, points: Vec<ReadPoint>) {
        for ReadPoint { key, assignment, position, returned } in points {
            if self.baselines.get(&key).is_some_and(|baseline| baseline.assignment == assignment) {
                self.assign(key, assignment, position, true, returned);
            }
        }
    }

    /// Returns the position to rewind a partition to, given the group's committed position, and makes it the baseline.
    pub(super) fn rewind(
        &mut self,
        key: &PartitionKey,
        committed: Option<Position>,
        returned: u64,
    ) -> Option<Position> {
        let baseline = self.baselines.get_mut(key)?;
        baseline.position = committed.unwrap_or(baseline.position);
        baseline.is_committed = committed.is_some();
        baseline.returned = returned;
        Some(baseline.position).filter(|position| *position != Position::UNSET)
    }

    /// Records that all assigned partitions were rewound.
    pub(super) fn on_rewound(&mut self) {
        self.released = None;
        self.aborts.on_rewound();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(partition: u32) -> PartitionKey {
        PartitionKey { partition: GroupPartition { topic: "t".into(), partition }, topic_id: "id".into() }
    }

    fn at(offset: i64) -> Position {
        Position { offset, last_epoch: -1 }
    }

    fn point(partition: u32, offset: i64, returned: u64) -> ReadPoint {
        ReadPoint {
            key: key(partition),
            assignment: AssignmentId::of_epoch(1),
            position: at(offset),
            returned,
        }
    }

    /// Partition 0 starts at the committed offset 10, and partition 1 at offset 5 without a committed offset.
    fn tracker() -> ReadTracker {
        let mut tracker = ReadTracker::default();
        tracker.assign(key(0), AssignmentId::of_epoch(1), at(10), true, 0);
        tracker.assign(key(1), AssignmentId::of_epoch(1), at(5), false, 0);
        tracker
    }

    #[test]
    fn only_uncommitted_positions_are_offered() {
        let mut tracker = tracker();
        assert_eq!(tracker.uncommitted(vec![point(0, 10, 0), point(1, 5, 0)]), Ok(vec![point(1, 5, 0)]));
        let points = vec![point(0, 12, 2), point(1, 5, 0)];
        assert_eq!(tracker.uncommitted(points.clone()), Ok(points.clone()));
        tracker.on_commit(points.clone());
        tracker.release(&key(0), 2);
        assert_eq!(tracker.uncommitted(vec![point(1, 5, 0)]), Ok(vec![]));
    }

    #[test]
    fn release_with_uncommitted_records_blocks_commits_until_a_rewind() {
        let mut tracker = tracker();
        tracker.release(&key(0), 1);
        tracker.assign(key(0), AssignmentId::of_epoch(3), at(20), true, 1);
        tracker.on_commit(vec![point(0, 11, 1)]);
        assert_eq!(tracker.uncommitted(vec![]), Err(key(0).partition), "although it was regained");
        assert_eq!(tracker.rewind(&key(0), None, 1), Some(at(20)), "the stale commit was ignored");
        tracker.on_rewound();
        assert_eq!(tracker.uncommitted(vec![]), Ok(vec![]));
    }

    #[test]
    fn rewind_without_a_committed_offset_returns_to_the_start() {
        let mut tracker = tracker();
        assert_eq!(tracker.rewind(&key(0), Some(at(11)), 4), Some(at(11)));
        assert_eq!(tracker.rewind(&key(1), None, 4), Some(at(5)));
        tracker.assign(key(2), AssignmentId::of_epoch(1), Position::UNSET, false, 0);
        assert_eq!(tracker.rewind(&key(2), None, 0), None);
        [7, 9].into_iter().for_each(|offset| tracker.on_seek("t", 2, at(offset)));
        assert_eq!(tracker.rewind(&key(2), None, 3), Some(at(7)));
    }
}
