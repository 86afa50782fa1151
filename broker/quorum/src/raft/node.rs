//! This broker's Raft node: the openraft core on Cairn's log store and state machine. Every broker has one. On an
//! observer it is idle until the broker is added as a voter.

use super::{
    codec::{
        messages::SnapshotPart,
        types::{LogId, NodeId, StoredMembership, Types, next_index},
    },
    network::Network,
    store::{log_store::LogStore, reset::reserved_node_id, state_machine::StateMachine},
};
use crate::{MetadataError, MetadataOptions, Voter};
use cairn_base::{clock::Monotonic, ids::BrokerId};
use cairn_disk::DiskResult;
use openraft::{
    Config, Instant as _, SnapshotPolicy, StepDownPolicy,
    async_runtime::WatchReceiver as _,
    errors::{ChangeMembershipError, ClientWriteError, Fatal, ForwardReason, RaftError},
    raft::{ClientWriteResponse, VoteRequest, VoteResponse},
};
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;

type Raft = openraft::Raft<Types, StateMachine>;
type Metrics = openraft::RaftMetrics<Types>;
type WriteError = RaftError<Types, ClientWriteError<Types>>;

/// The lease that openraft is given. Its leader rejects writes once the last acknowledged request is older than the lease, so a
/// real lease would delay commits on a slow link, and stop them at a round trip of that length. [`Node::vote`] enforces the
/// real lease for elections. Reads rely on no lease.
const UNLIMITED_LEASE: Duration = Duration::from_secs(365 * 24 * 3600);
/// Maximum size of a snapshot.
const SNAPSHOT_BYTES_MAX: u64 = 1 << 30;

/// A running Raft node.
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) raft: Raft,
    pub(crate) log: LogStore,
    pub(crate) machine: StateMachine,
    /// See [`Node::is_single_voter`].
    single_voter: watch::Sender<bool>,
    network: Network,
    lease: Duration,
    /// When this node last heard from a leader or granted a vote.
    pub(super) last_heard: Mutex<Monotonic>,
    /// When this incarnation last heard from a leader.
    last_leader_contact: Mutex<Option<Monotonic>>,
    started: Monotonic,
    /// When the Raft core last published its metrics. It publishes none while it waits for the disk.
    pub(super) metrics_at: Mutex<Monotonic>,
    /// The committed membership as reported by other voters. This is the only way a removed voter learns of its
    /// removal.
    reported_members: Mutex<StoredMembership>,
    /// The snapshot that is being received.
    incoming: Mutex<Option<IncomingSnapshot>>,
}

struct IncomingSnapshot {
    transfer: u64,
    total: u64,
    bytes: Vec<u8>,
}

/// The inputs for starting a node.
pub(crate) struct NodeParts {
    pub(crate) id: NodeId,
    pub(crate) log: LogStore,
    pub(crate) machine: StateMachine,
    pub(crate) is_single_voter: bool,
}

/// The leader's lease, half the election timeout. Its voters elect no other node during that time.
pub(super) fn lease(election_timeout: Duration) -> Duration {
    election_timeout / 2
}

/// The time between two heartbeats of the leader.
pub(super) fn heartbeat_interval(election_timeout: Duration) -> Duration {
    election_timeout * 3 / 10
}

fn config(is_single_voter: bool, options: &MetadataOptions) -> Config {
    let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX).max(1);
    Config {
        cluster_name: "metadata".into(),
        // None of these times is an RPC deadline: `network.rs` sets those.
        heartbeat_interval: ms(heartbeat_interval(options.election_timeout)),
        election_timeout_min: ms(lease(options.election_timeout)),
        election_timeout_max: ms(UNLIMITED_LEASE),
        install_snapshot_timeout: 60_000,
        max_payload_entries: 1000,
        // Replicate an entry as soon as it is synced, before the Raft core handles its other requests.
        broadcast_submitted_on_append: Some(true),
        // `view.rs` triggers snapshots.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: options.retained_entries,
        // A single voter sends no heartbeats, so its core need not wake up.
        enable_tick: !is_single_voter,
        // `election.rs` triggers all elections, after its own pre-vote.
        enable_elect: false,
        enable_pre_vote: Some(false),
        enable_leader_restore: Some(false),
        // A removed leader stops its heartbeats at once, and steps down one heartbeat interval later.
        removed_leader_step_down: StepDownPolicy::After(0),
        // A voter whose disk was restored from a snapshot has a shorter log than it confirmed. The leader must replicate to it
        // again.
        allow_log_reversion: Some(true),
        ..Config::default()
    }
}

