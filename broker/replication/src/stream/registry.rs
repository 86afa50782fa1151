//! State shared by partitions and connections: the connection ends by broker, the brokers of the last applied image,
//! and the partitions that need attention. Every lock here is held briefly, and comes after a partition's lock in
//! the lock order.

use super::{
    attention::AttentionQueue, handles::PartitionHandle, proof_schedule::ProofSchedule,
    receiver::ReceiverQueue, reconcile_progress::ReconcileProgress, sender::SenderQueue,
    tier_schedule::TierSchedule,
};
use crate::{
    ReplicasOptions, RequestGrant,
    protocol::{
        leader::IsrContext, links::LinkMonitor, read_failures::ReadFailures, rejections::Rejections,
        scheduler::CATCH_UP_BYTES_MAX, throttle::Throttle,
    },
    traffic::BrokerTraffic,
};
use cairn_base::{
    clock::{Monotonic, SharedClock},
    ids::{BrokerEpoch, BrokerId, TopicPartition},
};
use cairn_metadata::{BrokerRecord, ClusterState, DiskCondition, InboundLinks};
use cairn_record::BatchHeader;
use imbl::OrdMap;
use parking_lot::{Mutex, MutexGuard, RwLock};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::sync::watch;

/// Shared by all partitions of a broker.
pub(crate) struct SharedState<P> {
    pub(crate) broker: BrokerId,
    pub(crate) clock: SharedClock,
    /// A follower that has not been caught up for this long is out of sync.
    pub(crate) lag_time: Duration,
    /// Record bytes that may be in flight to each follower.
    pub(crate) window_bytes: u64,
    /// Rate limit, per follower, for records that must be read from disk.
    pub(crate) catch_up_bytes_per_second: Option<u64>,
    /// The current limit on catch-up bytes in flight to each follower.
    pub(crate) catch_up_window: AtomicU64,
    /// Catch-up bytes sent to all followers since startup.
    pub(crate) catch_up_bytes_sent: AtomicU64,
    throttle: Mutex<Throttle>,
    /// Whether `throttle` limits anything. Otherwise the senders do not lock it.
    is_throttling: AtomicBool,
    #[cfg(feature = "planted-bugs")]
    pub(crate) plant: Option<crate::ReplicationPlant>,
    pub(crate) traffic: BrokerTraffic,
    pub(crate) attention: AttentionQueue,
    pub(crate) proofs: ProofSchedule,
    pub(crate) reconciling: ReconcileProgress,
    pub(crate) tiers: TierSchedule<P>,
    pub(crate) rejections: Mutex<Rejections>,
    pub(crate) read_failures: Mutex<ReadFailures>,
    pub(crate) request_grant: OnceLock<RequestGrant>,
    brokers: RwLock<OrdMap<BrokerId, BrokerRecord>>,
    senders: RwLock<BTreeMap<BrokerId, Arc<SenderQueue<P>>>>,
    receivers: RwLock<BTreeMap<BrokerId, Arc<ReceiverQueue<P>>>>,
    /// For each leader whose connection is down, the broker epoch of that connection and the time when it broke.
    lost_leaders: Mutex<BTreeMap<BrokerId, (BrokerEpoch, Monotonic)>>,
    /// The health of the connections from followers, and its latest summary.
    pub(crate) links: RwLock<LinkMonitor>,
    pub(crate) inbound_links: watch::Sender<InboundLinks>,
    /// Source of increasing stream and connection numbers.
    numbers: AtomicU64,
}

impl<P: PartitionHandle> SharedState<P> {
    pub(crate) fn new(broker: BrokerId, clock: SharedClock, options: &ReplicasOptions) -> Self {
        Self {
            broker,
            clock,
            lag_time: options.lag_time,
            window_bytes: options.window_bytes,
            catch_up_bytes_per_second: options.catch_up_bytes_per_second,
            catch_up_window: AtomicU64::new(CATCH_UP_BYTES_MAX),
            catch_up_bytes_sent: AtomicU64::new(0),
            throttle: Mutex::default(),
            is_throttling: AtomicBool::new(false),
            #[cfg(feature = "planted-bugs")]
            plant: options.plant,
            traffic: BrokerTraffic::default(),
            attention: AttentionQueue::default(),
            proofs: ProofSchedule::default(),
            reconciling: ReconcileProgress::default(),
            tiers: TierSchedule::new(),
            rejections: Mutex::default(),
            read_failures: Mutex::default(),
            request_grant: OnceLock::new(),
            brokers: RwLock::default(),
            senders: RwLock::default(),
            receivers: RwLock::default(),
            lost_leaders: Mutex::default(),
            links: RwLock::new(LinkMonitor::new(options.link_timeout)),
            inbound_links: watch::Sender::default(),
            numbers: AtomicU64::new(0),
        }
    }

    /// Returns a number higher than all earlier ones.
    pub(crate) fn next_number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Stores the brokers of an image.
    pub(crate) fn set_brokers(&self, brokers: &OrdMap<BrokerId, BrokerRecord>) {
        *self.brokers.write() = brokers.clone();
    }

    /// Adopts the replication throttles of an image.
    pub(crate) fn set_throttle(&self, image: &ClusterState) {
        let next = Throttle::new(image, self.broker, self.clock.now());
        self.is_throttling.store(!next.is_empty(), Ordering::Relaxed);
        self.throttle.lock().update(next);
    }

