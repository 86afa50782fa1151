//! The value of the table property `cairn.positions`, and how it changes with rows and losses. Does no I/O.
//!
//! Every committed record below a partition's offset is exactly one row of the table, or lies in a loss.

use aws_lc_rs::digest::{Context, SHA256};
use cairn_client::{ConsumedRecord, Lineage, epochs};
use cairn_pool::{LossCause, TableCounters, TableLoss, TableStart};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Readers ignore unknown fields, so a field that a worker must not ignore needs a new number.
const FORMAT: u32 = 1;
const LOSSES_MAX: usize = 20;
const STARTS_MAX: usize = 16;

/// How far a table has read its topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Positions {
    format: u32,
    /// A restored cluster has another id, keeps the topic's id, and reuses the offsets that the restore lost.
    pub(super) cluster_id: Option<String>,
    pub(super) topic_id: String,
    partitions: Vec<Position>,
    pub(super) counters: TableCounters,
    /// The latest losses, oldest first.
    pub(super) losses: Vec<TableLoss>,
    /// The latest [requests](TableStart::requested_ms) that a worker has seen. If one applied twice, the workers of two clusters
    /// would keep taking the table from each other.
    starts: Vec<i64>,
    /// The time of the last commit that delays the next one.
    pub(super) paced_ms: i64,
}

/// How far a table has read one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    /// The next offset to read.
    pub(super) offset: i64,
    /// The [history](epochs) of leader epochs. Its last entries may start after `offset`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) epochs: Vec<(i64, i32)>,
    /// The last record that became a row, unless a loss has followed it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) last: Option<Fingerprint>,
    /// The first row of each of the `epochs` that has one, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    first_rows: Vec<Fingerprint>,
    /// Before this offset, an epoch can have rows although `first_rows` has none of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    first_rows_from: Option<i64>,
    /// The first offset that the table has passed without a row, while there is no `last`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    passed_from: Option<i64>,
}

impl Position {
    /// Returns the offsets before the position at which the table has found only markers, aborted records and gaps.
    pub(super) fn without_rows(&self) -> Range<i64> {
        let start = self.last.map(|last| last.offset.saturating_add(1)).or(self.passed_from);
        start.unwrap_or(self.offset)..self.offset
    }

    /// Returns the newest row before `offset` that is the first of its epoch, and the start of that epoch.
    pub(super) fn first_row_before(&self, offset: i64) -> Option<(Fingerprint, i64)> {
        let row = self.first_rows.iter().rfind(|row| row.offset < offset)?;
        let (start, _) = self.epochs.iter().rfind(|(start, _)| *start <= row.offset)?;
        Some((*row, *start))
    }

    /// Returns the offsets directly before `end` whose epochs have no row before `end`.
    pub(super) fn before_first_row(&self, end: i64) -> Range<i64> {
        let row = self.first_row_before(end).map(|(row, _)| row.offset);
        let start = self.epochs.iter().map(|(start, _)| *start).find(|start| row < Some(*start));
        start.unwrap_or(end).max(self.first_rows_from.unwrap_or(0))..end
    }
}

/// Distinguishes a record from another one at the same offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fingerprint {
    pub(super) offset: i64,
    /// The first bytes of the SHA-256 of the timestamp, the key and the value.
    digest: u64,
}

impl Fingerprint {
    pub(super) fn of(record: &ConsumedRecord) -> Self {
        let mut context = Context::new(&SHA256);
        context.update(&record.timestamp_ms.to_be_bytes());
        for part in [&record.key, &record.value] {
            let bytes = part.as_deref().unwrap_or_default();
            context.update(&(bytes.len() as u64).to_be_bytes());
            context.update(bytes);
        }
        let digest = context.finish().as_ref().first_chunk().copied().map_or(0, u64::from_be_bytes);
        Self { offset: record.offset, digest }
    }
}

/// The revision that finds a loss, and the time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Finder {
    pub(super) incarnation: i64,
    pub(super) revision: u64,
    pub(super) now_ms: i64,
}

#[derive(Deserialize)]
struct Header {
    format: u32,
}

impl Positions {
    /// Returns the positions of a new table. [`enter`](Self::enter) must follow.
    pub(super) fn empty() -> Self {
        Self { format: FORMAT, ..Self::default() }
    }

    pub(super) fn decode(text: &str) -> Result<Self, String> {
        let invalid = |error: serde_json::Error| {
            let reason: String = error.to_string().chars().take(200).collect();
            format!("the table's property cairn.positions is invalid, so restore its last value: {reason}")
        };
        match serde_json::from_str::<Header>(text).map_err(invalid)?.format {
            FORMAT => {
                let mut positions: Self = serde_json::from_str(text).map_err(invalid)?;
                // The worker that has stored the positions may not know `first_rows`.
                for position in
                    positions.partitions.iter_mut().filter(|position| position.first_rows.is_empty())
                {
                    let after_last = position.last.map(|last| last.offset.saturating_add(1));
                    position.first_rows_from = position.first_rows_from.max(after_last);
                }
                Ok(positions)
            }
            format => Err(format!(
                "the table's positions have format {format}, which needs a newer version of cairn"
            )),
        }
    }

