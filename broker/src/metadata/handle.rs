//! The way into the metadata: propose a command on any broker, look at the image, answer other brokers. What decides stands
//! behind it, in `quorum/`.

use super::{
    BoxStream, ClusterState, Command, ConversationKind, ConversationServer, LeadershipError, MembershipError,
    MetadataError, MetadataFailure, Outcome, PeerTransport, ProposeError, QuorumLoss, QuorumView, Voter,
    conversation::{Conversation, Servers},
    quorum::{self, Proposal, RollCall, Shared, Started, Taken},
};
use crate::{
    clock::{Monotonic, SharedClock},
    disk::SharedDisk,
    ids::{BrokerId, MetadataIndex},
    levels::FeatureLevel,
    storage::{CommitDriver, ScrubOptions},
};
use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::Duration,
};
use tokio::sync::{oneshot, watch};

/// The largest command.
const COMMAND_BYTES_MAX: usize = 2 << 20;

/// Sizes of the metadata, with their defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetadataOptions {
    /// Proposals that may wait; one more is refused as busy.
    pub proposals_max: usize,
    /// A snapshot is written after so many commands.
    pub snapshot_after_commands: u64,
    /// Or once the log has so many bytes.
    pub snapshot_after_bytes: u64,
    /// Entries that stay behind a snapshot where there are several voters, for those who lag a little.
    pub kept_entries: u64,
    /// Voters that heard nothing of a leader for so long elect another one, at most twice as late. Several times the worst
    /// sync of the metadata's disk.
    pub election_timeout: Duration,
    /// The controller takes a broker that is silent for so long for dead: whoever starts in its place waits for that.
    pub session_timeout: Duration,
    /// A proposal that nobody could take, or nobody answered, fails after so long.
    pub proposal_timeout: Duration,
    /// How its log is read again to find damage: a snapshot takes the place of damaged entries.
    pub scrub: ScrubOptions,
    /// The highest feature level that this broker reports, unless the cluster's is higher already.
    pub level_limit: FeatureLevel,
}

impl Default for MetadataOptions {
    fn default() -> Self {
        Self {
            proposals_max: 16_384,
            snapshot_after_commands: 10_000,
            snapshot_after_bytes: 16 << 20,
            kept_entries: 1000,
            election_timeout: Duration::from_secs(1),
            session_timeout: Duration::from_secs(2),
            proposal_timeout: Duration::from_secs(10),
            scrub: ScrubOptions::default(),
            level_limit: FeatureLevel::LATEST,
        }
    }
}

/// What the metadata needs.
pub struct MetadataSetup {
    /// The file system.
    pub disk: SharedDisk,
    /// Its own directory, made if missing; the parent must exist (`<data-dir>/metadata`).
    pub path: PathBuf,
    /// Sizes.
    pub options: MetadataOptions,
    /// The time, only to stamp.
    pub clock: SharedClock,
    /// Who syncs its journal.
    pub driver: CommitDriver,
    /// This broker.
    pub broker: BrokerId,
    /// This broker's internal address as others reach it; empty without a transport.
    pub address: String,
    /// The quorum of a first start, the same list on every broker: this one may stand among them or not. Empty: this broker
    /// alone. Once a cluster is formed, its members are what the metadata says, whatever stands here.
    pub voters: Vec<Voter>,
    /// How other brokers are reached. `None`: there are no others.
    pub transport: Option<Arc<dyn PeerTransport>>,
}

/// A proposal that is durable and applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The image has it from this index on.
    pub index: MetadataIndex,
    /// What it did.
    pub outcome: Outcome,
}

/// The metadata. Cheap to clone; the last one to be dropped ends its thread.
#[derive(Clone)]
pub struct Handle {
    inner: Arc<Inner>,
}

struct Inner {
    shared: Arc<Shared>,
    taken: Taken,
    failures: watch::Receiver<Option<MetadataFailure>>,
    closed: AtomicBool,
    /// Sent to, or dropped: it ends.
    closing: Mutex<Option<oneshot::Sender<()>>>,
    thread: Mutex<Option<JoinHandle<()>>>,
    servers: Servers,
}

#[cfg(test)]
impl Handle {
    /// What its tasks work on.
    pub(in crate::metadata) fn shared(&self) -> &Arc<Shared> {
        &self.inner.shared
    }
}

impl std::fmt::Debug for Handle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Handle").field("index", &self.image().index).finish_non_exhaustive()
    }
}

type Answered = oneshot::Receiver<Result<Committed, ProposeError>>;

