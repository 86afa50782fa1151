//! Checks the replication streams that peers have opened to this broker, and publishes the result.

use super::Replicas;
use crate::protocol::links::Activity;
use cairn_base::{clock::Monotonic, ids::BrokerId};
use cairn_metadata::{BrokerSet, ClusterState, InboundLinks};
use tokio::sync::watch;

impl Replicas {
    /// Watches the peers that do not reach this broker. [`Replicas::tick`] updates the value.
    pub fn inbound_links(&self) -> watch::Receiver<InboundLinks> {
        self.inner.shared.inbound_links.subscribe()
    }

    /// Returns the other live brokers of `image` that have no replication stream to this broker.
    pub fn unconnected_peers(&self, image: &ClusterState) -> BrokerSet {
        let shared = &self.inner.shared;
        let peers = image.brokers.iter().filter(|(id, record)| **id != shared.broker && record.is_live());
        peers.map(|(id, _)| *id).filter(|id| shared.sender(*id).is_none()).collect()
    }

    /// Whether this broker has a replication stream open to `peer`. A stream that has died silently counts until it is closed.
    pub fn has_stream_to(&self, peer: BrokerId) -> bool {
        self.inner.shared.receiver(peer).is_some()
    }

    /// Whether the last [`Replicas::tick_proofs`] reported no contact with the quorum.
    pub fn lacks_quorum_contact(&self) -> bool {
        self.inner.shared.proofs.lacks_quorum()
    }

    pub(super) fn check_links(&self, now: Monotonic) {
        let shared = &self.inner.shared;
        let activity = |peer: BrokerId| match shared.sender(peer) {
            Some(sender) if sender.take_activity() => Activity::Active,
            Some(_) => Activity::Silent,
            None => Activity::Closed,
        };
        let peers: Vec<_> = shared.live_peers().into_iter().map(|peer| (peer, activity(peer))).collect();
        let is_live = shared.live(shared.broker).is_some();
        let links = {
            let mut monitor = shared.links.write();
            monitor.observe(&peers, is_live, now);
            monitor.report()
        };
        if *shared.inbound_links.borrow() == links {
            return;
        }
        let before = shared.inbound_links.send_replace(links.clone());
        for peer in links.down.iter().filter(|peer| !before.down.contains(*peer)) {
            tracing::info!(
                "broker {peer} has no working replication stream to this broker: if it is running, check \
                 --advertise-internal, name resolution and firewalls"
            );
        }
    }
}
