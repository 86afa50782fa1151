//! Sends the Raft core's RPCs to the other voters over the [`PeerTransport`]. Each message names its target node, so
//! that a broker with a new directory never responds for its old node.
//!
//! An RPC may take one election timeout, plus the time that its bytes need on a slow link. A vote or an append waits for the
//! voter's disk, so its deadline grows while the voter responds to probes, which do not. openraft cancels no RPC at its own,
//! shorter deadlines.
//!
//! One batch is in flight for each voter, which limits catch-up to 256 KiB per round trip. Heartbeats do not wait for it, so a
//! long transfer causes no election.

use super::codec::{
    messages::{self, BATCH_BYTES, Identity, Request, SnapshotPart},
    position::LogPosition,
    types::{NodeId, Snapshot, SnapshotData, Types, Vote},
    wire::Malformed,
};
use crate::{PeerAddress, PeerTransport, TransportError, Voter, snapshot};
use bytes::Bytes;
use cairn_base::ids::{BrokerId, ClusterId};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use openraft::{
    OptionalSend, RaftNetworkFactory, RaftNetworkV2,
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff, RPCOption},
    raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse},
};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    error::Error,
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
/// The deadline of a vote or an append grows by at most this many election timeouts.
const EXTENSION_TIMEOUTS_MAX: u32 = 10;
/// The minimum timeout for a snapshot part.
const PART_TIMEOUT_MIN: Duration = Duration::from_secs(5);
/// The time that a voter gets to decode and write a snapshot, for each byte and at most.
const INSTALL_TIME_PER_BYTE: Duration = Duration::from_micros(8);
const INSTALL_TIME_MAX: Duration = Duration::from_secs(60);
/// Deadlines allow for a link of 1 Mbit/s, because several transfers and the partitions' replication may share a faster one.
const TRANSFER_TIME_PER_BYTE: Duration = Duration::from_micros(8);

/// Returns a broker's candidate addresses, the most likely first.
pub(crate) type Addresses = Arc<dyn Fn(&Voter) -> Vec<String> + Send + Sync>;
/// Returns the cluster that this broker's metadata belongs to.
pub(crate) type OwnCluster = Arc<dyn Fn() -> Option<ClusterId> + Send + Sync>;

/// Creates the clients for other nodes. Without a transport, every node is unreachable.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) transport: Option<Arc<dyn PeerTransport>>,
    addresses: Addresses,
    cluster: OwnCluster,
    /// For each broker, the address to try first: the one after the last that failed.
    first_address: Arc<Mutex<BTreeMap<BrokerId, String>>>,
    /// For each broker, how long its recent votes and appends were delayed. It decays with each faster response.
    response_delays: Arc<Mutex<BTreeMap<BrokerId, Duration>>>,
    step_down: Arc<Mutex<StepDown>>,
    election_timeout: Duration,
    /// A voter answered a vote request with a log that is more up to date than this node's.
    saw_newer_log: Arc<AtomicBool>,
}

