//! This broker's node of the quorum: the library's core on our log and state machine. Every broker has one; outside the
//! quorum it only waits to be asked to join.

use super::{
    log_store::LogStore,
    messages::SnapshotPart,
    network::Network,
    reset::seat_of,
    state_machine::StateMachine,
    types::{NodeId, Raft, StoredMembership},
};
use crate::{
    clock::Monotonic,
    ids::BrokerId,
    metadata::{MetadataError, MetadataOptions, Voter},
};
use openraft::{Config, LogId, SnapshotPolicy};
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};

/// A lone voter has nobody to keep quiet: its core is not woken for that.
const NEVER: Duration = Duration::from_secs(365 * 24 * 3600);
/// No snapshot is larger.
const SNAPSHOT_BYTES_MAX: u64 = 1 << 30;

/// The node.
pub(in crate::metadata) struct Node {
    pub(in crate::metadata) id: NodeId,
    pub(in crate::metadata) raft: Raft,
    pub(in crate::metadata) log: LogStore,
    pub(in crate::metadata) machine: StateMachine,
    /// It was begun without company: without heartbeats.
    pub(in crate::metadata) alone: bool,
    /// When a leader, or a candidate that got the vote, was heard.
    pub(super) heard: Mutex<Monotonic>,
    /// When a leader was, in this life.
    led: Mutex<Option<Monotonic>>,
    started: Monotonic,
    /// The members as committed, if other voters told them: nobody else tells a voter that it was taken out.
    told: Mutex<StoredMembership>,
    /// The snapshot that is coming in.
    incoming: Mutex<Option<Incoming>>,
}

struct Incoming {
    transfer: u64,
    total: u64,
    bytes: Vec<u8>,
}

/// What a node is begun with.
pub(in crate::metadata) struct NodeParts {
    pub(in crate::metadata) id: NodeId,
    pub(in crate::metadata) log: LogStore,
    pub(in crate::metadata) machine: StateMachine,
    pub(in crate::metadata) alone: bool,
}

/// Half of the election timeout is a leader's lease: so long its voters elect nobody else.
pub(super) fn lease(election_timeout: Duration) -> Duration {
    election_timeout / 2
}

fn config(alone: bool, options: &MetadataOptions) -> Config {
    let timeout = if alone { NEVER } else { options.election_timeout };
    let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX).max(1);
    Config {
        cluster_name: "metadata".into(),
        heartbeat_interval: ms(timeout / 5),
        // The maximum is the leader's lease. None of these three is an RPC deadline: `network.rs` sets those.
        election_timeout_min: ms(lease(timeout)),
        election_timeout_max: ms(lease(timeout)) + 1,
        install_snapshot_timeout: 60_000,
        max_payload_entries: 1000,
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: if alone { 0 } else { options.kept_entries },
        enable_tick: !alone,
        // Elections have timeouts of their own (`election.rs`): drawn anew each time.
        enable_elect: false,
        ..Config::default()
    }
}

impl Node {
    pub(in crate::metadata) async fn start(
        parts: NodeParts,
        network: Network,
        options: &MetadataOptions,
        now: Monotonic,
    ) -> Result<Self, MetadataError> {
        let NodeParts { id, log, machine, alone } = parts;
        let config = Arc::new(config(alone, options));
        let raft = Raft::new(id, config, network, log.clone(), machine.clone())
            .await
            .map_err(|error| MetadataError::Quorum(error.to_string()))?;
        let (heard, led, told, incoming) =
            (Mutex::new(now), Mutex::default(), Mutex::default(), Mutex::default());
        Ok(Self { id, raft, log, machine, alone, heard, led, started: now, told, incoming })
    }

    pub(super) fn members(&self) -> Arc<StoredMembership> {
        Arc::clone(&self.raft.metrics().borrow().membership_config)
    }

    /// Whether some node of the broker has a vote.
    pub(super) fn has_voter(&self, broker: BrokerId) -> bool {
        let members = self.members();
        let of_broker = |id| members.membership().get_node(&id).is_some_and(|known| known.broker == broker);
        members.voter_ids().any(of_broker)
    }

    /// Whether a recovery reserved a vote for the broker, which has not taken it yet.
    pub(super) fn has_seat(&self, broker: BrokerId) -> bool {
        self.members().membership().get_node(&seat_of(broker)).is_some_and(|known| known.broker == broker)
    }

    /// Whether the broker may take a vote when it starts with an empty directory.
    pub(super) fn may_rejoin(&self, broker: BrokerId) -> bool {
        self.has_voter(broker) || self.has_seat(broker)
    }

    pub(super) fn votes(&self) -> bool {
        !self.is_out() && self.members().voter_ids().any(|id| id == self.id)
    }

    /// A leader spoke to it. `true`: for the first time.
    pub(super) fn hear_leader(&self, now: Monotonic) -> bool {
        *self.heard.lock() = now;
        self.led.lock().replace(now).is_none()
    }

