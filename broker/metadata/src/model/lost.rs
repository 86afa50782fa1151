//! The offsets of a partition whose objects the store has lost. Any broker adds to them, and only the leader removes them,
//! after it has checked the committed manifest. No replica deletes its copy of these offsets.

use cairn_base::ids::{LeaderEpoch, MetadataIndex, Offset, TopicPartition};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Beyond this number, the two closest ranges are joined. The set then includes intact offsets.
const RANGES_MAX: usize = 32;

/// A set of offsets, as ascending ranges that do not touch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct OffsetSet(Vec<Range<Offset>>);

impl FromIterator<Range<Offset>> for OffsetSet {
    fn from_iter<I: IntoIterator<Item = Range<Offset>>>(ranges: I) -> Self {
        let mut ranges: Vec<_> = ranges.into_iter().filter(|range| !range.is_empty()).collect();
        ranges.sort_by_key(|range| range.start);
        join_neighbours(&mut ranges, 0);
        let pairs = ranges.iter().zip(ranges.iter().skip(1));
        let mut gaps: Vec<_> = pairs.map(|(left, right)| distance(left.end, right.start)).collect();
        gaps.sort_unstable_by(|left, right| right.cmp(left));
        if let Some(gap) = gaps.get(RANGES_MAX - 1) {
            join_neighbours(&mut ranges, *gap);
        }
        Self(ranges)
    }
}

fn distance(from: Offset, to: Offset) -> i64 {
    to.get().saturating_sub(from.get())
}

fn join_neighbours(sorted: &mut Vec<Range<Offset>>, gap_max: i64) {
    sorted.dedup_by(|later, earlier| {
        let is_near = distance(earlier.end, later.start) <= gap_max;
        if is_near {
            earlier.end = earlier.end.max(later.end);
        }
        is_near
    });
}

impl OffsetSet {
    /// Whether the set has no offset.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The ranges, in ascending order.
    pub fn ranges(&self) -> impl Iterator<Item = Range<Offset>> {
        self.0.iter().cloned()
    }

    /// The parts of the ranges that lie within `bounds`.
    pub fn within(&self, bounds: Range<Offset>) -> impl Iterator<Item = Range<Offset>> {
        let clipped =
            self.ranges().map(move |range| range.start.max(bounds.start)..range.end.min(bounds.end));
        clipped.filter(|range| !range.is_empty())
    }

    /// The lowest offset within `bounds`.
    pub fn first_within(&self, bounds: Range<Offset>) -> Option<Offset> {
        self.within(bounds).next().map(|range| range.start)
    }

    /// Whether the set has every offset of `range`.
    pub fn covers(&self, range: &Range<Offset>) -> bool {
        range.is_empty() || self.0.iter().any(|own| own.start <= range.start && range.end <= own.end)
    }

    /// The number of offsets.
    pub fn count(&self) -> u64 {
        self.0.iter().map(|range| range.end.get().abs_diff(range.start.get())).fold(0, u64::saturating_add)
    }
}

/// Offsets that the store cannot serve.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LostOffsets {
    /// Those whose objects do not exist, which a listing shows.
    pub missing: OffsetSet,
    /// Those whose objects may fail their checksums, which only a download shows.
    pub corrupt: OffsetSet,
}

impl LostOffsets {
    /// Offsets that a broker could not read, for an unknown reason.
    pub fn unreadable(offsets: Range<Offset>) -> Self {
        Self { missing: OffsetSet::default(), corrupt: OffsetSet::from_iter([offsets]) }
    }

    /// Whether no offset is lost.
    pub fn is_empty(&self) -> bool {
        self.missing.is_empty() && self.corrupt.is_empty()
    }

    /// Both kinds together.
    pub fn all(&self) -> OffsetSet {
        self.missing.ranges().chain(self.corrupt.ranges()).collect()
    }

