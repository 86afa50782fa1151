//! Follows the committed metadata on a broker that the quorum leader does not replicate to. The broker follows a
//! voter that responds and is in contact with the leader. It applies the same entries with the same code, but only in memory, so
//! it begins with a snapshot after every startup.
//!
//! A voter that hears from no leader follows too, and so learns that it was removed. Any candidate raises its term, so a
//! broker adopts a view of the quorum only if it names a leader.

use super::{
    codec::{
        messages::Request,
        observer_frames::{FollowRequest, Frame},
        types::next_index,
    },
    contact::time_without_contact,
    divergence::Divergence,
    fencing,
    node::lease,
    shared::{Shared, random_up_to},
    store::{applier::AppliedState, fence_file::generation_of},
    view,
};
use crate::{
    PeerAddress, PeerStreamKind, PeerTransport, ResponseStream,
    snapshot::{self, SNAPSHOT_FORMAT, SnapshotDecodeError},
};
use bytes::Bytes;
use cairn_base::ids::ClusterId;
use futures_util::stream::FuturesUnordered;
use std::{sync::Arc, time::Duration};
use tokio::sync::mpsc;
use tokio_stream::StreamExt;

/// Each probe of a round starts after a random delay of up to this, which spreads the observers over the voters.
const PROBE_JITTER: Duration = Duration::from_millis(50);
/// Maximum size of a snapshot.
const SNAPSHOT_BYTES_MAX: u64 = 1 << 30;

/// The observer task. Runs for the lifetime of the quorum.
pub(crate) async fn run(shared: Arc<Shared>) {
    let Some(transport) = shared.network.transport.clone() else { return };
    let timeout = shared.options.election_timeout;
    let mut views = shared.view.subscribe();
    let mut observer = Observer {
        machine: shared.node().machine.applied_copy(),
        snapshot_parts: SnapshotParts::default(),
        has_caught_up: false,
    };
    loop {
        let node = shared.node();
        if node.receives_commits(shared.now(), timeout) {
            tokio::select! {
                changed = views.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(lease(timeout)), if !node.is_single_voter() => {}
            }
            continue;
        }
        let own = node.machine.applied_copy();
        if own.last > observer.machine.last {
            observer.machine = own;
        }
        if observer.follow_any(&shared, &*transport).await {
            continue;
        }
        if let Some(silence) = time_without_contact(&shared) {
            let view = shared.view.borrow().clone();
            shared.leader_log.lock().log_silence(&view, silence, shared.now());
        }
        tokio::time::sleep(timeout / 5).await;
    }
}

struct Observer {
    machine: AppliedState,
    snapshot_parts: SnapshotParts,
    /// Whether the current stream has delivered everything that its voter had.
    has_caught_up: bool,
}

/// Whether a broker responds within one election timeout.
async fn responds(shared: &Shared, transport: &dyn PeerTransport, peer: &PeerAddress) -> bool {
    transport.call(peer, Request::Identify.encode(), shared.options.election_timeout).await.is_ok()
}

/// Resolves once a silent voter fails a probe. Silence alone may mean a large frame on a slow link, or an earlier release, which
/// sends fewer keepalives.
async fn until_unresponsive(shared: &Shared, transport: &dyn PeerTransport, peer: &PeerAddress) {
    loop {
        tokio::time::sleep(shared.options.timeouts().observer_silence()).await;
        if !responds(shared, transport, peer).await {
            return;
        }
    }
}

