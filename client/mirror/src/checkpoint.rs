//! How far one partition has been copied, and how that changes with copied and lost records. Does no I/O.

use crate::{
    entry::is_default,
    offset_map::{OffsetMap, Span},
};
use cairn_client::epochs;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The progress of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    /// The next source offset to copy.
    pub(crate) position: i64,
    /// The source's leader epochs, each with its first offset that was read. The last ones may start after `position`.
    epochs: Vec<(i64, i32)>,
    /// The target offset after the last copied record, or 0 if there is none.
    pub(crate) target_end: i64,
    /// No record of another producer precedes this target offset. `None` if the mirror has seen no such record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) shared_from: Option<i64>,
    /// Each tombstone that the target needs and that was readable at this time has been copied, or reported as a loss. Counts
    /// milliseconds since the Unix epoch, and is 0 if unknown.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) caught_up_ms: u64,
    /// The source's last stable offset at the last refresh, if it is after the position. `cairn mirror status` shows the lag.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) source_end: i64,
    /// How many loss events the state partition had when the mirror last compared this checkpoint with the target.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) checked_loss_events: usize,
    /// Is stored separately and less often, because of its size.
    #[serde(skip)]
    pub(crate) map: OffsetMap,
    #[serde(skip)]
    pub(crate) stored_map: StoredMap,
}

/// How the stored offset map compares to the one in memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StoredMap {
    #[default]
    Current,
    /// It lacks recent spans, which is safe.
    Incomplete,
    /// It must be replaced in the same transaction as the position.
    Invalid,
}

impl Checkpoint {
    /// Returns a checkpoint for a target partition that has been created again.
    pub(crate) fn restarted() -> Self {
        Self { stored_map: StoredMap::Invalid, ..Self::default() }
    }

    /// Returns the leader epoch of the record before the position.
    pub(crate) fn last_epoch(&self) -> Option<i32> {
        epochs::last_before(&self.epochs, self.position)
    }

    /// Records the leader epochs of the run that contains or follows the position.
    pub(crate) fn add_epochs(&mut self, run: &[(i64, i32)]) {
        epochs::extend(&mut self.epochs, self.position, run);
    }

    /// Returns the first offset that the source no longer has as it was read, given that the source's latest epoch up to
    /// [`last_epoch`](Self::last_epoch) is `epoch` and ends at `end`. Returns `None` if the remembered epochs do not
    /// reach back that far.
    pub(crate) fn divergence(&self, epoch: i32, end: i64) -> Option<i64> {
        if epochs::has_forgotten(&self.epochs, epoch) {
            return None;
        }
        Some(epochs::divergence(&self.epochs, epoch, end).min(self.position))
    }

    /// Returns whether the next run may lack a tombstone for a copied record. The caller must then report a loss, which also
    /// covers the following runs. The source keeps a tombstone for at least `retention_ms`.
    pub(crate) fn check_tombstones(&mut self, is_compacted: bool, retention_ms: u64, now_ms: u64) -> bool {
        let has_copies = self.target_end > 0;
        let may_lack = has_copies && is_compacted && now_ms.saturating_sub(self.caught_up_ms) > retention_ms;
        if may_lack || !has_copies {
            self.caught_up_ms = now_ms;
        }
        may_lack
    }

    /// Moves the position forward over records that cannot be read.
    pub(crate) fn skip_to(&mut self, position: i64) {
        // The epoch of the record before the new position is unknown.
        self.epochs.clear();
        self.position = position;
    }

    /// Moves the position back, because the source has other records from there on.
    pub(crate) fn rewind_to(&mut self, position: i64) {
        self.epochs.retain(|(start, _)| *start < position);
        self.position = position;
        self.map.truncate(position);
        self.stored_map = StoredMap::Invalid;
    }

    /// Forgets the leader epochs, because the source has other ones for the same records.
    pub(crate) fn forget_epochs(&mut self) {
        self.epochs.clear();
    }

    /// Moves the position back to the last copy that is known to be below the target offset `end`, if there were later ones.
    pub(crate) fn limit_to_target(&mut self, end: i64) {
        // A restore can split a transaction, and so bring a later map than position.
        self.map.truncate(self.position);
        if self.target_end > end {
            let (position, target_end) = self.map.last_copy_below(end).unwrap_or_default();
            self.rewind_to(position);
            self.target_end = target_end;
            self.shared_from = self.shared_from.map(|from| from.min(target_end));
        }
    }

    /// Moves the position forward, after the record at `source`, whose copy was found at `target`.
    pub(crate) fn resume_after(&mut self, source: i64, target: i64) {
        self.skip_to(source + 1);
        if self.map.last().is_none() {
            // Without this span, a group that is further behind would be translated to `target`.
            self.add_copy(0..0, 0);
        }
        self.add_copy(source..source + 1, target);
        self.stored_map = StoredMap::Invalid;
    }

    /// Returns the target offsets that may hold another producer's records, if a transaction's first record has offset
    /// `first`. The previous transaction's marker accounts for one offset.
    pub(crate) fn unexplained_before(&self, first: i64) -> Option<Range<i64>> {
        let expected = if self.target_end == 0 { 0 } else { self.target_end + 1 };
        (self.shared_from.is_none() && first > expected).then_some(self.target_end..first)
    }

