//! The state that the quorum's tasks on one broker share.

use super::{
    codec::messages::{Identity, LeaderReply, Request},
    commit_queue::Queue,
    leader_log::LeaderLog,
    network::Network,
    node::Node,
    store::{applier::StatePublisher, fence_file::Fencing, flushes::Flushes},
};
use crate::{MetadataOptions, QuorumView, TransportError, Voter};
use bytes::Bytes;
use cairn_base::clock::{Monotonic, SharedClock};
use std::{sync::Arc, time::Duration};
use tokio::sync::{Mutex, oneshot, watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// Everything that more than one task needs.
pub(crate) struct Shared {
    /// This broker.
    pub(crate) me: Voter,
    /// The configured voters, used to form a new cluster.
    pub(crate) configured_voters: Vec<Voter>,
    pub(crate) network: Network,
    pub(crate) options: MetadataOptions,
    pub(crate) clock: SharedClock,
    pub(crate) publisher: Arc<StatePublisher>,
    pub(crate) flushes: Arc<Flushes>,
    pub(crate) fencing: Fencing,
    pub(crate) view: watch::Sender<QuorumView>,
    pub(crate) leader_log: parking_lot::Mutex<LeaderLog>,
    /// When this broker last received a frame from a voter that is in contact with the leader.
    pub(crate) last_observed: parking_lot::Mutex<Monotonic>,
    /// This broker's Raft node.
    pub(crate) node: Arc<Node>,
    pub(crate) queue: Queue,
    /// Serializes membership changes.
    pub(crate) membership_lock: Mutex<()>,
    /// The runtime on which the quorum's tasks run.
    pub(crate) runtime: tokio::runtime::Handle,
    pub(crate) tasks: TaskTracker,
    pub(crate) stop: CancellationToken,
}

impl Shared {
    pub(super) fn node(&self) -> Arc<Node> {
        Arc::clone(&self.node)
    }

    /// A broker's addresses, in this order: configured here, last registered, and recorded in the membership.
    pub(super) fn addresses_of(&self, voter: &Voter) -> Vec<String> {
        let configured = self.configured_voters.iter().find(|configured| configured.broker == voter.broker);
        let mut addresses: Vec<String> =
            configured.map(|configured| configured.address.clone()).into_iter().collect();
        let registered = self.publisher.images.borrow().broker(voter.broker).cloned();
        addresses.extend(registered.and_then(|record| record.endpoints.internal));
        addresses.push(voter.address.clone());
        let mut known = std::collections::BTreeSet::new();
        addresses.retain(|address| !address.is_empty() && known.insert(address.clone()));
        addresses
    }

    /// Other brokers that may know the quorum.
    pub(super) fn other_voters(&self) -> Vec<Voter> {
        let mut others = self.view.borrow().voters.clone();
        others.extend(self.configured_voters.iter().cloned());
        others.retain(|voter| voter.broker != self.me.broker);
        others.sort_by_key(|voter| voter.broker);
        others.dedup_by_key(|voter| voter.broker);
        others
    }

    pub(super) async fn call(
        &self,
        voter: &Voter,
        request: &Request,
        timeout: Duration,
    ) -> Result<Bytes, TransportError> {
        self.network.call(voter, request, timeout).await
    }

    /// This broker's response to [`Request::Identify`].
    pub(super) fn identity(&self, node: &Node) -> Identity {
        Identity {
            broker: self.me.broker,
            node: node.id,
            knows_cluster: node.knows_cluster(),
            is_leader: node.is_leader(),
            opposes_election: node.opposes_election(self.now(), self.options.election_timeout),
            configured_voters: self.configured_voters.iter().map(|voter| voter.broker).collect(),
        }
    }

    /// Requests the identity of the broker at a voter's address. Returns `None` if no valid response arrives in time.
    pub(super) async fn identify(&self, voter: &Voter, timeout: Duration) -> Option<Identity> {
        Identity::decode(self.call(voter, &Request::Identify, timeout).await.ok()?).ok()
    }

    /// Sends a request that only the leader can handle.
    pub(super) async fn call_leader(
        &self,
        voter: &Voter,
        request: &Request,
        timeout: Duration,
    ) -> Result<LeaderReply, TransportError> {
        let reply = self.call(voter, request, timeout).await?;
        LeaderReply::decode(reply).map_err(|error| TransportError::Rejected(error.to_string()))
    }

    pub(super) fn now(&self) -> Monotonic {
        self.clock.now()
    }

    /// Spawns a task that runs until it finishes or the quorum stops.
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

    /// Runs a task to completion even if the caller stops waiting, and returns its result. Returns `None` if the quorum
    /// stopped first.
    pub(super) async fn run_detached<T: Send + 'static>(
        self: &Arc<Self>,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let (done, outcome) = oneshot::channel();
        self.spawn(async move {
            // The caller may have stopped waiting.
            let _ = done.send(task.await);
        });
        outcome.await.ok()
    }
}

/// A random duration between zero and `span`.
pub(super) fn random_up_to(span: Duration) -> Duration {
    let (random, _) = uuid::Uuid::new_v4().as_u64_pair();
    let random = u32::try_from(random >> 32).unwrap_or(u32::MAX);
    span.mul_f64(f64::from(random) / f64::from(u32::MAX))
}
