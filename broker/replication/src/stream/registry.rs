//! State shared by partitions and links: the link ends by broker, the brokers of the last applied image, and the
//! partitions that the tick must check. Every lock here is held briefly, and comes after a partition's lock in the lock
//! order.

use super::{receiver::FollowingQueue, sender::FeedQueue};
use crate::{
    ReplicasOptions,
    partition::Partition,
    protocol::{leader::Moment, rejections::Rejections},
};
use cairn_base::{
    clock::{Monotonic, SharedClock},
    ids::{BrokerEpoch, BrokerId, LogId, TopicPartition},
};
use cairn_metadata::{BrokerRecord, DiskCondition};
use cairn_record::BatchHeader;
use cairn_storage::StoreFailure;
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
pub(crate) struct Links {
    pub(crate) broker: BrokerId,
    pub(crate) clock: SharedClock,
    /// The directory's failure, set once.
    pub(crate) failure: OnceLock<StoreFailure>,
    /// A follower that has not been caught up for this long is out of sync.
    pub(crate) lag_time: Duration,
    /// Record bytes that may be in flight to each follower.
    pub(crate) window_bytes: u64,
    /// Rate limit, per follower, for records that must be read from disk.
    pub(crate) catch_up_bytes_per_second: Option<u64>,
    #[cfg(feature = "planted-bugs")]
    pub(crate) plant: Option<crate::ReplicationPlant>,
    pub(crate) rejections: Mutex<Rejections>,
    /// See [`ClusterState::any_topic_may_be_recreated`](cairn_metadata::ClusterState::any_topic_may_be_recreated).
    pub(crate) any_topic_may_be_recreated: AtomicBool,
    brokers: RwLock<OrdMap<BrokerId, BrokerRecord>>,
    feeds: RwLock<BTreeMap<BrokerId, Arc<FeedQueue>>>,
    followings: RwLock<BTreeMap<BrokerId, Arc<FollowingQueue>>>,
    /// For each leader whose link is down, the time when it broke.
    lost_leaders: Mutex<BTreeMap<BrokerId, Monotonic>>,
    /// Source of increasing stream and link numbers.
    numbers: AtomicU64,
    /// Partitions that the next tick must check.
    watched: Mutex<BTreeMap<LogId, Arc<Partition>>>,
    /// Logs in which corruption was found or repaired.
    doubtful: Mutex<Vec<LogId>>,
    /// Logs that have diverged completely from their leaders' logs.
    parted: Mutex<Vec<LogId>>,
    /// Partitions whose new high watermark has not yet been passed to the log.
    advanced: Mutex<Vec<Arc<Partition>>>,
    /// Partitions whose ISR should change.
    changing: Mutex<BTreeMap<LogId, Arc<Partition>>>,
    pub(crate) changes: watch::Sender<u64>,
    /// A counter that increases when there is something to report to the metadata that no image triggered.
    pub(crate) news: watch::Sender<u64>,
}

impl Links {
    /// Enables a planted bug.
    #[cfg(feature = "planted-bugs")]
    pub(crate) fn planted(mut self, plant: Option<crate::ReplicationPlant>) -> Self {
        self.plant = plant;
        self
    }

