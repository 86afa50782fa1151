//! Properties and examples of plans.

use super::*;
use crate::{BrokerState, Pause, Plan, plan};
use std::collections::BTreeSet;

fn racks(cluster: &Cluster, brokers: impl IntoIterator<Item = u32>) -> usize {
    let rack = |id: u32| cluster.brokers[id as usize].rack.clone().ok_or(id);
    brokers.into_iter().map(rack).collect::<BTreeSet<_>>().len()
}

fn disk_gib(plan: &Plan) -> Vec<u64> {
    plan.brokers.iter().map(|broker| broker.after.disk_bytes / GIB).collect()
}

proptest! {
    #[test]
    fn plan_keeps_replica_counts_and_uses_as_many_racks_as_possible(mut cluster in clusters()) {
        let plan = plan(&cluster).unwrap();
        for planned in &plan.moves {
            prop_assert_eq!(planned.to.iter().collect::<BTreeSet<_>>().len(), planned.from.len());
        }
        apply(&mut cluster, &plan.moves);
        let all = racks(&cluster, cluster.brokers.iter().map(|broker| broker.id));
        for Partition { replicas, .. } in &cluster.partitions {
            prop_assert_eq!(racks(&cluster, replicas.iter().copied()), all.min(replicas.len()));
        }
    }

    #[test]
    fn balanced_cluster_has_the_predicted_usage_and_no_further_moves(mut cluster in clusters()) {
        let first = plan(&cluster).unwrap();
        apply(&mut cluster, &first.moves);
        let second = plan(&cluster).unwrap();
        prop_assert_eq!(second.moves, []);
        prop_assert!(first.brokers.iter().map(|broker| broker.after).eq(second.brokers.iter().map(|broker| broker.before)));
    }

    #[test]
    fn no_broker_receives_more_than_its_room(mut cluster in clusters(), free_gib in 0..8_u64) {
        let disk = Disk { total_bytes: 4000 * GIB, free_bytes: free_gib * GIB };
        cluster.brokers.iter_mut().for_each(|broker| broker.disk = Some(disk));
        let plan = plan(&cluster).unwrap();
        for broker in &cluster.brokers {
            let received = plan.moves.iter().filter(|planned| planned.added().any(|to| to == broker.id));
            let bytes: u64 = received.map(|planned| planned.copy_bytes / planned.added().count() as u64).sum();
            prop_assert!(bytes <= free_gib.saturating_sub(1) * GIB);
        }
        for planned in &plan.moves {
            prop_assert!(racks(&cluster, planned.to.iter().copied()) >= racks(&cluster, planned.from.iter().copied()));
        }
    }

    #[test]
    fn three_to_five_brokers_ends_within_the_target(sizes in prop::collection::vec(GIB / 4..GIB, 24..200)) {
        let mut cluster = grown(5, u32::try_from(sizes.len()).unwrap(), 0);
        cluster.partitions.iter_mut().zip(&sizes).for_each(|(partition, size)| partition.load.size_bytes = *size);
        let plan = plan(&cluster).unwrap();
        let total = sizes.iter().sum::<u64>() * 3;
        for broker in &plan.brokers {
            prop_assert!(broker.after.disk_bytes.abs_diff(total / 5) <= total / 5 * 15 / 100, "{broker:?}");
        }
        let copied: u64 = plan.moves.iter().map(|planned| planned.copy_bytes).sum();
        prop_assert!(copied <= total / 2, "two fifths are needed, and {copied} of {total} are copied");
    }
}

#[test]
fn hot_leaders_are_spread_without_copying() {
    let mut cluster = grown(3, 30, GIB);
    cluster.partitions.iter_mut().step_by(3).take(9).for_each(|partition| partition.load.fetched = 10 * MIB);
    let plan = plan(&cluster).unwrap();
    assert!(plan.is_worthwhile && plan.moves.iter().all(|planned| planned.copy_bytes == 0));
    for broker in plan.brokers {
        assert_eq!((broker.after.bytes_per_second, broker.after.leaders), (30 * MIB, 10));
    }
}

#[test]
fn empty_partitions_are_spread_by_count() {
    let plan = plan(&grown(5, 10, 0)).unwrap();
    assert!(
        plan.brokers.iter().all(|broker| (broker.after.replicas, broker.after.leaders) == (6, 2)),
        "{plan:?}"
    );
}

#[test]
fn larger_disk_gets_a_larger_share() {
    let mut cluster = grown(3, 100, GIB);
    cluster.partitions.iter_mut().for_each(|partition| partition.replicas.truncate(1));
    cluster.brokers[2].disk = Some(Disk { total_bytes: 2000 * GIB, free_bytes: 1900 * GIB });
    assert_eq!(disk_gib(&plan(&cluster).unwrap()), [26, 26, 48]);
}

#[test]
fn racks_take_precedence_over_even_disks() {
    let mut cluster = grown(4, 40, GIB);
    for (broker, rack) in cluster.brokers.iter_mut().zip(["a", "b", "c", "a"]) {
        broker.rack = Some(rack.into());
    }
    assert_eq!(disk_gib(&plan(&cluster).unwrap()), [20, 40, 40, 20]);
}

#[test]
fn unhealthy_cluster_has_no_plan() {
    let pause = |change: fn(&mut Cluster)| {
        let mut cluster = grown(5, 10, GIB);
        change(&mut cluster);
        plan(&cluster).err()
    };
    assert_eq!(
        pause(|cluster| cluster.brokers[1].state = BrokerState::Down),
        Some(Pause::Broker(1, BrokerState::Down))
    );
    assert_eq!(pause(|cluster| cluster.partitions[0].is_degraded = true), Some(Pause::Degraded(1)));
    assert_eq!(pause(|cluster| cluster.partitions[0].leader = None), Some(Pause::Degraded(1)));
    assert_eq!(pause(|cluster| cluster.brokers[4].disk = None), Some(Pause::Unmeasured(4)));
}

#[test]
fn drained_broker_and_reassigning_partition_are_left_alone() {
    let mut cluster = grown(5, 10, GIB);
    cluster.brokers[4].state = BrokerState::Draining;
    cluster.partitions[..5].iter_mut().for_each(|partition| partition.adding = Some(Vec::new()));
    let moves = plan(&cluster).unwrap().moves;
    assert!(
        !moves.is_empty() && moves.iter().all(|planned| planned.partition >= 5 && !planned.to.contains(&4))
    );
}
