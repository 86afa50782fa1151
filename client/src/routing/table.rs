//! The client's view of the cluster: brokers and partition leaders. Does no I/O.
//!
//! Invariants: for each partition, the leader with the highest epoch wins, regardless of the source or order of
//! updates. A full image is never older than the table that it replaces.

use bytes::Bytes;
use cairn_proto::v1::{BrokerEndpoint, CurrentLeader, TopicRouting, WatchResponse};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

/// The partitions of one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TopicRoute {
    pub(crate) name: Arc<str>,
    pub(crate) topic_id: Bytes,
    pub(crate) partitions: Vec<PartitionRoute>,
    /// The ISR of each partition. Consumers may read from any of these brokers.
    in_sync: Vec<Vec<u32>>,
    /// The topic's `max.message.bytes`.
    pub(crate) message_bytes_max: usize,
}

impl TopicRoute {
    pub(crate) fn partition_count(&self) -> u32 {
        u32::try_from(self.partitions.len()).unwrap_or(u32::MAX)
    }

    pub(crate) fn partition(&self, partition: u32) -> Option<PartitionRoute> {
        self.partitions.get(usize::try_from(partition).ok()?).copied()
    }
}

/// The leader of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PartitionRoute {
    pub(crate) leader: Option<u32>,
    pub(crate) leader_epoch: i32,
}

impl PartitionRoute {
    /// The route of a partition whose leader is unknown.
    pub(crate) const UNKNOWN: Self = Self { leader: None, leader_epoch: -1 };
}

/// A broker's address, rack and state.
#[derive(Clone, Debug, PartialEq, Eq)]
struct BrokerRoute {
    address: Arc<str>,
    rack: String,
    /// The broker is fenced or shutting down, so other brokers are tried first.
    is_down: bool,
}

/// A snapshot of the cluster's brokers and of the watched topics.
#[derive(Clone, Debug, Default)]
pub(crate) struct RoutingTable {
    /// The highest wish version that this table covers.
    pub(super) spec_version: u64,
    pub(crate) metadata_index: u64,
    pub(super) cluster_id: String,
    brokers: BTreeMap<u32, BrokerRoute>,
    /// The address at which the watch received this table.
    pub(super) source: Option<Arc<str>>,
    topics: HashMap<Arc<str>, Arc<TopicRoute>>,
    missing: BTreeSet<String>,
    /// The topics that this client may not describe, with the reason. One that was known keeps its last route, so that its
    /// producers and consumers receive the broker's denial and do not take it for deleted.
    denied: HashMap<String, String>,
    /// The table covers all topics, so a topic that it lacks does not exist.
    pub(super) has_all_topics: bool,
    /// Why the table is currently not being updated.
    pub(super) last_error: Option<String>,
}

impl RoutingTable {
    pub(crate) fn topic(&self, name: &str) -> Option<&Arc<TopicRoute>> {
        self.topics.get(name)
    }

    pub(crate) fn denial(&self, name: &str) -> Option<&str> {
        self.denied.get(name).map(String::as_str)
    }

    pub(crate) fn is_missing(&self, name: &str) -> bool {
        self.missing.contains(name) || (self.has_all_topics && !self.topics.contains_key(name))
    }

    /// Returns the address at which to reach a broker. A cluster's only broker is the one that sent this table, so the address
    /// of the watch replaces its advertised one, which may not work through a mapped port or in another container.
    pub(crate) fn address(&self, broker: u32) -> Option<&Arc<str>> {
        let advertised = &self.brokers.get(&broker)?.address;
        let source = self.source.as_ref().filter(|_| self.broker_count() == 1);
        source.or((!advertised.is_empty()).then_some(advertised))
    }

    /// Returns the number of registered brokers, including fenced ones.
    pub(crate) fn broker_count(&self) -> usize {
        self.brokers.len()
    }

