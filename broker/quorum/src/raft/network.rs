//! Sends the Raft core's RPCs to the other voters over the [`PeerTransport`]. Each message names its target node, so
//! that a broker with a new directory never responds for its old node.
//!
//! An RPC may take one election timeout, plus the time that its bytes need on a slow link.

use super::codec::{
    messages::{self, BATCH_BYTES, Identity, Request, SnapshotPart},
    point::LogPoint,
    types::{NodeId, Snapshot, Types, Vote},
    wire::Malformed,
};
use crate::{PeerTransport, TransportError, Voter, snapshot};
use bytes::Bytes;
use cairn_base::ids::BrokerId;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use openraft::{
    OptionalSend, RaftNetwork, RaftNetworkFactory,
    error::{Fatal, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff, RPCOption},
    raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse},
};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    convert::Infallible,
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use uuid::Uuid;

/// The delay before retrying an unreachable voter.
const BACKOFF: Duration = Duration::from_millis(100);
/// The timeouts for a snapshot part, and for the last part including the installation.
const PART_PATIENCE: Duration = Duration::from_secs(5);
const INSTALL_PATIENCE: Duration = Duration::from_secs(60);
/// Deadlines allow for a link of 1 Mbit/s, because several transfers and the partitions' replication may share a faster one.
const TRANSFER_TIME_PER_BYTE: Duration = Duration::from_micros(8);

/// Returns a broker's candidate addresses, the most likely first.
pub(crate) type Addresses = Arc<dyn Fn(&Voter) -> Vec<String> + Send + Sync>;

/// Creates the clients for other nodes. Without a transport, every node is unreachable.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) transport: Option<Arc<dyn PeerTransport>>,
    addresses: Addresses,
    /// For each broker, the address to try first: the one after the last that failed.
    begin_at: Arc<Mutex<BTreeMap<BrokerId, String>>>,
    silence: Arc<Mutex<Silence>>,
    election_timeout: Duration,
    /// A voter answered a vote request with a log that is more up to date than this node's.
    saw_newer_log: Arc<AtomicBool>,
}

/// The last time that this broker stepped aside as the leader (`reach.rs`).
#[derive(Default)]
struct Silence {
    term: u64,
    lasts: bool,
}

/// The client for one node.
pub(crate) struct Peer {
    network: Network,
    node: NodeId,
    voter: Voter,
}

impl Network {
    pub(super) fn new(
        transport: Option<Arc<dyn PeerTransport>>,
        addresses: Addresses,
        election_timeout: Duration,
    ) -> Self {
        let (begin_at, silence, saw_newer_log) = (Arc::default(), Arc::default(), Arc::default());
        Self { transport, addresses, begin_at, silence, election_timeout, saw_newer_log }
    }

    /// Returns whether a vote request has met a more up-to-date log since the last call.
    pub(super) fn take_saw_newer_log(&self) -> bool {
        self.saw_newer_log.swap(false, Ordering::Relaxed)
    }

    /// Suppresses this broker's messages as the leader of `term`. Returns `false` if that was already done in this
    /// term.
    pub(super) fn fall_silent(&self, term: u64) -> bool {
        let mut silence = self.silence.lock();
        let is_new = silence.term < term;
        if is_new {
            *silence = Silence { term, lasts: true };
        }
        is_new
    }

    pub(super) fn speak_again(&self, term: u64) {
        let mut silence = self.silence.lock();
        silence.lasts &= silence.term != term;
    }

    pub(super) fn is_silent(&self, term: u64) -> bool {
        let silence = self.silence.lock();
        silence.lasts && silence.term == term
    }

    /// A broker's addresses, starting after the one that failed last. A dead host drops messages silently, so waiting
    /// for it leaves no time for the next address.
    pub(crate) fn addresses_of(&self, voter: &Voter) -> Vec<String> {
        let mut addresses = (self.addresses)(voter);
        let begin_at = self.begin_at.lock().get(&voter.broker).cloned();
        let first = begin_at.and_then(|begin_at| addresses.iter().position(|address| *address == begin_at));
        addresses.rotate_left(first.unwrap_or(0));
        addresses
    }

    /// Records that the broker did not respond at `address`, so that the next attempt starts at another one.
    pub(crate) fn pass_over(&self, voter: &Voter, address: &str) {
        let addresses = (self.addresses)(voter);
        let behind = addresses.iter().skip_while(|known| *known != address).nth(1);
        if let Some(next) = behind.or(addresses.first()) {
            self.begin_at.lock().insert(voter.broker, next.clone());
        }
    }

    /// Sends a request to the first of a broker's addresses that accepts a connection. The deadline is `patience` plus
    /// the transfer time of the request.
    pub(super) async fn ask(
        &self,
        voter: &Voter,
        request: &Request,
        patience: Duration,
    ) -> Result<Bytes, TransportError> {
        let nowhere = |detail: &str| TransportError::Unreachable {
            address: voter.address.clone(),
            detail: detail.into(),
        };
        let Some(transport) = &self.transport else { return Err(nowhere("there is no transport")) };
        let (message, mut answer) = (request.encode(), Err(nowhere("it has no address")));
        let patience = patience + TRANSFER_TIME_PER_BYTE * u32::try_from(message.len()).unwrap_or(u32::MAX);
        for address in self.addresses_of(voter) {
            answer = transport.call(&address, message.clone(), patience).await;
            if answer.is_err() {
                self.pass_over(voter, &address);
            }
            if !matches!(answer, Err(TransportError::Unreachable { .. })) {
                break;
            }
        }
        answer
    }

