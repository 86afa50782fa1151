//! What partitions and links share: the ends of links by broker, what the newest applied image says of the brokers, and which
//! partitions time has to look at. Every lock here is held for moments, and taken behind a partition's.

use super::{
    ReplicasOptions, feed::FeedQueue, following::FollowingQueue, leader::Moment, partition::Partition,
    rejections::Rejections,
};
use crate::{
    clock::{Monotonic, SharedClock},
    ids::{BrokerEpoch, BrokerId, LogId, TopicPartition},
    metadata::{BrokerRecord, DiskCondition},
    storage::StoreFailure,
};
use cairn_proto::record::BatchHeader;
use imbl::OrdMap;
use parking_lot::{Mutex, RwLock};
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
pub(super) struct Links {
    pub(super) broker: BrokerId,
    pub(super) clock: SharedClock,
    /// The directory's failure, set once.
    pub(super) failure: OnceLock<StoreFailure>,
    /// A follower that has not been caught up for so long is out of sync.
    pub(super) lag_time: Duration,
    /// Records that may be under way to each follower.
    pub(super) window_bytes: u64,
    /// Records that have to come from the disk, to each follower.
    pub(super) catch_up_bytes_per_second: Option<u64>,
    #[cfg(feature = "planted-bugs")]
    pub(super) plant: Option<super::ReplicationPlant>,
    pub(super) rejections: Mutex<Rejections>,
    /// See [`ClusterState::any_topic_may_be_recreated`](crate::metadata::ClusterState::any_topic_may_be_recreated).
    pub(super) any_topic_may_be_recreated: AtomicBool,
    brokers: RwLock<OrdMap<BrokerId, BrokerRecord>>,
    feeds: RwLock<BTreeMap<BrokerId, Arc<FeedQueue>>>,
    followings: RwLock<BTreeMap<BrokerId, Arc<FollowingQueue>>>,
    /// When the link to a leader broke that has not come back since.
    lost_leaders: Mutex<BTreeMap<BrokerId, Monotonic>>,
    /// Of positions and of links: whatever is newer is higher.
    numbers: AtomicU64,
    /// Partitions that time may change something in.
    watched: Mutex<BTreeMap<LogId, Arc<Partition>>>,
    /// Logs in which damage was found, or healed.
    doubtful: Mutex<Vec<LogId>>,
    /// Logs of which nothing is their leaders' any more.
    parted: Mutex<Vec<LogId>>,
    /// Partitions whose logs have not been told their high watermark yet.
    advanced: Mutex<Vec<Arc<Partition>>>,
    /// Partitions whose ISR should change.
    changing: Mutex<BTreeMap<LogId, Arc<Partition>>>,
    pub(super) changes: watch::Sender<u64>,
    /// Rises when the metadata is to be told something that no image asks for.
    pub(super) news: watch::Sender<u64>,
}

impl Links {
    /// With a bug on purpose.
    #[cfg(feature = "planted-bugs")]
    pub(super) fn planted(mut self, plant: Option<super::ReplicationPlant>) -> Self {
        self.plant = plant;
        self
    }

    pub(super) fn new(broker: BrokerId, clock: SharedClock, options: &ReplicasOptions) -> Self {
        Self {
            broker,
            clock,
            failure: OnceLock::new(),
            lag_time: options.lag_time,
            window_bytes: options.window_bytes,
            catch_up_bytes_per_second: options.catch_up_bytes_per_second,
            #[cfg(feature = "planted-bugs")]
            plant: None,
            rejections: Mutex::default(),
            any_topic_may_be_recreated: AtomicBool::new(false),
            brokers: RwLock::default(),
            feeds: RwLock::default(),
            followings: RwLock::default(),
            lost_leaders: Mutex::default(),
            numbers: AtomicU64::new(0),
            watched: Mutex::default(),
            doubtful: Mutex::default(),
            parted: Mutex::default(),
            advanced: Mutex::default(),
            changing: Mutex::default(),
            changes: watch::Sender::new(0),
            news: watch::Sender::new(0),
        }
    }

    /// Higher than every one before.
    pub(super) fn next_number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Takes the brokers of an image.
    pub(super) fn set_brokers(&self, brokers: &OrdMap<BrokerId, BrokerRecord>) {
        *self.brokers.write() = brokers.clone();
    }

    /// Whether the cluster has no other broker.
    pub(super) fn is_only_broker(&self) -> bool {
        self.brokers.read().len() == 1
    }

    /// Records that a batch was not appended. Call it before the producer's next batch is handled.
    pub(super) fn record_rejection(&self, partition: Option<TopicPartition>, batch: &BatchHeader) {
        self.rejections.lock().record(partition, batch, self.clock.now());
    }

    /// As a broker registered last.
    pub(super) fn registered(&self, broker: BrokerId) -> Option<BrokerEpoch> {
        self.brokers.read().get(&broker).map(|record| record.epoch)
    }

    /// The registration of a broker that may stand in an ISR.
    pub(super) fn live(&self, broker: BrokerId) -> Option<BrokerEpoch> {
        self.brokers.read().get(&broker).filter(|record| record.is_live()).map(|record| record.epoch)
    }

    /// The same of one that may join an ISR: the controller lets nobody in whose disk has failed.
    fn joinable(&self, broker: BrokerId) -> Option<BrokerEpoch> {
        let may_join = |record: &&BrokerRecord| record.is_live() && record.disk != DiskCondition::Failed;
        self.brokers.read().get(&broker).filter(may_join).map(|record| record.epoch)
    }

