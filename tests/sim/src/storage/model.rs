//! The model of the logs: the history of each log's states, and the oldest state (the floor) that may survive power
//! loss. A state becomes the floor when the store reports it durable.

use anyhow::{Result, ensure};
use bytes::Bytes;
use cairn_base::ids::{LogId, Offset};
use cairn_record::{Batch, Record};
use cairn_storage::{StoreFailure, StoreListener};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

/// A batch of a log.
#[derive(Debug, PartialEq, Eq)]
pub struct ModelBatch {
    /// The batch as stored in the log.
    pub bytes: Bytes,
    /// The batch as the producer sent it.
    pub sent: Batch,
    /// The base offset.
    pub base: i64,
    /// The exclusive end offset.
    pub end: i64,
    /// The leader's epoch.
    pub epoch: i32,
    /// The append time stamped into it.
    pub append_time_ms: Option<i64>,
    /// The records, decoded on first use.
    pub(super) records: OnceLock<Vec<Record>>,
}

/// A log in one state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogModel {
    /// The first offset that can be read.
    pub start: i64,
    /// While retention runs, how far it may have moved the start.
    pub start_max: i64,
    /// The exclusive end.
    pub end: i64,
    /// The batches that end after the start offset.
    pub batches: Vec<Arc<ModelBatch>>,
    /// Leader epochs and their start offsets.
    pub epochs: Vec<(i32, i64)>,
    /// The committed offset given to the store, which may compact below it. The model keeps batches as they were
    /// appended; `check_batches` checks the store's compacted version against them.
    pub committed: i64,
    /// Whether compaction was ever enabled. If so, the workload never truncates committed records.
    pub may_be_compacted: bool,
}

impl LogModel {
    /// An empty log.
    pub fn empty(start: i64) -> Self {
        Self { start, start_max: start, end: start, ..Self::default() }
    }

    /// Starts a leader epoch, higher than all earlier ones, at offset `start`.
    pub fn begin_epoch(&mut self, epoch: i32, start: i64) {
        if self.epochs.last().is_some_and(|(last, _)| *last == epoch) {
            return;
        }
        self.epochs.retain(|(older, begin)| *older < epoch && *begin < start);
        self.epochs.push((epoch, start));
    }

    /// Appends a batch.
    pub fn append(&mut self, batch: ModelBatch) {
        self.begin_epoch(batch.epoch, batch.base);
        self.end = batch.end;
        self.batches.push(Arc::new(batch));
    }

    /// Returns the actual end after truncating to `end`: the base offset of the batch that contains it, but at least
    /// the start offset.
    pub fn truncation_end(&self, end: i64) -> i64 {
        let straddling = self.batches.iter().find(|batch| batch.base < end && end < batch.end);
        straddling.map_or(end, |batch| batch.base.max(self.start)).min(self.end)
    }

    /// Removes the batches at and after `end`.
    pub fn truncate(&mut self, end: i64) {
        let end = self.truncation_end(end);
        self.batches.retain(|batch| batch.end <= end);
        self.end = end;
        self.committed = self.committed.min(end);
        self.epochs.retain(|(_, begin)| *begin < end);
    }

    /// Moves the start offset forward and removes the batches before it.
    pub fn advance_start(&mut self, start: i64) {
        if start <= self.start {
            return;
        }
        self.start = start;
        self.start_max = start;
        self.batches.retain(|batch| batch.end > start);
        let kept = self.epochs.iter().rposition(|(_, begin)| *begin <= start).unwrap_or(0);
        self.epochs.drain(..kept);
        if let Some((_, begin)) = self.epochs.first_mut() {
            *begin = start.max(*begin);
        }
    }

    /// Returns the epochs that have records. An epoch that has started but has no records may be lost.
    pub fn written_epochs(&self) -> &[(i32, i64)] {
        match self.epochs.split_last() {
            Some(((_, begin), rest)) if *begin >= self.end => rest,
            _ => &self.epochs,
        }
    }

    /// Returns the last five batches of a producer's current epoch that are still in the log, oldest first.
    pub fn retriable_batches(&self, producer_id: i64) -> Vec<Arc<ModelBatch>> {
        let is_from_producer = |batch: &&Arc<ModelBatch>| batch.sent.header().producer_id == producer_id;
        let of_producer: Vec<_> = self.batches.iter().filter(is_from_producer).cloned().collect();
        let Some(epoch) = of_producer.last().map(|batch| batch.sent.header().producer_epoch) else {
            return of_producer;
        };
        let same = of_producer.into_iter().filter(|batch| batch.sent.header().producer_epoch == epoch);
        let same: Vec<_> = same.collect();
        same.iter().skip(same.len().saturating_sub(5)).cloned().collect()
    }
}