    pub(super) fn encode(&self) -> String {
        // Serializing cannot fail: the type has no map.
        serde_json::to_string(self).unwrap_or_default()
    }

    pub(super) fn offsets(&self) -> Vec<i64> {
        self.partitions.iter().map(|position| position.offset).collect()
    }

    /// A partition that was added to the topic starts at offset 0.
    pub(super) fn get(&self, partition: u32) -> Position {
        self.partitions.get(partition as usize).cloned().unwrap_or_default()
    }

    fn change(&mut self, partition: u32, change: impl FnOnce(&mut Position)) {
        let index = partition as usize;
        self.partitions.resize(self.partitions.len().max(index + 1), Position::default());
        if let Some(position) = self.partitions.get_mut(index) {
            change(position);
        }
    }

    /// Records the leader epochs of the run that the table reads next.
    pub(super) fn add_epochs(&mut self, partition: u32, run: &[(i64, i32)]) {
        self.change(partition, |position| epochs::extend(&mut position.epochs, position.offset, run));
    }

    /// Records that every record before `offset` is a row.
    pub(super) fn advance(&mut self, partition: u32, offset: i64) {
        self.change(partition, |position| {
            if position.last.is_none() {
                position.passed_from.get_or_insert(position.offset);
            }
            position.offset = offset.max(position.offset);
        });
    }

    /// Records a new row if it is the first of its leader epoch.
    pub(super) fn add_if_first_row(&mut self, partition: u32, record: &ConsumedRecord) {
        let Some(Position { epochs, first_rows, .. }) = self.partitions.get_mut(partition as usize) else {
            return;
        };
        let Some((start, _)) = epochs.iter().rfind(|(start, _)| *start <= record.offset) else { return };
        if first_rows.last().is_none_or(|row| row.offset < *start) {
            first_rows.retain(|row| epochs.first().is_some_and(|(oldest, _)| *oldest <= row.offset));
            first_rows.push(Fingerprint::of(record));
        }
    }

    /// Records the partition's newest row.
    pub(super) fn set_last(&mut self, partition: u32, record: &ConsumedRecord) {
        self.change(partition, |position| {
            position.last = Some(Fingerprint::of(record));
            position.passed_from = None;
        });
    }

    /// Forgets the rows before `known` offsets. A clone that has rewound the table and added such a row has displaced no record,
    /// so the row must not count as a sign of a [rollback](super::rollback).
    pub(super) fn forget_rows_before(&mut self, known: &[i64]) {
        for (position, offset) in self.partitions.iter_mut().zip(known) {
            position.last = position.last.filter(|last| last.offset >= *offset);
            position.first_rows.retain(|row| row.offset >= *offset);
            position.first_rows_from = position.first_rows_from.max(Some(position.offset.min(*offset)));
        }
    }

    /// Moves back over offsets that have no rows, which is no loss. Does nothing if the table has not read that far.
    pub(super) fn return_to(&mut self, partition: u32, offset: i64) {
        self.change(partition, |position| {
            position.offset = offset.min(position.offset);
            position.epochs.retain(|(start, _)| *start < position.offset);
        });
    }

    /// Moves forward over records that cannot be read.
    pub(super) fn skip_to(&mut self, partition: u32, offset: i64, cause: LossCause, finder: Finder) {
        let from = self.get(partition).offset;
        // The epoch of the record before the new position is unknown.
        self.change(partition, |position| *position = Position { offset, ..Position::default() });
        self.add_loss(partition, cause, from, Some(offset), finder);
    }

    /// Moves back to `offset`, from which the topic has other records than the table. Does nothing if the table has not read that far.
    pub(super) fn rewind_to(&mut self, partition: u32, offset: i64, finder: Finder) {
        let to = self.get(partition).offset;
        if offset < to {
            self.change(partition, |position| {
                position.offset = offset;
                position.last = None;
                position.first_rows.retain(|row| row.offset < offset);
                position.first_rows_from = position.first_rows_from.min(Some(offset));
                position.passed_from = None;
                position.epochs.retain(|(start, _)| *start < offset);
            });
            self.add_loss(partition, LossCause::SourceTruncated, offset, Some(to), finder);
        }
    }

