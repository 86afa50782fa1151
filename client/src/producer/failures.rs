//! Tracks failed records whose errors the application has not seen, so that `flush` and `close` can report them.
//!
//! Records that succeed never reach this module. Memory is bounded by the deliveries that the application holds: a failure
//! has its own entry only while one of its batch's deliveries exists.
//!
//! The warnings here address the application's programmer, so the command line filters them by this module's path.

use crate::{ProduceError, clock};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    mem,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

/// The shortest time between two warnings of one producer.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// A number of failed records and the earliest of their errors.
#[derive(Debug, Default)]
struct Tally {
    records: u64,
    /// The error, with the id of its failure.
    first: Option<(u64, ProduceError)>,
}

impl Tally {
    fn add(&mut self, id: u64, records: u64, error: &ProduceError) {
        self.records += records;
        if records > 0 && self.first.as_ref().is_none_or(|(first, _)| id < *first) {
            self.first = Some((id, error.clone()));
        }
    }

    fn into_error(self) -> Option<ProduceError> {
        self.first.map(|(_, first)| undelivered(self.records, first))
    }
}

fn undelivered(records: u64, first: ProduceError) -> ProduceError {
    ProduceError::Undelivered { records, first: Box::new(first) }
}

/// Records of one batch that failed with the same error.
#[derive(Debug)]
struct Entry {
    /// The records whose deliveries have not returned the error.
    unread: u64,
    error: ProduceError,
    /// A `flush` or a `close` has reported these records.
    is_reported: bool,
}

#[derive(Debug, Default)]
struct State {
    next_id: u64,
    /// The failures whose deliveries may still be read, by id.
    readable: BTreeMap<u64, Entry>,
    /// Unreported records whose deliveries were dropped.
    dropped: Tally,
    /// The first error of the latest report.
    reported_error: Option<ProduceError>,
    /// Records whose deliveries were dropped, and that no warning has counted yet.
    unlogged: Tally,
    warned_at: Option<Instant>,
}

impl State {
    /// Handles the drop of a failure's last delivery. Returns the records to warn of now.
    fn release(&mut self, id: u64, now: Instant) -> Option<ProduceError> {
        let entry = self.readable.remove(&id).filter(|entry| entry.unread > 0)?;
        if !entry.is_reported {
            self.dropped.add(id, entry.unread, &entry.error);
        }
        self.unlogged.add(id, entry.unread, &entry.error);
        if self.warned_at.is_some_and(|at| now < at + WARNING_INTERVAL) {
            return None;
        }
        self.warned_at = Some(now);
        mem::take(&mut self.unlogged).into_error()
    }
}

/// The unseen failures of one producer.
#[derive(Debug, Default)]
pub(crate) struct Failures {
    state: Mutex<State>,
    /// The total of reported records. It changes only under the lock.
    reported: AtomicU64,
}

impl Failures {
    /// Registers records that have failed. They count as unseen until their deliveries return the error.
    pub(crate) fn add(self: &Arc<Self>, records: u64, error: ProduceError) -> Failure {
        let mut state = self.state.lock();
        let id = state.next_id;
        state.next_id += 1;
        state.readable.insert(id, Entry { unread: records, error, is_reported: false });
        Failure { failures: Arc::clone(self), id }
    }

    /// Returns a cursor after all reports so far.
    pub(crate) fn cursor(&self) -> AtomicU64 {
        AtomicU64::new(self.reported.load(Ordering::Relaxed))
    }

    /// Starts a report. Concurrent reports with one cursor each get the failures, because any of their callers may have sent
    /// the records.
    pub(crate) fn begin_report<'a>(
        &'a self,
        cursor: &'a AtomicU64,
    ) -> impl FnOnce() -> Result<(), ProduceError> {
        let start = cursor.load(Ordering::Relaxed);
        move || self.report_since(start, cursor)
    }

    /// Reports the unseen failures, and those that were reported to other cursors since this one last advanced.
    pub(crate) fn report(&self, cursor: &AtomicU64) -> Result<(), ProduceError> {
        self.begin_report(cursor)()
    }

    fn report_since(&self, start: u64, cursor: &AtomicU64) -> Result<(), ProduceError> {
        let mut state = self.state.lock();
        let mut unseen = mem::take(&mut state.dropped);
        for (id, entry) in state.readable.iter_mut().filter(|(_, entry)| !entry.is_reported) {
            entry.is_reported = true;
            unseen.add(*id, entry.unread, &entry.error);
        }
        if let Some((_, first)) = unseen.first {
            state.reported_error = Some(first);
        }
        let total = self.reported.fetch_add(unseen.records, Ordering::Relaxed) + unseen.records;
        cursor.store(total, Ordering::Relaxed);
        let records = total - start;
        match &state.reported_error {
            Some(first) if records > 0 => Err(undelivered(records, first.clone())),
            _ => Ok(()),
        }
    }
}

