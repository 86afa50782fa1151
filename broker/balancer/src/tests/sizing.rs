//! Tests the recommended number of brokers.

use super::*;
use crate::{BrokerState, recommended_brokers};

/// Brokers with 100 GiB each, which store this much together.
fn storing(brokers: u32, gib: u32) -> Cluster {
    let mut cluster = grown(brokers, gib / 3, GIB);
    let disk =
        Disk { total_bytes: 100 * GIB, free_bytes: 100 * GIB - u64::from(gib) * GIB / u64::from(brokers) };
    cluster.brokers.iter_mut().for_each(|broker| broker.disk = Some(disk));
    cluster
}

fn recommended(cluster: &Cluster) -> u32 {
    recommended_brokers(cluster, 3, 100 * MIB).unwrap()
}

#[test]
fn size_follows_disk_use_with_hysteresis() {
    let sizes = [3, 198, 204, 348, 354, 480].map(|gib| recommended(&storing(5, gib)));
    assert_eq!(sizes, [3, 4, 5, 5, 6, 7]);
}

#[test]
fn traffic_includes_replication() {
    let mut cluster = storing(3, 3);
    cluster.partitions[0].load = Load { size_bytes: GIB, produced: 50 * MIB, fetched: 100 * MIB };
    assert_eq!(recommended(&cluster), 5, "350 MiB/s at 70 MiB/s per broker");
}

#[test]
fn size_does_not_fall_below_the_voters_or_while_unhealthy() {
    let mut cluster = storing(6, 3);
    assert_eq!(recommended_brokers(&cluster, 5, 100 * MIB), Some(5));
    assert_eq!(recommended_brokers(&cluster, 1, 100 * MIB), Some(3), "the replication factor");
    cluster.brokers[0].state = BrokerState::Down;
    assert_eq!(recommended(&cluster), 6);
    cluster.brokers.iter_mut().for_each(|broker| broker.disk = None);
    assert_eq!(recommended_brokers(&cluster, 3, 100 * MIB), None);
}

proptest! {
    #[test]
    fn following_the_recommendation_does_not_change_it(brokers in 3..20_u32, percent in 1..100_u32) {
        let gib = brokers * percent / 3 * 3;
        let first = recommended(&storing(brokers, gib));
        prop_assert_eq!(recommended(&storing(first, gib)), first);
    }
}