impl Handle {
    /// Opens the metadata. Blocking. A broker alone has its whole state then; one of several has what its last snapshot says,
    /// and the rest follows once the others are there, which need this one's [`Handle::serve`] for it. To an empty state
    /// [`Command::FormCluster`] is proposed first.
    ///
    /// # Errors
    /// Damage, a newer format, a disk failure: each names the file. Nothing was changed then.
    pub fn open(setup: MetadataSetup) -> Result<Self, MetadataError> {
        let (failures, failures_seen) = watch::channel(None);
        let Started { shared, closing, thread } = quorum::start(setup, failures)?;
        let inner = Inner {
            shared,
            taken: Taken::default(),
            failures: failures_seen,
            closed: AtomicBool::new(false),
            closing: Mutex::new(Some(closing)),
            thread: Mutex::new(Some(thread)),
            servers: Servers::default(),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// The state now. Everything in it is committed.
    pub fn image(&self) -> Arc<ClusterState> {
        self.inner.shared.audience.images.borrow().clone()
    }

    /// The state, and every later one.
    pub fn watch(&self) -> watch::Receiver<Arc<ClusterState>> {
        self.inner.shared.audience.images.subscribe()
    }

    /// What this broker knows of the quorum, and every later view. Never a reason to act: see [`QuorumView`].
    pub fn quorum(&self) -> watch::Receiver<QuorumView> {
        self.inner.shared.view.subscribe()
    }

    /// The voters in the current view, ascending. Empty until the quorum is known.
    pub fn voter_ids(&self) -> Vec<BrokerId> {
        self.inner.shared.view.borrow().voters.iter().map(|voter| voter.broker).collect()
    }

    /// See [`MetadataOptions::level_limit`].
    pub fn level_limit(&self) -> FeatureLevel {
        self.inner.shared.options.level_limit
    }

    /// Where a voter may be reached now, the likeliest address first.
    pub(super) fn addresses_of(&self, voter: &Voter) -> Vec<String> {
        self.inner.shared.network.addresses_of(voter)
    }

    /// Nobody answered there as this voter.
    pub(super) fn pass_over(&self, voter: &Voter, address: &str) {
        self.inner.shared.network.pass_over(voter, address);
    }

    /// Whether this broker has lost the quorum: its image and its view are then what was known last.
    pub async fn quorum_loss(&self) -> Option<QuorumLoss> {
        quorum::loss(&self.inner.shared).await
    }

    /// Contacts every voter to find out whether the quorum works right now. Takes about one election timeout at most.
    pub async fn roll_call(&self) -> RollCall {
        quorum::roll_call(&self.inner.shared).await
    }

    /// Contacts `brokers` and returns those that do not respond within the election timeout.
    pub async fn unresponsive(&self, brokers: &[BrokerId]) -> Vec<BrokerId> {
        quorum::unresponsive(&self.inner.shared, brokers).await
    }

    /// Whether this broker is a voter that started with an empty directory and has not regained its vote yet.
    pub fn awaits_vote(&self) -> bool {
        quorum::awaits_vote(&self.inner.shared)
    }

    /// Whether this broker hears of what most voters decide, as far as it knows without asking anybody.
    pub fn hears_quorum(&self) -> bool {
        quorum::silence(&self.inner.shared).is_none()
    }

    /// Asks most of the voters whether this broker still leads; then its image holds everything that was committed before
    /// this call. Returns the term.
    ///
    /// # Errors
    /// Another one leads, or it may be so.
    pub async fn confirm_leadership(&self) -> Result<u64, LeadershipError> {
        quorum::confirm_leadership(&self.inner.shared).await
    }

    /// Whether this broker leaves the lead of this term to another one, because most voters cannot connect to it.
    pub(super) async fn step_aside_if_unreachable(&self, term: u64) -> bool {
        quorum::step_aside_if_unreachable(&self.inner.shared, term).await
    }

    /// Makes a broker a voter, in place of the one with the same number if it is one already. Only on the leader.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn add_voter(&self, voter: Voter) -> Result<(), MembershipError> {
        quorum::add_voter(&self.inner.shared, voter).await
    }

    /// Takes a broker out of the quorum; it follows from then on. Only on the leader.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn remove_voter(&self, broker: BrokerId) -> Result<(), MembershipError> {
        quorum::remove_voter(&self.inner.shared, broker).await
    }

    /// Answers a message that another broker's [`PeerTransport::call`] brought; at most about 3 MiB either way.
    ///
    /// # Errors
    /// Not a message for this broker; the text goes back to the sender.
    pub async fn serve(&self, message: Bytes) -> Result<Bytes, String> {
        if self.inner.closed.load(Ordering::Acquire) {
            return Err("this broker is shutting down".into());
        }
        quorum::answer(&self.inner.shared, &self.inner.taken, message).await
    }

