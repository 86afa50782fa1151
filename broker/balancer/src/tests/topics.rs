//! The spread of each topic over the brokers.

use super::{GIB, MIB, apply, grown};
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

/// Twelve brokers in three racks with 1,200 equal partitions, and a new broker, whose share of its rack is 240 replicas.
fn grown_in_one_rack(size_bytes: u64) -> Cluster {
    let mut cluster = grown(13, 1200, size_bytes);
    cluster.brokers.iter_mut().for_each(|broker| broker.rack = Some((broker.id % 3).to_string()));
    for (first, partition) in (0..).zip(&mut cluster.partitions) {
        partition.topic = partition.id / 120;
        partition.replicas = (first..first + 3).map(|broker| broker % 12).collect();
    }
    cluster
}

#[test]
fn new_broker_in_the_largest_rack_needs_few_extra_copies() {
    for size_bytes in [0, GIB] {
        let copies = rebalance(&mut grown_in_one_rack(size_bytes));
        assert!((220..=260).contains(&copies), "{copies}");
    }
}

#[test]
fn nearly_empty_replicas_do_not_move_to_offset_a_small_one() {
    let mut cluster = grown_in_one_rack(400);
    cluster.brokers.pop();
    cluster.partitions[0].load.size_bytes = MIB;
    assert_eq!(rebalance(&mut cluster), 0);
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
