//! Whether a function is failing, and the state that its status shows. A failure stays visible while the function retries, until
//! the function's group has committed the input that the failure blocked.

use super::{
    EventKind,
    failure::Failure,
    function::Function,
    progress::{BLOCKED_AFTER, Blocked, Offsets},
};
use cairn_client::ConsumedRecord;
use cairn_pool::WorkerState;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The health of one revision of a function.
pub(super) struct Health<'a> {
    function: &'a Function,
    failure: Option<Failure>,
    /// When `failure` last occurred.
    failed_at: Instant,
    blocked: Blocked,
    /// A fault that withholds input without ending the session. The other partitions may continue meanwhile.
    outage: Option<Failure>,
    /// The failure or outage that the status shows.
    shown: Option<Failure>,
    /// The number of failures since the last recovery.
    failures: u32,
    /// The state to show while there is no failure.
    state: WorkerState,
}

impl<'a> Health<'a> {
    pub(super) fn new(function: &'a Function) -> Self {
        Self {
            function,
            failure: None,
            failed_at: Instant::now(),
            blocked: Blocked::default(),
            outage: None,
            shown: None,
            failures: 0,
            state: WorkerState::Starting,
        }
    }

    pub(super) fn failure(&self) -> Option<&Failure> {
        self.failure.as_ref()
    }

    /// Whether the status shows neither a failure nor an outage.
    pub(super) fn is_healthy(&self) -> bool {
        self.shown.is_none()
    }

    pub(super) fn set_state(&mut self, state: WorkerState) {
        if std::mem::replace(&mut self.state, state) != state && self.is_healthy() {
            self.function.update_status(|status| status.state = state);
        }
    }

    /// Reports a failure unless it repeats the last one.
    pub(super) fn report(&mut self, failure: Failure) {
        if let Some((partition, offset)) = failure.position {
            self.blocked.add(partition, offset);
        }
        self.failure = Some(failure);
        self.failed_at = Instant::now();
        self.update_status();
    }

    /// Reports and counts the failure that has ended a session. Returns its [backoff](Failure::backoff).
    pub(super) fn fail(&mut self, failure: Failure) -> Option<Duration> {
        let backoff = failure.backoff(self.failures);
        self.failures = self.failures.saturating_add(1);
        self.report(failure);
        backoff
    }

    /// Awaits a step of a transaction, and reports a failure if that is overdue. Several requests in a row can time out before
    /// the step returns an error.
    pub(super) async fn watch<T>(&mut self, mut step: impl Future<Output = T> + Unpin) -> T {
        if let Ok(result) = timeout(BLOCKED_AFTER, &mut step).await {
            return result;
        }
        if self.failure.is_none() {
            let reason = format!("an output topic or a coordinator has not responded for {BLOCKED_AFTER:?}");
            self.report(Failure::cannot("commit", &reason));
        }
        step.await
    }

    /// Keeps the failure visible until these records are committed.
    pub(super) fn block(&mut self, records: &[ConsumedRecord]) {
        for record in records {
            self.blocked.add(record.partition, record.offset);
        }
    }

    /// Ends the failure if this worker has now committed all the input that it blocked.
    pub(super) fn on_commit(&mut self, records: &[ConsumedRecord]) {
        if self.failure.is_none() {
            return;
        }
        for record in records {
            self.blocked.on_commit(record.partition, record.offset);
        }
        if self.blocked.is_empty() {
            self.recover();
        }
    }

    /// Ends the failure if the offsets, which were requested at `requested_at`, show that it blocks no input.
    pub(super) fn on_offsets(&mut self, offsets: &Offsets, requested_at: Instant) {
        // Earlier ends may not include the blocked records yet.
        if requested_at > self.failed_at {
            self.blocked.on_offsets(offsets);
            if self.blocked.is_empty() {
                self.recover();
            }
        }
    }

    pub(super) fn set_outage(&mut self, outage: Option<Failure>) {
        self.outage = outage;
        self.update_status();
    }

    /// Clears the failure, if there is one.
    pub(super) fn recover(&mut self) {
        self.failure = None;
        self.blocked = Blocked::default();
        self.failures = 0;
        self.update_status();
    }

    fn update_status(&mut self) {
        let current = self.failure.as_ref().or(self.outage.as_ref()).cloned();
        if current == self.shown {
            return;
        }
        match &current {
            Some(failure) => self.function.report_failure(failure),
            None => {
                self.function.update_status(|status| {
                    status.state = self.state;
                    status.error = None;
                });
                self.function.report(EventKind::Recovered, "recovered".to_owned());
            }
        }
        self.shown = current;
    }
}
