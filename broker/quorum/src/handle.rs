//! The entry point to the metadata: propose a command on any broker, read the image, and serve other brokers. Consensus
//! is implemented in `quorum/`.

mod proof;

use crate::{
    BoxStream, LeadershipError, MembershipError, MetadataError, MetadataSetup, PeerStreamKind,
    PeerStreamServer, QuorumLoss, QuorumView, Voter,
    peer_stream::{PeerStream, Servers},
    raft::{self, AcceptedMessages, Proposal, QuorumHealth, Shared, Started},
};
use bytes::Bytes;
use cairn_base::{clock::Monotonic, ids::BrokerId, levels::FeatureLevel};
use cairn_metadata::{ClusterState, Command, Committed};
use cairn_metadata::{MetadataFailure, ProposeError};
use parking_lot::Mutex;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
};
use tokio::sync::{oneshot, watch};

/// The maximum size of an encoded command.
const COMMAND_BYTES_MAX: usize = 2 << 20;

/// A handle to the metadata. Cheap to clone; dropping the last clone stops the metadata thread.
#[derive(Clone)]
pub struct Handle {
    inner: Arc<Inner>,
}

struct Inner {
    shared: Arc<Shared>,
    accepted: AcceptedMessages,
    failures: watch::Receiver<Option<MetadataFailure>>,
    closed: AtomicBool,
    /// Sending on this, or dropping it, stops the thread.
    close_sender: Mutex<Option<oneshot::Sender<()>>>,
    thread: Mutex<Option<JoinHandle<()>>>,
    servers: Servers,
    proofs: proof::Proofs,
}

#[cfg(test)]
impl Handle {
    /// The state shared by the metadata's tasks.
    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.inner.shared
    }
}

impl std::fmt::Debug for Handle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Handle").field("index", &self.image().index).finish_non_exhaustive()
    }
}

type OutcomeReceiver = oneshot::Receiver<Result<Committed, ProposeError>>;

impl Handle {
    /// Opens the metadata. Blocking. A single broker then has its complete state. In a cluster, the broker has its last
    /// snapshot and gets the rest once the other voters are up, which requires [`Handle::serve`] to be reachable. If
    /// the state is empty, the first proposal must be [`Command::FormCluster`].
    ///
    /// # Errors
    /// Damage, a newer format or a disk failure. Each names the file, and nothing was changed.
    pub fn open(setup: MetadataSetup) -> Result<Self, MetadataError> {
        let (failures, failure_receiver) = watch::channel(None);
        let Started { shared, close_sender, thread } = raft::start(setup, failures)?;
        let inner = Inner {
            shared,
            accepted: AcceptedMessages::default(),
            failures: failure_receiver,
            closed: AtomicBool::new(false),
            close_sender: Mutex::new(Some(close_sender)),
            thread: Mutex::new(Some(thread)),
            servers: Servers::default(),
            proofs: proof::Proofs::default(),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Returns the current state. Everything in it is committed.
    pub fn image(&self) -> Arc<ClusterState> {
        self.inner.shared.publisher.images.borrow().clone()
    }

    /// Watches the state.
    pub fn watch(&self) -> watch::Receiver<Arc<ClusterState>> {
        self.inner.shared.publisher.images.subscribe()
    }

    /// Watches this broker's view of the quorum. The view may be stale, so never act on it alone: see [`QuorumView`].
    pub fn quorum(&self) -> watch::Receiver<QuorumView> {
        self.inner.shared.view.subscribe()
    }

    /// The voters in the current view, ascending. Empty until the quorum is known.
    pub fn voter_ids(&self) -> Vec<BrokerId> {
        self.inner.shared.view.borrow().voters.iter().map(|voter| voter.broker).collect()
    }

    /// See [`MetadataOptions::level_limit`](crate::MetadataOptions::level_limit).
    pub fn level_limit(&self) -> FeatureLevel {
        self.inner.shared.options.level_limit
    }

    /// Returns a voter's candidate addresses, most likely first.
    pub(crate) fn addresses_of(&self, voter: &Voter) -> Vec<String> {
        self.inner.shared.network.addresses_of(voter)
    }

    /// Records that the voter did not respond at this address.
    pub(crate) fn mark_address_failed(&self, voter: &Voter, address: &str) {
        self.inner.shared.network.mark_address_failed(voter, address);
    }

    /// Returns `Some` if this broker has lost contact with the quorum. Its image and view are then the last known ones.
    pub async fn quorum_loss(&self) -> Option<QuorumLoss> {
        raft::diagnose_loss(&self.inner.shared).await
    }

    /// Contacts every voter to find out whether the quorum works right now. Takes about one election timeout at most.
    pub async fn quorum_health(&self) -> QuorumHealth {
        raft::check_health(&self.inner.shared).await
    }

    /// Contacts `brokers` and returns those that do not respond within the election timeout.
    pub async fn unresponsive(&self, brokers: &[BrokerId]) -> Vec<BrokerId> {
        raft::unresponsive(&self.inner.shared, brokers).await
    }

    /// Whether this broker is a voter that started with an empty directory and has not regained its vote yet.
    pub fn awaits_vote(&self) -> bool {
        raft::awaits_vote(&self.inner.shared)
    }

    /// Whether this broker is in contact with a working quorum, judged from local state only.
    pub fn has_quorum_contact(&self) -> bool {
        raft::time_without_contact(&self.inner.shared).is_none()
    }

    /// Returns the number of the write to the metadata directory that is in progress. It stays the same while that disk hangs.
    pub fn write_in_progress(&self) -> Option<u64> {
        self.inner.shared.flushes.writing.step()
    }

    /// Whether this broker has had no contact with the quorum for five election timeouts, which is longer than a failover takes.
    pub fn has_lost_quorum(&self) -> bool {
        let shared = &self.inner.shared;
        raft::time_without_contact(shared).is_some_and(|time| time >= shared.options.election_timeout * 5)
    }

    /// Confirms with a majority of voters that this broker still leads, and returns the term. The image then contains
    /// everything committed before this call.
    ///
    /// # Errors
    /// Another broker leads, or may lead.
    pub(crate) async fn confirm_leadership(&self) -> Result<u64, LeadershipError> {
        raft::confirm_leadership(&self.inner.shared).await
    }

    /// Requests the other voters to connect to this broker.
    pub(crate) async fn request_call_backs(&self) -> cairn_metadata::CallBacks {
        raft::request_call_backs(&self.inner.shared).await
    }

    /// Gives up this term's leadership because the voters cannot connect to this broker.
    pub(crate) fn step_down(&self, term: u64) {
        raft::step_down(&self.inner.shared, term);
    }

    /// Adds a voter, replacing any voter with the same id. Only on the leader.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn add_voter(&self, voter: Voter) -> Result<(), MembershipError> {
        raft::add_voter(&self.inner.shared, voter).await
    }

    /// Removes a voter, which continues as a non-voting follower. Only on the leader.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn remove_voter(&self, broker: BrokerId) -> Result<(), MembershipError> {
        raft::remove_voter(&self.inner.shared, broker).await
    }