impl Observer {
    /// Probes all addresses of all voters at once, so that frozen ones cost no time, and tries them in the order of their
    /// responses. Returns `true` when a working stream has ended, and `false` if there was none.
    async fn follow_any(&mut self, shared: &Shared, transport: &dyn PeerTransport) -> bool {
        let mut probes = FuturesUnordered::new();
        for voter in shared.other_voters() {
            for address in shared.addresses_of(&voter) {
                let peer = shared.network.peer_at(&voter, &address);
                probes.push(async move {
                    tokio::time::sleep(random_up_to(PROBE_JITTER)).await;
                    responds(shared, transport, &peer).await.then_some(peer)
                });
            }
        }
        while let Some(probed) = probes.next().await {
            if shared.node().receives_commits(shared.now(), shared.options.election_timeout) {
                break;
            }
            let Some(peer) = probed else { continue };
            if let Err(reason) = self.follow(shared, transport, &peer).await {
                tracing::debug!("metadata: cannot follow broker {}: {reason}", peer.broker);
            }
            if std::mem::take(&mut self.has_caught_up) {
                return true;
            }
        }
        false
    }

    /// Follows one voter until its stream ends or the leader replicates to this broker directly.
    async fn follow(
        &mut self,
        shared: &Shared,
        transport: &dyn PeerTransport,
        peer: &PeerAddress,
    ) -> Result<(), String> {
        let timeout = shared.options.election_timeout;
        let request = FollowRequest { last: self.machine.last, cluster: self.machine.state.cluster };
        let mut stream = MetadataStream::open(transport, peer, &request)?;
        loop {
            let next = tokio::select! {
                biased;
                next = stream.next(timeout) => next?,
                () = until_unresponsive(shared, transport, peer) => return Err("it does not respond".into()),
            };
            let Some(frame) = next else { break };
            self.has_caught_up |= matches!(frame, Frame::View(_));
            self.apply_frame(shared, frame)?;
            *shared.last_observed.lock() = shared.now();
            let node = shared.node();
            node.record_reported_members(&self.machine.members);
            let reached = *node.machine.applied().borrow() >= next_index(self.machine.last.as_ref());
            if reached && node.receives_commits(shared.now(), timeout) {
                break;
            }
        }
        Ok(())
    }

    fn apply_frame(&mut self, shared: &Shared, frame: Frame) -> Result<(), String> {
        match frame {
            // A view without a leader, or that still names this broker as the leader, is only a keepalive.
            Frame::View(view) if view.leader.is_none_or(|leader| leader == shared.me.broker) => {}
            Frame::View(view) => view::update(shared, view),
            Frame::Snapshot { offset, total, bytes } => {
                if let Some(machine) = self.snapshot_parts.add(offset, total, &bytes)? {
                    self.install_snapshot(shared, machine)?;
                }
            }
            Frame::Entries(entries) => {
                let mut outcomes = Vec::new();
                for entry in &entries {
                    shared
                        .publisher
                        .check_entry(entry.log_id)
                        .map_err(|divergence| reject(shared, divergence))?;
                    if entry.log_id.index != next_index(self.machine.last.as_ref()) {
                        return Err(format!("entry {} is out of sequence", entry.log_id.index));
                    }
                    shared.publisher.apply(&mut self.machine, entry, &mut outcomes)?;
                }
                // Publish before completing the proposals: a proposer expects to find its command in the image.
                shared.publisher.publish(&self.machine);
                let term = self.machine.last.map_or(0, |last| last.leader_id.term);
                shared.publisher.complete_proposals(outcomes, term);
            }
        }
        Ok(())
    }

    fn install_snapshot(&mut self, shared: &Shared, machine: AppliedState) -> Result<(), String> {
        let own_cluster = self.machine.state.cluster;
        if own_cluster.is_some() && machine.state.cluster != own_cluster {
            return Err("it belongs to another cluster".into());
        }
        // The error ends the stream, before this broker takes the sender's leader for its own.
        if generation_of(machine.last) < generation_of(self.machine.last) {
            return Err("its metadata is from before a recovery of the cluster".into());
        }
        fencing::check_snapshot(shared, &machine)?;
        shared.publisher.check_snapshot(&machine).map_err(|divergence| reject(shared, divergence))?;
        if machine.last >= self.machine.last {
            self.machine = machine;
            shared.publisher.publish_snapshot(&self.machine);
        }
        Ok(())
    }
}

