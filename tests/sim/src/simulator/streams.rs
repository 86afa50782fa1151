//! A broker's replication streams. It follows every broker that may lead, and sends to every broker that follows it.
//! The follower reopens a broken stream.

use super::{
    env::Env,
    event::{Endpoint, Message},
    network::ConnectionId,
};
use cairn_base::ids::{BrokerEpoch, BrokerId, Offset, TopicPartition};
use cairn_metadata::ClusterState;
use cairn_replication::{
    Replicas,
    stream::{Push, ReplicaReceiver, ReplicaSender, Report, StreamWaker},
};
use rand::RngExt;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

/// Records that one end of a stream has data to send.
#[derive(Default)]
struct WakeFlags {
    warm: AtomicBool,
    cold: AtomicBool,
}

impl StreamWaker for WakeFlags {
    fn wake(&self) {
        self.warm.store(true, Ordering::Relaxed);
    }
    fn wake_cold(&self) {
        self.cold.store(true, Ordering::Relaxed);
    }
}

/// Another broker and its broker epoch.
type Peer = (BrokerId, BrokerEpoch);

/// One end of a replication stream.
enum Side {
    Sender(ReplicaSender),
    Receiver(Peer, ReplicaReceiver),
}

struct Stream {
    side: Side,
    flags: Arc<WakeFlags>,
}

/// All replication streams of a broker, by connection.
#[derive(Default)]
pub(super) struct Streams {
    streams: BTreeMap<ConnectionId, Stream>,
    /// The highest log start of each partition reported to a leader, which treats it as durable.
    reported_starts: BTreeMap<TopicPartition, Offset>,
}

impl Streams {
    /// Maintains one stream to each other unfenced broker at its current epoch, and closes outdated streams.
    pub(super) fn reconcile(
        &mut self,
        local: BrokerId,
        epoch: BrokerEpoch,
        image: &ClusterState,
        replicas: &Replicas,
        env: &mut Env,
    ) {
        // A broker that becomes a replica again starts a new log, and an unaligned replica may.
        self.reported_starts.retain(|id, _| {
            let record = image.partition(*id);
            record.is_some_and(|record| record.replicas.contains(local) && !record.unaligned.contains(local))
        });
        let others = image.brokers.iter().filter(|(id, record)| **id != local && !record.fenced);
        let wanted: BTreeSet<Peer> = others.map(|(id, record)| (*id, record.epoch)).collect();
        let is_unwanted =
            |stream: &Stream| matches!(&stream.side, Side::Receiver(peer, _) if !wanted.contains(peer));
        for (connection, _) in self.streams.extract_if(.., |_, stream| is_unwanted(stream)) {
            env.close(connection, Endpoint::Broker(local));
        }
        let is_known = |leader: Peer| {
            self.streams
                .values()
                .any(|stream| matches!(&stream.side, Side::Receiver(peer, _) if *peer == leader))
        };
        let missing: Vec<Peer> = wanted.into_iter().filter(|leader| !is_known(*leader)).collect();
        for leader in missing {
            let Some(connection) = env.network.connect(Endpoint::Broker(local), Endpoint::Broker(leader.0))
            else {
                continue;
            };
            let flags = Arc::new(WakeFlags::default());
            flags.wake();
            let receiver =
                replicas.open_receiver(leader.0, leader.1, Arc::clone(&flags) as Arc<dyn StreamWaker>);
            self.streams.insert(connection, Stream { side: Side::Receiver(leader, receiver), flags });
            env.send(connection, Endpoint::Broker(local), Message::Hello { follower: local, epoch });
        }
    }

    /// A follower has connected.
    pub(super) fn accept_follower(
        &mut self,
        connection: ConnectionId,
        follower: BrokerId,
        epoch: BrokerEpoch,
        replicas: &Replicas,
    ) {
        let flags = Arc::new(WakeFlags::default());
        // Wake the sender once: the in-memory path starts by polling, whereas the disk path starts by waiting.
        flags.wake();
        // Ignore a follower process that has exited; it sends nothing more on this connection.
        if let Some(sender) =
            replicas.open_sender(follower, epoch, Arc::clone(&flags) as Arc<dyn StreamWaker>)
        {
            self.streams.insert(connection, Stream { side: Side::Sender(sender), flags });
        }
    }

    /// Passes a follower's progress report to the leader's end.
    pub(super) fn report(&self, connection: ConnectionId, report: Report) {
        if let Some(Stream { side: Side::Sender(sender), .. }) = self.streams.get(&connection) {
            sender.receive(report);
        }
    }

    /// Passes records to the follower's end.
    pub(super) fn on_pushes(&self, connection: ConnectionId, mut pushes: Vec<Push>) {
        if let Some(Stream { side: Side::Receiver(_, receiver), .. }) = self.streams.get(&connection) {
            receiver.try_receive(&mut pushes, |_| true);
            receiver.receive(pushes);
        }
    }

    /// Removes the stream of a lost connection.
    pub(super) fn on_disconnect(&mut self, connection: ConnectionId) {
        self.streams.remove(&connection);
    }

    /// Returns the highest log start reported to a leader.
    pub(super) fn reported_start(&self, partition: TopicPartition) -> Offset {
        self.reported_starts.get(&partition).copied().unwrap_or_default()
    }

    /// Sends the pending messages of all streams.
    pub(super) fn flush(&mut self, local: BrokerId, env: &mut Env) {
        for (connection, Stream { side, flags }) in &self.streams {
            let is_warm = flags.warm.swap(false, Ordering::Relaxed);
            let is_cold = flags.cold.swap(false, Ordering::Relaxed);
            match side {
                Side::Receiver(_, receiver) => {
                    // Drain all reports, because the waker fires again only after that.
                    while is_warm && let Some(report) = receiver.report() {
                        for position in &report.positions {
                            let reported =
                                self.reported_starts.entry(position.stream_id.partition).or_default();
                            // A log that ends at 0 has been recreated.
                            let earlier =
                                if position.next_offset > Offset::ZERO { *reported } else { Offset::ZERO };
                            *reported = earlier.max(position.log_start);
                        }
                        env.send(*connection, Endpoint::Broker(local), Message::Report(report));
                    }
                }
                Side::Sender(sender) => {
                    let bytes_max = env.random.random_range(500..6_000);
                    let mut next = |cold: bool| {
                        let pushes = if cold { sender.next_cold(bytes_max) } else { sender.next(bytes_max) };
                        let has_pushes = !pushes.is_empty();
                        if has_pushes {
                            env.send(*connection, Endpoint::Broker(local), Message::Pushes(pushes));
                        }
                        has_pushes
                    };
                    while is_cold && next(true) {}
                    while (is_warm || is_cold) && next(false) {}
                }
            }
        }
    }
}