    /// Serves a request from another broker's [`PeerTransport::call`](crate::PeerTransport::call). Request and response are at most about 3 MiB
    /// each.
    ///
    /// # Errors
    /// This broker cannot serve the request. The text is returned to the sender.
    pub async fn serve(&self, message: Bytes) -> Result<Bytes, String> {
        if self.inner.closed.load(Ordering::Acquire) {
            return Err("this broker is shutting down".into());
        }
        raft::handle_request(&self.inner.shared, &self.inner.accepted, message).await
    }

    /// Serves a stream opened by another broker's [`PeerTransport::open_peer_stream`](crate::PeerTransport::open_peer_stream). The first message selects its
    /// kind.
    pub fn serve_peer_stream(&self, incoming: BoxStream<Bytes>) -> BoxStream<Result<Bytes, String>> {
        let shared = Arc::clone(&self.inner.shared);
        let servers = Arc::clone(&self.inner.servers);
        let start = move |first: Bytes, incoming| match PeerStreamKind::split(first) {
            Some((PeerStreamKind::Follow, body)) => raft::serve_observer(&shared, body),
            Some((kind, body)) => {
                let server = servers
                    .lock()
                    .iter()
                    .find(|(known, _)| *known == kind)
                    .map(|(_, server)| Arc::clone(server));
                match server {
                    Some(server) => server.serve_stream(body, incoming),
                    None => rejection_stream("this broker does not serve this stream kind yet"),
                }
            }
            None => rejection_stream("this build does not know this stream kind"),
        };
        Box::pin(PeerStream::AwaitingFirstMessage(Some((incoming, Box::new(start)))))
    }

    /// Registers the server for a stream kind that the metadata log does not serve itself (heartbeats to the
    /// controller). Replaces any earlier server for that kind.
    pub(crate) fn register_stream_server(&self, kind: PeerStreamKind, server: Arc<dyn PeerStreamServer>) {
        let mut servers = self.inner.servers.lock();
        servers.retain(|(known, _)| *known != kind);
        servers.push((kind, server));
    }

    /// Becomes `Some` on a fatal failure. The process must then exit with the documented exit code.
    pub fn fatal(&self) -> watch::Receiver<Option<MetadataFailure>> {
        self.inner.failures.clone()
    }