    /// Answers a conversation that another broker's [`PeerTransport::converse`] brought. Its first message says which.
    pub fn serve_conversation(&self, incoming: BoxStream<Bytes>) -> BoxStream<Result<Bytes, String>> {
        let (shared, servers) = (Arc::clone(&self.inner.shared), Arc::clone(&self.inner.servers));
        let begin = move |first: Bytes, incoming| match ConversationKind::split(first) {
            Some((ConversationKind::Follow, opening)) => quorum::feed(&shared, opening),
            Some((kind, opening)) => {
                let server = servers
                    .lock()
                    .iter()
                    .find(|(known, _)| *known == kind)
                    .map(|(_, server)| Arc::clone(server));
                match server {
                    Some(server) => server.converse(opening, incoming),
                    None => refused("this broker does not answer that yet"),
                }
            }
            None => refused("a conversation that this build does not know"),
        };
        Box::pin(Conversation::Silent(Some((incoming, Box::new(begin)))))
    }

    /// Who answers conversations of a kind that the metadata's log does not answer itself: heartbeats to the controller. The
    /// latest one does.
    pub fn answer_conversations(&self, kind: ConversationKind, server: Arc<dyn ConversationServer>) {
        let mut servers = self.inner.servers.lock();
        servers.retain(|(known, _)| *known != kind);
        servers.push((kind, server));
    }

    /// Becomes `Some` when the metadata cannot go on: the process must end, with its documented exit code.
    pub fn fatal(&self) -> watch::Receiver<Option<MetadataFailure>> {
        self.inner.failures.clone()
    }

    /// Proposes a command, on any broker; resolves once it is committed and in this broker's image. Proposals that wait
    /// together share one sync. None is done twice, also when the quorum's leader changes meanwhile.
    ///
    /// # Errors
    /// Refused, or failed: each says whether something may have changed. Dropping the future does not withdraw the
    /// proposal.
    pub async fn propose(&self, command: Command) -> Result<Committed, ProposeError> {
        let answered = self.send(&command, None)?;
        answered.await.unwrap_or_else(|_| Err(self.unanswered()))
    }

    /// [`Handle::propose`] for a plain thread.
    ///
    /// # Errors
    /// As for `propose`.
    pub fn propose_blocking(&self, command: Command) -> Result<Committed, ProposeError> {
        let answered = self.send(&command, None)?;
        answered.blocking_recv().unwrap_or_else(|_| Err(self.unanswered()))
    }

    /// [`Handle::propose`] for several commands, in their order. They share syncs.
    ///
    /// # Errors
    /// As for `propose`, one by one.
    pub async fn propose_all(&self, commands: &[Command]) -> Vec<Result<Committed, ProposeError>> {
        self.propose_together(None, commands).await
    }

    /// The same for a controller: good only if this broker leads the quorum in that term when it is committed. Each is taken behind
    /// those before it: it finds what they did.
    ///
    /// # Errors
    /// As for `propose`, one by one; [`ProposeError::Deposed`] when the term is over.
    pub async fn propose_in_term(
        &self,
        term: u64,
        commands: &[Command],
    ) -> Vec<Result<Committed, ProposeError>> {
        self.propose_together(Some(term), commands).await
    }

    async fn propose_together(
        &self,
        only_in: Option<u64>,
        commands: &[Command],
    ) -> Vec<Result<Committed, ProposeError>> {
        let sent: Vec<_> = commands.iter().map(|command| self.send(command, only_in)).collect();
        let mut outcomes = Vec::with_capacity(sent.len());
        for one in sent {
            outcomes.push(match one {
                Ok(answered) => answered.await.unwrap_or_else(|_| Err(self.unanswered())),
                Err(error) => Err(error),
            });
        }
        outcomes
    }

    fn send(&self, command: &Command, only_in: Option<u64>) -> Result<Answered, ProposeError> {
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
        let (answer, answered) = oneshot::channel();
        shared
            .audience
            .proposals
            .lock()
            .add(Proposal { command: bytes.into(), only_in, deadline }, answer)?;
        shared.audience.errands.notify_one();
        Ok(answered)
    }

    /// The thread ended with the proposal in its hands, or behind a close.
    fn unanswered(&self) -> ProposeError {
        let failure = self.inner.failures.borrow().clone();
        match failure {
            Some(failure) => ProposeError::OutcomeUnknown(failure),
            None if self.inner.closed.load(Ordering::Acquire) => ProposeError::Closed,
            None => ProposeError::OutcomeUnknown(MetadataFailure::Log("the metadata thread ended".into())),
        }
    }

    /// Refuses new proposals, answers those that wait, makes everything durable and ends the thread. Blocking,
    /// idempotent.
    ///
    /// # Errors
    /// The metadata failed, now or before: the shutdown was not clean.
    pub fn close(&self) -> Result<(), MetadataFailure> {
        self.inner.closed.store(true, Ordering::Release);
        drop(self.inner.closing.lock().take());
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

fn refused(why: &str) -> BoxStream<Result<Bytes, String>> {
    Box::pin(tokio_stream::once(Err(why.to_string())))
}

#[cfg(test)]
mod tests;
