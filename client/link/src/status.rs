//! A link's progress in this process, for metrics and events. Does no I/O.

use crate::{error::LinkError, event::Event};
use cairn_link_state::{Activity, Loss, Problem};
use parking_lot::Mutex;
use serde::Serialize;
use std::{
    cell::Cell,
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use tokio::time::Instant;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The progress of one link. Clones share it.
#[derive(Clone)]
pub struct Status {
    snapshot: Arc<Mutex<Snapshot>>,
    report: Arc<dyn Fn(Event) + Send + Sync>,
}

/// Counts since the process started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Totals {
    /// Imported records, including those of aborted transactions.
    pub records: u64,
    /// The size of their batches, as the source stores them.
    pub bytes: u64,
    /// Reported losses.
    pub losses: u64,
    /// Failures that were retried.
    pub retries: u64,
}

/// The progress at one moment. Times are milliseconds since the Unix epoch, and 0 until their first event.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// Counts since the process started.
    pub totals: Totals,
    /// The lag of each topic's partitions at the last refresh.
    pub lag: BTreeMap<String, Vec<u64>>,
    /// The link has copied, or reported as lost, all records that the source had at this time.
    pub caught_up_ms: u64,
    /// When the offsets of all groups were last copied.
    pub groups_synced_ms: u64,
    /// The current failures, by activity and name.
    pub problems: BTreeMap<(Activity, String), Problem>,
    /// The number of reported losses, by topic.
    pub topic_losses: BTreeMap<String, u64>,
}

impl Status {
    /// Creates a status that calls `report` with each event.
    pub fn new(report: impl Fn(Event) + Send + Sync + 'static) -> Self {
        Self { snapshot: Arc::default(), report: Arc::new(report) }
    }

    /// Returns the current progress.
    pub fn snapshot(&self) -> Snapshot {
        self.snapshot.lock().clone()
    }

    /// Records a failure and reports it if its reason is new. `None` ends the failure.
    pub fn set_problem(&self, activity: Activity, name: &str, reason: Option<String>) {
        let key = (activity, name.to_owned());
        let mut snapshot = self.snapshot.lock();
        let previous = snapshot.problems.remove(&key);
        let event = match reason {
            None => previous.map(|_| Event::ProblemResolved { activity, name: name.to_owned() }),
            Some(reason) => {
                let since_ms = previous.as_ref().map_or_else(now_ms, |previous| previous.since_ms);
                let problem = Problem { activity, name: name.to_owned(), reason, since_ms };
                snapshot.problems.insert(key, problem.clone());
                match activity {
                    _ if previous.as_ref() == Some(&problem) => None,
                    Activity::SourceWritten => Some(Event::SourceWritten(problem)),
                    _ => Some(Event::Problem(problem)),
                }
            }
        };
        drop(snapshot);
        if let Some(event) = event {
            self.report(event);
        }
    }

    /// Records the result of an attempt that the caller repeats later.
    pub(crate) fn record<T>(&self, activity: Activity, name: &str, result: &Result<T, LinkError>) {
        self.update(|snapshot| snapshot.totals.retries += u64::from(result.is_err()));
        self.set_problem(activity, name, result.as_ref().err().map(LinkError::explained));
    }

    /// Ends an activity's problems, except those of the names to keep.
    pub(crate) fn retain_problems(&self, activity: Activity, keep: impl Fn(&str) -> bool) {
        for problem in self.problems() {
            if problem.activity == activity && !keep(&problem.name) {
                self.set_problem(activity, &problem.name, None);
            }
        }
    }

    pub(crate) fn problems(&self) -> Vec<Problem> {
        self.snapshot.lock().problems.values().cloned().collect()
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut Snapshot)) {
        change(&mut self.snapshot.lock());
    }

    pub(crate) fn report(&self, event: Event) {
        (self.report)(event);
    }

    pub(crate) fn step(&self, step: impl Into<String>) {
        self.report(Event::Step { step: step.into() });
    }

    pub(crate) fn on_loss(&self, loss: Loss) {
        self.update(|snapshot| {
            snapshot.totals.losses += 1;
            *snapshot.topic_losses.entry(loss.topic.clone()).or_default() += 1;
        });
        self.report(Event::Loss(loss));
    }
}

/// Reports the progress of one step, at most once a second.
pub(crate) struct Meter<'a> {
    status: &'a Status,
    step: &'static str,
    total: u64,
    done: Cell<u64>,
    reported_at: Cell<Instant>,
}

impl<'a> Meter<'a> {
    pub(crate) fn new(status: &'a Status, step: &'static str, total: u64) -> Self {
        Self { status, step, total, done: Cell::new(0), reported_at: Cell::new(Instant::now()) }
    }

    pub(crate) fn advance(&self, offsets: u64) {
        self.done.set(self.done.get().saturating_add(offsets).min(self.total));
        if self.reported_at.get().elapsed() >= PROGRESS_INTERVAL {
            self.reported_at.set(Instant::now());
            self.status.report(Event::Progress { step: self.step, done: self.done.get(), total: self.total });
        }
    }
}

/// Returns the milliseconds since the Unix epoch.
#[expect(clippy::disallowed_methods, reason = "this is the wall clock of the link")]
pub(crate) fn now_ms() -> u64 {
    millis(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
