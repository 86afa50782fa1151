//! Whether a function is failing, and the state that its status shows. A failure stays visible while the function retries.

use super::{EventKind, failure::Failure, function::Function};
use cairn_pool::WorkerState;
use std::time::Duration;

/// The health of one revision of a function.
pub(super) struct Health<'a> {
    function: &'a Function,
    failure: Option<Failure>,
    /// The number of failures since the last recovery.
    failures: u32,
    /// The state to show while there is no failure.
    state: WorkerState,
}

impl<'a> Health<'a> {
    pub(super) fn new(function: &'a Function) -> Self {
        Self { function, failure: None, failures: 0, state: WorkerState::Starting }
    }

    pub(super) fn failure(&self) -> Option<&Failure> {
        self.failure.as_ref()
    }

    pub(super) fn set_state(&mut self, state: WorkerState) {
        if std::mem::replace(&mut self.state, state) != state && self.failure.is_none() {
            self.function.update_status(|status| status.state = state);
        }
    }

    /// Reports a failure unless it repeats the last one. Returns its [backoff](Failure::backoff).
    pub(super) fn fail(&mut self, failure: Failure) -> Option<Duration> {
        let backoff = failure.backoff(self.failures);
        self.failures = self.failures.saturating_add(1);
        if self.failure.as_ref() != Some(&failure) {
            self.function.report_failure(&failure);
            self.failure = Some(failure);
        }
        backoff
    }

    /// Clears the failure, if there is one.
    pub(super) fn recover(&mut self) {
        if self.failure.take().is_some() {
            self.failures = 0;
            self.function.update_status(|status| {
                status.state = self.state;
                status.error = None;
            });
            self.function.report(EventKind::Recovered, "recovered".to_owned());
        }
    }
}