    /// A leader has spoken to it. Whom it knows from its disk may have gone on without it.
    pub(super) fn was_led(&self) -> bool {
        self.led.lock().is_some()
    }

    /// Other voters say who the members are.
    pub(super) fn hear_members(&self, members: &StoredMembership) {
        let mut told = self.told.lock();
        if told.log_id() < members.log_id() {
            *told = members.clone();
        }
    }

    /// The quorum goes on without it, whatever its own log says: it was taken out and has not heard of it from a leader.
    pub(super) fn is_out(&self) -> bool {
        let told = self.told.lock();
        told.log_id() > self.members().log_id() && !told.voter_ids().any(|id| id == self.id)
    }

    /// A candidate that knows the change that took it out, and asks all the same, knows of a later one.
    pub(super) fn may_be_in_again(&self, known: Option<LogId<NodeId>>) -> bool {
        known >= *self.told.lock().log_id()
    }

    /// The change that takes it out has begun: the leader falls silent when it is done.
    fn is_leaving(&self) -> bool {
        let members = self.members();
        let next = members.membership().get_joint_config().last();
        members.voter_ids().any(|id| id == self.id) && next.is_some_and(|next| !next.contains(&self.id))
    }

    /// It leads and is followed, or heard the leader a moment ago, or a candidate even later: it wants no election now.
    pub(super) fn is_content(&self, now: Monotonic, election_timeout: Duration) -> bool {
        match self.is_leader() {
            true => self.is_fed(now, election_timeout),
            false => {
                let patience = lease(election_timeout) / if self.leader().is_some() { 1 } else { 2 };
                now.since(*self.heard.lock()) < patience
            }
        }
    }

    /// It has an entry, so there is a cluster.
    pub(super) fn knows_cluster(&self) -> bool {
        self.log.last().is_some()
    }

    pub(super) fn is_leader(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        metrics.state == openraft::ServerState::Leader && metrics.current_leader == Some(self.id)
    }

    /// The term, if this node leads in it.
    pub(super) fn leads(&self) -> Option<u64> {
        self.is_leader().then(|| self.raft.metrics().borrow().current_term)
    }

    /// The leader, as this node knows it.
    pub(super) fn leader(&self) -> Option<Voter> {
        let leader = self.raft.metrics().borrow().current_leader?;
        self.members().membership().get_node(&leader).cloned()
    }

    /// Whether committed entries reach it: it leads and most voters answer, or a leader was heard lately.
    pub(super) fn is_fed(&self, now: Monotonic, election_timeout: Duration) -> bool {
        let is_steady = self.was_led() && !self.is_leaving();
        let patience = if is_steady { election_timeout * 2 } else { lease(election_timeout) };
        let led = now.since(self.led.lock().unwrap_or(self.started)) < patience;
        let heard = now.since(*self.heard.lock()) < election_timeout * 2;
        let member = self.members().membership().get_node(&self.id).is_some();
        member && (led && !self.is_leader() || self.is_followed(heard, election_timeout))
    }

    /// When a leader was heard last; on the leader, when most voters answered.
    pub(super) fn last_contact(&self, now: Monotonic) -> Monotonic {
        let answered = self.raft.metrics().borrow().millis_since_quorum_ack.filter(|_| self.is_leader());
        let since = |ago| Monotonic(now.0.saturating_sub(Duration::from_millis(ago)));
        answered.map_or_else(|| self.led.lock().unwrap_or(self.started), since)
    }

    /// It leads, and most voters answered lately. A leader that nobody hears learns of the next one only later.
    fn is_followed(&self, heard: bool, election_timeout: Duration) -> bool {
        let answered = self.raft.metrics().borrow().millis_since_quorum_ack;
        let answered = answered.map_or(heard, |ago| Duration::from_millis(ago) < election_timeout * 2);
        self.is_leader() && (self.alone || answered)
    }

    /// It leads, and most voters know it.
    pub(super) fn leads_many(&self, now: Monotonic, election_timeout: Duration) -> bool {
        self.is_leader() && self.is_fed(now, election_timeout)
    }

    /// Takes a part of a snapshot; the whole file with the last one.
    pub(super) fn receive(&self, part: &SnapshotPart) -> Result<Option<Vec<u8>>, String> {
        let mut incoming = self.incoming.lock();
        if part.offset == 0 && part.total <= SNAPSHOT_BYTES_MAX {
            *incoming = Some(Incoming { transfer: part.transfer, total: part.total, bytes: Vec::new() });
        }
        let Some(current) = incoming.as_mut().filter(|current| current.transfer == part.transfer) else {
            return Err("a part of a snapshot that was not begun".into());
        };
        let have = current.bytes.len() as u64;
        if part.offset != have || have + part.bytes.len() as u64 > current.total {
            return Err(format!("a part of a snapshot at {}, {have} was next", part.offset));
        }
        current.bytes.extend_from_slice(&part.bytes);
        if current.bytes.len() as u64 == current.total {
            return Ok(incoming.take().map(|whole| whole.bytes));
        }
        Ok(None)
    }
}
