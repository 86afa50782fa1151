//! Decides which partition of the canary's topic belongs to which broker. A broker's partition is the first one that has
//! this broker as its preferred leader. Does no I/O.

use std::collections::BTreeMap;

/// A broker to probe.
#[derive(Clone, Copy, Debug)]
pub(super) struct Broker {
    pub(super) id: u32,
    /// Whether the broker can receive a replica now.
    pub(super) is_up: bool,
}

/// A partition of the canary's topic.
#[derive(Clone, Debug)]
pub(super) struct Partition {
    pub(super) number: u32,
    /// The preferred leader comes first.
    pub(super) replicas: Vec<u32>,
    pub(super) is_moving: bool,
}

/// The current assignment, and the changes that give each remaining broker a partition.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    /// The partition of each broker that has one.
    pub(super) assigned: BTreeMap<u32, u32>,
    /// Spare partitions to reassign, with their new replicas.
    pub(super) moves: Vec<(u32, Vec<u32>)>,
    /// The number of partitions to add.
    pub(super) missing: u32,
}

pub(super) fn plan(brokers: &[Broker], partitions: &[Partition]) -> Plan {
    let mut plan = Plan::default();
    let mut spare = Vec::new();
    for partition in partitions {
        let owner = brokers.iter().find(|broker| partition.replicas.first() == Some(&broker.id));
        match owner.filter(|owner| !plan.assigned.contains_key(&owner.id)) {
            Some(owner) => drop(plan.assigned.insert(owner.id, partition.number)),
            None => spare.push(partition),
        }
    }
    // The outcome of a reassignment in progress may already cover the remaining brokers.
    if partitions.iter().any(|partition| partition.is_moving) {
        return plan;
    }
    for broker in brokers.iter().filter(|broker| broker.is_up && !plan.assigned.contains_key(&broker.id)) {
        if spare.is_empty() {
            plan.missing += 1;
            continue;
        }
        // A partition that already has a replica on the broker only needs a new order.
        let index = spare.iter().position(|partition| partition.replicas.contains(&broker.id));
        let partition = spare.remove(index.unwrap_or(0));
        let others = partition.replicas.iter().copied().filter(|replica| *replica != broker.id);
        let replicas = std::iter::once(broker.id).chain(others).take(partition.replicas.len());
        plan.moves.push((partition.number, replicas.collect()));
    }
    plan
}

#[cfg(test)]
mod tests {
    use super::*;

    fn brokers(ids: &[u32]) -> Vec<Broker> {
        ids.iter().map(|id| Broker { id: *id, is_up: true }).collect()
    }

    fn partitions(replicas: &[[u32; 2]]) -> Vec<Partition> {
        let partition = |(number, replicas): (u32, &[u32; 2])| Partition {
            number,
            replicas: replicas.to_vec(),
            is_moving: false,
        };
        (0..).zip(replicas).map(partition).collect()
    }

    #[test]
    fn covered_brokers_need_no_change() {
        let plan = plan(&brokers(&[1, 2]), &partitions(&[[2, 1], [1, 2], [1, 2]]));
        assert_eq!(plan, Plan { assigned: [(1, 1), (2, 0)].into(), ..Plan::default() });
    }

    #[test]
    fn uncovered_brokers_get_spare_partitions_then_new_ones() {
        let plan = plan(&brokers(&[1, 2, 3, 4]), &partitions(&[[1, 2], [1, 9], [1, 2]]));
        assert_eq!(plan.moves, [(2, vec![2, 1]), (1, vec![3, 1])]);
        assert_eq!(plan.missing, 1);
    }

    #[test]
    fn dead_broker_keeps_its_partition_but_receives_none() {
        let dead = [1, 2].map(|id| Broker { id, is_up: false });
        let plan = plan(&dead, &partitions(&[[1, 2], [1, 2]]));
        assert_eq!(plan, Plan { assigned: [(1, 0)].into(), ..Plan::default() });
    }

    #[test]
    fn nothing_changes_during_a_reassignment() {
        let mut partitions = partitions(&[[1, 2], [1, 2]]);
        partitions[1].is_moving = true;
        let plan = plan(&brokers(&[1, 2, 3]), &partitions);
        assert_eq!((plan.moves.len(), plan.missing), (0, 0));
    }
}
