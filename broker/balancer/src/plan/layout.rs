//! The planner's working copy of the replica placement, with each broker's usage. Brokers and partitions are addressed by
//! their positions in this copy.

#![expect(
    clippy::indexing_slicing,
    reason = "every index comes from this layout, whose vectors never change length"
)]

use super::Move;
use crate::{
    Broker, Cluster, Partition, Usage,
    goal::{Goal, Share},
};
use std::collections::HashMap;

/// A broker keeps this much free after it has received its replicas, or a tenth of the space for its logs if that is more.
const FREE_BYTES_MIN: u64 = 1 << 30;

/// A broker that takes part.
pub(super) struct Node {
    pub(super) id: u32,
    /// Equal for the brokers of one rack.
    pub(super) rack: usize,
    pub(super) share: Share,
    pub(super) usage: Usage,
    /// The bytes that it may still receive. A replica that leaves adds nothing, because it may leave last.
    room: u64,
}

/// Moves one replica to another broker. If that broker has a replica already, the two swap their roles and nothing is copied.
#[derive(Clone, Copy)]
pub(super) struct Step {
    pub(super) partition: usize,
    pub(super) from: usize,
    pub(super) to: usize,
}

/// What a broker is for a partition. The preferred leader has both roles.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Replica,
    Leader,
}

/// A topic and one of its partitions.
type Entry = (u64, usize);

pub(super) struct Layout<'a> {
    nodes: Vec<Node>,
    /// An index of `partitions` by node and [`Role`]. Each list is sorted.
    topics: Vec<[Vec<Entry>; 2]>,
    /// The partitions that may move, each with its planned replicas.
    partitions: Vec<(&'a Partition, Vec<usize>)>,
}

impl<'a> Layout<'a> {
    pub(super) fn new(cluster: &'a Cluster) -> Self {
        let brokers: Vec<&Broker> = cluster.up().collect();
        let positions: HashMap<u32, usize> = brokers.iter().map(|broker| broker.id).zip(0..).collect();
        let mut usages = vec![Usage::default(); brokers.len()];
        let mut partitions = Vec::with_capacity(cluster.partitions.len());
        for partition in &cluster.partitions {
            let replicas: Option<Vec<usize>> =
                partition.replicas.iter().map(|id| positions.get(id).copied()).collect();
            let Some(replicas) = replicas else { continue };
            for (position, node) in replicas.iter().enumerate() {
                usages[*node] = usages[*node].plus(partition.usage_at(position));
            }
            if partition.adding.is_none() {
                partitions.push((partition, replicas));
            }
        }
        let mut topics = vec![[Vec::new(), Vec::new()]; brokers.len()];
        for (partition, (source, replicas)) in partitions.iter().enumerate() {
            let leader = replicas.first().map(|node| (*node, Role::Leader));
            for (node, role) in replicas.iter().map(|node| (*node, Role::Replica)).chain(leader) {
                topics[node][role as usize].push((source.topic, partition));
            }
        }
        topics.iter_mut().flatten().for_each(|list| list.sort_unstable());
        Self { nodes: nodes(&brokers, &usages), topics, partitions }
    }

    /// Records that the step transfers this role.
    fn update_index(&mut self, role: Role, Step { partition, from, to }: Step) {
        let entry = (self.topic(partition), partition);
        let list = &mut self.topics[from][role as usize];
        list.remove(list.partition_point(|other| *other < entry));
        let list = &mut self.topics[to][role as usize];
        list.insert(list.partition_point(|other| *other < entry), entry);
    }

    pub(super) fn topic(&self, partition: usize) -> u64 {
        self.partitions[partition].0.topic
    }

    /// The partitions for which the node has this role, one slice for each topic.
    pub(super) fn topics(&self, node: usize, role: Role) -> impl Iterator<Item = &[Entry]> {
        self.topics[node][role as usize].chunk_by(|one, next| one.0 == next.0)
    }

    /// The number of the topic's partitions for which the node has this role.
    pub(super) fn count(&self, topic: u64, node: usize, role: Role) -> usize {
        let list = &self.topics[node][role as usize];
        list.partition_point(|entry| entry.0 <= topic) - list.partition_point(|entry| entry.0 < topic)
    }

    pub(super) fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    pub(super) fn node(&self, node: usize) -> &Node {
        &self.nodes[node]
    }

    pub(super) fn partition_count(&self) -> usize {
        self.partitions.len()
    }

    pub(super) fn replicas(&self, partition: usize) -> &[usize] {
        &self.partitions[partition].1
    }

    pub(super) fn deviation(&self, node: usize, goal: Goal) -> f64 {
        self.nodes[node].share.deviation(goal, self.nodes[node].usage)
    }

