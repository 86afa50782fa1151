//! Applies completed journal writes and syncs to the logs: advances their written and durable ends and notifies the
//! listener.
//!
//! Invariant: `durable ≤ written`, and `written` runs ahead only for logs that opt in. This module never locks a log's
//! state, so a slow append to one log never delays another log's acknowledgements.

use super::{CommitListener, JournalEnd};
use crate::{DamagedRange, StoreFailure, StoreListener};
use cairn_base::ids::{LogId, Offset};
use parking_lot::{Mutex, RwLock};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering},
    },
};

/// One log's written and durable end offsets in the journal.
pub(crate) struct JournaledEnds {
    durable: AtomicI64,
    /// At least `durable`.
    written: AtomicI64,
    /// Whether `written` is tracked separately and may run ahead of `durable`.
    tracks_written: AtomicBool,
    /// Whether appends are synced immediately even though `written` is tracked.
    syncs_immediately: AtomicBool,
    /// The log was just created, and none of its frames is synced yet.
    is_new: AtomicBool,
    /// Sequence of the last truncate frame. Older frames no longer advance either end.
    truncate_sequence: Mutex<u64>,
}

impl JournaledEnds {
    pub(crate) fn new(end: Offset) -> Arc<Self> {
        Arc::new(Self {
            durable: AtomicI64::new(end.get()),
            written: AtomicI64::new(end.get()),
            tracks_written: AtomicBool::new(false),
            syncs_immediately: AtomicBool::new(false),
            is_new: AtomicBool::new(false),
            truncate_sequence: Mutex::new(0),
        })
    }

    pub(crate) fn durable(&self) -> Offset {
        Offset(self.durable.load(Ordering::Acquire))
    }

    pub(crate) fn written(&self) -> Offset {
        Offset(self.written.load(Ordering::Acquire))
    }

    /// Records that the log's create frame is about to be queued.
    pub(crate) fn mark_new(&self) {
        self.is_new.store(true, Ordering::Release);
    }

    pub(crate) fn is_new(&self) -> bool {
        self.is_new.load(Ordering::Acquire)
    }

    /// Sets whether appends are synced as soon as they are written, even if no caller waits for the sync.
    pub(crate) fn set_sync_immediately(&self, enabled: bool) {
        self.syncs_immediately.store(enabled, Ordering::Release);
    }

    /// Returns whether the sync of an append may be deferred.
    pub(crate) fn may_defer_sync(&self) -> bool {
        self.tracks_written.load(Ordering::Acquire) && !self.syncs_immediately.load(Ordering::Acquire)
    }

    /// Records that the truncate frame `sequence` lowered the log's end to `end`. Writes and syncs of earlier frames no
    /// longer advance the ends.
    pub(crate) fn truncate(&self, sequence: u64, end: Offset) {
        let mut truncate_sequence = self.truncate_sequence.lock();
        *truncate_sequence = (*truncate_sequence).max(sequence);
        self.durable.fetch_min(end.get(), Ordering::AcqRel);
        self.written.fetch_min(end.get(), Ordering::AcqRel);
    }

    /// Records that the log was durably reset to `start`, after its old end. It holds nothing below `start`.
    pub(crate) fn reset_to(&self, start: Offset) {
        self.written.fetch_max(start.get(), Ordering::AcqRel);
        self.durable.fetch_max(start.get(), Ordering::AcqRel);
    }

    /// Records that frame `sequence`, after which the log ends at `end`, is written. Returns the new written end if it
    /// is tracked and advanced.
    fn raise_written(&self, sequence: u64, end: Offset) -> Option<Offset> {
        if !self.tracks_written.load(Ordering::Acquire) {
            return None;
        }
        let truncate_sequence = self.truncate_sequence.lock();
        if sequence < *truncate_sequence {
            return None;
        }
        let before = self.written.fetch_max(end.get(), Ordering::AcqRel);
        (before < end.get()).then_some(end)
    }

    /// Records that frame `sequence` is durable. Returns the new durable end if it advanced.
    fn raise_durable(&self, sequence: u64, end: Offset) -> Option<Offset> {
        let truncate_sequence = self.truncate_sequence.lock();
        if sequence < *truncate_sequence {
            return None;
        }
        self.written.fetch_max(end.get(), Ordering::AcqRel);
        let before = self.durable.fetch_max(end.get(), Ordering::AcqRel);
        (before < end.get()).then_some(end)
    }
}

