//! Enforces replication throttles on the leader, with a token bucket for each rate and follower.
//!
//! Leaders push, so they enforce the followers' rates too. A broker's rate is divided evenly among the brokers with which
//! it has a throttled copy in the metadata, so the sum stays within the rate without any message.
//!
//! A follower cannot throttle by reading slowly, because its in-sync partitions share the connection.

use cairn_base::{
    clock::Monotonic,
    ids::{BrokerId, TopicPartition},
};
use cairn_metadata::{
    ClusterState,
    throttles::{self, FOLLOWER_RATE, FOLLOWER_REPLICAS, LEADER_RATE, LEADER_REPLICAS},
};
use cairn_pacing::TokenBucket;
use std::collections::{BTreeMap, BTreeSet};

/// Unused rate accumulates for at most this long. It must exceed the tick, which retries throttled partitions.
const BURST_SECONDS: f64 = 0.2;

/// The end of a replication stream whose rate applies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum End {
    Leader,
    Follower,
}

const ENDS: [(End, &str, &str); 2] =
    [(End::Leader, LEADER_RATE, LEADER_REPLICAS), (End::Follower, FOLLOWER_RATE, FOLLOWER_REPLICAS)];

impl End {
    /// Returns the broker at this end.
    fn broker(self, leader: BrokerId, follower: BrokerId) -> BrokerId {
        if self == Self::Leader { leader } else { follower }
    }
}

struct Bucket {
    partitions: BTreeSet<TopicPartition>,
    /// In debt after a batch that was larger than the allowance.
    bytes: TokenBucket,
}

/// The throttles of one leader, by follower.
#[derive(Default)]
pub(crate) struct Throttle(BTreeMap<(BrokerId, End), Bucket>);

impl Throttle {
    /// Computes the throttles of broker `own`. Visits no topic while no rate is set.
    pub(crate) fn new(image: &ClusterState, own: BrokerId, now: Monotonic) -> Self {
        let mut buckets = BTreeMap::new();
        if image.throttles.is_empty() {
            return Self(buckets);
        }
        for (end, rate, list) in ENDS {
            let copies = throttled_copies(image, end, list);
            for (&(_, follower), partitions) in copies.iter().filter(|((leader, _), _)| *leader == own) {
                let broker = end.broker(own, follower);
                let Some(rate) = image.throttles.rate(broker, rate) else { continue };
                // A fenced follower is probably down, and would not use its part.
                let is_active =
                    |to: BrokerId| to == follower || image.broker(to).is_some_and(|record| !record.fenced);
                let peers =
                    copies.keys().filter(|(from, to)| end.broker(*from, *to) == broker && is_active(*to));
                let bytes_per_second = rate as f64 / peers.count() as f64;
                let bytes = TokenBucket::empty(bytes_per_second, bytes_per_second * BURST_SECONDS, now.0);
                buckets.insert((follower, end), Bucket { partitions: partitions.clone(), bytes });
            }
        }
        Self(buckets)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adopts the throttles of a newer image, and keeps the balances.
    pub(crate) fn update(&mut self, mut next: Self) {
        for (key, bucket) in &mut next.0 {
            if let Some(previous) = self.0.get_mut(key) {
                // The new bucket is empty, so it is ready at the time of its creation.
                let balance = previous.bytes.refill(bucket.bytes.ready_at()).available();
                bucket.bytes.take(-balance);
            }
        }
        *self = next;
    }

    /// Returns the bytes that the partition may send to the follower now, or `None` if it is not throttled.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
    pub(crate) fn allowance(
        &mut self,
        partition: TopicPartition,
        follower: BrokerId,
        now: Monotonic,
    ) -> Option<usize> {
        self.buckets(partition, follower)
            .map(|bucket| bucket.bytes.refill(now.0).available().ceil() as usize)
            .min()
    }

    pub(crate) fn charge(&mut self, partition: TopicPartition, follower: BrokerId, bytes: usize) {
        for bucket in self.buckets(partition, follower) {
            bucket.bytes.take(bytes as f64);
        }
    }

    fn buckets(
        &mut self,
        partition: TopicPartition,
        follower: BrokerId,
    ) -> impl Iterator<Item = &mut Bucket> {
        let buckets = self.0.range_mut((follower, End::Leader)..=(follower, End::Follower));
        buckets.map(|(_, bucket)| bucket).filter(move |bucket| bucket.partitions.contains(&partition))
    }
}

/// Returns, by leader and follower, the partitions whose follower is outside the ISR and whose `end` is in the topic setting `list`.
/// A standby replica is exempt, because its lag would count as its broker's delay and prolong the demotion.
fn throttled_copies(
    image: &ClusterState,
    end: End,
    list: &str,
) -> BTreeMap<(BrokerId, BrokerId), BTreeSet<TopicPartition>> {
    let mut copies: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for topic in image.topics.values() {
        let Some(list) = topic.configs.get(list) else { continue };
        let is_listed = throttles::selector(list);
        for (partition, record) in topic.numbered() {
            let Some(leader) = record.leader else { continue };
            let is_exempt =
                |replica: BrokerId| record.isr.contains(replica) || record.standby.contains(replica);
            for follower in record.replicas.iter().filter(|replica| !is_exempt(*replica)) {
                if is_listed(partition, end.broker(leader, follower)) {
                    copies
                        .entry((leader, follower))
                        .or_default()
                        .insert(TopicPartition { topic: topic.id, partition });
                }
            }
        }
    }
    copies
}
