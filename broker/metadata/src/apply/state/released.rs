//! Released methods that now belong to parts of the state. A program that embeds the broker reaches them through its image.

use crate::{ClusterState, OffsetSet, TierPointer, TierPolicy, Topic};
use cairn_base::{ids::TopicPartition, levels::FeatureLevel};

#[doc(hidden)]
impl ClusterState {
    pub fn balances_continuously(&self) -> bool {
        self.balancer.is_continuous(self.cluster)
    }

    pub fn broker_bytes_per_second(&self) -> u64 {
        self.balancer.broker_bytes_per_second()
    }

    pub fn lost_offsets(&self, partition: TopicPartition) -> OffsetSet {
        self.tiering.lost_offsets(partition)
    }

    pub fn tier_pointer(&self, partition: TopicPartition) -> Option<&TierPointer> {
        self.tiering.pointer(partition)
    }

    pub fn tier_policy_at(&self, level: FeatureLevel, topic: &Topic) -> Option<TierPolicy> {
        self.tiering.policy_at(level, topic)
    }
}
