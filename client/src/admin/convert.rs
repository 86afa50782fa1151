//! Converts protobuf messages to the library's admin types. Negative sentinel values become `None`.

use super::{
    BrokerStatus, ClusterStatus, ConfigEntry, ConfigSource, DegradedPartition, Demotion, DirectoryStatus,
    LossEvent, PartitionDescription, QuorumDescription, QuorumLoss, TopicSummary, Voter,
};
use cairn_proto::v1;

pub(crate) fn topic_id(bytes: &[u8]) -> String {
    uuid::Uuid::from_slice(bytes).map(|id| id.to_string()).unwrap_or_default()
}

pub(super) fn summary(topic: v1::TopicSummary) -> TopicSummary {
    TopicSummary {
        name: topic.name,
        topic_id: topic_id(&topic.topic_id),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        internal: topic.internal,
    }
}

pub(super) fn config(entry: v1::ConfigEntry) -> ConfigEntry {
    let source = match entry.source() {
        v1::ConfigSource::Default => ConfigSource::Default,
        v1::ConfigSource::Broker => ConfigSource::Broker,
        v1::ConfigSource::Topic => ConfigSource::Topic,
    };
    ConfigEntry {
        name: entry.name,
        value: entry.value,
        default_value: entry.default_value,
        source,
        documentation: entry.documentation,
    }
}

pub(super) fn non_negative(offset: i64) -> Option<i64> {
    (offset >= 0).then_some(offset)
}

pub(super) fn partition(partition: v1::PartitionDescription) -> PartitionDescription {
    PartitionDescription {
        partition: partition.partition,
        leader: u32::try_from(partition.leader).ok(),
        leader_epoch: partition.leader_epoch,
        partition_epoch: partition.partition_epoch,
        replicas: partition.replicas,
        isr: partition.isr,
        elr: partition.elr,
        log_start_offset: non_negative(partition.log_start_offset),
        high_watermark: non_negative(partition.high_watermark),
        log_end_offset: non_negative(partition.log_end_offset),
        size_bytes: partition.size_bytes,
        adding: partition.adding,
        removing: partition.removing,
        loss_events: partition.loss_events.into_iter().map(loss_event).collect(),
        problems: partition.problems,
        blocked_by_store: partition.blocked_by_store,
    }
}

fn loss_event(event: v1::LossEvent) -> LossEvent {
    let v1::LossEvent { leader_epoch, replica, cause } = event;
    LossEvent { leader_epoch, replica, cause }
}

pub(super) fn cluster(status: v1::StatusResponse) -> ClusterStatus {
    ClusterStatus {
        cluster_id: status.cluster_id,
        controller: u32::try_from(status.controller).ok(),
        metadata_index: status.metadata_index,
        brokers: status.brokers.into_iter().map(broker).collect(),
        topics: status.topics,
        partitions: status.partitions,
        partitions_without_leader: status.partitions_without_leader,
        partitions_under_min_isr: status.partitions_under_min_isr,
        degraded_partitions: status.degraded_partitions,
        degraded: status.degraded.into_iter().map(degraded).collect(),
        moving_partitions: status.moving_partitions,
        quorum: QuorumDescription {
            metadata_index: status.metadata_index,
            ..quorum(status.quorum.unwrap_or_default())
        },
        quorum_loss: status.quorum_loss.map(quorum_loss),
        problems: status.problems,
    }
}

fn quorum_loss(loss: v1::QuorumLoss) -> QuorumLoss {
    let v1::QuorumLoss { silent_for_ms, silent_voters, reason, advice, .. } = loss;
    QuorumLoss { silent_for_ms, silent_voters, reason, advice }
}

fn degraded(partition: v1::DegradedPartition) -> DegradedPartition {
    let v1::DegradedPartition { topic, partition, reason, advice, .. } = partition;
    DegradedPartition { topic, partition, reason, advice }
}

pub(super) fn quorum(quorum: v1::Quorum) -> QuorumDescription {
    let voter =
        |voter: v1::Voter| Voter { broker_id: voter.broker_id, internal_address: voter.internal_address };
    QuorumDescription {
        leader: u32::try_from(quorum.leader).ok(),
        term: quorum.term,
        voters: quorum.voters.into_iter().map(voter).collect(),
        observers: Vec::new(),
        metadata_index: 0,
    }
}

fn broker(broker: v1::BrokerStatus) -> BrokerStatus {
    let demotion = match broker.demotion() {
        v1::Demotion::None => None,
        v1::Demotion::Slow => Some(Demotion::Slow),
        v1::Demotion::Operator => Some(Demotion::Operator),
    };
    BrokerStatus {
        broker_id: broker.broker_id,
        broker_epoch: broker.broker_epoch,
        grpc_address: broker.grpc_address,
        kafka_address: broker.kafka_address,
        fenced: broker.fenced,
        shutting_down: broker.shutting_down,
        draining: broker.draining,
        demotion,
        version: broker.version,
        uptime_ms: broker.uptime_ms,
        rack: broker.rack,
        leads: broker.leads,
        replicas: broker.replicas,
        directories: broker.directories.into_iter().map(directory).collect(),
    }
}

fn directory(directory: v1::DirectoryStatus) -> DirectoryStatus {
    DirectoryStatus {
        directory_id: directory.directory_id,
        path: directory.path,
        healthy: directory.healthy,
        problem: directory.problem,
        free_bytes: directory.free_bytes,
        log_bytes: directory.log_bytes,
    }
}
