//! Chooses the route of a call to another broker: the direct link, or one relay. Raft, heartbeats and
//! replication do not use it.
//!
//! The replication streams show which links work, so no call has to test a link that is down. Nothing here sends or repeats a
//! call.
//!
//! Moving leaderships could not replace relays, because any leader may call any coordinator. A failed call also counts
//! against its route, since a firewall can block new connections while an old stream lives on.

use crate::{AppliedImages, Planted, ServiceBug, part::part};
use cairn_base::{
    clock::{Monotonic, SharedClock},
    ids::BrokerId,
};
use cairn_metadata::{ClusterState, InboundLinks};
use cairn_quorum::PeerAddress;
use cairn_replication::Replicas;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::{collections::BTreeMap, future::pending, sync::Arc, time::Duration};
use tokio::sync::watch;

/// How long calls prefer other routes after one has failed. This covers the faults that leave a replication stream open, such as
/// a firewall that blocks only new connections.
const AVOID_FOR: Duration = Duration::from_secs(10);

/// The route of one call.
#[derive(Clone, Debug)]
pub struct PeerRoute {
    /// The broker that serves the call.
    pub target: BrokerId,
    /// The broker to connect to: the target or a relay.
    pub hop: PeerAddress,
}

impl PeerRoute {
    /// The route without a relay.
    pub fn direct(peer: PeerAddress) -> Self {
        Self { target: peer.broker, hop: peer }
    }

    /// Whether a third broker passes the call on.
    pub fn is_relayed(&self) -> bool {
        self.hop.broker != self.target
    }
}

part! {
    /// Routes the calls of one broker. Cheap to clone.
    pub struct PeerRouter(Fields);
}

/// The state that the clones of [`PeerRouter`] share.
pub struct Fields {
    id: BrokerId,
    clock: SharedClock,
    images: AppliedImages,
    replicas: Replicas,
    inbound: watch::Receiver<InboundLinks>,
    planted: Planted,
    failures: Mutex<Failures>,
}

impl PeerRouter {
    /// Creates the router of the broker `id`.
    pub fn new(
        id: BrokerId,
        clock: SharedClock,
        images: AppliedImages,
        replicas: Replicas,
        planted: Planted,
    ) -> Self {
        let inbound = replicas.inbound_links();
        Self::from(Fields { id, clock, images, replicas, inbound, planted, failures: Mutex::default() })
    }

    /// Returns the route for the next call to `peer`.
    ///
    /// # Errors
    /// This broker is cut off, so the caller should not send the call.
    pub fn route(&self, peer: &PeerAddress) -> Result<PeerRoute, String> {
        let image = Arc::clone(&self.images.borrow());
        let target = peer.broker;
        let links = self.links_to(&image, target);
        let hop = self.failures.lock().first_hop(target, &links, self.clock.now());
        let hop = hop.ok_or_else(|| {
            format!("broker {} reaches neither broker {target} nor the metadata quorum", self.id)
        })?;
        let relay = if hop == target { None } else { PeerAddress::of(&image, hop) };
        Ok(PeerRoute { target, hop: relay.unwrap_or_else(|| peer.clone()) })
    }

    /// Returns the route on which this broker, as a relay, passes a call on. It is always direct.
    ///
    /// # Errors
    /// The target has no address, or its link is down too.
    pub fn onward_route(&self, target: BrokerId) -> Result<PeerRoute, String> {
        let peer = PeerAddress::of(&self.images.borrow(), target);
        let peer = peer.filter(|_| !self.is_down(target));
        peer.map(PeerRoute::direct)
            .ok_or_else(|| format!("broker {} has no link to broker {target}", self.id))
    }

    /// Records that a call did not reach its target, or got no response.
    pub fn record_failure(&self, route: &PeerRoute) {
        self.failures.lock().record(route.target, route.hop.broker, self.clock.now());
    }