    /// Returns all brokers' advertised addresses, with fenced and stopping brokers last.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = &Arc<str>> {
        let alive = self.brokers.values().filter(|broker| !broker.is_down);
        let down = self.brokers.values().filter(|broker| broker.is_down);
        alive.chain(down).map(|broker| &broker.address).filter(|address| !address.is_empty())
    }

    /// Whether the broker at this address is fenced or shutting down.
    pub(crate) fn is_down(&self, address: &str) -> bool {
        self.brokers.values().any(|broker| broker.is_down && *broker.address == *address)
    }

    /// Returns the number of brokers that are neither fenced nor shutting down.
    pub(crate) fn brokers_alive(&self) -> usize {
        self.brokers.values().filter(|broker| !broker.is_down).count()
    }

    /// Returns the broker that a consumer in `rack` reads from: the leader, unless only an in-sync follower is in that
    /// rack.
    pub(crate) fn fetch_source(&self, topic: &TopicRoute, partition: u32, rack: &str) -> Option<u32> {
        let leader = topic.partition(partition)?.leader?;
        let is_near =
            |broker: u32| self.brokers.get(&broker).is_some_and(|known| known.rack == rack && !known.is_down);
        if rack.is_empty() || is_near(leader) {
            return Some(leader);
        }
        let in_sync = topic.in_sync.get(usize::try_from(partition).ok()?)?;
        let near: Vec<u32> = in_sync.iter().copied().filter(|broker| is_near(*broker)).collect();
        // Spread the partitions over the replicas in the rack.
        let chosen = usize::try_from(partition).ok()?.checked_rem(near.len());
        chosen.and_then(|chosen| near.get(chosen).copied()).or(Some(leader))
    }

    /// Whether this table has newer metadata of the same cluster.
    pub(super) fn is_ahead_of(&self, image: &WatchResponse) -> bool {
        self.cluster_id == image.cluster_id && self.metadata_index > image.metadata_index
    }

    /// Whether this table describes a different cluster that used the same addresses.
    pub(super) fn is_other_cluster(&self, image: &WatchResponse) -> bool {
        !self.cluster_id.is_empty() && self.cluster_id != image.cluster_id
    }

    /// Applies a watch response. `spec_version` is set for the first response, which is a full image.
    pub(crate) fn apply(&mut self, response: WatchResponse, spec_version: Option<u64>) {
        let before = spec_version
            .map(|spec_version| std::mem::replace(self, Self { spec_version, ..Self::default() }));
        let same_cluster = before.as_ref().is_some_and(|before| before.cluster_id == response.cluster_id);
        self.cluster_id = response.cluster_id;
        self.metadata_index = response.metadata_index;
        self.last_error = None;
        self.brokers.extend(response.brokers.into_iter().map(broker));
        for name in response.missing {
            if let Some(reason) = response.denied.get(&name) {
                let known = before.as_ref().filter(|_| same_cluster).and_then(|before| before.topic(&name));
                self.topics.extend(known.map(|known| (Arc::clone(&known.name), Arc::clone(known))));
                self.missing.remove(&name);
                self.denied.insert(name, reason.clone());
                continue;
            }
            self.denied.remove(&name);
            self.topics.remove(name.as_str());
            if !self.has_all_topics {
                self.missing.insert(name);
            }
        }
        for topic in response.topics {
            self.missing.remove(&topic.name);
            self.denied.remove(&topic.name);
            let mut route = route(topic);
            let known = before.as_ref().filter(|_| same_cluster).unwrap_or(self).topic(&route.name);
            if let Some(known) = known.filter(|known| known.topic_id == route.topic_id) {
                keep_newer(&mut route, known);
                // Keep the same `Arc`, so that pointer comparisons show no change.
                if **known == route {
                    let known = Arc::clone(known);
                    self.topics.insert(Arc::clone(&known.name), known);
                    continue;
                }
            }
            self.topics.insert(Arc::clone(&route.name), Arc::new(route));
        }
    }

    /// Applies the leader hint from a rejection. Returns whether the table changed.
    pub(super) fn apply_leader_hint(
        &mut self,
        topic_id: &[u8],
        partition: u32,
        hint: &CurrentLeader,
    ) -> bool {
        let Some(topic) = self.topics.values_mut().find(|topic| topic.topic_id == topic_id) else {
            return false;
        };
        let Ok(index) = usize::try_from(partition) else { return false };
        let leader = u32::try_from(hint.leader).ok();
        match topic.partitions.get(index) {
            Some(known) if hint.leader_epoch > known.leader_epoch => {}
            // The table has this epoch, but no leader for it yet.
            Some(PartitionRoute { leader: None, leader_epoch })
                if hint.leader_epoch == *leader_epoch && leader.is_some() => {}
            _ => return false,
        }
        if let Some(known) = Arc::make_mut(topic).partitions.get_mut(index) {
            *known = PartitionRoute { leader, leader_epoch: hint.leader_epoch };
        }
        if let Some(leader) = leader.filter(|_| !hint.grpc_address.is_empty()) {
            let address: Arc<str> = hint.grpc_address.as_str().into();
            let known = self.brokers.entry(leader);
            let known = known.or_insert(BrokerRoute {
                address: Arc::clone(&address),
                rack: String::new(),
                is_down: false,
            });
            known.address = address;
            known.is_down = false;
        }
        true
    }
}

