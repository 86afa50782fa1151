//! The context of one revision of a table, and the state that its status shows.
//!
//! A failure stays visible while the worker retries, until a commit succeeds or a new session has read all its input.

use super::{options::TableOptions, positions::Finder};
use crate::worker::{
    Event, EventKind,
    definitions::Definitions,
    failure::{Cause, Failure},
    function::{Shared, now_ms},
};
use cairn_pool::{Fault, Status, TableDefinition, TableProgress, WorkerState, table_key};
use cairn_table::iceberg::RestCatalog;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::{sync::watch, time::Instant};

/// How often a stopped table checks whether the cause is gone, as after `cairn tier adopt`.
const STOPPED_INTERVAL: Duration = Duration::from_secs(5);
/// A writer that still fails after this long lets another worker try.
const RESIGN_AFTER: Duration = Duration::from_secs(30);

#[derive(Default)]
struct Health {
    /// The state to show while there is no failure.
    state: WorkerState,
    failure: Option<Failure>,
    /// The number of failures since the last recovery.
    failures: u32,
    /// A fault that withholds input without ending the session. The other partitions continue meanwhile.
    outage: Option<Failure>,
    /// Like `outage`, for a partition whose leader responds and delivers no records.
    stall: Option<Failure>,
    /// Why all partitions wait for slow work. It is no fault of this worker, so another would not do better.
    wait: Option<Failure>,
    /// What the last audit has found, or why audits keep failing. The writer continues.
    damage: Option<Failure>,
    is_audited: bool,
    /// The fault that the status shows.
    shown: Option<Failure>,
    /// The times of the first and the latest fault since the table last had none.
    faults: Option<(Instant, Instant)>,
}

impl Health {
    /// Whether a commit may expire snapshots. A new writer waits for its first audit, because its predecessor may have found a fork.
    fn allows_expiry(&self) -> bool {
        self.is_audited && self.damage.is_none()
    }

    fn fault(&self) -> Option<&Failure> {
        self.failure.as_ref().or(self.outage.as_ref()).or(self.stall.as_ref())
    }

    fn record_fault(&mut self, now: Instant) {
        self.faults = Some((self.faults.map_or(now, |(first, _)| first), now));
    }

    /// A failure that is only still shown does not count, because the writer may be reading again. Every worker would stop alike.
    fn keeps_failing(&self) -> bool {
        self.fault().is_some_and(|failure| failure.cause != Cause::Stop)
            && self.faults.is_some_and(|(first, latest)| latest >= first + RESIGN_AFTER)
    }
}

/// One revision of a table.
pub(super) struct Task<'a> {
    pub(super) shared: &'a Shared,
    pub(super) options: &'a TableOptions,
    pub(super) name: &'a str,
    pub(super) definition: TableDefinition,
    /// Names the table's status.
    key: String,
    definitions: watch::Receiver<Definitions>,
    health: Mutex<Health>,
}

impl<'a> Task<'a> {
    pub(super) fn start(
        shared: &'a Shared,
        options: &'a TableOptions,
        name: &'a str,
        definition: TableDefinition,
        definitions: watch::Receiver<Definitions>,
    ) -> Self {
        let key = table_key(name);
        shared.statuses.start_table(&key, &definition);
        Self { shared, options, name, definition, key, definitions, health: Mutex::default() }
    }

    /// Completes when this revision must end, because the definition has changed or the worker is exiting.
    pub(super) async fn ended(&self) {
        let mut definitions = self.definitions.clone();
        // An error means that the worker is gone, which ends the revision too.
        let _ = definitions
            .wait_for(|definitions| definitions.tables.get(self.name) != Some(&self.definition))
            .await;
    }

    pub(super) fn input(&self) -> &str {
        &self.definition.spec.input
    }

    pub(super) fn catalog(&self) -> Option<&RestCatalog> {
        self.options.catalog.as_ref().filter(|_| self.definition.spec.catalog.is_some())
    }

    pub(super) fn finder(&self) -> Finder {
        Finder {
            incarnation: self.definition.incarnation,
            revision: self.definition.revision,
            now_ms: now_ms(),
        }
    }

    fn update_status(&self, change: impl FnOnce(&mut Status)) {
        self.shared.statuses.update(&self.key, change);
    }

    pub(super) fn update_progress(&self, change: impl FnOnce(&mut Option<TableProgress>)) {
        self.shared.statuses.update_progress(&self.key, change);
    }

    /// Returns the progress that this worker's status shows.
    pub(super) fn progress(&self) -> Option<TableProgress> {
        let mut shown = None;
        self.update_progress(|progress| shown.clone_from(progress));
        shown
    }

    /// Removes the figures that only the writer keeps current. A paused table keeps them, so the doctor knows how far behind it was.
    fn forget_lag(&self) {
        self.update_progress(|progress| {
            if let Some(progress) = progress {
                progress.lag = None;
                progress.behind_since_ms = None;
            }
        });
    }

    /// Reports an event in the worker's output and in the table's log. The message must not quote a record.
    pub(super) fn report(&self, kind: EventKind, message: String) {
        self.update_status(|status| status.log(now_ms(), &message));
        (self.shared.report)(Event::of_table(kind, self.name, message));
    }