/// Whether a leader rejected a write only because a majority has not yet acknowledged its term or its latest membership.
fn is_too_early(error: &WriteError) -> bool {
    match error.api_error() {
        Some(ClientWriteError::ForwardToLeader(forward)) => forward.reason == ForwardReason::LeaseExpired,
        Some(ClientWriteError::ChangeMembershipError(ChangeMembershipError::UncommittedLeaderLog(_))) => true,
        _ => false,
    }
}

impl Node {
    /// Starts the Raft core. A single voter leads when this returns.
    pub(crate) async fn start(
        parts: NodeParts,
        network: Network,
        options: &MetadataOptions,
        now: Monotonic,
    ) -> Result<Self, MetadataError> {
        let NodeParts { id, log, machine, is_single_voter } = parts;
        let config = Arc::new(config(is_single_voter, options));
        let raft = Raft::new(id, config, network.clone(), log.clone(), machine.clone())
            .await
            .map_err(|error| MetadataError::Quorum(error.to_string()))?;
        let node = Self {
            id,
            raft,
            log,
            machine,
            single_voter: watch::Sender::new(is_single_voter),
            network,
            lease: lease(options.election_timeout),
            last_heard: Mutex::new(now),
            last_leader_contact: Mutex::default(),
            started: now,
            metrics_at: Mutex::new(now),
            reported_members: Mutex::default(),
            incoming: Mutex::default(),
        };
        if is_single_voter {
            node.elect_single_voter().await?;
        }
        Ok(node)
    }

    /// Starts a single voter's next term, and waits until its first entry is applied.
    async fn elect_single_voter(&self) -> Result<(), MetadataError> {
        let first_index = next_index(self.log.last().as_ref());
        self.log.keep_votes_in_memory(true);
        // This fails only if the Raft core has stopped, which ends the wait too.
        let _ = self.raft.trigger().elect(false).await;
        let applied = self.raft.wait(None).applied_index_at_least(Some(first_index), "first entry").await;
        self.log.keep_votes_in_memory(false);
        applied.map(drop).map_err(|_stopped| {
            let cause = self.metrics().running_state.err().unwrap_or(Fatal::Stopped);
            MetadataError::Quorum(format!("the Raft core stopped: {cause}"))
        })
    }

    /// Whether the node was started as the only voter and has had no peer since. It sends no heartbeats.
    pub(super) fn is_single_voter(&self) -> bool {
        *self.single_voter.borrow()
    }

    /// Waits until the node is no longer a single voter.
    pub(super) async fn wait_for_peers(&self) {
        // This cannot fail, because `self` owns the sender.
        let _ = self.single_voter.subscribe().wait_for(|is_single| !is_single).await;
    }

    /// Prepares a single voter for its first peer. It keeps its term.
    pub(super) fn enable_replication(&self, now: Monotonic) -> DiskResult<()> {
        if !self.is_single_voter() {
            return Ok(());
        }
        // A single voter keeps its vote in memory. Write it before there are peers, or the next startup would
        // reject the directory.
        self.log.write_record()?;
        // The idle Raft core has published no metrics, which must not look like a stall.
        *self.metrics_at.lock() = now;
        self.single_voter.send_replace(false);
        self.raft.runtime_config().tick(true);
        Ok(())
    }

    /// Handles a vote request. A node rejects it during the lease that follows its last message from a leader, its own
    /// election or its startup. A single voter always rejects it.
    pub(super) async fn vote(
        &self,
        mut request: VoteRequest<Types>,
    ) -> Result<VoteResponse<Types>, RaftError<Types>> {
        let (vote, renewed) =
            self.raft.with_raft_state(|state| (*state.vote_ref(), state.vote_last_modified())).await?;
        if !self.is_single_voter() && renewed.is_none_or(|renewed| renewed.elapsed() > self.lease) {
            // openraft waives its `UNLIMITED_LEASE` for a transfer from the current leader, and still checks the term and the
            // log. If the vote changes in the meantime, the waiver does not apply to the new one.
            request.leadership_transfer_from = Some(vote);
        }
        self.raft.vote(request).await
    }