    pub(crate) fn new(broker: BrokerId, clock: SharedClock, options: &ReplicasOptions) -> Self {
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

    /// Returns a number higher than all earlier ones.
    pub(crate) fn next_number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Stores the brokers of an image.
    pub(crate) fn set_brokers(&self, brokers: &OrdMap<BrokerId, BrokerRecord>) {
        *self.brokers.write() = brokers.clone();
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
    pub(crate) fn registered(&self, broker: BrokerId) -> Option<BrokerEpoch> {
        self.brokers.read().get(&broker).map(|record| record.epoch)
    }

    /// Returns the broker epoch of a broker that may be in an ISR.
    pub(crate) fn live(&self, broker: BrokerId) -> Option<BrokerEpoch> {
        self.brokers.read().get(&broker).filter(|record| record.is_live()).map(|record| record.epoch)
    }

    /// Like `live`, for a broker that may join an ISR. The controller admits no broker whose disk has failed.
    fn joinable(&self, broker: BrokerId) -> Option<BrokerEpoch> {
        let may_join = |record: &&BrokerRecord| record.is_live() && record.disk != DiskCondition::Failed;
        self.brokers.read().get(&broker).filter(may_join).map(|record| record.epoch)
    }

    /// Runs a decision with the given time and the current broker state.
    pub(crate) fn at<T>(&self, now: Monotonic, decide: impl FnOnce(Moment<'_>) -> T) -> T {
        let (live, joinable) = (&|broker| self.live(broker), &|broker| self.joinable(broker));
        decide(Moment { now, lag_time: self.lag_time, live, joinable })
    }

    pub(crate) fn feed(&self, follower: BrokerId) -> Option<Arc<FeedQueue>> {
        self.feeds.read().get(&follower).cloned()
    }

    pub(crate) fn feeds(&self) -> Vec<Arc<FeedQueue>> {
        self.feeds.read().values().cloned().collect()
    }

    /// Replaces and ends the follower's previous link. Returns `false`, and changes nothing, if a newer process of that
    /// follower has registered or already has a link.
    pub(crate) fn set_feed(&self, feed: &Arc<FeedQueue>) -> bool {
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

    pub(crate) fn remove_feed(&self, feed: &Arc<FeedQueue>) {
        let mut feeds = self.feeds.write();
        if feeds.get(&feed.follower).is_some_and(|known| Arc::ptr_eq(known, feed)) {
            feeds.remove(&feed.follower);
        }
    }

    pub(crate) fn following(&self, leader: BrokerId) -> Option<Arc<FollowingQueue>> {
        self.followings.read().get(&leader).cloned()
    }

    pub(crate) fn followings(&self) -> Vec<Arc<FollowingQueue>> {
        self.followings.read().values().cloned().collect()
    }

    /// Installs the link to a leader and returns the previous one.
    pub(crate) fn set_following(&self, following: &Arc<FollowingQueue>) -> Option<Arc<FollowingQueue>> {
        self.lost_leaders.lock().remove(&following.leader);
        self.followings.write().insert(following.leader, Arc::clone(following))
    }

    pub(crate) fn remove_following(&self, following: &Arc<FollowingQueue>) {
        let mut followings = self.followings.write();
        if followings.get(&following.leader).is_some_and(|known| Arc::ptr_eq(known, following)) {
            followings.remove(&following.leader);
            self.lost_leaders.lock().insert(following.leader, self.clock.now());
        }
    }

    /// Returns the leaders whose links broke within this duration and are still down.
    pub(crate) fn lost_leaders(&self, within: Duration) -> Vec<BrokerId> {
        let now = self.clock.now();
        let lost = self.lost_leaders.lock();
        lost.iter().filter(|(_, at)| now.since(**at) < within).map(|(leader, _)| *leader).collect()
    }

    /// Schedules the partition for the next tick.
    pub(crate) fn watch(&self, partition: &Arc<Partition>) {
        self.watched.lock().insert(partition.log_id, Arc::clone(partition));
    }

    pub(crate) fn take_watched(&self) -> BTreeMap<LogId, Arc<Partition>> {
        std::mem::take(&mut *self.watched.lock())
    }

    /// Records that corruption was found or repaired in a log, which must be reported to the metadata.
    pub(crate) fn note_doubtful(&self, log: LogId) {
        self.doubtful.lock().push(log);
        self.news.send_modify(|count| *count += 1);
    }

    pub(crate) fn take_doubtful(&self) -> Vec<LogId> {
        std::mem::take(&mut *self.doubtful.lock())
    }

    /// Marks a log to be recreated. The metadata reconciler does that.
    pub(crate) fn note_parted(&self, log: LogId) {
        self.parted.lock().push(log);
        self.news.send_modify(|count| *count += 1);
    }

    pub(crate) fn take_parted(&self) -> Vec<LogId> {
        std::mem::take(&mut *self.parted.lock())
    }

    /// Records that the partition has a new high watermark to pass to its log.
    pub(crate) fn note_advanced(&self, partition: &Arc<Partition>) {
        self.advanced.lock().push(Arc::clone(partition));
    }

    pub(crate) fn take_advanced(&self) -> Vec<Arc<Partition>> {
        std::mem::take(&mut *self.advanced.lock())
    }

    /// Records that the partition has an ISR change or a resignation to propose.
    pub(crate) fn note_change(&self, partition: &Arc<Partition>) {
        if self.changing.lock().insert(partition.log_id, Arc::clone(partition)).is_none() {
            self.changes.send_modify(|count| *count += 1);
        }
    }

    /// Signals the pending changes again, because some may now be due.
    pub(crate) fn remind_of_changes(&self) {
        if !self.changing.lock().is_empty() {
            self.changes.send_modify(|count| *count += 1);
        }
    }

    pub(crate) fn changing(&self) -> Vec<Arc<Partition>> {
        self.changing.lock().values().cloned().collect()
    }

    pub(crate) fn forget_change(&self, log: LogId) {
        self.changing.lock().remove(&log);
    }

    /// Ends all links and drops all references to partitions.
    pub(crate) fn clear(&self) {
        let feeds = std::mem::take(&mut *self.feeds.write());
        feeds.values().for_each(|feed| feed.end());
        let followings = std::mem::take(&mut *self.followings.write());
        followings.values().for_each(|following| following.end());
        drop((self.take_watched(), self.take_advanced()));
        self.changing.lock().clear();
    }
}