/// The last time that this broker stepped down as the leader (`reachability.rs`).
#[derive(Default)]
struct StepDown {
    term: u64,
    is_active: bool,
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
        cluster: OwnCluster,
        election_timeout: Duration,
    ) -> Self {
        Self {
            transport,
            addresses,
            cluster,
            first_address: Arc::default(),
            response_delays: Arc::default(),
            step_down: Arc::default(),
            election_timeout,
            saw_newer_log: Arc::default(),
        }
    }

    /// The recent delay of a broker's responses. Zero if it responds within half an election timeout, or not at all.
    pub(super) fn response_delay(&self, broker: BrokerId) -> Duration {
        self.response_delays.lock().get(&broker).copied().unwrap_or_default()
    }

    /// Returns whether a vote request has met a more up-to-date log since the last call.
    pub(super) fn take_saw_newer_log(&self) -> bool {
        self.saw_newer_log.swap(false, Ordering::Relaxed)
    }

    /// Suppresses this broker's messages as the leader of `term`. Returns `false` if they are already suppressed, or the
    /// term is stale.
    pub(super) fn begin_step_down(&self, term: u64) -> bool {
        let mut step_down = self.step_down.lock();
        let is_new = step_down.term < term || (step_down.term == term && !step_down.is_active);
        if is_new {
            *step_down = StepDown { term, is_active: true };
        }
        is_new
    }

    pub(super) fn end_step_down(&self, term: u64) {
        let mut step_down = self.step_down.lock();
        step_down.is_active &= step_down.term != term;
    }

    pub(super) fn is_stepping_down(&self, term: u64) -> bool {
        let step_down = self.step_down.lock();
        step_down.is_active && step_down.term == term
    }

    /// A broker's addresses, starting after the one that failed last. A dead host drops messages silently, so waiting
    /// for it leaves no time for the next address.
    pub(crate) fn addresses_of(&self, voter: &Voter) -> Vec<String> {
        let mut addresses = (self.addresses)(voter);
        let first_address = self.first_address.lock().get(&voter.broker).cloned();
        let first = first_address
            .and_then(|first_address| addresses.iter().position(|address| *address == first_address));
        addresses.rotate_left(first.unwrap_or(0));
        addresses
    }

    /// Names `voter` as the broker that must respond at `address`.
    pub(super) fn peer_at(&self, voter: &Voter, address: &str) -> PeerAddress {
        PeerAddress { address: address.to_owned(), broker: voter.broker, cluster: (self.cluster)() }
    }

    /// Records that the broker did not respond at `address`, so that the next attempt starts at another one.
    pub(crate) fn mark_address_failed(&self, voter: &Voter, address: &str) {
        let addresses = (self.addresses)(voter);
        let following = addresses.iter().skip_while(|known| *known != address).nth(1);
        if let Some(next) = following.or(addresses.first()) {
            self.first_address.lock().insert(voter.broker, next.clone());
        }
    }

    /// Sends a request to the first of a broker's addresses that accepts a connection. The deadline is `timeout` plus
    /// the transfer time of the request.
    pub(super) async fn call(
        &self,
        voter: &Voter,
        request: &Request,
        timeout: Duration,
    ) -> Result<Bytes, TransportError> {
        let unreachable = |detail: &str| TransportError::Unreachable {
            address: voter.address.clone(),
            detail: detail.into(),
        };
        let Some(transport) = &self.transport else { return Err(unreachable("there is no transport")) };
        let message = request.encode();
        let mut response = Err(unreachable("it has no address"));
        let timeout = timeout + TRANSFER_TIME_PER_BYTE * u32::try_from(message.len()).unwrap_or(u32::MAX);
        for address in self.addresses_of(voter) {
            let peer = self.peer_at(voter, &address);
            response = match request {
                Request::Vote(..) | Request::Append(..) => {
                    self.call_while_responsive(&**transport, &peer, message.clone(), timeout).await
                }
                _ => transport.call(&peer, message.clone(), timeout).await,
            };
            if response.is_err() {
                self.mark_address_failed(voter, &address);
            }
            if !matches!(response, Err(TransportError::Unreachable { .. })) {
                break;
            }
        }
        response
    }

    /// Sends a request, and extends its deadline as long as the broker responds to probes. The first probe runs before the deadline,
    /// so a dead broker costs no additional time.
    async fn call_while_responsive(
        &self,
        transport: &dyn PeerTransport,
        peer: &PeerAddress,
        message: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, TransportError> {
        let interval = self.election_timeout / 2;
        let mut delay = Duration::ZERO;
        let until_unresponsive = async {
            tokio::time::sleep(timeout.saturating_sub(interval)).await;
            loop {
                let next_probe = tokio::time::sleep(interval);
                let responds = transport.call(peer, Request::Identify.encode(), interval).await.is_ok();
                if responds {
                    delay += interval;
                }
                next_probe.await;
                if !responds {
                    let detail = "no response to the request or to a probe".into();
                    return TransportError::NoResponse { address: peer.address.clone(), detail };
                }
            }
        };
        let timeout_max = timeout + self.election_timeout * EXTENSION_TIMEOUTS_MAX;
        let response = tokio::select! {
            biased;
            response = transport.call(peer, message, timeout_max) => response,
            error = until_unresponsive => Err(error),
        };
        let mut delays = self.response_delays.lock();
        let recent = delays.entry(peer.broker).or_default();
        *recent = if response.is_ok() { delay.max(*recent * 15 / 16) } else { Duration::ZERO };
        response
    }

    /// Probes all of a broker's addresses concurrently, and returns the first at which it responds as `node`.
    pub(super) async fn find_address(
        &self,
        node: NodeId,
        voter: &Voter,
        timeout: Duration,
    ) -> Option<String> {
        let transport = self.transport.as_ref()?;
        let probes = self.addresses_of(voter).into_iter().map(|address| async move {
            let reply = transport
                .call(&self.peer_at(voter, &address), Request::Identify.encode(), timeout)
                .await
                .ok()?;
            Identity::decode(reply).is_ok_and(|identity| identity.node == node).then_some(address)
        });
        probes.collect::<FuturesUnordered<_>>().filter_map(std::future::ready).next().await
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: NodeId, node: &Voter) -> Peer {
        Peer { network: self.clone(), node: target, voter: node.clone() }
    }
}