    /// Runs a write on the Raft core, and repeats it while a new leader is not ready. A rejected attempt has no effect.
    pub(super) async fn write<F>(&self, attempt: impl Fn() -> F) -> Result<(), WriteError>
    where
        F: Future<Output = Result<ClientWriteResponse<Types>, WriteError>>,
    {
        let progress =
            |metrics: &Metrics| (metrics.state, metrics.cluster_committed, metrics.last_quorum_acked);
        loop {
            let before = progress(&self.raft.metrics().borrow_watched());
            match attempt().await {
                Err(error) if is_too_early(&error) => {
                    // If the Raft core stops, the next attempt reports it.
                    let _ = self.raft.wait(None).metrics(|now| progress(now) != before, "progress").await;
                }
                result => return result.map(drop),
            }
        }
    }

    /// Returns a copy of the metrics that the Raft core published last.
    pub(super) fn metrics(&self) -> Metrics {
        self.raft.metrics().borrow_watched().clone()
    }

    pub(super) fn members(&self) -> Arc<StoredMembership> {
        Arc::clone(&self.raft.metrics().borrow_watched().membership_config)
    }

    /// Whether some node of the broker has a vote.
    pub(super) fn has_voter(&self, broker: BrokerId) -> bool {
        let members = self.members();
        let of_broker = |id| members.membership().get_node(&id).is_some_and(|known| known.broker == broker);
        members.voter_ids().any(of_broker)
    }

    /// Whether a recovery reserved a vote for the broker, which has not taken it yet.
    pub(super) fn has_reserved_vote(&self, broker: BrokerId) -> bool {
        self.members()
            .membership()
            .get_node(&reserved_node_id(broker))
            .is_some_and(|known| known.broker == broker)
    }

    /// Whether the broker may take a vote when it starts with an empty directory.
    pub(super) fn may_rejoin(&self, broker: BrokerId) -> bool {
        self.has_voter(broker) || self.has_reserved_vote(broker)
    }

    pub(super) fn is_voter(&self) -> bool {
        !self.is_removed() && self.members().voter_ids().any(|id| id == self.id)
    }

    /// Records a message from a leader. Returns `true` for the first one.
    pub(super) fn record_leader_contact(&self, now: Monotonic) -> bool {
        *self.last_heard.lock() = now;
        self.last_leader_contact.lock().replace(now).is_none()
    }

    /// Whether a leader has contacted this incarnation. A leader known only from disk may have removed this node since.
    pub(super) fn has_seen_leader(&self) -> bool {
        self.last_leader_contact.lock().is_some()
    }

    /// Records the membership that another voter reported.
    pub(super) fn record_reported_members(&self, members: &StoredMembership) {
        let mut reported_members = self.reported_members.lock();
        if reported_members.log_id() < members.log_id() {
            *reported_members = members.clone();
        }
    }

    /// Whether other voters report that this node was removed, although its own log does not have that change.
    pub(super) fn is_removed(&self) -> bool {
        let reported_members = self.reported_members.lock();
        reported_members.log_id() > self.members().log_id()
            && !reported_members.voter_ids().any(|id| id == self.id)
    }

    /// Whether a candidate's log includes this node's removal. If it still requests a vote, it knows a later
    /// membership.
    pub(super) fn may_be_readded(&self, known: Option<LogId>) -> bool {
        known >= *self.reported_members.lock().log_id()
    }

    /// Whether this node's removal is in progress. The leader stops contacting it once the change completes.
    fn is_being_removed(&self) -> bool {
        let members = self.members();
        let next = members.membership().get_joint_config().last();
        members.voter_ids().any(|id| id == self.id) && next.is_some_and(|next| !next.contains(&self.id))
    }

    /// Whether this node opposes an election: it leads with a responsive majority, or it recently heard from the
    /// leader, or even more recently from a candidate. A write counts as such contact, because a leader or a candidate
    /// waits for it.
    pub(super) fn opposes_election(&self, now: Monotonic, election_timeout: Duration) -> bool {
        match self.is_leader() {
            true => self.receives_commits(now, election_timeout),
            false => {
                let timeout = lease(election_timeout) / if self.leader().is_some() { 1 } else { 2 };
                let last_busy = self.log.write_timer().last_busy(now);
                now.since(last_busy.max(*self.last_heard.lock())) < timeout
            }
        }
    }

    /// Whether the log has an entry, which means that a cluster exists.
    pub(super) fn knows_cluster(&self) -> bool {
        self.log.last().is_some()
    }

    pub(super) fn is_leader(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.state == openraft::ServerState::Leader && metrics.current_leader == Some(self.id)
    }

    /// The term, if this node leads in it.
    pub(super) fn leader_term(&self) -> Option<u64> {
        self.is_leader().then(|| self.raft.metrics().borrow_watched().current_term)
    }