    /// Probes all of a broker's addresses concurrently, and returns the first at which it responds as `node`.
    pub(super) async fn find(&self, node: NodeId, voter: &Voter, patience: Duration) -> Option<String> {
        let transport = self.transport.as_ref()?;
        let asked = self.addresses_of(voter).into_iter().map(|address| async move {
            let reply = transport.call(&address, Request::Identify.encode(), patience).await.ok()?;
            Identity::decode(reply).is_ok_and(|identity| identity.node == node).then_some(address)
        });
        asked.collect::<FuturesUnordered<_>>().filter_map(std::future::ready).next().await
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: NodeId, node: &Voter) -> Peer {
        Peer { network: self.clone(), node: target, voter: node.clone() }
    }
}

impl Peer {
    async fn ask(&self, request: &Request, patience: Duration) -> Result<Bytes, TransportError> {
        if let Request::Append(_, AppendEntriesRequest { vote, .. })
        | Request::Snapshot(_, SnapshotPart { vote, .. }) = request
            && self.network.is_silent(vote.leader_id.term)
        {
            return Err(TransportError::Refused("this broker is giving up quorum leadership".into()));
        }
        self.network.ask(&self.voter, request, patience).await
    }

    /// Sends empty appends until it is dropped. openraft sends no heartbeat while an append or a snapshot is in flight, so a
    /// long transfer would make the voter start an election.
    async fn keep_alive(&self, vote: Vote) -> Infallible {
        let timeout = self.network.election_timeout;
        let empty =
            AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
        let heartbeat = Request::Append(self.node, empty);
        tokio::time::sleep(timeout / 5).await;
        loop {
            // The transfer in flight reports a failure or a higher vote.
            let _ = tokio::join!(self.ask(&heartbeat, timeout), tokio::time::sleep(timeout / 5));
        }
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<NodeId>, Sending> {
        let encoded = tokio::task::spawn_blocking(move || {
            let point =
                snapshot.meta.last_log_id.map(|last| LogPoint::new(last, &snapshot.meta.last_membership));
            Bytes::from(snapshot::encode(&snapshot.snapshot, point.as_ref()))
        });
        let file = encoded.await.map_err(|error| Malformed::sending(&error))?;
        let transfer = Uuid::new_v4().as_u64_pair().0;
        let total = file.len();
        let mut offset = 0;
        loop {
            let end = total.min(offset + BATCH_BYTES);
            let part = SnapshotPart {
                vote,
                transfer,
                offset: offset as u64,
                total: total as u64,
                bytes: file.slice(offset..end),
            };
            let patience = if end == total { INSTALL_PATIENCE } else { PART_PATIENCE };
            let reply = self.ask(&Request::Snapshot(self.node, part), patience).await?;
            let reply = messages::decode_vote_reply(reply)?;
            // The transfer ends with its last part or with a higher vote.
            if end == total || reply.vote > vote {
                return Ok(SnapshotResponse { vote: reply.vote });
            }
            offset = end;
        }
    }
}

/// Why a snapshot did not arrive.
#[derive(Debug, thiserror::Error)]
enum Sending {
    #[error(transparent)]
    Transport(#[from] TransportError),
    #[error(transparent)]
    Malformed(#[from] Malformed),
}

impl Malformed {
    fn sending(_error: &tokio::task::JoinError) -> Sending {
        Sending::Malformed(Self("the snapshot could not be encoded"))
    }
}

type CallError = RPCError<NodeId, Voter, RaftError<NodeId>>;

/// Reports every error as `Unreachable`, so that openraft backs off. Otherwise it would retry a rejected request in a
/// tight loop.
fn call_error(error: TransportError) -> CallError {
    RPCError::Unreachable(Unreachable::new(&error))
}

fn reply_error(error: Malformed) -> CallError {
    RPCError::Unreachable(Unreachable::new(&error))
}

impl RaftNetwork<Types> for Peer {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<NodeId>, CallError> {
        let (vote, has_entries) = (rpc.vote, !rpc.entries.is_empty());
        let request = Request::Append(self.node, rpc);
        let reply = tokio::select! {
            reply = self.ask(&request, self.network.election_timeout) => reply.map_err(call_error)?,
            never = self.keep_alive(vote), if has_entries => match never {},
        };
        messages::decode_append_reply(reply).map_err(reply_error)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<NodeId>,
        _option: RPCOption,
    ) -> Result<VoteResponse<NodeId>, CallError> {
        let own_last = rpc.last_log_id;
        let reply = self.ask(&Request::Vote(self.node, rpc), self.network.election_timeout).await;
        let reply = messages::decode_vote_reply(reply.map_err(call_error)?).map_err(reply_error)?;
        if reply.last_log_id > own_last {
            self.network.saw_newer_log.store(true, Ordering::Relaxed);
        }
        Ok(reply)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<NodeId>, StreamingError<Types, Fatal<NodeId>>> {
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            never = self.keep_alive(vote) => match never {},
            sent = self.send_snapshot(vote, snapshot) => {
                sent.map_err(|error| StreamingError::Unreachable(Unreachable::new(&error)))
            }
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(BACKOFF))
    }
}