impl Peer {
    async fn call(&self, request: &Request, timeout: Duration) -> Result<Bytes, TransportError> {
        if let Request::Append(_, AppendEntriesRequest { vote, .. })
        | Request::Snapshot(_, SnapshotPart { vote, .. }) = request
            && self.network.is_stepping_down(vote.leader_id.term)
        {
            return Err(TransportError::Rejected("this broker is giving up quorum leadership".into()));
        }
        self.network.call(&self.voter, request, timeout).await
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<Types>, SendSnapshotError> {
        let encoded = tokio::task::spawn_blocking(move || {
            let SnapshotData { state, checksum } = snapshot.snapshot;
            let members = &snapshot.meta.last_membership;
            let position = snapshot.meta.last_log_id.map(|last| LogPosition::new(last, members, checksum));
            Bytes::from(snapshot::encode(&state, position.as_ref()))
        });
        let file = encoded.await.map_err(|error| Malformed::from_join_error(&error))?;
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
            let timeout = part_timeout(self.network.election_timeout, end, total);
            let reply = self.call(&Request::Snapshot(self.node, part), timeout).await?;
            let reply = messages::decode_vote_reply(reply)?;
            // The transfer ends with its last part or with a higher vote.
            if end == total || reply.vote > vote {
                return Ok(SnapshotResponse { vote: reply.vote });
            }
            offset = end;
        }
    }
}

/// The timeout for the part that ends at byte `end` of a snapshot of `total` bytes. The voter responds to the last part only
/// after it has installed the snapshot.
///
/// If a part is lost, the voter gets no metadata until this timeout expires: the leader sends it only heartbeats, and those
/// stop it from following another voter as an observer. A timeout that expires during the installation costs only a second
/// transfer, which the voter acknowledges once the first is installed.
fn part_timeout(election_timeout: Duration, end: usize, total: usize) -> Duration {
    let timeout = election_timeout.max(PART_TIMEOUT_MIN);
    if end < total {
        return timeout;
    }
    let install_time = INSTALL_TIME_PER_BYTE * u32::try_from(total).unwrap_or(u32::MAX);
    timeout + install_time.min(INSTALL_TIME_MAX)
}

/// Why a snapshot did not arrive.
#[derive(Debug, thiserror::Error)]
enum SendSnapshotError {
    #[error(transparent)]
    Transport(#[from] TransportError),
    #[error(transparent)]
    Malformed(#[from] Malformed),
}

impl Malformed {
    fn from_join_error(_error: &tokio::task::JoinError) -> SendSnapshotError {
        SendSnapshotError::Malformed(Self("the snapshot could not be encoded"))
    }
}

/// Reports every error as `Unreachable`, so that openraft backs off. Otherwise it would retry a rejected request in a
/// tight loop.
fn call_error(error: impl Error + 'static) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::new(&error))
}

// The protocol has no message for openraft's pre-vote or leadership transfer. `election.rs` has its own pre-vote, and a transfer
// fails without being sent.
impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let prev = rpc.prev_log_id;
        let last = rpc.last_log_id();
        let reply = self.call(&Request::Append(self.node, rpc), self.network.election_timeout).await;
        messages::decode_append_reply(reply.map_err(call_error)?, prev, last).map_err(call_error)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let own_last = rpc.last_log_id;
        let reply = self.call(&Request::Vote(self.node, rpc), self.network.election_timeout).await;
        let reply = messages::decode_vote_reply(reply.map_err(call_error)?).map_err(call_error)?;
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
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.send_snapshot(vote, snapshot) => {
                sent.map_err(|error| StreamingError::Unreachable(Unreachable::new(&error)))
            }
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(BACKOFF)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_part_of_a_large_snapshot_gets_a_long_timeout() {
        let seconds = Duration::from_secs;
        assert_eq!(part_timeout(seconds(1), 500, 500), Duration::from_millis(5004));
        assert_eq!(part_timeout(seconds(1), 1_000_000, 1_000_000), seconds(13));
        assert_eq!(part_timeout(seconds(1), 1 << 30, 1 << 30), seconds(65));
        assert_eq!(part_timeout(seconds(1), BATCH_BYTES, 1 << 30), seconds(5));
        assert_eq!(part_timeout(seconds(20), BATCH_BYTES, 1 << 30), seconds(20));
    }
}
