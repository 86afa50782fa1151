//! Summarizes the replica placement and the missing replicas in a metadata image, so that a report's size does not grow
//! with the number of degraded partitions. Does no I/O.

use cairn_base::ids::BrokerId;
use cairn_metadata::{ClusterState, PartitionRecord, Topic};
use std::collections::BTreeMap;

/// The number of partitions that a [`Shortage`] names.
const EXAMPLES_MAX: usize = 3;

/// Counts of one topic's partitions.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct TopicPlacement {
    /// Partitions with one replica, also while it moves to another broker.
    pub single_replica: u32,
    /// Partitions with several replicas, all in one named rack.
    pub single_rack: u32,
    /// Partitions with a replica on the reporting broker.
    pub local: u32,
}

impl TopicPlacement {
    /// Counts a topic's partitions in this image.
    pub fn of(topic: &Topic, image: &ClusterState, own_id: BrokerId) -> Self {
        let mut counts = Self::default();
        for record in &topic.partitions {
            let mut racks = record.replicas.iter().map(|broker| image.broker(broker)?.rack.as_deref());
            let first = racks.next().flatten();
            let is_single_rack =
                record.replicas.len() > 1 && first.is_some() && racks.all(|rack| rack == first);
            counts.single_replica += u32::from(record.replicas.len() == 1 || record.target.len() == 1);
            counts.single_rack += u32::from(is_single_rack);
            counts.local += u32::from(record.replicas.contains(own_id));
        }
        counts
    }
}

/// What a partition lacks.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Shortage {
    /// The partition's leader, if it has one.
    pub leader: Option<BrokerId>,
    /// Brokers whose replica is out of sync or corrupt, ascending. Excludes replicas that a reassignment is adding.
    pub missing: Vec<BrokerId>,
    /// Whether the ISR is smaller than `min.insync.replicas`.
    pub under_min_isr: bool,
}

impl Shortage {
    fn of(record: &PartitionRecord) -> Option<Self> {
        let is_missing = |broker: &BrokerId| {
            record.unfit.contains(*broker)
                || !(record.isr.contains(*broker) || record.adding.contains(*broker))
        };
        let mut missing: Vec<BrokerId> = record.replicas.iter().filter(is_missing).collect();
        missing.sort_unstable();
        let under_min_isr = u32::try_from(record.isr.len()).is_ok_and(|members| members < record.min_isr);
        (record.leader.is_none() || !missing.is_empty()).then_some(Self {
            leader: record.leader,
            missing,
            under_min_isr,
        })
    }
}

/// Groups the degraded partitions by what they lack. Each group has a count and the names of its first few partitions.
pub fn shortages(image: &ClusterState) -> BTreeMap<Shortage, (u64, Vec<String>)> {
    let mut groups: BTreeMap<Shortage, (u64, Vec<String>)> = BTreeMap::new();
    for topic in image.topics.values() {
        for (partition, record) in topic.numbered() {
            let Some(shortage) = Shortage::of(record) else { continue };
            let (count, examples) = groups.entry(shortage).or_default();
            *count += 1;
            if examples.len() < EXAMPLES_MAX {
                examples.push(format!("{}/{partition}", topic.name));
            }
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{PARTITION, apply, fence, three_brokers};
    use cairn_metadata::{BrokerSet, Command};

    #[test]
    fn single_replica_counts_while_it_moves() {
        let mut image = three_brokers();
        for broker in [1, 2] {
            let partition_epoch = image.partition(PARTITION).unwrap().partition_epoch;
            let replicas = BrokerSet::one(BrokerId(broker));
            apply(
                &mut image,
                &Command::ReassignPartition { partition: PARTITION, partition_epoch, replicas },
            );
        }
        assert_eq!(
            TopicPlacement::of(image.topic(PARTITION.topic).unwrap(), &image, BrokerId(1)).single_replica,
            1
        );
    }

    #[test]
    fn fenced_broker_is_the_missing_replica() {
        let mut image = three_brokers();
        assert!(shortages(&image).is_empty());
        let placement = TopicPlacement::of(image.topic(PARTITION.topic).unwrap(), &image, BrokerId(2));
        assert_eq!(placement, TopicPlacement { single_replica: 0, single_rack: 0, local: 1 });
        fence(&mut image, 3);
        let shortage =
            Shortage { leader: Some(BrokerId(1)), missing: vec![BrokerId(3)], under_min_isr: false };
        assert_eq!(shortages(&image), [(shortage, (1, vec!["t/0".to_owned()]))].into());
    }
}