/// Returns the reason for ending a stream that contradicts the image. Fails this broker if the image is the outdated one.
fn reject(shared: &Shared, divergence: Divergence) -> String {
    if divergence.is_own_outdated() {
        view::fail(shared, divergence.into());
    }
    format!("its entry {} contradicts entry {}", divergence.received, divergence.own)
}

/// Fetches the committed state of a voter, without applying it.
pub(super) async fn fetch_snapshot(
    shared: &Shared,
    peer: &PeerAddress,
    cluster: Option<ClusterId>,
) -> Result<AppliedState, String> {
    let transport = shared.network.transport.as_deref().ok_or("there is no transport")?;
    let mut stream = MetadataStream::open(transport, peer, &FollowRequest { last: None, cluster })?;
    let mut parts = SnapshotParts::default();
    while let Some(Frame::Snapshot { offset, total, bytes }) =
        stream.next(shared.options.election_timeout).await?
    {
        if let Some(machine) = parts.add(offset, total, &bytes)? {
            return Ok(machine);
        }
    }
    Err("it sent no complete snapshot".into())
}

/// The stream of committed metadata from one voter.
struct MetadataStream {
    frames: ResponseStream,
    /// Dropping it ends the stream.
    _outgoing: mpsc::Sender<Bytes>,
}

impl MetadataStream {
    fn open(
        transport: &dyn PeerTransport,
        peer: &PeerAddress,
        request: &FollowRequest,
    ) -> Result<Self, String> {
        let (outgoing, messages) = mpsc::channel(1);
        outgoing
            .try_send(PeerStreamKind::Follow.first_message(&request.encode()))
            .map_err(|error| error.to_string())?;
        Ok(Self { frames: transport.open_bulk_stream(peer, messages), _outgoing: outgoing })
    }

    async fn next(&mut self, election_timeout: Duration) -> Result<Option<Frame>, String> {
        let next = tokio::time::timeout(election_timeout * 3, self.frames.next())
            .await
            .or(Err("the stream timed out"))?;
        let frame = next.transpose().map_err(|error| error.to_string())?;
        frame.map(Frame::decode).transpose().map_err(|error| error.to_string())
    }
}

/// The parts of a snapshot that have arrived.
#[derive(Default)]
struct SnapshotParts {
    file: Vec<u8>,
    /// A snapshot of a newer format has arrived and was logged.
    is_outdated: bool,
}

impl SnapshotParts {
    /// Adds the next part. Returns the snapshot once it is complete.
    fn add(&mut self, offset: u64, total: u64, bytes: &[u8]) -> Result<Option<AppliedState>, String> {
        if offset == 0 {
            self.file.clear();
        }
        if offset != self.file.len() as u64 || total > SNAPSHOT_BYTES_MAX {
            return Err("a snapshot part is out of sequence".into());
        }
        self.file.extend_from_slice(bytes);
        if (self.file.len() as u64) < total {
            return Ok(None);
        }
        let file = std::mem::take(&mut self.file);
        match snapshot::decode(&file) {
            Ok((state, position)) => Ok(Some(AppliedState::of(state, position.as_ref()))),
            Err(SnapshotDecodeError::Damaged(detail)) => Err(format!("its snapshot is damaged: {detail}")),
            Err(SnapshotDecodeError::NewerFormat(format)) => {
                let reason = format!(
                    "the cluster's metadata has format {format}, this build reads up to {SNAPSHOT_FORMAT}: start a newer version"
                );
                // Otherwise the operator would see only that this broker waits for the quorum.
                if !std::mem::replace(&mut self.is_outdated, true) {
                    tracing::error!("{reason}");
                }
                Err(reason)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_of_a_higher_level_asks_for_a_newer_version() {
        let mut parts = SnapshotParts::default();
        let file = snapshot::frame_file(SNAPSHOT_FORMAT + 1, b"{}");
        let reason = parts.add(0, file.len() as u64, &file).expect_err("newer");
        assert!(parts.is_outdated && reason.ends_with("start a newer version"), "{reason}");
    }
}
