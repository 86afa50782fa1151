//! Follows the committed metadata on a broker that the quorum leader does not replicate to. The broker tries the voters
//! in turn until it finds one that is in contact with the leader. It applies the same entries with the same code, but
//! only in memory, so it begins with a snapshot after every startup.

use super::{
    codec::{
        observer_frames::{Frame, Opening},
        types::next_index,
    },
    fencing::{self, generation_of},
    node::lease,
    shared::{Shared, random_part},
    store::applier::Machine,
    view,
};
use crate::{
    Answers, ConversationKind, PeerTransport,
    snapshot::{self, SNAPSHOT_FORMAT, SnapshotProblem},
};
use bytes::Bytes;
use cairn_base::ids::ClusterId;
use std::{sync::Arc, time::Duration};
use tokio::sync::mpsc;
use tokio_stream::StreamExt;

/// The delay before trying the next voter.
const PAUSE: Duration = Duration::from_millis(50);
/// Maximum size of a snapshot.
const SNAPSHOT_BYTES_MAX: u64 = 1 << 30;

/// The observer task. Runs for the lifetime of the quorum.
pub(crate) async fn run(shared: Arc<Shared>) {
    let Some(transport) = shared.network.transport.clone() else { return };
    let timeout = shared.options.election_timeout;
    let mut views = shared.view.subscribe();
    let mut follower =
        Follower { machine: shared.node().machine.machine(), coming: SnapshotParts::default() };
    loop {
        let node = shared.node();
        if node.is_fed(shared.now(), timeout) {
            tokio::select! {
                changed = views.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(lease(timeout)), if !node.alone => {}
            }
            continue;
        }
        let own = node.machine.machine();
        if own.last > follower.machine.last {
            follower.machine = own;
        }
        let mut voters = shared.others();
        // Start at a random voter to spread the load.
        let first = usize::try_from(random_part(Duration::from_nanos(voters.len() as u64)).as_nanos());
        let first = first.unwrap_or_default().min(voters.len().saturating_sub(1));
        voters.rotate_left(first);
        for voter in voters {
            for address in shared.addresses_of(&voter) {
                if let Err(why) = follower.follow(&shared, &*transport, &address).await {
                    tracing::debug!("metadata: cannot follow broker {}: {why}", voter.broker);
                }
            }
            if shared.node().is_fed(shared.now(), timeout) {
                break;
            }
            tokio::time::sleep(PAUSE).await;
        }
        tokio::time::sleep(timeout / 5).await;
    }
}

struct Follower {
    machine: Machine,
    coming: SnapshotParts,
}

impl Follower {
    /// Follows one voter until its stream ends or the leader replicates to this broker directly.
    async fn follow(
        &mut self,
        shared: &Shared,
        transport: &dyn PeerTransport,
        address: &str,
    ) -> Result<(), String> {
        let timeout = shared.options.election_timeout;
        let opening = Opening { last: self.machine.last, cluster: self.machine.state.cluster };
        let mut feed = Feed::open(transport, address, &opening)?;
        while let Some(frame) = feed.next(timeout).await? {
            self.take(shared, frame)?;
            *shared.told.lock() = shared.now();
            let node = shared.node();
            node.hear_members(&self.machine.members);
            let reached = *node.machine.applied().borrow() >= next_index(self.machine.last.as_ref());
            if reached && node.is_fed(shared.now(), timeout) {
                break;
            }
        }
        Ok(())
    }

    fn take(&mut self, shared: &Shared, frame: Frame) -> Result<(), String> {
        match frame {
            // A view without a leader, or that still names this broker as the leader, is only a keepalive.
            Frame::View(view) if view.leader.is_none_or(|leader| leader == shared.me.broker) => {}
            Frame::View(view) => view::update(shared, view),
            Frame::Snapshot { offset, total, bytes } => {
                if let Some(machine) = self.coming.add(offset, total, &bytes)? {
                    self.take_snapshot(shared, machine)?;
                }
            }
            Frame::Entries(entries) => {
                let mut outcomes = Vec::new();
                for entry in &entries {
                    if entry.log_id.index != next_index(self.machine.last.as_ref()) {
                        return Err(format!("entry {} is out of sequence", entry.log_id.index));
                    }
                    self.machine.apply(entry, &mut outcomes)?;
                }
                shared.audience.publish(&self.machine.state);
                let term = self.machine.last.map_or(0, |last| last.leader_id.term);
                shared.audience.answer(outcomes, term);
            }
        }
        Ok(())
    }