    /// Completes with the reason once a call that starts now should stop waiting: a broker on its route becomes fenced, or the
    /// link to its first hop goes down. The outcome of that call is then unknown.
    pub fn lost(&self, route: &PeerRoute) -> BoxFuture<'static, String> {
        let target = route.target;
        let hop = route.hop.broker;
        let mut images = self.images.clone();
        let unfenced = [target, hop].map(|id| is_unfenced(&images.borrow(), id).then_some(id));
        let is_any_fenced =
            move |image: &Arc<ClusterState>| unfenced.iter().flatten().any(|id| !is_unfenced(image, *id));
        let mut inbound = self.inbound.clone();
        let was_down = self.is_down(hop);
        let has_gone_down = move |links: &InboundLinks| !was_down && links.down.contains(hop);
        Box::pin(async move {
            let fenced = async move { images.wait_for(is_any_fenced).await.is_ok() };
            let down = async move { inbound.wait_for(has_gone_down).await.is_ok() };
            // The senders close only when the broker stops.
            tokio::select! {
                biased;
                true = fenced => format!("a broker on the route to broker {target} was fenced"),
                true = down => format!("the link to broker {hop} went down"),
                else => pending::<String>().await,
            }
        })
    }

    fn is_down(&self, peer: BrokerId) -> bool {
        self.inbound.borrow().down.contains(peer)
    }

    /// The inbound stream shows a silent link sooner, and only the outbound one shows that this broker cannot connect.
    fn has_link(&self, peer: BrokerId) -> bool {
        self.replicas.has_stream_to(peer) && !self.is_down(peer)
    }

    fn links_to(&self, image: &ClusterState, target: BrokerId) -> Links {
        let may_relay = !self.planted.is(ServiceBug::NoRelay);
        let is_remote = target != self.id;
        let live = image.brokers.iter().filter(|(_, record)| record.is_live()).map(|(id, _)| *id);
        Links {
            // A fenced broker has no streams, so its link counts as up.
            is_direct_up: !is_remote || !is_unfenced(image, target) || self.has_link(target),
            relays: live.filter(|id| may_relay && is_remote && *id != target && self.has_link(*id)).collect(),
            has_quorum_contact: !self.replicas.lacks_quorum_contact(),
        }
    }
}

fn is_unfenced(image: &ClusterState, broker: BrokerId) -> bool {
    image.broker(broker).is_some_and(|record| !record.fenced)
}

/// What this broker knows about its ways to one target.
struct Links {
    is_direct_up: bool,
    /// The other live brokers whose link to this one is up.
    relays: Vec<BrokerId>,
    has_quorum_contact: bool,
}

/// When each route last failed, by target and first hop.
#[derive(Default)]
struct Failures(BTreeMap<(BrokerId, BrokerId), Monotonic>);

impl Failures {
    fn record(&mut self, target: BrokerId, hop: BrokerId, now: Monotonic) {
        self.0.retain(|_, failed_at| now.since(*failed_at) < AVOID_FOR);
        self.0.insert((target, hop), now);
    }

    /// Among the links that are up, chooses the first without a recent failure, or else the one with the oldest. If none is up,
    /// a broker with quorum contact tries the target anyway, and one without returns `None`.
    fn first_hop(&self, target: BrokerId, links: &Links, now: Monotonic) -> Option<BrokerId> {
        let recent_failure = |hop: &BrokerId| {
            self.0.get(&(target, *hop)).copied().filter(|failed_at| now.since(*failed_at) < AVOID_FOR)
        };
        let direct = links.is_direct_up.then_some(target);
        let best = direct.into_iter().chain(links.relays.iter().copied()).min_by_key(recent_failure);
        best.or(links.has_quorum_contact.then_some(target))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARGET: BrokerId = BrokerId(2);

    fn at(seconds: u64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds))
    }

    fn links(is_direct_up: bool, relays: &[u32]) -> Links {
        Links {
            is_direct_up,
            relays: relays.iter().copied().map(BrokerId).collect(),
            has_quorum_contact: true,
        }
    }

    #[test]
    fn calls_use_a_relay_only_while_the_direct_link_is_down() {
        let mut failures = Failures::default();
        assert_eq!(failures.first_hop(TARGET, &links(true, &[3]), at(0)), Some(TARGET));
        assert_eq!(failures.first_hop(TARGET, &links(false, &[3]), at(0)), Some(BrokerId(3)));
        failures.record(TARGET, BrokerId(3), at(1));
        assert_eq!(failures.first_hop(TARGET, &links(false, &[3]), at(1)), Some(BrokerId(3)));
        assert_eq!(failures.first_hop(TARGET, &links(true, &[3]), at(1)), Some(TARGET));
    }

    #[test]
    fn failed_routes_take_turns_until_their_failures_expire() {
        let mut failures = Failures::default();
        let links = links(true, &[3, 4]);
        for (second, hop) in (0..).zip([2, 3, 4, 2, 3].map(BrokerId)) {
            assert_eq!(failures.first_hop(TARGET, &links, at(second)), Some(hop));
            failures.record(TARGET, hop, at(second));
        }
        assert_eq!(failures.first_hop(BrokerId(5), &links, at(5)), Some(BrokerId(5)));
        assert_eq!(failures.first_hop(TARGET, &links, at(12)), Some(BrokerId(4)));
        assert_eq!(failures.first_hop(TARGET, &links, at(13)), Some(TARGET));
    }

    #[test]
    fn broker_without_links_sends_calls_only_while_it_has_quorum_contact() {
        let failures = Failures::default();
        assert_eq!(failures.first_hop(TARGET, &links(false, &[]), at(0)), Some(TARGET));
        let cut_off = Links { has_quorum_contact: false, ..links(false, &[]) };
        assert_eq!(failures.first_hop(TARGET, &cut_off, at(0)), None);
        let in_minority = Links { has_quorum_contact: false, ..links(true, &[]) };
        assert_eq!(failures.first_hop(TARGET, &in_minority, at(0)), Some(TARGET));
    }
}