fn broker(endpoint: BrokerEndpoint) -> (u32, BrokerRoute) {
    let down = endpoint.fenced || endpoint.shutting_down;
    (
        endpoint.broker_id,
        BrokerRoute { address: endpoint.grpc_address.into(), rack: endpoint.rack, is_down: down },
    )
}

/// Keeps known leaders with a higher epoch, so that a lagging broker cannot revert them.
fn keep_newer(route: &mut TopicRoute, known: &TopicRoute) {
    for (new, old) in route.partitions.iter_mut().zip(&known.partitions) {
        if old.leader_epoch > new.leader_epoch {
            *new = *old;
        }
    }
}

fn route(topic: TopicRouting) -> TopicRoute {
    // Size the vectors by the entry count, not by partition numbers from the wire. Larger numbers are ignored.
    let mut partitions = vec![PartitionRoute::UNKNOWN; topic.partitions.len()];
    let mut in_sync = vec![Vec::new(); topic.partitions.len()];
    for partition in topic.partitions {
        let index = usize::try_from(partition.partition).unwrap_or(usize::MAX);
        if let (Some(route), Some(brokers)) = (partitions.get_mut(index), in_sync.get_mut(index)) {
            *route = PartitionRoute {
                leader: u32::try_from(partition.leader).ok(),
                leader_epoch: partition.leader_epoch,
            };
            *brokers = partition.isr;
        }
    }
    TopicRoute {
        name: topic.name.into(),
        topic_id: topic.topic_id,
        partitions,
        in_sync,
        // If the broker reports no limit, it enforces its own when it receives the batch.
        message_bytes_max: match topic.max_message_bytes {
            0 => usize::MAX,
            bytes => usize::try_from(bytes).unwrap_or(usize::MAX),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_proto::v1::PartitionRouting;

    fn topic(name: &str, leaders: &[i32], leader_epoch: i32) -> TopicRouting {
        let partitions = leaders.iter().enumerate().map(|(partition, leader)| PartitionRouting {
            partition: u32::try_from(partition).unwrap(),
            leader: *leader,
            leader_epoch,
            isr: vec![1, 2, 3],
        });
        TopicRouting { name: name.to_owned(), partitions: partitions.collect(), ..TopicRouting::default() }
    }

    fn broker(broker_id: u32, address: &str) -> BrokerEndpoint {
        BrokerEndpoint {
            broker_id,
            grpc_address: address.to_owned(),
            rack: format!("rack-{broker_id}"),
            ..BrokerEndpoint::default()
        }
    }

    fn image(brokers: &[BrokerEndpoint], topics: &[TopicRouting]) -> WatchResponse {
        WatchResponse { brokers: brokers.to_vec(), topics: topics.to_vec(), ..WatchResponse::default() }
    }

    #[test]
    fn image_replaces_table_and_update_extends_it() {
        let mut table = RoutingTable::default();
        let first = WatchResponse {
            missing: vec!["u".to_owned()],
            ..image(&[broker(1, "a:1")], &[topic("t", &[1, -1], 4)])
        };
        table.apply(first, Some(3));
        assert_eq!(table.spec_version, 3);
        assert_eq!(table.topic("t").unwrap().partition(0).unwrap().leader, Some(1));
        assert_eq!(table.topic("t").unwrap().partition(1).unwrap().leader, None);
        assert!(table.topic("t").unwrap().partition(2).is_none());
        assert!(table.is_missing("u"));

        let update = WatchResponse {
            missing: vec!["t".to_owned()],
            ..image(&[broker(2, "b:1")], &[topic("u", &[2], 4)])
        };
        table.apply(update, None);
        assert!(table.topic("t").is_none() && table.is_missing("t") && !table.is_missing("u"));
        assert_eq!(table.addresses().map(|address| &**address).collect::<Vec<_>>(), ["a:1", "b:1"]);

        table.apply(image(&[], &[topic("v", &[], 4)]), Some(4));
        assert!(table.topic("u").is_none() && table.address(1).is_none());
    }

    #[test]
    fn older_leader_epoch_is_ignored() {
        let mut table = RoutingTable::default();
        table.apply(image(&[], &[topic("t", &[2], 7)]), Some(1));
        table.apply(image(&[], &[topic("t", &[1], 6)]), Some(2));
        assert_eq!(
            table.topic("t").unwrap().partition(0),
            Some(PartitionRoute { leader: Some(2), leader_epoch: 7 })
        );
        table.apply(image(&[], &[topic("t", &[1], 6)]), None);
        assert_eq!(table.topic("t").unwrap().partition(0).unwrap().leader, Some(2));
        // A recreated topic restarts its epochs.
        let again = TopicRouting { topic_id: vec![1; 16].into(), ..topic("t", &[3], 0) };
        table.apply(image(&[], &[again]), None);
        assert_eq!(table.topic("t").unwrap().partition(0).unwrap().leader, Some(3));
    }

    #[test]
    fn leader_hint_changes_the_table_once() {
        let mut table = RoutingTable::default();
        table.apply(image(&[broker(1, "a:1")], &[topic("t", &[1], 4)]), Some(1));
        let hint = |leader, leader_epoch| CurrentLeader { leader, leader_epoch, grpc_address: "b:1".into() };
        assert!(!table.apply_leader_hint(b"", 0, &hint(2, 4)), "the same epoch has the same leader");
        assert!(table.apply_leader_hint(b"", 0, &hint(2, 5)));
        assert!(!table.apply_leader_hint(b"", 0, &hint(2, 5)));
        assert_eq!(table.topic("t").unwrap().partition(0).unwrap().leader, Some(2));
        assert_eq!(table.address(2).map(|address| &**address), Some("b:1"));
        assert!(
            !table.apply_leader_hint(b"", 9, &hint(2, 6)) && !table.apply_leader_hint(b"x", 0, &hint(2, 6))
        );
    }

    #[test]
    fn consumer_reads_from_in_sync_replica_in_its_rack() {
        let mut table = RoutingTable::default();
        let brokers = [broker(1, "a:1"), broker(2, "b:1"), broker(3, "c:1")];
        table.apply(image(&brokers, &[topic("t", &[1, -1], 4)]), Some(1));
        let route = Arc::clone(table.topic("t").unwrap());
        let reader = |table: &RoutingTable, rack| table.fetch_source(&route, 0, rack);
        assert_eq!(reader(&table, ""), Some(1));
        assert_eq!(reader(&table, "rack-1"), Some(1));
        assert_eq!(reader(&table, "rack-3"), Some(3));
        assert_eq!(reader(&table, "elsewhere"), Some(1));
        assert_eq!(table.fetch_source(&route, 1, "rack-3"), None, "the partition has no leader");
        let gone = BrokerEndpoint { fenced: true, ..broker(3, "c:1") };
        table.apply(image(&[gone], &[]), None);
        assert_eq!(reader(&table, "rack-3"), Some(1));
        assert!(table.is_down("c:1") && !table.is_down("a:1"));
        assert_eq!(table.brokers_alive(), 2);
    }

    #[test]
    fn out_of_range_partition_number_is_ignored() {
        let mut routing = topic("t", &[1, 1], 4);
        routing.partitions[1].partition = u32::MAX;
        let route = route(routing);
        assert_eq!(route.partition_count(), 2);
        assert_eq!(route.partition(1).unwrap().leader, None);
        assert_eq!(route.message_bytes_max, usize::MAX);
    }
}