    /// Proposes a command on any broker, and resolves once it is committed and in this broker's image. Concurrent
    /// proposals share one sync. A command is applied at most once, even if the quorum's leader changes.
    ///
    /// # Errors
    /// The proposal was rejected or failed; each variant says whether the state may have changed. Dropping the future
    /// does not withdraw the proposal.
    pub async fn propose(&self, command: Command) -> Result<Committed, ProposeError> {
        let receiver = self.send(&command)?;
        receiver.await.unwrap_or_else(|_| Err(self.closed_error()))
    }

    /// The blocking version of [`Handle::propose`].
    ///
    /// # Errors
    /// As for `propose`.
    pub fn propose_blocking(&self, command: Command) -> Result<Committed, ProposeError> {
        let receiver = self.send(&command)?;
        receiver.blocking_recv().unwrap_or_else(|_| Err(self.closed_error()))
    }

    /// Proposes several commands in order, as [`Handle::propose`] does. They share syncs.
    ///
    /// # Errors
    /// As for `propose`, per command.
    pub async fn propose_all(&self, commands: &[Command]) -> Vec<Result<Committed, ProposeError>> {
        self.propose_batch(None, commands).await
    }

    /// Like [`Handle::propose_all`], for the controller: a command applies only if this broker leads the quorum in
    /// `term` when it is committed. Each command sees the effects of those before it.
    ///
    /// # Errors
    /// As for `propose`, per command; [`ProposeError::Deposed`] if the term has ended.
    pub(crate) async fn propose_in_term(
        &self,
        term: u64,
        commands: &[Command],
    ) -> Vec<Result<Committed, ProposeError>> {
        self.propose_batch(Some(term), commands).await
    }

    async fn propose_batch(
        &self,
        required_term: Option<u64>,
        commands: &[Command],
    ) -> Vec<Result<Committed, ProposeError>> {
        let sent: Vec<_> = commands.iter().map(|command| self.enqueue(command, required_term)).collect();
        // Only now, or the quorum's thread could take the commands one by one.
        self.inner.shared.publisher.forwarder_waker.notify_one();
        let mut outcomes = Vec::with_capacity(sent.len());
        for submitted in sent {
            outcomes.push(match submitted {
                Ok(receiver) => receiver.await.unwrap_or_else(|_| Err(self.closed_error())),
                Err(error) => Err(error),
            });
        }
        outcomes
    }

    fn send(&self, command: &Command) -> Result<OutcomeReceiver, ProposeError> {
        self.enqueue(command, None).inspect(|_| self.inner.shared.publisher.forwarder_waker.notify_one())
    }

    fn enqueue(
        &self,
        command: &Command,
        required_term: Option<u64>,
    ) -> Result<OutcomeReceiver, ProposeError> {
        let Inner { shared, failures, closed, .. } = &*self.inner;
        if closed.load(Ordering::Acquire) {
            return Err(ProposeError::Closed);
        }
        if let Some(failure) = failures.borrow().clone() {
            return Err(ProposeError::Failed(failure));
        }
        let bytes = self.image().encode_proposal(command)?;
        if bytes.len() > COMMAND_BYTES_MAX {
            return Err(ProposeError::TooLarge { bytes: bytes.len(), bytes_max: COMMAND_BYTES_MAX });
        }
        let deadline = Monotonic(shared.clock.now().0.saturating_add(shared.options.proposal_timeout));
        let (sender, receiver) = oneshot::channel();
        shared
            .publisher
            .proposals
            .lock()
            .add(Proposal { command: bytes.into(), required_term, deadline }, sender)?;
        Ok(receiver)
    }

    /// The error for a proposal that was pending when the thread exited, or that arrived after `close`.
    fn closed_error(&self) -> ProposeError {
        let failure = self.inner.failures.borrow().clone();
        match failure {
            Some(failure) => ProposeError::OutcomeUnknown(failure),
            None if self.inner.closed.load(Ordering::Acquire) => ProposeError::Closed,
            None => ProposeError::OutcomeUnknown(MetadataFailure::Log("the metadata thread ended".into())),
        }
    }

    /// Rejects new proposals, completes pending ones, makes everything durable and stops the thread. Blocking and
    /// idempotent.
    ///
    /// # Errors
    /// The metadata failed, now or earlier, so the shutdown was not clean.
    pub fn close(&self) -> Result<(), MetadataFailure> {
        self.inner.closed.store(true, Ordering::Release);
        drop(self.inner.close_sender.lock().take());
        let thread = self.inner.thread.lock().take();
        if thread.is_some_and(|thread| thread.join().is_err()) {
            return Err(MetadataFailure::Log("the metadata thread ended".into()));
        }
        match self.inner.failures.borrow().clone() {
            Some(failure) => Err(failure),
            None => Ok(()),
        }
    }
}

fn rejection_stream(reason: &str) -> BoxStream<Result<Bytes, String>> {
    Box::pin(tokio_stream::once(Err(reason.to_string())))
}

#[cfg(test)]
mod tests;