    fn add_loss(&mut self, partition: u32, cause: LossCause, from: i64, to: Option<i64>, finder: Finder) {
        let Finder { incarnation, revision, now_ms } = finder;
        let mut loss = TableLoss { partition, cause, from, to, incarnation, revision, timestamp_ms: now_ms };
        // The worker skips a malformed batch one offset at a time.
        let is_continued = |last: &mut TableLoss| {
            cause == LossCause::Corrupt
                && last.cause == cause
                && last.partition == partition
                && last.to == Some(from)
        };
        match self.losses.pop_if(is_continued) {
            Some(last) => loss.from = last.from,
            None => self.counters.losses = self.counters.losses.saturating_add(1),
        }
        self.losses.push(loss);
        self.losses.drain(..self.losses.len().saturating_sub(LOSSES_MAX));
    }

    /// Moves to the log start of each partition of another topic, or of the table's first one.
    pub(super) fn enter(&mut self, log_starts: &[i64], finder: Finder) {
        for (partition, offset) in (0_u32..).zip(self.offsets()) {
            self.add_loss(partition, LossCause::SourceRecreated, offset, None, finder);
        }
        let position = |offset: &i64| Position { offset: *offset, ..Position::default() };
        self.partitions = log_starts.iter().map(position).collect();
    }

    /// Moves one partition to a link's copy of the topic, which has its own leader epochs. The copy has the same records before
    /// `shared_end`, and up to the last row if it `has_last_row`.
    pub(super) fn follow_link(
        &mut self,
        partition: u32,
        shared_end: i64,
        has_last_row: bool,
        finder: Finder,
    ) {
        match self.get(partition).last.filter(|_| has_last_row) {
            Some(last) => self.return_to(partition, shared_end.max(last.offset.saturating_add(1))),
            None => self.rewind_to(partition, shared_end, finder),
        }
        self.change(partition, |position| position.epochs.clear());
    }

    /// Moves to a cluster that was restored from `ancestor`.
    pub(super) fn follow_restore(&mut self, lineage: &Lineage, ancestor: &str, finder: Finder) {
        for partition in (0_u32..).take(self.partitions.len()) {
            self.rewind_to(partition, lineage.shared_end(ancestor, partition), finder);
        }
        if !lineage.keeps_epochs {
            self.forget_epochs();
        }
    }

    /// Returns to the positions of an `earlier` commit. The totals never fall, and a request to start stays used.
    pub(super) fn roll_back(self, earlier: Self) -> Self {
        Self { counters: self.counters, losses: self.losses, starts: self.starts, ..earlier }
    }

    fn forget_epochs(&mut self) {
        self.partitions.iter_mut().for_each(|position| position.epochs.clear());
    }