impl Drop for Failures {
    fn drop(&mut self) {
        warn(mem::take(&mut self.state.get_mut().unlogged).into_error());
    }
}

/// A batch's registration of its failed records. It is dropped with the batch's last delivery.
#[derive(Debug)]
pub(crate) struct Failure {
    failures: Arc<Failures>,
    id: u64,
}

impl Failure {
    /// Records that one delivery has returned the error.
    pub(crate) fn on_read(&self) {
        if let Some(entry) = self.failures.state.lock().readable.get_mut(&self.id) {
            entry.unread = entry.unread.saturating_sub(1);
        }
    }
}

impl Drop for Failure {
    fn drop(&mut self) {
        let unlogged = self.failures.state.lock().release(self.id, clock::now());
        warn(unlogged);
    }
}

fn warn(unlogged: Option<ProduceError>) {
    if let Some(error) = unlogged {
        tracing::warn!("deliveries were dropped without being awaited: {error}");
    }
}

/// Warns of records that were pending when their producer stopped.
pub(super) fn warn_of_abandoned(records: u64) {
    if records > 0 {
        tracing::warn!(
            records,
            "a producer was dropped, or its client was closed, before all records were acknowledged: call `close` on the \
             producer first"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(reason: &str) -> ProduceError {
        ProduceError::InvalidRecord { reason: reason.to_owned() }
    }

    #[test]
    fn unread_and_dropped_failures_are_reported_once() {
        let failures = Arc::new(Failures::default());
        let cursor = failures.cursor();
        let read = failures.add(1, error("read"));
        let held = failures.add(3, error("held"));
        drop(failures.add(5, error("dropped")));
        read.on_read();
        held.on_read();
        assert_eq!(failures.report(&cursor), Err(undelivered(7, error("held"))));
        drop((read, held));
        assert_eq!(failures.report(&cursor), Ok(()));
        assert!(failures.state.lock().readable.is_empty());
    }

    #[test]
    fn report_to_one_cursor_does_not_hide_a_failure_from_another() {
        let failures = Arc::new(Failures::default());
        let cursors = [failures.cursor(), failures.cursor()];
        drop(failures.add(2, error("lost")));
        for cursor in &cursors {
            assert_eq!(failures.report(cursor), Err(undelivered(2, error("lost"))));
            assert_eq!(failures.report(cursor), Ok(()));
        }
        assert_eq!(failures.report(&failures.cursor()), Ok(()));
    }

    #[test]
    fn concurrent_reports_with_one_cursor_all_fail() {
        let failures = Arc::new(Failures::default());
        let cursor = failures.cursor();
        let reports = [failures.begin_report(&cursor), failures.begin_report(&cursor)];
        drop(failures.add(1, error("lost")));
        for report in reports {
            assert_eq!(report(), Err(undelivered(1, error("lost"))));
        }
        assert_eq!(failures.report(&cursor), Ok(()));
    }

    #[test]
    fn suppressed_warnings_are_counted_in_the_next_one() {
        let mut state = State::default();
        let start = clock::now();
        let mut release = |id, unread, seconds| {
            state.readable.insert(id, Entry { unread, error: error(&id.to_string()), is_reported: false });
            state.release(id, start + Duration::from_secs(seconds))
        };
        assert_eq!(release(0, 0, 0), None, "all its deliveries were read");
        assert_eq!(release(1, 1, 0), Some(undelivered(1, error("1"))));
        assert_eq!(release(2, 2, 9), None);
        assert_eq!(release(3, 4, 10), Some(undelivered(6, error("2"))));
    }
}
