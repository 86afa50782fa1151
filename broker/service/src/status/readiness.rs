//! The state behind `/readyz`: a broker is ready while it serves, has caught up since its start, applies metadata, and its data directory accepts appends.
//! The gRPC health service reports only whether the broker serves, because clients need nothing more.
//!
//! Readiness ignores later lag, because an orchestrator would take leaders out of service under load. It also ignores
//! partitions without a leader, so it does not protect a rollout that begins on a degraded cluster.

use cairn_proto::v1::FailureCause;
use parking_lot::Mutex;
use std::{
    borrow::Cow,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

/// The broker's lifecycle phase.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Not serving yet. The text describes the current startup step.
    Starting(Cow<'static, str>),
    /// Serving clients.
    Serving,
    /// Rejecting new requests.
    ShuttingDown,
}

/// The lifecycle state, shared between the code that sets it and the probes that report it.
#[derive(Clone, Debug)]
pub struct Readiness {
    /// The phase, and what a starting broker waits for.
    phase: Arc<Mutex<(Phase, FailureCause)>>,
    caught_up: Arc<AtomicBool>,
    stop_pending: Arc<AtomicBool>,
    pending_restore: Arc<Mutex<Option<String>>>,
}

impl Default for Readiness {
    fn default() -> Self {
        Self {
            phase: Arc::new(Mutex::new((
                Phase::Starting("opening the data directory".into()),
                FailureCause::Unspecified,
            ))),
            caught_up: Arc::default(),
            stop_pending: Arc::default(),
            pending_restore: Arc::default(),
        }
    }
}

impl Readiness {
    /// Sets the phase.
    pub fn set(&self, phase: Phase) {
        *self.phase.lock() = (phase, FailureCause::Unspecified);
    }

    /// Sets a startup step that waits for other brokers.
    pub fn set_waiting(&self, step: String, cause: FailureCause) {
        *self.phase.lock() = (Phase::Starting(step.into()), cause);
    }

    /// What the current startup step waits for.
    pub fn wait_cause(&self) -> FailureCause {
        self.phase.lock().1
    }

    /// The current phase.
    pub fn phase(&self) -> Phase {
        self.phase.lock().0.clone()
    }

    /// Records that the broker has caught up since its start. This is never undone.
    pub(crate) fn set_caught_up(&self) {
        self.caught_up.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_caught_up(&self) -> bool {
        self.caught_up.load(Ordering::Relaxed)
    }

    /// Records that the broker will stop as soon as that is safe. It keeps serving but is not ready, so that an orchestrator does
    /// not count on it and stop another broker.
    pub fn set_stop_pending(&self) {
        self.stop_pending.store(true, Ordering::Relaxed);
    }

    pub(crate) fn pending_stop_reason(&self) -> Option<String> {
        self.stop_pending.load(Ordering::Relaxed).then(|| "waiting until it is safe to stop".into())
    }

    pub(crate) fn set_pending_restore(&self, state: Option<String>) {
        *self.pending_restore.lock() = state;
    }

    /// The state of the restore that startup waits for. Show it only to callers that may describe the cluster.
    pub fn pending_restore(&self) -> Option<String> {
        self.pending_restore.lock().clone()
    }

    /// Why the phase makes the broker unready, or `None` while it is serving.
    pub fn not_ready_reason(&self) -> Option<String> {
        match self.phase() {
            Phase::Serving => None,
            Phase::Starting(step) => Some(format!("starting: {step}")),
            Phase::ShuttingDown => Some("shutting down".into()),
        }
    }
}