    /// Runs a decision with what it needs to know of the world.
    pub(super) fn at<T>(&self, now: Monotonic, decide: impl FnOnce(Moment<'_>) -> T) -> T {
        let (live, joinable) = (&|broker| self.live(broker), &|broker| self.joinable(broker));
        decide(Moment { now, lag_time: self.lag_time, live, joinable })
    }

    pub(super) fn feed(&self, follower: BrokerId) -> Option<Arc<FeedQueue>> {
        self.feeds.read().get(&follower).cloned()
    }

    pub(super) fn feeds(&self) -> Vec<Arc<FeedQueue>> {
        self.feeds.read().values().cloned().collect()
    }

    /// The new link of a follower takes the place of its last one, which ends. `false`: a later process of that follower has
    /// registered, or has a link already.
    pub(super) fn set_feed(&self, feed: &Arc<FeedQueue>) -> bool {
        let registered = self.registered(feed.follower);
        let mut feeds = self.feeds.write();
        let linked = feeds.get(&feed.follower).map(|known| known.epoch);
        if registered.max(linked) > Some(feed.epoch) {
            return false;
        }
        let earlier = feeds.insert(feed.follower, Arc::clone(feed));
        drop(feeds);
        if let Some(earlier) = earlier {
            earlier.end();
            earlier.wake();
        }
        true
    }

    pub(super) fn remove_feed(&self, feed: &Arc<FeedQueue>) {
        let mut feeds = self.feeds.write();
        if feeds.get(&feed.follower).is_some_and(|known| Arc::ptr_eq(known, feed)) {
            feeds.remove(&feed.follower);
        }
    }

    pub(super) fn following(&self, leader: BrokerId) -> Option<Arc<FollowingQueue>> {
        self.followings.read().get(&leader).cloned()
    }

    pub(super) fn followings(&self) -> Vec<Arc<FollowingQueue>> {
        self.followings.read().values().cloned().collect()
    }

    /// The one before it is returned.
    pub(super) fn set_following(&self, following: &Arc<FollowingQueue>) -> Option<Arc<FollowingQueue>> {
        self.lost_leaders.lock().remove(&following.leader);
        self.followings.write().insert(following.leader, Arc::clone(following))
    }

    pub(super) fn remove_following(&self, following: &Arc<FollowingQueue>) {
        let mut followings = self.followings.write();
        if followings.get(&following.leader).is_some_and(|known| Arc::ptr_eq(known, following)) {
            followings.remove(&following.leader);
            self.lost_leaders.lock().insert(following.leader, self.clock.now());
        }
    }

    /// Leaders whose links have broken since then, and are broken.
    pub(super) fn lost_leaders(&self, within: Duration) -> Vec<BrokerId> {
        let now = self.clock.now();
        let lost = self.lost_leaders.lock();
        lost.iter().filter(|(_, at)| now.since(**at) < within).map(|(leader, _)| *leader).collect()
    }

    /// The next tick looks at it.
    pub(super) fn watch(&self, partition: &Arc<Partition>) {
        self.watched.lock().insert(partition.log_id, Arc::clone(partition));
    }

    pub(super) fn take_watched(&self) -> BTreeMap<LogId, Arc<Partition>> {
        std::mem::take(&mut *self.watched.lock())
    }

    /// Damage was found in a log, or healed: the metadata is to know.
    pub(super) fn note_doubtful(&self, log: LogId) {
        self.doubtful.lock().push(log);
        self.news.send_modify(|count| *count += 1);
    }

    pub(super) fn take_doubtful(&self) -> Vec<LogId> {
        std::mem::take(&mut *self.doubtful.lock())
    }

    /// A log is to be made anew: that is done by whoever applies the image.
    pub(super) fn note_parted(&self, log: LogId) {
        self.parted.lock().push(log);
        self.news.send_modify(|count| *count += 1);
    }

    pub(super) fn take_parted(&self) -> Vec<LogId> {
        std::mem::take(&mut *self.parted.lock())
    }

    /// Its high watermark moved since its log was told.
    pub(super) fn note_advanced(&self, partition: &Arc<Partition>) {
        self.advanced.lock().push(Arc::clone(partition));
    }

    pub(super) fn take_advanced(&self) -> Vec<Arc<Partition>> {
        std::mem::take(&mut *self.advanced.lock())
    }

    /// Its ISR should change.
    pub(super) fn note_change(&self, partition: &Arc<Partition>) {
        if self.changing.lock().insert(partition.log_id, Arc::clone(partition)).is_none() {
            self.changes.send_modify(|count| *count += 1);
        }
    }

    /// Has those that wait looked at again: some are due now.
    pub(super) fn remind_of_changes(&self) {
        if !self.changing.lock().is_empty() {
            self.changes.send_modify(|count| *count += 1);
        }
    }

    pub(super) fn changing(&self) -> Vec<Arc<Partition>> {
        self.changing.lock().values().cloned().collect()
    }

    pub(super) fn forget_change(&self, log: LogId) {
        self.changing.lock().remove(&log);
    }

    /// Lets go of all partitions and links.
    pub(super) fn clear(&self) {
        let feeds = std::mem::take(&mut *self.feeds.write());
        feeds.values().for_each(|feed| feed.end());
        let followings = std::mem::take(&mut *self.followings.write());
        followings.values().for_each(|following| following.end());
        drop((self.take_watched(), self.take_advanced()));
        self.changing.lock().clear();
    }
}
