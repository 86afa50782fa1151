//! What the quorum's tasks on one broker have in common.

use super::{
    commit::Queue,
    fencing::Fencing,
    flushes::Flushes,
    machine::Audience,
    messages::{Identity, LeaderReply, Request},
    network::Network,
    node::Node,
};
use crate::{
    clock::{Monotonic, SharedClock},
    metadata::{MetadataOptions, QuorumView, TransportError, Voter},
};
use bytes::Bytes;
use std::{sync::Arc, time::Duration};
use tokio::sync::{Mutex, oneshot, watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// Everything that more than one task needs.
pub(in crate::metadata) struct Shared {
    /// This broker.
    pub(in crate::metadata) me: Voter,
    /// The quorum of a first start.
    pub(in crate::metadata) listed: Vec<Voter>,
    pub(in crate::metadata) network: Network,
    pub(in crate::metadata) options: MetadataOptions,
    pub(in crate::metadata) clock: SharedClock,
    pub(in crate::metadata) audience: Arc<Audience>,
    pub(in crate::metadata) flushes: Arc<Flushes>,
    pub(in crate::metadata) fencing: Fencing,
    pub(in crate::metadata) view: watch::Sender<QuorumView>,
    /// When a voter in contact with the leader told this broker something last.
    pub(in crate::metadata) told: parking_lot::Mutex<Monotonic>,
    /// This broker's part in the quorum; replaced when a lone voter gets company.
    pub(in crate::metadata) node: watch::Sender<Arc<Node>>,
    pub(in crate::metadata) queue: Queue,
    /// Held while an entry is under way: a node is replaced only between two.
    pub(in crate::metadata) writing: Mutex<()>,
    /// One change of the members at a time.
    pub(in crate::metadata) changing: Mutex<()>,
    /// The runtime of all this, its tasks, and their end.
    pub(in crate::metadata) runtime: tokio::runtime::Handle,
    pub(in crate::metadata) tasks: TaskTracker,
    pub(in crate::metadata) stop: CancellationToken,
}

impl Shared {
    pub(super) fn node(&self) -> Arc<Node> {
        Arc::clone(&self.node.borrow())
    }

    /// Where a broker may be reached: as it is listed here, as it registered last, as it joined the quorum.
    pub(super) fn addresses_of(&self, voter: &Voter) -> Vec<String> {
        let listed = self.listed.iter().find(|listed| listed.broker == voter.broker);
        let mut addresses: Vec<String> = listed.map(|listed| listed.address.clone()).into_iter().collect();
        let registered = self.audience.images.borrow().broker(voter.broker).cloned();
        addresses.extend(registered.and_then(|record| record.endpoints.internal));
        addresses.push(voter.address.clone());
        let mut known = std::collections::BTreeSet::new();
        addresses.retain(|address| !address.is_empty() && known.insert(address.clone()));
        addresses
    }

    /// Other brokers that may know the quorum.
    pub(super) fn others(&self) -> Vec<Voter> {
        let mut others = self.view.borrow().voters.clone();
        others.extend(self.listed.iter().cloned());
        others.retain(|voter| voter.broker != self.me.broker);
        others.sort_by_key(|voter| voter.broker);
        others.dedup_by_key(|voter| voter.broker);
        others
    }

    pub(super) async fn ask(
        &self,
        voter: &Voter,
        request: &Request,
        patience: Duration,
    ) -> Result<Bytes, TransportError> {
        self.network.ask(voter, request, patience).await
    }

    /// Requests the identity of the broker at a voter's address. Returns `None` if no valid response arrives in time.
    pub(super) async fn identify(&self, voter: &Voter, timeout: Duration) -> Option<Identity> {
        Identity::decode(self.ask(voter, &Request::Identify, timeout).await.ok()?).ok()
    }

    /// Asks for something that only the leader does.
    pub(super) async fn ask_leader(
        &self,
        voter: &Voter,
        request: &Request,
        patience: Duration,
    ) -> Result<LeaderReply, TransportError> {
        let reply = self.ask(voter, request, patience).await?;
        LeaderReply::decode(reply).map_err(|problem| TransportError::Refused(problem.to_string()))
    }

    pub(super) fn now(&self) -> Monotonic {
        self.clock.now()
    }

    /// Runs a task until it ends or everything does.
    pub(super) fn spawn(self: &Arc<Self>, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        let until_stopped = async move {
            tokio::select! {
                () = stop.cancelled() => {}
                () = task => {}
            }
        };
        self.tasks.spawn_on(until_stopped, &self.runtime);
    }

    /// Runs a task that must not be left half done, and returns what came of it: whoever waits for that may give up, the task goes on.
    /// `None`: everything ended before.
    pub(super) async fn see_through<T: Send + 'static>(
        self: &Arc<Self>,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let (done, outcome) = oneshot::channel();
        self.spawn(async move {
            // Nobody waits for it any more, perhaps.
            let _ = done.send(task.await);
        });
        outcome.await.ok()
    }
}

/// A random part of `span`.
pub(super) fn random_part(span: Duration) -> Duration {
    let (random, _) = uuid::Uuid::new_v4().as_u64_pair();
    let random = u32::try_from(random >> 32).unwrap_or(u32::MAX);
    span.mul_f64(f64::from(random) / f64::from(u32::MAX))
}