/// The kind of change that produced a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ChangeKind {
    Append,
    Truncation,
    Other,
}

/// One state of a log. `None` means that the log does not exist.
#[derive(Clone, Debug)]
struct Version {
    kind: ChangeKind,
    state: Option<LogModel>,
}

/// All states of a log, and the index of the oldest that may survive power loss.
#[derive(Clone, Debug)]
pub(super) struct History {
    versions: Vec<Version>,
    floor: usize,
}

impl History {
    fn new(state: Option<LogModel>) -> Self {
        Self { versions: vec![Version { kind: ChangeKind::Other, state }], floor: 0 }
    }

    pub(super) fn latest(&self) -> Option<&LogModel> {
        self.versions.last().and_then(|version| version.state.as_ref())
    }

    /// Returns the states that may survive power loss, newest first.
    pub(super) fn allowed(&self) -> impl Iterator<Item = Option<&LogModel>> {
        self.versions.iter().skip(self.floor).rev().map(|version| version.state.as_ref())
    }

    fn mark_durable(&mut self, end: i64) {
        for (index, version) in self.versions.iter().enumerate().skip(self.floor).rev() {
            match (version.kind, &version.state) {
                (ChangeKind::Truncation, _) | (_, None) => return,
                (ChangeKind::Append, Some(state)) if state.end <= end => {
                    self.floor = index;
                    return;
                }
                _ => {}
            }
        }
    }
}

/// All logs.
#[derive(Clone, Debug, Default)]
pub struct Model {
    logs: BTreeMap<u64, History>,
    /// Describes an invalid report from the store, if there was one.
    violation: Option<String>,
    failed: bool,
    /// The log that is corrupt on disk, until its repair finishes.
    pub(super) damaged: Option<u64>,
    /// The highest producer epoch used in any log.
    producer_epoch_max: i16,
}

/// The model, shared between the store's listener and the checker.
#[derive(Clone, Debug, Default)]
pub struct SharedModel(pub Arc<Mutex<Model>>);

impl StoreListener for SharedModel {
    fn durable_advanced(&self, advances: &[(LogId, Offset)]) {
        let mut model = self.0.lock();
        for (log, end) in advances {
            model.mark_durable(log.get(), end.get());
        }
        if model.failed {
            model.violation = Some("a durable end was reported after the directory had failed (I33)".into());
        }
    }

    fn store_failed(&self, _failure: &StoreFailure) {
        self.0.lock().failed = true;
    }
}

impl Model {
    /// Returns all known logs, including deleted ones.
    pub(super) fn histories(&self) -> impl Iterator<Item = (u64, &History)> {
        self.logs.iter().map(|(id, history)| (*id, history))
    }

    /// Logs that exist now.
    pub fn live_logs(&self) -> Vec<u64> {
        self.logs.iter().filter(|(_, history)| history.latest().is_some()).map(|(id, _)| *id).collect()
    }

    /// A log's newest state.
    pub fn latest(&self, log: u64) -> Option<&LogModel> {
        self.logs.get(&log)?.latest()
    }

    /// Resets the model to the states just observed in a store.
    pub(super) fn reset_to(&mut self, states: BTreeMap<u64, LogModel>) {
        let logs = states.into_iter().map(|(id, state)| (id, History::new(Some(state)))).collect();
        *self = Self { logs, producer_epoch_max: self.producer_epoch_max, ..Self::default() };
    }

    /// Returns an epoch that no producer has used. A log may remember producers whose batches were deleted.
    pub(super) fn next_producer_epoch(&mut self) -> i16 {
        self.producer_epoch_max += 1;
        self.producer_epoch_max
    }

    /// Records an append before the store performs it.
    pub(super) fn record_append(&mut self, log: u64, batch: ModelBatch) {
        self.record_change(log, ChangeKind::Append, |state| state.append(batch));
    }

    /// Records a truncation before the store performs it.
    pub(super) fn record_truncate(&mut self, log: u64, end: i64) {
        self.record_change(log, ChangeKind::Truncation, |state| state.truncate(end));
    }

