//! Tracks a consumer's position in a partition and the leader epochs of the records it returned. A commit includes the
//! epoch, so that the next reader can detect log truncation.

use crate::Isolation;

/// Maximum leader epochs remembered. A commit of an older offset has an unknown epoch.
const EPOCHS_MAX: usize = 16;

/// The next offset to read, and the leader epoch of the preceding record (-1 if unknown).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) offset: i64,
    pub(super) last_epoch: i32,
}

impl Position {
    /// The position of a partition that has no start offset yet. Such a partition is neither read nor committed.
    pub(super) const UNSET: Self = Self { offset: -1, last_epoch: -1 };
}

/// The end of a partition's log, as a broker last reported it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LogEnd {
    pub(super) high_watermark: i64,
    /// The first offset of the oldest open transaction, or the high watermark if there is none.
    pub(super) last_stable: i64,
}

impl LogEnd {
    pub(super) const UNKNOWN: Self = Self { high_watermark: -1, last_stable: -1 };

    /// Returns the offset up to which a consumer with this isolation level can read.
    pub(super) fn readable(self, isolation: Isolation) -> i64 {
        match isolation {
            Isolation::ReadCommitted => self.last_stable.min(self.high_watermark),
            Isolation::ReadUncommitted => self.high_watermark,
        }
    }
}

/// The leader epochs of the consumed records, each with its first consumed offset, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct EpochHistory {
    starts: Vec<(i64, i32)>,
    /// Records before the first entry were consumed too, but their epochs are unknown.
    is_partial: bool,
}

impl EpochHistory {
    /// Creates a history that knows only the epoch of the record before the position.
    pub(super) fn from_position(Position { offset, last_epoch }: Position) -> Self {
        let known = (last_epoch >= 0).then_some((offset.saturating_sub(1), last_epoch));
        Self { is_partial: known.is_some(), starts: known.into_iter().collect() }
    }

    /// Records a batch that continues the history or replaces its end.
    pub(super) fn record_batch(&mut self, base_offset: i64, leader_epoch: i32) {
        if self.starts.last().is_some_and(|(first, epoch)| *epoch == leader_epoch && *first <= base_offset) {
            return;
        }
        while self.starts.pop_if(|(first, _)| *first >= base_offset).is_some() {}
        self.starts.push((base_offset, leader_epoch));
        if self.starts.len() > EPOCHS_MAX {
            self.starts.remove(0);
            self.is_partial = true;
        }
    }

    /// Returns the epoch of the last record, or -1 if unknown.
    pub(super) fn last(&self) -> i32 {
        self.starts.last().map_or(-1, |(_, epoch)| *epoch)
    }

    /// Returns the part of the history before `offset`.
    pub(super) fn before(&self, offset: i64) -> Self {
        let starts = self.starts.iter().copied().take_while(|(first, _)| *first < offset).collect();
        Self { starts, is_partial: self.is_partial }
    }

    /// Returns the first consumed offset of any epoch after `epoch`, or `None` if there is none or it is unknown.
    pub(super) fn first_offset_after(&self, epoch: i32) -> Option<i64> {
        let known = self.starts.partition_point(|(_, read)| *read <= epoch);
        if known == 0 && self.is_partial {
            return None;
        }
        self.starts.get(known).map(|(first, _)| *first)
    }
}

/// The application's position in a partition, with the leader epoch history.
#[derive(Clone, Debug, Default)]
pub(super) struct Progress {
    /// The offset of the next record to return.
    pub(super) offset: i64,
    /// Counts the records that were returned one at a time. A seek does not reset it.
    pub(super) returned: u64,
    epochs: EpochHistory,
}

impl Progress {
    pub(super) fn starting_at(position: Position) -> Self {
        Self { offset: position.offset, returned: 0, epochs: EpochHistory::from_position(position) }
    }

    /// Moves to `position` and forgets the epoch history.
    pub(super) fn restart_at(&mut self, position: Position) {
        *self = Self { returned: self.returned, ..Self::starting_at(position) };
    }

    /// Returns the current position, if there is one.
    pub(super) fn position(&self) -> Option<Position> {
        (self.offset != Position::UNSET.offset).then(|| self.at(self.offset))
    }

    /// Records a batch that is about to be returned.
    pub(super) fn record_batch(&mut self, base_offset: i64, leader_epoch: i32) {
        self.epochs.record_batch(base_offset, leader_epoch);
    }

    /// Returns the position to commit for `offset`, including the leader epoch if known.
    pub(super) fn at(&self, offset: i64) -> Position {
        let starts = &self.epochs.starts;
        let before = starts.partition_point(|(first, _)| *first < offset);
        let epoch = before.checked_sub(1).and_then(|index| starts.get(index));
        let last_epoch = epoch.filter(|_| offset <= self.offset).map_or(-1, |(_, epoch)| *epoch);
        Position { offset, last_epoch }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epochs(progress: &Progress, offsets: &[i64]) -> Vec<i32> {
        offsets.iter().map(|offset| progress.at(*offset).last_epoch).collect()
    }

    #[test]
    fn commit_position_has_epoch_of_preceding_record() {
        let mut progress = Progress::starting_at(Position { offset: 10, last_epoch: 2 });
        assert_eq!(epochs(&progress, &[9, 10, 11]), [-1, 2, -1], "only the start position has a known epoch");
        for (base_offset, epoch) in [(10, 2), (20, 2), (30, 5), (40, 5)] {
            progress.record_batch(base_offset, epoch);
        }
        progress.offset = 50;
        assert_eq!(epochs(&progress, &[10, 30, 31, 50, 51]), [2, 2, 5, 5, -1]);
    }

    #[test]
    fn reread_batch_replaces_end_of_epoch_history() {
        let mut progress = Progress::starting_at(Position { offset: 0, last_epoch: -1 });
        (0..40).for_each(|number| progress.record_batch(i64::from(number) * 10, number));
        progress.offset = 400;
        assert_eq!(epochs(&progress, &[10, 400]), [-1, 39], "the oldest is forgotten");
        progress.record_batch(350, 50);
        assert_eq!(epochs(&progress, &[350, 400]), [34, 50]);
    }

    #[test]
    fn first_offset_of_later_epoch_is_known_only_within_history() {
        let mut complete = EpochHistory::default();
        let mut resumed = EpochHistory::from_position(Position { offset: 30, last_epoch: 4 });
        for epochs in [&mut complete, &mut resumed] {
            for (base_offset, epoch) in [(30, 4), (40, 4), (50, 6)] {
                epochs.record_batch(base_offset, epoch);
            }
            assert_eq!(
                (epochs.last(), epochs.first_offset_after(4), epochs.first_offset_after(6)),
                (6, Some(50), None)
            );
        }
        assert_eq!((complete.first_offset_after(3), resumed.first_offset_after(3)), (Some(30), None));
        assert_eq!(
            (complete.before(50).last(), complete.before(51).last(), complete.before(30).last()),
            (4, 6, -1)
        );
    }
}