    /// The leader, as this node knows it.
    pub(super) fn leader(&self) -> Option<Voter> {
        let leader = self.raft.metrics().borrow_watched().current_leader?;
        self.members().membership().get_node(&leader).cloned()
    }

    /// Whether committed entries reach this node: it leads with a responsive majority, or recently heard from a leader.
    pub(super) fn receives_commits(&self, now: Monotonic, election_timeout: Duration) -> bool {
        let is_steady = self.has_seen_leader() && !self.is_being_removed();
        let timeout = if is_steady { election_timeout * 2 } else { lease(election_timeout) };
        let has_recent_leader = now.since(self.last_leader_contact.lock().unwrap_or(self.started)) < timeout;
        let member = self.members().membership().get_node(&self.id).is_some();
        member
            && (has_recent_leader && !self.is_leader() || self.has_recent_quorum_ack(now, election_timeout))
    }

    /// When this node last heard from a leader or, on the leader, from a majority.
    pub(super) fn last_contact(&self, now: Monotonic) -> Monotonic {
        let acked = self.last_quorum_ack(now).filter(|_| self.is_leader());
        acked.unwrap_or_else(|| self.last_leader_contact.lock().unwrap_or(self.started))
    }

    /// When a majority last acknowledged this leader.
    fn last_quorum_ack(&self, now: Monotonic) -> Option<Monotonic> {
        // A leader that is a majority by itself gets no acknowledgements. It is in contact while its Raft core runs.
        if self.members().voter_ids().eq([self.id]) {
            return Some(*self.metrics_at.lock());
        }
        let acked = self.raft.metrics().borrow_watched().last_quorum_acked?;
        Some(Monotonic(now.0.saturating_sub(acked.elapsed())))
    }

    /// Whether this node leads and a majority responded recently. An isolated leader learns of its successor only
    /// later.
    fn has_recent_quorum_ack(&self, now: Monotonic, election_timeout: Duration) -> bool {
        let acked = self
            .last_quorum_ack(now)
            .unwrap_or_else(|| (*self.last_heard.lock()).min(*self.metrics_at.lock()));
        self.is_leader() && (self.is_single_voter() || now.since(acked) < self.ack_timeout(election_timeout))
    }

    /// How long a leader waits for a majority to acknowledge a heartbeat. That waits for the one in flight, and each may take an
    /// election timeout, or longer with a slow voter. A leader's own slow writes delay its heartbeats too.
    pub(super) fn ack_timeout(&self, election_timeout: Duration) -> Duration {
        // A removed voter gets no more requests, so its delay never decays.
        let members = self.members();
        let delays = members.membership().nodes().map(|(_, voter)| self.network.response_delay(voter.broker));
        let slowest: Duration = delays.max().unwrap_or_default();
        let own = self.log.write_timer().extension(election_timeout);
        (election_timeout + slowest.max(own)) * 2
    }

    /// How long the election timer has run.
    pub(super) fn silence(&self, now: Monotonic, election_timeout: Duration) -> Duration {
        let after_writes = self.log.write_timer().timer_start(now, election_timeout);
        now.since(after_writes.max(*self.last_heard.lock()))
    }

    /// Whether this node leads and a majority acknowledges it.
    pub(super) fn leads_with_quorum(&self, now: Monotonic, election_timeout: Duration) -> bool {
        self.is_leader() && self.receives_commits(now, election_timeout)
    }

    /// Adds a snapshot part. Returns the complete file after the last one.
    pub(super) fn receive_snapshot_part(&self, part: &SnapshotPart) -> Result<Option<Vec<u8>>, String> {
        let mut incoming = self.incoming.lock();
        if part.offset == 0 && part.total <= SNAPSHOT_BYTES_MAX {
            *incoming =
                Some(IncomingSnapshot { transfer: part.transfer, total: part.total, bytes: Vec::new() });
        }
        let Some(current) = incoming.as_mut().filter(|current| current.transfer == part.transfer) else {
            return Err("received a part of an unknown snapshot transfer".into());
        };
        let received = current.bytes.len() as u64;
        if part.offset != received || received + part.bytes.len() as u64 > current.total {
            return Err(format!("received a snapshot part at offset {}, expected {received}", part.offset));
        }
        current.bytes.extend_from_slice(&part.bytes);
        if current.bytes.len() as u64 == current.total {
            return Ok(incoming.take().map(|complete| complete.bytes));
        }
        Ok(None)
    }
}