    /// Records any other change before the store performs it.
    pub(super) fn record_update(&mut self, log: u64, change: impl FnOnce(&mut LogModel)) {
        self.record_change(log, ChangeKind::Other, change);
    }

    fn record_change(&mut self, log: u64, kind: ChangeKind, change: impl FnOnce(&mut LogModel)) {
        let Some(history) = self.logs.get_mut(&log) else { return };
        let Some(mut state) = history.latest().cloned() else { return };
        change(&mut state);
        history.versions.push(Version { kind, state: Some(state) });
    }

    /// Records a log's creation before the store performs it.
    pub(super) fn record_create(&mut self, log: u64, start: i64) {
        let history = self.logs.entry(log).or_insert_with(|| History::new(None));
        history.versions.push(Version { kind: ChangeKind::Other, state: Some(LogModel::empty(start)) });
    }

    /// Records a log's deletion before the store performs it.
    pub(super) fn record_delete(&mut self, log: u64) {
        if let Some(history) = self.logs.get_mut(&log) {
            history.versions.push(Version { kind: ChangeKind::Other, state: None });
        }
    }

    /// Undoes the last change, which the store rejected.
    pub(super) fn undo_last(&mut self, log: u64) {
        let Some(history) = self.logs.get_mut(&log) else { return };
        history.versions.pop();
        if history.floor >= history.versions.len() {
            self.violation = Some(format!("log {log}: a change was reported durable and then rejected"));
        }
    }

    /// Updates the last change with its actual outcome.
    pub(super) fn amend_last(&mut self, log: u64, change: impl FnOnce(&mut LogModel)) {
        let history = self.logs.get_mut(&log);
        if let Some(state) = history.and_then(|history| history.versions.last_mut()?.state.as_mut()) {
            change(state);
        }
    }

    /// Records that the log is committed up to `end`, before the store learns it. Applies to every state that may
    /// survive power loss.
    pub(super) fn mark_committed(&mut self, log: u64, end: i64) {
        self.for_each_allowed(log, |state| state.committed = state.committed.max(end.min(state.end)));
    }

    /// Records that the log may be compacted from now on.
    pub(super) fn mark_compactable(&mut self, log: u64) {
        self.for_each_allowed(log, |state| state.may_be_compacted = true);
    }

    fn for_each_allowed(&mut self, log: u64, mut change: impl FnMut(&mut LogModel)) {
        let Some(history) = self.logs.get_mut(&log) else { return };
        let allowed = history.versions.iter_mut().skip(history.floor);
        allowed.filter_map(|version| version.state.as_mut()).for_each(&mut change);
    }

    /// Records that the store reported all changes durable.
    pub(super) fn mark_all_durable(&mut self) {
        for history in self.logs.values_mut() {
            history.floor = history.versions.len() - 1;
        }
    }

    /// Records that the store reported a log durable up to `end`.
    pub(super) fn mark_durable(&mut self, log: u64, end: i64) {
        if let Some(history) = self.logs.get_mut(&log) {
            history.mark_durable(end);
        }
    }

    /// Returns the model to check against if power is lost now.
    pub(super) fn after_power_cut(&self) -> Self {
        let from_floor = |history: &History| History {
            versions: history.versions.iter().skip(history.floor).cloned().collect(),
            floor: 0,
        };
        let logs = self.logs.iter().map(|(id, history)| (*id, from_floor(history))).collect();
        let damaged = self.damaged;
        let producer_epoch_max = self.producer_epoch_max;
        Self { logs, damaged, producer_epoch_max, ..Self::default() }
    }

    /// Returns the states of a log that may survive power loss, newest first.
    pub(super) fn allowed(&self, log: u64) -> Vec<LogModel> {
        self.logs.get(&log).map(|history| history.allowed().flatten().cloned().collect()).unwrap_or_default()
    }

    /// Records that the store returned a failure.
    pub(super) fn mark_failed(&mut self) {
        self.failed = true;
    }

    /// Whether the store has failed.
    pub fn failed(&self) -> bool {
        self.failed
    }

    /// Checks that the store made no invalid report.
    pub(super) fn check_reports(&self) -> Result<()> {
        ensure!(self.violation.is_none(), "{}", self.violation.as_deref().unwrap_or_default());
        Ok(())
    }
}