    fn take_snapshot(&mut self, shared: &Shared, machine: Machine) -> Result<(), String> {
        let ours = self.machine.state.cluster;
        if ours.is_some() && machine.state.cluster != ours {
            return Err("it belongs to another cluster".into());
        }
        // The error ends the stream, before this broker takes the sender's leader for its own.
        if generation_of(machine.last) < generation_of(self.machine.last) {
            return Err("its metadata is from before a recovery of the cluster".into());
        }
        fencing::check_snapshot(shared, &machine)?;
        if machine.last >= self.machine.last {
            self.machine = machine;
            shared.audience.jump(&self.machine);
        }
        Ok(())
    }
}

/// Fetches the committed state of the voter at `address`, without applying it.
pub(super) async fn fetch_snapshot(
    shared: &Shared,
    address: &str,
    cluster: Option<ClusterId>,
) -> Result<Machine, String> {
    let transport = shared.network.transport.as_deref().ok_or("there is no transport")?;
    let mut feed = Feed::open(transport, address, &Opening { last: None, cluster })?;
    let mut parts = SnapshotParts::default();
    while let Some(Frame::Snapshot { offset, total, bytes }) =
        feed.next(shared.options.election_timeout).await?
    {
        if let Some(machine) = parts.add(offset, total, &bytes)? {
            return Ok(machine);
        }
    }
    Err("it sent no complete snapshot".into())
}

/// The stream of committed metadata from one voter.
struct Feed {
    frames: Answers,
    /// Dropping it ends the stream.
    _outgoing: mpsc::Sender<Bytes>,
}

impl Feed {
    fn open(transport: &dyn PeerTransport, address: &str, opening: &Opening) -> Result<Self, String> {
        let (outgoing, messages) = mpsc::channel(1);
        outgoing
            .try_send(ConversationKind::Follow.opening(&opening.encode()))
            .map_err(|error| error.to_string())?;
        Ok(Self { frames: transport.converse_bulk(address, messages), _outgoing: outgoing })
    }

    async fn next(&mut self, election_timeout: Duration) -> Result<Option<Frame>, String> {
        let next = tokio::time::timeout(election_timeout * 3, self.frames.next())
            .await
            .or(Err("the stream timed out"))?;
        let frame = next.transpose().map_err(|error| error.to_string())?;
        frame.map(Frame::decode).transpose().map_err(|problem| problem.to_string())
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
    fn add(&mut self, offset: u64, total: u64, bytes: &[u8]) -> Result<Option<Machine>, String> {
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
            Ok((state, point)) => Ok(Some(Machine::of(state, point.as_ref()))),
            Err(SnapshotProblem::Damaged(detail)) => Err(format!("its snapshot is damaged: {detail}")),
            Err(SnapshotProblem::NewerFormat(format)) => {
                let why = format!(
                    "the cluster's metadata has format {format}, this build reads up to {SNAPSHOT_FORMAT}: start a newer version"
                );
                // Otherwise the operator would see only that this broker waits for the quorum.
                if !std::mem::replace(&mut self.is_outdated, true) {
                    tracing::error!("{why}");
                }
                Err(why)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_of_a_higher_level_asks_for_a_newer_version() {
        let (mut parts, file) = (SnapshotParts::default(), snapshot::file_of(SNAPSHOT_FORMAT + 1, b"{}"));
        let why = parts.add(0, file.len() as u64, &file).expect_err("newer");
        assert!(parts.is_outdated && why.ends_with("start a newer version"), "{why}");
    }
}