    /// Records a request to start, and returns whether it applies: it is new, and the table has not moved since the user made it.
    pub(super) fn use_start(&mut self, start: &TableStart) -> bool {
        if self.starts.contains(&start.requested_ms) {
            return false;
        }
        let is_current = match &start.replaces {
            Some(source) => source.cluster_id == self.cluster_id && source.topic_id == self.topic_id,
            // The user saw no status, so only the clocks can order the requests.
            None => self.starts.iter().all(|used_ms| *used_ms < start.requested_ms),
        };
        self.starts.push(start.requested_ms);
        self.starts.drain(..self.starts.len().saturating_sub(STARTS_MAX));
        is_current
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_pool::{StartFrom, TableSource};

    /// Has read offsets 0 to 79 of partition 0 in epochs 4 and 6, and offsets 5 to 19 of partition 1.
    fn positions() -> Positions {
        let mut positions = Positions::empty();
        positions.enter(&[0, 5], Finder::default());
        positions.add_epochs(0, &[(0, 4), (50, 6)]);
        positions.change(0, |position| position.offset = 80);
        positions.add_epochs(1, &[(5, 2)]);
        positions.change(1, |position| position.offset = 20);
        positions
    }

    fn losses(positions: &Positions) -> Vec<(u32, LossCause, i64, Option<i64>)> {
        positions.losses.iter().map(|loss| (loss.partition, loss.cause, loss.from, loss.to)).collect()
    }

    /// Every later release must read this text.
    #[test]
    fn format_1_stays_readable() {
        let stored = r#"{"format":1,"cluster_id":null,"topic_id":"",
            "partitions":[{"offset":80,"epochs":[[0,4],[50,6]]},{"offset":20,"epochs":[[5,2]]}],
            "counters":{"rows":0,"errors":0,"files":0,"losses":0},"losses":[],"starts":[],"paced_ms":0}"#;
        assert_eq!(Positions::decode(stored), Ok(positions()));
        assert_eq!(Positions::decode(&positions().encode()), Ok(positions()));
        assert!(Positions::decode(r#"{"format":2}"#).unwrap_err().contains("newer version"));
        assert!(Positions::decode(r#"{"format":1}"#).unwrap_err().contains("invalid"));
    }

    #[test]
    fn epoch_whose_first_row_is_unknown_does_not_count_as_one_without_rows() {
        let row = |offset| Fingerprint { offset, digest: 0 };
        let mut positions = positions();
        positions.change(0, |position| position.last = Some(row(79)));
        assert!(Positions::decode(&positions.encode()).unwrap().get(0).before_first_row(60).is_empty());

        positions.change(0, |position| position.first_rows = vec![row(0), row(70)]);
        assert_eq!(positions.get(0).before_first_row(60), 50..60);
        positions.forget_rows_before(&[55]);
        assert_eq!(positions.get(0).before_first_row(60), 55..60);
    }

    #[test]
    fn restore_rewinds_only_the_partitions_that_lost_records() {
        let mut lineage = Lineage::default();
        lineage.source = "old".into();
        lineage.restored_ends = [(0, 40), (1, 25)].into();
        lineage.keeps_epochs = true;
        let mut positions = positions();
        positions.follow_restore(&lineage, "old", Finder::default());
        assert_eq!(positions.offsets(), [40, 20]);
        assert_eq!(positions.get(0).epochs, [(0, 4)]);
        assert_eq!(losses(&positions), [(0, LossCause::SourceTruncated, 40, Some(80))]);
    }

    #[test]
    fn promoted_copy_keeps_the_offsets_that_it_shares_and_no_epochs() {
        let mut positions = positions();
        positions.follow_link(0, 90, false, Finder::default());
        positions.follow_link(1, 12, false, Finder::default());
        assert_eq!([0, 1, 2].map(|partition| positions.get(partition).offset), [80, 12, 0]);
        assert!(positions.get(0).epochs.is_empty());
        assert_eq!(losses(&positions), [(1, LossCause::SourceTruncated, 12, Some(20))]);
    }

    #[test]
    fn copy_that_has_the_last_row_continues_after_it_without_a_loss() {
        let mut positions = positions();
        positions.change(0, |position| position.last = Some(Fingerprint { offset: 77, digest: 1 }));
        positions.follow_link(0, 60, true, Finder::default());
        assert_eq!(positions.offsets(), [78, 20]);
        assert_eq!(losses(&positions), []);
    }

    #[test]
    fn offsets_without_rows_start_at_the_latest_loss() {
        let mut positions = positions();
        positions.advance(0, 82);
        positions.advance(0, 85);
        assert_eq!(Positions::decode(&positions.encode()).unwrap().get(0).without_rows(), 80..85);
        positions.rewind_to(0, 60, Finder::default());
        assert!(positions.get(0).without_rows().is_empty());
        positions.advance(0, 62);
        assert_eq!(positions.get(0).without_rows(), 60..62);
    }

    #[test]
    fn adjacent_corrupt_offsets_are_one_loss() {
        let mut positions = positions();
        for offset in [81, 82, 83] {
            positions.skip_to(0, offset, LossCause::Corrupt, Finder::default());
        }
        positions.skip_to(0, 100, LossCause::Deleted, Finder::default());
        let expected = [(0, LossCause::Corrupt, 80, Some(83)), (0, LossCause::Deleted, 83, Some(100))];
        assert_eq!(losses(&positions), expected);
        assert_eq!(positions.counters.losses, 2);
    }

    fn request(requested_ms: i64, replaces: Option<TableSource>) -> TableStart {
        TableStart { from: StartFrom::Beginning, topic_id: "new".into(), requested_ms, replaces }
    }

    #[test]
    fn request_to_start_applies_only_to_the_source_that_the_user_saw() {
        let applies = |cluster_id: &str, topic_id: &str| {
            let seen = TableSource { cluster_id: Some("a".into()), topic_id: "old".into() };
            let mut positions = positions();
            positions.cluster_id = Some(cluster_id.to_owned());
            positions.topic_id = topic_id.to_owned();
            positions.starts = vec![50];
            positions.use_start(&request(9, Some(seen)))
        };
        assert!(applies("a", "old"));
        assert!(!applies("a", "other"));
        assert!(!applies("b", "old"));
    }

    #[test]
    fn request_without_a_source_does_not_apply_after_a_later_one() {
        let mut positions = positions();
        assert_eq!(
            [9, 8, 10].map(|time_ms| positions.use_start(&request(time_ms, None))),
            [true, false, true]
        );
    }

    #[test]
    fn request_to_start_applies_once() {
        let start = request(9, None);
        let mut positions = positions();
        assert!(positions.use_start(&start));
        positions.enter(&[3], Finder::default());
        assert_eq!(positions.offsets(), [3]);
        assert_eq!(positions.counters.losses, 2);
        assert!(!Positions::decode(&positions.encode()).unwrap().use_start(&start));
    }
}