/// The journal ends of all logs, and the listener to notify when they advance.
pub(crate) struct Commits {
    ends: RwLock<BTreeMap<LogId, Arc<JournaledEnds>>>,
    /// Number of logs that track their written end.
    logs_tracking_written: AtomicUsize,
    listener: Arc<dyn StoreListener>,
}

impl Commits {
    pub(crate) fn new(listener: Arc<dyn StoreListener>) -> Self {
        Self { ends: RwLock::default(), logs_tracking_written: AtomicUsize::new(0), listener }
    }

    pub(crate) fn insert(&self, log: LogId, ends: Arc<JournaledEnds>) {
        self.ends.write().insert(log, ends);
    }

    pub(crate) fn remove(&self, log: LogId) {
        let removed = self.ends.write().remove(&log);
        if removed.is_some_and(|ends| ends.tracks_written.load(Ordering::Acquire)) {
            self.logs_tracking_written.fetch_sub(1, Ordering::AcqRel);
        }
    }

    /// Notifies the listener of corruption. The caller holds none of the log's locks.
    pub(crate) fn notify_damage(&self, log: LogId, range: &DamagedRange) {
        self.listener.damage_found(log, range);
    }

    /// Notifies the listener that some or all of the corruption is gone. The caller may hold the log's lock.
    pub(crate) fn notify_damage_cleared(&self, log: LogId) {
        self.listener.damage_cleared(log);
    }

    /// Notifies the listener that a log's input to the cleaning floor changed. The log's state is not locked.
    pub(crate) fn notify_cleaning(&self, log: LogId) {
        self.listener.cleaning_changed(log);
    }

    /// Sets whether the listener is notified of this log's written end.
    pub(crate) fn track_written(&self, log: LogId, enabled: bool) {
        // Hold the lock so that the log is not removed concurrently.
        let logs = self.ends.read();
        let Some(ends) = logs.get(&log) else { return };
        match (ends.tracks_written.swap(enabled, Ordering::AcqRel), enabled) {
            (false, true) => self.logs_tracking_written.fetch_add(1, Ordering::AcqRel),
            (true, false) => self.logs_tracking_written.fetch_sub(1, Ordering::AcqRel),
            _ => 0,
        };
    }

    /// Returns the new logs among those with a synced frame. They are no longer new.
    fn take_created(&self, ends: &[(LogId, JournalEnd)]) -> Vec<LogId> {
        let logs = self.ends.read();
        let was_new =
            |log: &LogId| logs.get(log).is_some_and(|ends| ends.is_new.swap(false, Ordering::AcqRel));
        ends.iter().map(|(log, _)| *log).filter(was_new).collect()
    }

    /// Applies `raise` to each log and returns the ends that advanced.
    fn advances(
        &self,
        ends: &[(LogId, JournalEnd)],
        raise: impl Fn(&JournaledEnds, u64, Offset) -> Option<Offset>,
    ) -> Vec<(LogId, Offset)> {
        let logs = self.ends.read();
        let mut advances = Vec::with_capacity(ends.len());
        for (log, journal_end) in ends {
            if let JournalEnd::At { sequence, end } = journal_end
                && let Some(journaled) = logs.get(log)
                && let Some(advanced) = raise(journaled, *sequence, *end)
            {
                advances.push((*log, advanced));
            }
        }
        advances
    }
}

impl CommitListener for Commits {
    fn wants_written(&self) -> bool {
        self.logs_tracking_written.load(Ordering::Acquire) > 0
    }

    fn written(&self, ends: &[(LogId, JournalEnd)]) -> bool {
        let advances = self.advances(ends, JournaledEnds::raise_written);
        if !advances.is_empty() {
            self.listener.written_advanced(&advances);
        }
        let logs = self.ends.read();
        ends.iter().all(|(log, _)| logs.get(log).is_some_and(|ends| ends.may_defer_sync()))
    }

