//! Connects the service layer and the tier to the simulation. Each timer, proposal and store request becomes a queued [`Call`].

use super::{
    proposals::ProposalResult,
    tiering::{Coverage, Operation, Responder},
};
use cairn_metadata::{ClusterState, Command};
use cairn_tier::Host;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::{fmt, sync::Arc, time::Duration};
use tokio::sync::oneshot;
use uuid::Uuid;

pub(super) type Callback = Box<dyn FnOnce() + Send>;

/// Something that the tier or the service has requested.
pub(super) enum Call {
    Sleep(Duration, oneshot::Sender<()>),
    Blocking(Callback),
    Propose(Box<Command>, oneshot::Sender<ProposalResult>),
    Store(Operation, Responder),
    Trace(String),
}

#[derive(Default)]
pub(super) struct HostState {
    pub(super) calls: Vec<Call>,
    pub(super) image: Arc<ClusterState>,
    pub(super) is_controller: bool,
    pub(super) has_quorum_contact: bool,
    /// The tasks that have yet to start.
    pub(super) spawned: Vec<BoxFuture<'static, ()>>,
    pub(super) last_id: u128,
    pub(super) coverage: Coverage,
}

/// The host and the store client of one process.
#[derive(Default)]
pub(super) struct SimulatedHost(pub(super) Mutex<HostState>);

impl fmt::Debug for SimulatedHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SimulatedHost")
    }
}

impl SimulatedHost {
    pub(super) fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(oneshot::Sender<T>) -> Call,
    ) -> BoxFuture<'static, T> {
        let (sender, receiver) = oneshot::channel();
        self.0.lock().calls.push(call(sender));
        Box::pin(async move {
            match receiver.await {
                Ok(value) => value,
                Err(_) => std::future::pending().await,
            }
        })
    }
}

impl Host for SimulatedHost {
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        self.call(|sender| Call::Sleep(duration, sender))
    }

    fn image(&self) -> Arc<ClusterState> {
        Arc::clone(&self.0.lock().image)
    }

    fn propose(&self, command: Command) -> BoxFuture<'static, ProposalResult> {
        self.call(|sender| Call::Propose(Box::new(command), sender))
    }

    fn is_controller(&self) -> bool {
        self.0.lock().is_controller
    }

    fn random_id(&self) -> Uuid {
        let mut state = self.0.lock();
        state.last_id = state.last_id.wrapping_add(1);
        Uuid::from_u128(state.last_id)
    }

    fn spawn_blocking(&self, work: Callback) {
        self.0.lock().calls.push(Call::Blocking(work));
    }
}

impl cairn_service::Host for SimulatedHost {
    fn has_quorum_contact(&self) -> bool {
        self.0.lock().has_quorum_contact
    }

    fn has_lost_quorum(&self) -> bool {
        !self.has_quorum_contact()
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.0.lock().spawned.push(task);
    }
}