    /// Records that another producer's records may follow the last copied one.
    pub(crate) fn mark_shared(&mut self) {
        self.shared_from.get_or_insert(self.target_end);
    }

    /// Records a copy of consecutive source records, which got consecutive target offsets from `first` on.
    pub(crate) fn add_copy(&mut self, source: Range<i64>, first: i64) {
        let needed = if self.map.last().is_none() { StoredMap::Invalid } else { StoredMap::Incomplete };
        self.stored_map = self.stored_map.max(needed);
        let count = source.end - source.start;
        self.map.push(Span { source: source.start, target: first, count });
        self.target_end = first + count;
    }

    /// Translates a group's committed offset, so that the group skips no record of the target partition.
    pub(crate) fn translate(&self, offset: i64, leader_epoch: Option<i32>) -> Option<i64> {
        // A group that committed before a truncation has not read the records of later epochs, whatever their offsets.
        let later =
            leader_epoch.and_then(|committed| self.epochs.iter().find(|(_, epoch)| *epoch > committed));
        let translated = self.map.translate(later.map_or(offset, |(start, _)| offset.min(*start)))?;
        Some(self.shared_from.map_or(translated, |shared_from| translated.min(shared_from)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Has read offsets 30 to 79, in epochs 4, 6 and 7.
    fn checkpoint() -> Checkpoint {
        let mut checkpoint = Checkpoint::default();
        checkpoint.add_epochs(&[(30, 4), (50, 6), (60, 7), (90, 8)]);
        checkpoint.add_copy(30..80, 0);
        checkpoint.position = 80;
        checkpoint
    }

    #[test]
    fn divergence_is_the_first_copied_offset_that_the_source_lacks() {
        let checkpoint = checkpoint();
        assert_eq!(checkpoint.last_epoch(), Some(7), "epoch 8 starts after the position");
        let cases = [(7, 90), (7, 70), (6, 55), (4, 75), (3, 90)];
        assert_eq!(
            cases.map(|(epoch, end)| checkpoint.divergence(epoch, end).unwrap()),
            [80, 70, 55, 50, 30]
        );
    }

    #[test]
    fn compaction_is_reported_only_after_the_retention_of_tombstones() {
        let mut checkpoint = Checkpoint::default();
        assert!(!checkpoint.check_tombstones(true, 100, 1000), "the target has no key yet");
        checkpoint.add_copy(0..1, 0);
        let runs = [(true, 1100), (false, 5000), (true, 5000), (true, 5001)];
        let reported =
            runs.map(|(is_compacted, now_ms)| checkpoint.check_tombstones(is_compacted, 100, now_ms));
        assert_eq!(reported, [false, false, true, false]);
    }

    #[test]
    fn divergence_before_the_remembered_epochs_is_unknown() {
        let mut checkpoint = Checkpoint::default();
        checkpoint.add_epochs(&(0..40).map(|epoch| (i64::from(epoch) * 10, epoch)).collect::<Vec<_>>());
        checkpoint.position = 400;
        assert_eq!([checkpoint.divergence(3, 999), checkpoint.divergence(30, 999)], [None, Some(310)]);
    }

    #[test]
    fn offset_committed_before_a_truncation_does_not_skip_the_new_records() {
        let mut checkpoint = checkpoint();
        checkpoint.rewind_to(70);
        checkpoint.add_epochs(&[(70, 9)]);
        checkpoint.add_copy(70..100, 51);
        assert_eq!(
            [checkpoint.translate(80, Some(7)), checkpoint.translate(80, Some(9))],
            [Some(51), Some(61)]
        );
    }

    #[test]
    fn restored_target_moves_the_position_to_its_last_known_copy() {
        let limited = |end| {
            let mut checkpoint = checkpoint();
            checkpoint.add_copy(80..90, 51);
            checkpoint.position = 90;
            checkpoint.limit_to_target(end);
            (checkpoint.position, checkpoint.target_end)
        };
        assert_eq!(
            [0, 20, 51, 55, 61, 99].map(limited),
            [(0, 0), (50, 20), (80, 50), (84, 55), (90, 61), (90, 61)]
        );
    }

    #[test]
    fn position_found_without_a_map_makes_no_group_skip_records() {
        let mut checkpoint = Checkpoint::restarted();
        checkpoint.resume_after(59, 62);
        assert_eq!((checkpoint.position, checkpoint.target_end), (60, 63));
        assert_eq!(
            [10, 59, 60].map(|offset| checkpoint.translate(offset, None)),
            [Some(0), Some(62), Some(63)]
        );
    }

    #[test]
    fn translation_stops_before_the_records_of_another_producer() {
        let mut checkpoint = checkpoint();
        assert_eq!(
            [checkpoint.unexplained_before(51), checkpoint.unexplained_before(52)],
            [None, Some(50..52)]
        );
        checkpoint.add_copy(80..81, 51);
        checkpoint.mark_shared();
        checkpoint.add_copy(81..90, 57);
        assert_eq!([checkpoint.translate(40, None), checkpoint.translate(90, None)], [Some(10), Some(52)]);
    }
}
