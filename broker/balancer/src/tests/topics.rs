//! The spread of each topic over the brokers.

use super::{GIB, apply, grown};
use crate::{Cluster, plan};

/// Rebalances, and returns the number of new replicas.
fn rebalance(cluster: &mut Cluster) -> usize {
    let moves = plan(cluster).unwrap().moves;
    apply(cluster, &moves);
    moves.iter().map(|planned| planned.added().count()).sum()
}

/// For each broker, how often it is among the first `positions` replicas of the topic's partitions.
fn counts(cluster: &Cluster, topic: u64, positions: usize) -> Vec<usize> {
    let partitions = cluster.partitions.iter().filter(|partition| partition.topic == topic);
    let held: Vec<&u32> = partitions.flat_map(|partition| &partition.replicas[..positions]).collect();
    cluster.brokers.iter().map(|broker| held.iter().filter(|id| ***id == broker.id).count()).collect()
}

#[test]
fn new_broker_gets_its_share_of_each_topic_without_extra_copies() {
    for size_bytes in [0, GIB] {
        let mut cluster = grown(4, 80, size_bytes);
        cluster.partitions.iter_mut().for_each(|partition| partition.topic = partition.id / 20);
        assert!(rebalance(&mut cluster) <= 60);
        for topic in 0..4 {
            let replicas = counts(&cluster, topic, 3);
            let leaders = counts(&cluster, topic, 1);
            assert!(replicas.iter().all(|count| (13..=17).contains(count)), "{replicas:?}");
            assert!(leaders.iter().all(|count| (4..=6).contains(count)), "{leaders:?}");
        }
    }
}

#[test]
fn brokers_with_even_totals_exchange_replicas_or_only_leaders() {
    for (factor, copies) in [(1, 6), (3, 0)] {
        let mut cluster = grown(3, 9, GIB);
        for partition in &mut cluster.partitions {
            partition.topic = partition.id % 3;
            partition.replicas.truncate(factor);
        }
        assert_eq!(rebalance(&mut cluster), copies);
        (0..3).for_each(|topic| assert_eq!(counts(&cluster, topic, 1), [1, 1, 1]));
    }
}
