//! Plans new replicas for those of brokers that have been dead for a long time. Pure.
//!
//! Nothing is rebuilt while half of the brokers or more are fenced. Such an outage is more likely a fault of the network or of
//! the site, and the survivors could not hold all the data.

use crate::{
    BrokerSet, ClusterState, Command, Liveness, PartitionRecord, apply::placement::ReplicaPlacer,
    model::plant::is_planted,
};
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerId, TopicPartition},
};
use std::collections::BTreeMap;

/// A broker keeps this much free after it has received a replica, or a tenth of the space for its logs if that is more.
const FREE_BYTES_MIN: u64 = 1 << 30;

/// Returns the brokers whose replicas are to be rebuilt.
pub fn dead_brokers(state: &ClusterState, liveness: &Liveness, now: Monotonic) -> BrokerSet {
    let fenced = || state.brokers.iter().filter(|(_, record)| record.fenced);
    let Some(timeout) = liveness.rebuild_after().filter(|_| fenced().count() * 2 < state.brokers.len())
    else {
        return BrokerSet::default();
    };
    let dead =
        fenced().filter(|(broker, record)| liveness.silent_for(**broker, record.epoch, now) >= timeout);
    dead.map(|(broker, _)| *broker).collect()
}

/// Plans at most `limit` reassignments away from `dead`.
pub(super) fn plan_rebuilds(
    state: &ClusterState,
    liveness: &Liveness,
    dead: &BrokerSet,
    partitions: &[(TopicPartition, &PartitionRecord)],
    limit: usize,
) -> Vec<Command> {
    let mut space = Space::of(state, liveness, partitions);
    let placer = ReplicaPlacer::for_reassignment(state);
    let plan = |&(partition, record): &(TopicPartition, &PartitionRecord)| {
        let current = record.target_replicas();
        // The dead broker may hold the only copy of some records until the partition has a leader again.
        let leader = record.leader.filter(|_| current.iter().any(|broker| dead.contains(broker)))?;
        let bytes = space.replica_bytes(leader);
        let placer = placer.restricted(dead, |broker| space.has_room(broker, bytes));
        let count = current.len() - usize::from(is_planted!(state, RebuildAddsNoReplica));
        let replicas = placer.keep_and_fill(current, count, record.log.get())?;
        space.reserve(&replicas.filter(|broker| !record.replicas.contains(broker)), bytes);
        Some(Command::ReassignPartition { partition, partition_epoch: record.partition_epoch, replicas })
    };
    partitions.iter().filter_map(plan).take(limit).collect()
}

/// An estimate of the disk space on the brokers. The controller knows no partition's size, so it uses the mean size of the
/// replicas on the partition's leader.
struct Space {
    replica_bytes: BTreeMap<BrokerId, u64>,
    spare_bytes: BTreeMap<BrokerId, u64>,
}

impl Space {
    fn of(
        state: &ClusterState,
        liveness: &Liveness,
        partitions: &[(TopicPartition, &PartitionRecord)],
    ) -> Self {
        let mut counts = BTreeMap::<BrokerId, u64>::new();
        for broker in partitions.iter().flat_map(|(_, record)| record.isr.iter()) {
            *counts.entry(broker).or_default() += 1;
        }
        let mut space = Self { replica_bytes: BTreeMap::new(), spare_bytes: BTreeMap::new() };
        for (broker, record) in &state.brokers {
            let Some(load) = liveness.last_heartbeat(*broker, record.epoch).map(|last| last.load) else {
                continue;
            };
            let margin = FREE_BYTES_MIN.max(load.free_bytes.saturating_add(load.log_bytes) / 10);
            space.spare_bytes.insert(*broker, load.free_bytes.saturating_sub(margin));
            space.replica_bytes.insert(*broker, load.log_bytes / counts.get(broker).copied().unwrap_or(1));
        }
        for (_, record) in partitions {
            let bytes = record.leader.map_or(0, |leader| space.replica_bytes(leader));
            space.reserve(&record.adding, bytes);
        }
        space
    }

    fn replica_bytes(&self, leader: BrokerId) -> u64 {
        self.replica_bytes.get(&leader).copied().unwrap_or(0)
    }

    fn has_room(&self, broker: BrokerId, bytes: u64) -> bool {
        self.spare_bytes.get(&broker).is_some_and(|spare| *spare > bytes)
    }

    fn reserve(&mut self, brokers: &BrokerSet, bytes: u64) {
        for broker in brokers.iter() {
            self.spare_bytes.entry(broker).and_modify(|spare| *spare = spare.saturating_sub(bytes));
        }
    }
}
