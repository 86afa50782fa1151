//! A broker that the quorum's leader does not feed follows the committed metadata: from any voter, one after the other until
//! one is in contact with the leader. It applies the same entries with the same code, in memory; after a start it begins with
//! a snapshot.

use super::{
    machine::Machine,
    node::lease,
    shared::{Shared, random_part},
    stream::{Frame, Opening},
    types::next_index,
    view,
};
use crate::metadata::{ConversationKind, PeerTransport, snapshot};
use bytes::Bytes;
use std::{sync::Arc, time::Duration};
use tokio::sync::mpsc;
use tokio_stream::StreamExt;

/// Between two voters that both did not help.
const PAUSE: Duration = Duration::from_millis(50);
/// No snapshot is larger.
const SNAPSHOT_BYTES_MAX: u64 = 1 << 30;

/// Runs as long as the quorum does.
pub(in crate::metadata) async fn run(shared: Arc<Shared>) {
    let Some(transport) = shared.network.transport.clone() else { return };
    let timeout = shared.options.election_timeout;
    let mut views = shared.view.subscribe();
    let mut follower = Follower { machine: shared.node().machine.machine(), coming: Vec::new() };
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
        // Not everybody asks the same one.
        let first = usize::try_from(random_part(Duration::from_nanos(voters.len() as u64)).as_nanos());
        let first = first.unwrap_or_default().min(voters.len().saturating_sub(1));
        voters.rotate_left(first);
        for voter in voters {
            for address in shared.addresses_of(&voter) {
                if let Err(why) = follower.follow(&shared, &*transport, &address).await {
                    tracing::debug!("metadata: broker {} does not tell it: {why}", voter.broker);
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
    /// The snapshot that is coming in.
    coming: Vec<u8>,
}

impl Follower {
    /// Until the voter has nothing more to say, or this broker is fed otherwise.
    async fn follow(
        &mut self,
        shared: &Shared,
        transport: &dyn PeerTransport,
        address: &str,
    ) -> Result<(), String> {
        let timeout = shared.options.election_timeout;
        let (outgoing, messages) = mpsc::channel(1);
        let opening = Opening { last: self.machine.last, cluster: self.machine.state.cluster };
        let opening = ConversationKind::Follow.opening(&opening.encode());
        outgoing.send(opening).await.map_err(|error| error.to_string())?;
        let mut frames = transport.converse_bulk(address, messages);
        loop {
            let frame = match tokio::time::timeout(timeout * 3, frames.next()).await {
                Ok(Some(frame)) => frame.map_err(|error| error.to_string())?,
                Ok(None) => return Ok(()),
                Err(_) => return Err("it is silent".into()),
            };
            self.take(shared, frame)?;
            *shared.told.lock() = shared.now();
            let node = shared.node();
            node.hear_members(&self.machine.members);
            let reached = *node.machine.applied().borrow() >= next_index(self.machine.last.as_ref());
            if reached && node.is_fed(shared.now(), timeout) {
                return Ok(());
            }
        }
    }

    fn take(&mut self, shared: &Shared, frame: Bytes) -> Result<(), String> {
        match Frame::decode(frame).map_err(|problem| problem.to_string())? {
            // One that knows no leader, or still takes this broker for it, has nothing to tell but that it lives.
            Frame::View(view) if view.leader.is_none_or(|leader| leader == shared.me.broker) => {}
            Frame::View(view) => view::update(shared, view),
            Frame::Snapshot { offset, total, bytes } => self.take_part(shared, (offset, total), &bytes)?,
            Frame::Entries(entries) => {
                let mut outcomes = Vec::new();
                for entry in &entries {
                    if entry.log_id.index != next_index(self.machine.last.as_ref()) {
                        return Err(format!("entry {} does not follow", entry.log_id.index));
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

    fn take_part(
        &mut self,
        shared: &Shared,
        (offset, total): (u64, u64),
        bytes: &[u8],
    ) -> Result<(), String> {
        if offset == 0 {
            self.coming.clear();
        }
        if offset != self.coming.len() as u64 || total > SNAPSHOT_BYTES_MAX {
            return Err("a part of a snapshot does not follow".into());
        }
        self.coming.extend_from_slice(bytes);
        if (self.coming.len() as u64) < total {
            return Ok(());
        }
        let file = std::mem::take(&mut self.coming);
        let (state, point) = snapshot::decode(&file).map_err(|problem| format!("{problem:?}"))?;
        let machine = Machine::of(state, point.as_ref());
        let ours = self.machine.state.cluster;
        if ours.is_some() && machine.state.cluster != ours {
            return Err("it belongs to another cluster".into());
        }
        if machine.last >= self.machine.last {
            self.machine = machine;
            shared.audience.jump(&self.machine);
        }
        Ok(())
    }
}