    /// Locks the replication throttles, if any apply.
    pub(crate) fn throttle(&self) -> Option<MutexGuard<'_, Throttle>> {
        self.is_throttling.load(Ordering::Relaxed).then(|| self.throttle.lock())
    }

    /// Whether the cluster has no other broker.
    pub(crate) fn is_only_broker(&self) -> bool {
        self.brokers.read().len() == 1
    }

    /// Records that a batch was not appended. Call it before the producer's next batch is handled.
    pub(crate) fn record_rejection(&self, partition: Option<TopicPartition>, batch: &BatchHeader) {
        self.rejections.lock().record(partition, batch, self.clock.now());
    }

    /// Returns the broker epoch of the broker's latest registration.
    pub(crate) fn registered_epoch(&self, broker: BrokerId) -> Option<BrokerEpoch> {
        self.brokers.read().get(&broker).map(|record| record.epoch)
    }

    /// Returns the broker epoch of a broker that may be in an ISR.
    pub(crate) fn live(&self, broker: BrokerId) -> Option<BrokerEpoch> {
        self.brokers.read().get(&broker).filter(|record| record.is_live()).map(|record| record.epoch)
    }

    /// Returns the other brokers that may be in an ISR.
    pub(crate) fn live_peers(&self) -> Vec<BrokerId> {
        let brokers = self.brokers.read();
        brokers
            .iter()
            .filter(|(id, record)| **id != self.broker && record.is_live())
            .map(|(id, _)| *id)
            .collect()
    }

    /// Like `live`, for a broker that may join an ISR. The controller admits no broker whose disk has failed.
    pub(crate) fn joinable(&self, broker: BrokerId) -> Option<BrokerEpoch> {
        let may_join = |record: &&BrokerRecord| record.is_live() && record.disk != DiskCondition::Failed;
        self.brokers.read().get(&broker).filter(may_join).map(|record| record.epoch)
    }

    /// Runs a decision with the given time and the current broker state.
    pub(crate) fn with_context<T>(&self, now: Monotonic, decide: impl FnOnce(IsrContext<'_>) -> T) -> T {
        let live = &|broker| self.live(broker);
        let joinable = &|broker| self.joinable(broker);
        let down_for = &|broker| self.links.read().down_for(broker);
        decide(IsrContext { now, lag_time: self.lag_time, live, joinable, down_for })
    }

    pub(crate) fn sender(&self, follower: BrokerId) -> Option<Arc<SenderQueue<P>>> {
        self.senders.read().get(&follower).cloned()
    }

    pub(crate) fn senders(&self) -> Vec<Arc<SenderQueue<P>>> {
        self.senders.read().values().cloned().collect()
    }

    /// Replaces and ends the follower's previous connection. Returns `false`, and changes nothing, if a newer process
    /// of that follower has registered or already has a connection.
    pub(crate) fn set_sender(&self, sender: &Arc<SenderQueue<P>>) -> bool {
        let registered = self.registered_epoch(sender.follower);
        let mut senders = self.senders.write();
        let connected = senders.get(&sender.follower).map(|known| known.epoch);
        if registered.max(connected) > Some(sender.epoch) {
            return false;
        }
        let earlier = senders.insert(sender.follower, Arc::clone(sender));
        drop(senders);
        if let Some(earlier) = earlier {
            earlier.end();
            earlier.wake();
        }
        true
    }

    pub(crate) fn remove_sender(&self, sender: &Arc<SenderQueue<P>>) {
        let mut senders = self.senders.write();
        if senders.get(&sender.follower).is_some_and(|known| Arc::ptr_eq(known, sender)) {
            senders.remove(&sender.follower);
        }
    }

    pub(crate) fn receiver(&self, leader: BrokerId) -> Option<Arc<ReceiverQueue<P>>> {
        self.receivers.read().get(&leader).cloned()
    }

    pub(crate) fn receivers(&self) -> Vec<Arc<ReceiverQueue<P>>> {
        self.receivers.read().values().cloned().collect()
    }

    /// Installs the connection to a leader and returns the previous one.
    pub(crate) fn set_receiver(&self, receiver: &Arc<ReceiverQueue<P>>) -> Option<Arc<ReceiverQueue<P>>> {
        // Lock first, or the previous connection could end in between and record a loss.
        let mut receivers = self.receivers.write();
        self.lost_leaders.lock().remove(&receiver.leader);
        receivers.insert(receiver.leader, Arc::clone(receiver))
    }

    pub(crate) fn remove_receiver(&self, receiver: &Arc<ReceiverQueue<P>>) {
        let mut receivers = self.receivers.write();
        if receivers.get(&receiver.leader).is_some_and(|known| Arc::ptr_eq(known, receiver)) {
            receivers.remove(&receiver.leader);
            self.lost_leaders.lock().insert(receiver.leader, (receiver.epoch, self.clock.now()));
        }
    }

    /// Returns the leaders whose connections broke within this duration and are still down.
    pub(crate) fn lost_leaders(&self, within: Duration) -> Vec<(BrokerId, BrokerEpoch)> {
        let now = self.clock.now();
        let lost = self.lost_leaders.lock();
        let recent = lost.iter().filter(|(_, (_, at))| now.since(*at) < within);
        recent.map(|(leader, (epoch, _))| (*leader, *epoch)).collect()
    }

    /// Ends all connections and drops all references to partitions.
    pub(crate) fn clear(&self) {
        let senders = std::mem::take(&mut *self.senders.write());
        senders.values().for_each(|sender| sender.end());
        let receivers = std::mem::take(&mut *self.receivers.write());
        receivers.values().for_each(|receiver| receiver.end());
        self.tiers.clear();
    }
}