    /// Reports that this worker must not run the table. Another worker of the pool may.
    pub(super) fn reject(&self, reason: String) {
        self.report(EventKind::Ignored, format!("ignored by this worker: {reason}"));
        self.update_status(|status| {
            status.table.get_or_insert_default().is_ineligible = true;
            status.error = Some(Fault { message: reason, timestamp_ms: now_ms(), ..Fault::default() });
        });
    }

    /// Counts records that do not fit the columns, and shows the last one unless the table is failing.
    pub(super) fn report_misfits(&self, count: u64, last: Fault) {
        self.shared.statuses.add_failures(&self.key, count, Instant::now());
        if self.health.lock().shown.is_none() {
            self.update_status(|status| {
                status.error = Some(last.hide("the record does not fit the columns"))
            });
        }
    }

    pub(super) fn set_state(&self, state: WorkerState) {
        let mut health = self.health.lock();
        if std::mem::replace(&mut health.state, state) != state && health.shown.is_none() {
            self.update_status(|status| status.state = state);
        }
    }

    /// Shows that this worker waits to be elected. The failures of a former writer no longer matter.
    pub(super) fn stand_by(&self) {
        *self.health.lock() = Health { state: WorkerState::Idle, ..Health::default() };
        self.forget_lag();
        self.update_status(|status| {
            status.state = WorkerState::Idle;
            status.error = None;
        });
    }

    /// Reports a failure unless it repeats the last one, and returns the pause before the next attempt.
    pub(super) fn fail(&self, failure: Failure) -> Duration {
        let mut health = self.health.lock();
        let backoff = failure.backoff(health.failures).filter(|_| failure.cause != Cause::Stop);
        health.failures = health.failures.saturating_add(1);
        health.failure = Some(failure);
        health.record_fault(Instant::now());
        self.show(&mut health);
        backoff.unwrap_or(STOPPED_INTERVAL)
    }

    pub(super) fn set_outage(&self, outage: Option<Failure>) {
        let mut health = self.health.lock();
        if outage.is_some() {
            health.record_fault(Instant::now());
        }
        health.outage = outage;
        self.show(&mut health);
    }

    pub(super) fn set_stall(&self, stall: Option<Failure>) {
        let mut health = self.health.lock();
        if stall.is_some() {
            health.record_fault(Instant::now());
        }
        health.stall = stall;
        self.show(&mut health);
    }

    /// Records the result of an audit.
    pub(super) fn set_damage(&self, damage: Option<Failure>) {
        let mut health = self.health.lock();
        health.is_audited = true;
        health.damage = damage;
        self.show(&mut health);
    }

    pub(super) fn may_expire(&self) -> bool {
        self.health.lock().allows_expiry()
    }

    /// Shows why all partitions wait, unless there is a fault, until the result is dropped.
    pub(super) fn show_wait(&self, reason: Failure) -> ShownWait<'_> {
        self.set_wait(Some(reason));
        ShownWait(self)
    }

    fn set_wait(&self, wait: Option<Failure>) {
        let mut health = self.health.lock();
        health.wait = wait;
        self.show(&mut health);
    }

    /// Whether this worker has failed for so long that another should try.
    pub(super) fn keeps_failing(&self) -> bool {
        self.health.lock().keeps_failing()
    }

    /// Clears the failure, if there is one.
    pub(super) fn recover(&self) {
        let mut health = self.health.lock();
        health.failure = None;
        health.failures = 0;
        self.show(&mut health);
    }

    fn show(&self, health: &mut Health) {
        if health.fault().is_none() {
            health.faults = None;
        }
        let current = health.fault().or(health.damage.as_ref()).or(health.wait.as_ref()).cloned();
        if current == health.shown {
            return;
        }
        match &current {
            Some(failure) => {
                let (kind, message) = self.shared.show_failure(&self.key, failure);
                (self.shared.report)(Event::of_table(kind, self.name, message));
            }
            None => {
                self.update_status(|status| {
                    status.state = health.state;
                    status.error = None;
                });
                self.report(EventKind::Recovered, "recovered".to_owned());
            }
        }
        health.shown = current;
    }
}

/// See [`Task::show_wait`].
#[must_use]
pub(super) struct ShownWait<'a>(&'a Task<'a>);

impl Drop for ShownWait<'_> {
    fn drop(&mut self) {
        self.0.set_wait(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiry_needs_an_audit_that_found_no_damage() {
        let mut health = Health::default();
        assert!(!health.allows_expiry());
        health.is_audited = true;
        assert!(health.allows_expiry());
        health.damage = Some(Failure::new(Cause::Environment, String::new()));
        assert!(!health.allows_expiry());
    }

    #[test]
    fn writer_resigns_only_after_repeated_faults_that_another_worker_may_not_have() {
        let start = Instant::now();
        let keeps_failing = |cause: Cause, seconds: &[u64]| {
            let mut health =
                Health { failure: Some(Failure::new(cause, String::new())), ..Health::default() };
            for second in seconds {
                health.record_fault(start + Duration::from_secs(*second));
            }
            health.keeps_failing()
        };
        assert!(keeps_failing(Cause::Environment, &[0, 20, 30]));
        assert!(!keeps_failing(Cause::Environment, &[0, 20, 29]));
        assert!(!keeps_failing(Cause::Environment, &[600]));
        assert!(!keeps_failing(Cause::Stop, &[0, 600]));
    }
}