    /// The usage of the node's replica of a partition; zero if it has none.
    pub(super) fn replica_usage(&self, partition: usize, node: usize) -> Usage {
        let (source, replicas) = &self.partitions[partition];
        replicas
            .iter()
            .position(|replica| *replica == node)
            .map_or_else(Usage::default, |at| source.usage_at(at))
    }

    /// The number of the partition's replicas in the rack of `node`.
    pub(super) fn replicas_in_rack_of(&self, partition: usize, node: usize) -> usize {
        let rack = self.nodes[node].rack;
        self.replicas(partition).iter().filter(|replica| self.nodes[**replica].rack == rack).count()
    }

    /// Whether `step.to` may get a new replica: it has none and has room, and the partition loses no rack.
    pub(super) fn can_copy(&self, step: Step) -> bool {
        self.copy_test(step.partition, step.from)(step.to)
    }

    /// Returns [`Self::can_copy`] for one replica, as a function of the destination.
    pub(super) fn copy_test(&self, partition: usize, from: usize) -> impl Fn(usize) -> bool {
        let (source, replicas) = &self.partitions[partition];
        let size_bytes = source.load.size_bytes;
        let rack = self.nodes[from].rack;
        let shares_rack = self.replicas_in_rack_of(partition, from) > 1;
        move |to| {
            let target = &self.nodes[to];
            let is_free = match shares_rack || target.rack == rack {
                true => !replicas.contains(&to),
                false => replicas.iter().all(|replica| self.nodes[*replica].rack != target.rack),
            };
            is_free && (size_bytes <= target.room || self.bytes_to_copy(partition, to) == 0)
        }
    }

    fn bytes_to_copy(&self, partition: usize, node: usize) -> u64 {
        let source = self.partitions[partition].0;
        if source.replicas.contains(&self.nodes[node].id) { 0 } else { source.load.size_bytes }
    }

    /// The usage of the step's two brokers after it.
    pub(super) fn usage_after(&self, Step { partition, from, to }: Step) -> (Usage, Usage) {
        let given = self.replica_usage(partition, from);
        let taken = self.replica_usage(partition, to);
        (self.nodes[from].usage.minus(given).plus(taken), self.nodes[to].usage.minus(taken).plus(given))
    }

    pub(super) fn apply(&mut self, step: Step) {
        let Step { partition, from, to } = step;
        (self.nodes[from].usage, self.nodes[to].usage) = self.usage_after(step);
        if !self.replicas(partition).contains(&to) {
            // A copy that an earlier step planned for `from` is no longer needed.
            self.nodes[from].room += self.bytes_to_copy(partition, from);
            self.nodes[to].room -= self.bytes_to_copy(partition, to);
            self.update_index(Role::Replica, step);
        }
        let leader = self.replicas(partition)[0];
        if leader == from {
            self.update_index(Role::Leader, step);
        } else if leader == to {
            self.update_index(Role::Leader, Step { partition, from: to, to: from });
        }
        for replica in &mut self.partitions[partition].1 {
            if *replica == from {
                *replica = to;
            } else if *replica == to {
                *replica = from;
            }
        }
    }

    /// The differences from the cluster's placement. The order of followers alone is not one.
    pub(super) fn moves(&self) -> Vec<Move> {
        let difference = |(source, replicas): &(&Partition, Vec<usize>)| {
            let ids = || replicas.iter().map(|node| self.nodes[*node].id);
            let added = ids().filter(|id| !source.replicas.contains(id)).count() as u64;
            (added > 0 || ids().next() != source.replicas.first().copied()).then(|| Move {
                partition: source.id,
                from: source.replicas.clone(),
                to: ids().collect(),
                copy_bytes: added.saturating_mul(source.load.size_bytes),
            })
        };
        self.partitions.iter().filter_map(difference).collect()
    }
}

fn nodes(brokers: &[&Broker], usages: &[Usage]) -> Vec<Node> {
    let total = usages.iter().copied().fold(Usage::default(), Usage::plus);
    let space = |broker: &Broker| broker.disk.unwrap_or_default().total_bytes.max(1) as f64;
    let all_space: f64 = brokers.iter().map(|broker| space(broker)).sum();
    let mut racks = HashMap::new();
    let node = |(position, (broker, usage)): (usize, (&&Broker, &Usage))| {
        let free_bytes = broker.disk.unwrap_or_default().free_bytes;
        let margin = FREE_BYTES_MIN.max(free_bytes.saturating_add(usage.disk_bytes) / 10);
        Node {
            id: broker.id,
            rack: broker.rack.clone().map_or(position, |rack| *racks.entry(rack).or_insert(position)),
            share: Share {
                total,
                disk_fraction: space(broker) / all_space,
                even_fraction: 1.0 / brokers.len() as f64,
            },
            usage: *usage,
            room: free_bytes.saturating_sub(margin),
        }
    };
    brokers.iter().zip(usages).enumerate().map(node).collect()
}
