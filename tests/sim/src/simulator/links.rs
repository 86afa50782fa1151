//! A broker's replication streams. It follows every broker that may lead, and sends to every broker that follows it.
//! The follower reopens a broken stream.

use super::{
    event::{Message, Place},
    network::ConnectionId,
    stage::Stage,
};
use cairn_base::ids::{BrokerEpoch, BrokerId, Offset, TopicPartition};
use cairn_metadata::ClusterState;
use cairn_replication::{
    Replicas,
    stream::{Feed, Following, LinkWaker, Push, Report},
};
use rand::Rng;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

/// Records that one end of a stream has data to send.
#[derive(Default)]
struct Flags {
    warm: AtomicBool,
    cold: AtomicBool,
}

impl LinkWaker for Flags {
    fn wake(&self) {
        self.warm.store(true, Ordering::Relaxed);
    }
    fn wake_cold(&self) {
        self.cold.store(true, Ordering::Relaxed);
    }
}

/// Another broker and its broker epoch.
type Peer = (BrokerId, BrokerEpoch);

/// One end of a link.
enum End {
    Feed(Feed),
    Following(Peer, Following),
}

struct Link {
    end: End,
    flags: Arc<Flags>,
}

/// All links of a broker, by their connections.
#[derive(Default)]
pub(super) struct Links {
    links: BTreeMap<ConnectionId, Link>,
    /// The highest log start of each partition reported to a leader, which treats it as durable.
    told_starts: BTreeMap<TopicPartition, Offset>,
}

impl Links {
    /// Maintains one stream to each other unfenced broker at its current epoch, and closes outdated streams.
    pub(super) fn keep(
        &mut self,
        (own, epoch): (BrokerId, BrokerEpoch),
        image: &ClusterState,
        replicas: &Replicas,
        stage: &mut Stage,
    ) {
        let others = image.brokers.iter().filter(|(id, record)| **id != own && !record.fenced);
        let wanted: BTreeSet<Peer> = others.map(|(id, record)| (*id, record.epoch)).collect();
        let is_unwanted =
            |link: &Link| matches!(&link.end, End::Following(peer, _) if !wanted.contains(peer));
        for (connection, _) in self.links.extract_if(.., |_, link| is_unwanted(link)) {
            stage.close(connection, Place::Broker(own));
        }
        let is_known = |leader: Peer| {
            self.links.values().any(|link| matches!(&link.end, End::Following(peer, _) if *peer == leader))
        };
        let missing: Vec<Peer> = wanted.into_iter().filter(|leader| !is_known(*leader)).collect();
        for leader in missing {
            let Some(connection) = stage.network.connect(Place::Broker(own), Place::Broker(leader.0)) else {
                continue;
            };
            let flags = Arc::new(Flags::default());
            flags.wake();
            let following = replicas.follow(leader.0, Arc::clone(&flags) as Arc<dyn LinkWaker>);
            self.links.insert(connection, Link { end: End::Following(leader, following), flags });
            stage.send(connection, Place::Broker(own), Message::Hello { follower: own, epoch });
        }
    }

    /// A follower has connected.
    pub(super) fn feed(
        &mut self,
        connection: ConnectionId,
        (follower, epoch): (BrokerId, BrokerEpoch),
        replicas: &Replicas,
    ) {
        let flags = Arc::new(Flags::default());
        // Wake the sender once: the in-memory path starts by polling, whereas the disk path starts by waiting.
        flags.wake();
        // Ignore a follower process that has exited; it sends nothing more on this connection.
        if let Some(feed) = replicas.feed(follower, epoch, Arc::clone(&flags) as Arc<dyn LinkWaker>) {
            self.links.insert(connection, Link { end: End::Feed(feed), flags });
        }
    }

    /// Passes a follower's progress report to the leader's end.
    pub(super) fn report(&self, connection: ConnectionId, report: Report) {
        if let Some(Link { end: End::Feed(feed), .. }) = self.links.get(&connection) {
            feed.receive(report);
        }
    }

    /// Passes records to the follower's end.
    pub(super) fn pushed(&self, connection: ConnectionId, pushes: Vec<Push>) {
        if let Some(Link { end: End::Following(_, following), .. }) = self.links.get(&connection) {
            following.receive(pushes);
        }
    }

    /// Removes the stream of a lost connection.
    pub(super) fn broken(&mut self, connection: ConnectionId) {
        self.links.remove(&connection);
    }

    /// Returns the highest log start reported to a leader.
    pub(super) fn told_start(&self, partition: TopicPartition) -> Offset {
        self.told_starts.get(&partition).copied().unwrap_or_default()
    }

    /// Sends the pending messages of all streams.
    pub(super) fn speak(&mut self, own: BrokerId, stage: &mut Stage) {
        for (connection, Link { end, flags }) in &self.links {
            let is_warm = flags.warm.swap(false, Ordering::Relaxed);
            let is_cold = flags.cold.swap(false, Ordering::Relaxed);
            match end {
                End::Following(_, following) => {
                    // Drain all reports, because the waker fires again only after that.
                    while is_warm && let Some(report) = following.report() {
                        for position in &report.positions {
                            let told = self.told_starts.entry(position.stretch.partition).or_default();
                            *told = (*told).max(position.log_start);
                        }
                        stage.send(*connection, Place::Broker(own), Message::Report(report));
                    }
                }
                End::Feed(feed) => {
                    let bytes_max = stage.random.random_range(500..6_000);
                    let mut next = |cold: bool| {
                        let pushes = if cold { feed.next_cold(bytes_max) } else { feed.next(bytes_max) };
                        let some = !pushes.is_empty();
                        if some {
                            stage.send(*connection, Place::Broker(own), Message::Pushes(pushes));
                        }
                        some
                    };
                    while is_cold && next(true) {}
                    while (is_warm || is_cold) && next(false) {}
                }
            }
        }
    }
}
