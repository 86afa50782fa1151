//! Converts a metadata image and the brokers' measurements to the balancer's view of the cluster. Does no I/O. The balancer
//! identifies a partition by its log id.

use super::loads::LoadReports;
use cairn_balancer::{Broker, BrokerState, Cluster, Load, Partition};
use cairn_base::ids::{BrokerId, TopicPartition};
use cairn_metadata::{BrokerRecord, BrokerSet, ClusterState, DiskCondition, PartitionRecord};
use std::collections::HashMap;

/// Returns the cluster, which is measured if there are `reports`.
pub(crate) fn cluster_view(image: &ClusterState, reports: Option<&LoadReports>) -> Cluster {
    let mut loads = HashMap::<u64, Load>::new();
    for (log, reported) in reports.into_iter().flat_map(HashMap::values).flat_map(|report| &report.logs) {
        let load = loads.entry(*log).or_default();
        load.size_bytes = load.size_bytes.max(reported.size_bytes);
        load.produced = load.produced.saturating_add(reported.produced);
        load.fetched = load.fetched.saturating_add(reported.fetched);
    }
    let broker = |(id, record): (&BrokerId, &BrokerRecord)| Broker {
        id: id.get(),
        rack: record.rack.clone(),
        state: broker_state(record),
        disk: reports.and_then(|reports| reports.get(id)).map(|report| report.disk),
    };
    let topics = (0..).zip(image.topics.values());
    let records =
        topics.flat_map(|(number, topic)| topic.partitions.iter().map(move |record| (number, record)));
    let load = |record: &PartitionRecord| loads.get(&record.log.get()).copied().unwrap_or_default();
    Cluster {
        brokers: image.brokers.iter().map(broker).collect(),
        partitions: records.map(|(topic, record)| partition(topic, record, load(record))).collect(),
        is_measured: reports.is_some(),
    }
}

fn broker_state(record: &BrokerRecord) -> BrokerState {
    match record.disk {
        _ if record.retiring => BrokerState::Draining,
        _ if !record.is_live() => BrokerState::Down,
        DiskCondition::Full | DiskCondition::Failed => BrokerState::DiskProblem,
        DiskCondition::Healthy if record.demotion.is_some() => BrokerState::Demoted,
        DiskCondition::Healthy => BrokerState::Up,
    }
}

fn partition(topic: u64, record: &PartitionRecord, load: Load) -> Partition {
    let ids = |brokers: &BrokerSet| brokers.iter().map(BrokerId::get).collect();
    let is_reassigning = !record.target.is_empty();
    let is_missing = |replica| !record.isr.contains(replica) && !record.adding.contains(replica);
    Partition {
        id: record.log.get(),
        topic,
        replicas: ids(if is_reassigning { &record.target } else { &record.replicas }),
        leader: record.leader.map(BrokerId::get),
        adding: is_reassigning.then(|| ids(&record.adding)),
        is_degraded: record.replicas.iter().any(is_missing) || !record.unfit.is_empty(),
        load,
    }
}

/// Maps the balancer's partition ids back to partitions.
pub(crate) fn partitions_by_log(image: &ClusterState) -> HashMap<u64, TopicPartition> {
    let by_topic = image.topics.iter().map(|(id, topic)| {
        topic
            .numbered()
            .map(|(partition, record)| (record.log.get(), TopicPartition { topic: *id, partition }))
    });
    by_topic.flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        LoadReport,
        fixture::{PARTITION, fence, three_brokers},
    };
    use cairn_balancer::Pause;

    #[test]
    fn partition_has_the_largest_size_and_the_sum_of_the_rates() {
        let mut state = three_brokers();
        let log = state.partition(PARTITION).unwrap().log.get();
        let report = |size_bytes| LoadReport {
            logs: [(log, Load { size_bytes, produced: 10, fetched: 1 })].into(),
            ..LoadReport::default()
        };
        let reports = [(BrokerId(1), report(500)), (BrokerId(2), report(400))].into();
        let cluster = cluster_view(&state, Some(&reports));
        assert_eq!(cluster.partitions[0].load, Load { size_bytes: 500, produced: 20, fetched: 2 });
        assert_eq!(cluster.pause(), Some(Pause::Unmeasured(3)));
        assert_eq!(partitions_by_log(&state)[&log], PARTITION);
        assert_eq!(cluster_view(&state, None).pause(), None);
        fence(&mut state, 2);
        let cluster = cluster_view(&state, None);
        assert!(cluster.partitions[0].is_degraded);
        assert_eq!(cluster.pause(), Some(Pause::Broker(2, BrokerState::Down)));
    }
}
