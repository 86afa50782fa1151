//! The tier's only connection to the simulation. Each timer, proposal and store request becomes a queued [`Call`].

use super::{
    Coverage,
    store::{Operation, Reply, Responder},
};
use crate::simulator::proposals::ProposalResult;
use bytes::Bytes;
use cairn_metadata::{ClusterState, Command};
use cairn_objects::{Error, Object, Store, StoreFuture};
use cairn_tier::Host;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::{collections::BTreeSet, fmt, ops::Range, sync::Arc, time::Duration};
use tokio::sync::oneshot;
use uuid::Uuid;

pub(super) type Callback = Box<dyn FnOnce() + Send>;

/// Something that the tier has requested.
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
    fn call<T: Send + 'static>(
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

    fn request<'a, T>(
        &'a self,
        operation: Operation,
        convert: impl FnOnce(Reply) -> T + Send + 'a,
    ) -> StoreFuture<'a, T> {
        Box::pin(async move {
            let (result, delay): (Result<Reply, Error>, Duration) =
                self.call(|sender| Call::Store(operation, sender)).await;
            if !delay.is_zero() {
                self.sleep(delay).await;
            }
            result.map(convert)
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

impl Store for SimulatedHost {
    fn put<'a>(&'a self, name: &'a str, parts: Vec<Bytes>) -> StoreFuture<'a, ()> {
        self.request(Operation::Put(name.into(), parts.concat().into()), drop)
    }

    fn create<'a>(&'a self, name: &'a str, parts: Vec<Bytes>) -> StoreFuture<'a, ()> {
        self.request(Operation::Create(name.into(), parts.concat().into()), drop)
    }

    fn get<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Bytes> {
        self.request(Operation::Get(name.into(), None), |reply| reply.bytes)
    }

    fn get_range<'a>(&'a self, name: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        self.request(Operation::Get(name.into(), Some(range)), |reply| reply.bytes)
    }

    fn list<'a>(&'a self, prefix: &'a str) -> StoreFuture<'a, Vec<Object>> {
        self.request(Operation::List(with_separator(prefix)), |reply| reply.listing)
    }

    fn list_prefixes<'a>(&'a self, prefix: &'a str) -> StoreFuture<'a, Vec<String>> {
        let prefix = with_separator(prefix);
        self.request(Operation::List(prefix.clone()), move |reply| {
            let segments =
                reply.listing.iter().filter_map(|object| object.name.strip_prefix(&prefix)?.split_once('/'));
            let mut seen = BTreeSet::new();
            segments
                .filter(|(segment, _)| seen.insert(*segment))
                .map(|(segment, _)| segment.to_string())
                .collect()
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> StoreFuture<'a, ()> {
        self.request(Operation::Delete(name.into()), drop)
    }
}

fn with_separator(prefix: &str) -> String {
    if prefix.is_empty() || prefix.ends_with('/') { prefix.into() } else { format!("{prefix}/") }
}