    /// Returns the offsets of both values.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        Self {
            missing: self.missing.ranges().chain(other.missing.ranges()).collect(),
            corrupt: self.corrupt.ranges().chain(other.corrupt.ranges()).collect(),
        }
    }
}

/// What the cluster knows of one partition's lost objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TierLoss {
    /// The index of the last report that the leader's next check must include.
    pub reported_at: MetadataIndex,
    /// Never empty. It may include offsets that have expired since.
    pub offsets: LostOffsets,
}

/// The result of a leader's check of all objects that its partition uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CompleteCheck {
    /// The leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// [`TierLoss::reported_at`] when the check began.
    pub includes: Option<MetadataIndex>,
}

/// What a broker has found in the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LossReport {
    /// The affected partition.
    pub partition: TopicPartition,
    /// The offsets that the broker found lost.
    pub offsets: LostOffsets,
    /// If set, no other offset is lost. Otherwise the report makes the leader check again.
    pub check: Option<CompleteCheck>,
}

impl LossReport {
    /// Returns the partition's record after this report, which applies at `index` while the leader has `leader_epoch`.
    pub fn apply_to(
        &self,
        known: Option<&TierLoss>,
        leader_epoch: LeaderEpoch,
        index: MetadataIndex,
    ) -> Option<TierLoss> {
        let loss = match (known, self.check) {
            (None, _) => TierLoss { reported_at: index, offsets: self.offsets.clone() },
            (Some(known), None) => {
                TierLoss { reported_at: index, offsets: known.offsets.union(&self.offsets) }
            }
            (Some(known), Some(check)) => {
                let is_current = check == CompleteCheck { leader_epoch, includes: Some(known.reported_at) };
                let offsets =
                    if is_current { self.offsets.clone() } else { known.offsets.union(&self.offsets) };
                TierLoss { reported_at: known.reported_at, offsets }
            }
        };
        (!loss.offsets.is_empty()).then_some(loss)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::partition;

    fn set(ranges: &[(i64, i64)]) -> OffsetSet {
        ranges.iter().map(|(start, end)| Offset(*start)..Offset(*end)).collect()
    }

    #[test]
    fn overlapping_ranges_are_joined_and_empty_ones_dropped() {
        let joined = set(&[(8, 9), (0, 3), (5, 5), (3, 4), (1, 2)]);
        assert_eq!(Vec::from_iter(joined.ranges()), [Offset(0)..Offset(4), Offset(8)..Offset(9)]);
        assert_eq!(joined.first_within(Offset(4)..Offset(8)), None);
        assert_eq!(joined.first_within(Offset(2)..Offset(9)), Some(Offset(2)));
        assert_eq!(joined.count(), 5);
    }

    #[test]
    fn large_set_is_bounded_and_keeps_every_offset() {
        let ranges: Vec<_> = (0..1000).map(|number| (number * number, number * number + 1)).collect();
        let bounded = set(&ranges);
        assert_eq!(bounded.ranges().count(), RANGES_MAX);
        assert!(ranges.iter().all(|(start, end)| bounded.covers(&(Offset(*start)..Offset(*end)))));
    }

    #[test]
    fn only_a_current_check_of_the_current_leader_removes_offsets() {
        let offsets = LostOffsets::unreadable(Offset(3)..Offset(5));
        let known = TierLoss { reported_at: MetadataIndex(7), offsets };
        let after_check = |epoch, includes: Option<u64>| {
            let check =
                CompleteCheck { leader_epoch: LeaderEpoch(epoch), includes: includes.map(MetadataIndex) };
            let report = LossReport {
                partition: partition(1, 0),
                offsets: LostOffsets::default(),
                check: Some(check),
            };
            report.apply_to(Some(&known), LeaderEpoch(2), MetadataIndex(9))
        };
        assert_eq!(after_check(2, Some(7)), None);
        for stale in [after_check(1, Some(7)), after_check(2, Some(6)), after_check(2, None)] {
            assert_eq!(stale.as_ref(), Some(&known));
        }
    }
}
