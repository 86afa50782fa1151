//! Simulated clusters for the tests of the planner, the scheduler and the recommended size.

mod planner;
mod scheduler;
mod sizing;
mod topics;

use crate::{Broker, Cluster, Disk, Load, Move, Partition};
use proptest::prelude::*;

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

fn broker(id: u32) -> Broker {
    Broker { id, disk: Some(Disk { total_bytes: 1000 * GIB, free_bytes: 900 * GIB }), ..Broker::default() }
}

fn partition(id: u64, replicas: Vec<u32>, load: Load) -> Partition {
    Partition { id, leader: replicas.first().copied(), replicas, load, ..Partition::default() }
}

/// A cluster of `brokers` whose equal partitions are all on brokers 0 to 2.
fn grown(brokers: u32, partitions: u32, size_bytes: u64) -> Cluster {
    let load = Load { size_bytes, ..Load::default() };
    let place = |id: u32| partition(id.into(), (0..3).map(|next| (id + next) % 3).collect(), load);
    Cluster {
        brokers: (0..brokers).map(broker).collect(),
        partitions: (0..partitions).map(place).collect(),
        is_measured: true,
    }
}

/// Healthy clusters with mixed racks, disk sizes, replication factors and loads, and often with empty brokers.
fn clusters() -> impl Strategy<Value = Cluster> {
    let brokers = prop::collection::vec((prop::option::weighted(0.8, 0..4_u8), 1..4_u64), 2..14);
    let amount = |max: u64| prop_oneof![Just(0), 0..max / 100, 0..max];
    let load = (amount(2 * GIB), amount(8 * MIB), amount(8 * MIB));
    let partitions = prop::collection::vec((prop::collection::vec(0..1000_u32, 1..5), load), 0..150);
    (brokers, partitions, 0..4_u32).prop_map(|(brokers, partitions, empty)| {
        let filled = u32::try_from(brokers.len()).unwrap().saturating_sub(empty).max(1);
        let brokers = (0..).zip(brokers).map(|(id, (rack, size))| Broker {
            rack: rack.map(|rack| rack.to_string()),
            disk: Some(Disk { total_bytes: size * 4000 * GIB, free_bytes: size * 3000 * GIB }),
            ..broker(id)
        });
        let partitions = (0_u64..).zip(partitions).map(|(id, (picks, (size_bytes, produced, fetched)))| {
            let mut replicas = Vec::new();
            for pick in picks {
                if !replicas.contains(&(pick % filled)) {
                    replicas.push(pick % filled);
                }
            }
            Partition {
                topic: id.isqrt() / 2,
                ..partition(id, replicas, Load { size_bytes, produced, fetched })
            }
        });
        Cluster { brokers: brokers.collect(), partitions: partitions.collect(), is_measured: true }
    })
}

fn partition_of<'a>(cluster: &'a mut Cluster, planned: &Move) -> &'a mut Partition {
    let partition =
        cluster.partitions.iter_mut().find(|partition| partition.id == planned.partition).unwrap();
    assert!(partition.replicas == planned.from && partition.adding.is_none(), "{planned:?} is stale");
    partition
}

/// Completes the moves at once.
fn apply(cluster: &mut Cluster, moves: &[Move]) {
    for planned in moves {
        let partition = partition_of(cluster, planned);
        partition.replicas = planned.to.clone();
        partition.leader = planned.to.first().copied();
    }
}