    fn synced(&self, _below: u64, ends: &[(LogId, JournalEnd)]) {
        let created = self.take_created(ends);
        let advances = self.advances(ends, JournaledEnds::raise_durable);
        if !advances.is_empty() {
            self.listener.durable_advanced(&advances);
        }
        created.into_iter().for_each(|log| self.listener.creation_synced(log));
    }

    fn failed(&self, failure: &StoreFailure) {
        tracing::error!(event = "disk_failed", error = %failure.cause,
            "the data directory accepts no more writes: check the disk, then restart the broker");
        self.listener.store_failed(failure);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: LogId = LogId(7);

    /// The notifications received: `true` for a write or `false` for a sync, and the end offset.
    #[derive(Default)]
    struct Recorder(Mutex<Vec<(bool, Offset)>>);

    impl StoreListener for Recorder {
        fn written_advanced(&self, advances: &[(LogId, Offset)]) {
            self.0.lock().extend(advances.iter().map(|(_, end)| (true, *end)));
        }
        fn durable_advanced(&self, advances: &[(LogId, Offset)]) {
            self.0.lock().extend(advances.iter().map(|(_, end)| (false, *end)));
        }
        fn store_failed(&self, _failure: &StoreFailure) {}
    }

    fn fixture() -> (Arc<Recorder>, Commits, Arc<JournaledEnds>) {
        let recorder = Arc::new(Recorder::default());
        let commits = Commits::new(Arc::clone(&recorder) as Arc<dyn StoreListener>);
        let ends = JournaledEnds::new(Offset(0));
        commits.insert(LOG, Arc::clone(&ends));
        (recorder, commits, ends)
    }

    fn at(sequence: u64, end: i64) -> [(LogId, JournalEnd); 1] {
        [(LOG, JournalEnd::At { sequence, end: Offset(end) })]
    }

    #[test]
    fn writes_are_reported_only_for_logs_that_opt_in() {
        let (recorder, commits, ends) = fixture();
        assert!(!commits.wants_written());
        commits.written(&at(1, 10));
        assert_eq!((ends.durable(), ends.written()), (Offset(0), Offset(0)));
        commits.synced(2, &at(1, 10));
        assert_eq!((ends.durable(), ends.written()), (Offset(10), Offset(10)));
        commits.track_written(LOG, true);
        commits.track_written(LOG, true);
        assert!(commits.wants_written());
        commits.written(&at(2, 20));
        assert_eq!((ends.durable(), ends.written()), (Offset(10), Offset(20)));
        commits.synced(3, &at(2, 20));
        assert_eq!(ends.durable(), Offset(20));
        assert_eq!(*recorder.0.lock(), [(false, Offset(10)), (true, Offset(20)), (false, Offset(20))]);
        commits.remove(LOG);
        assert!(!commits.wants_written(), "no remaining log tracks its written end");
    }

    #[test]
    fn sync_is_deferred_only_if_every_log_in_the_group_allows_it() {
        let (_recorder, commits, ends) = fixture();
        assert!(!commits.written(&at(1, 10)));
        commits.track_written(LOG, true);
        assert!(commits.written(&at(2, 20)));
        let [of_log] = at(3, 30);
        assert!(!commits.written(&[of_log, (LogId(8), of_log.1)]));
        ends.set_sync_immediately(true);
        assert!(!commits.written(&at(4, 40)));
    }

    #[test]
    fn truncation_lowers_written_end_and_ignores_older_frames() {
        let (recorder, commits, ends) = fixture();
        commits.track_written(LOG, true);
        commits.written(&at(1, 10));
        commits.synced(2, &at(1, 10));
        commits.written(&at(2, 20));
        ends.truncate(4, Offset(15));
        assert_eq!((ends.durable(), ends.written()), (Offset(10), Offset(15)));
        commits.written(&at(3, 30));
        commits.synced(4, &at(3, 30));
        assert_eq!((ends.durable(), ends.written()), (Offset(10), Offset(15)), "frame 3 was truncated");
        commits.synced(5, &at(4, 15));
        commits.written(&at(5, 25));
        assert_eq!((ends.durable(), ends.written()), (Offset(15), Offset(25)));
        let expected = [(true, 10), (false, 10), (true, 20), (false, 15), (true, 25)];
        assert_eq!(*recorder.0.lock(), expected.map(|(written, end)| (written, Offset(end))));
    }
}
