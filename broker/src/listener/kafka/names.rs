//! Resolves the topics and partitions in requests against the metadata image, and converts metadata to the protocol's
//! representation.

use crate::service::Broker;
use cairn_base::ids::{BrokerId, LeaderEpoch, PartitionIndex, TopicId, TopicPartition};
use cairn_metadata::{BrokerRecord, ClusterState, TOPIC_NAME_LENGTH_MAX, Topic};
use cairn_proto::kafka::ErrorCode;
use std::sync::Arc;
use uuid::Uuid;

/// The protocol's value for "none" and "unknown".
pub(super) const NONE: i32 = -1;

/// How a request names a topic.
#[derive(Clone, Copy, Debug)]
pub(super) enum TopicKey<'a> {
    Name(&'a str),
    Id(Uuid),
}

impl TopicKey<'_> {
    /// The topic, or the error for each of its partitions.
    pub(super) fn find(self, image: &ClusterState) -> Result<&Arc<Topic>, ErrorCode> {
        match self {
            Self::Name(name) => image.topic_by_name(name).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
            Self::Id(id) => image.topic(TopicId(id)).ok_or(ErrorCode::UNKNOWN_TOPIC_ID),
        }
    }
}

/// Resolves a partition index within a topic.
pub(super) fn partition(topic: &Topic, index: i32) -> Result<TopicPartition, ErrorCode> {
    let index = u32::try_from(index).ok().map(PartitionIndex);
    let partition = index.filter(|index| topic.partition(*index).is_some());
    let partition = partition.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    Ok(TopicPartition { topic: topic.id, partition })
}

/// How much a topic's partitions count against request limits. Each partition gets a copy of the name, so a name longer
/// than any valid one counts several times.
pub(super) fn item_weight(name: &str, partitions: usize) -> usize {
    name.len().div_ceil(TOPIC_NAME_LENGTH_MAX).max(1).saturating_mul(partitions)
}

/// Converts a leader epoch; negative values mean unknown.
pub(super) fn known_epoch(epoch: i32) -> Option<LeaderEpoch> {
    (epoch >= 0).then_some(LeaderEpoch(epoch))
}

pub(super) fn broker_number(id: BrokerId) -> i32 {
    i32::try_from(id.get()).unwrap_or(NONE)
}

/// Brokers that Kafka clients can use, with host and port.
pub(super) fn kafka_brokers(
    image: &ClusterState,
) -> impl Iterator<Item = (i32, &BrokerRecord, String, i32)> + '_ {
    kafka_brokers_with(image, &[])
}

/// Like `kafka_brokers`, but also lists `others` while they are fenced, except after a controlled shutdown. Clients
/// have had time to move in that case, and those that read from the broker as a follower keep returning to it while it
/// is listed.
pub(super) fn kafka_brokers_with<'a>(
    image: &'a ClusterState,
    others: &'a [BrokerId],
) -> impl Iterator<Item = (i32, &'a BrokerRecord, String, i32)> + 'a {
    let candidate = image
        .brokers
        .iter()
        .filter(|(id, record)| !record.fenced || (others.contains(*id) && !record.shutting_down));
    candidate.filter_map(|(id, record)| {
        let (host, port) = host_and_port(record.endpoints.kafka.as_deref()?)?;
        Some((broker_number(*id), record, host, port))
    })
}

/// Splits an address into host and port, removing the brackets of an IPv6 address.
pub(super) fn host_and_port(address: &str) -> Option<(String, i32)> {
    let (host, port) = address.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    Some((host.to_owned(), port.parse::<u16>().ok()?.into()))
}

/// The broker to send administrative requests to: the controller if it is listed, else this broker, else any listed one. Every broker
/// forwards them.
pub(super) fn controller_number(broker: &Broker, image: &ClusterState) -> i32 {
    let (own, listed) = (broker_number(broker.id()), || kafka_brokers(image).map(|(number, ..)| number));
    let mut preferred = broker.controller().map(broker_number).into_iter().chain([own]);
    preferred
        .find(|number| listed().any(|candidate| candidate == *number))
        .or_else(|| listed().next())
        .unwrap_or(own)
}

pub(super) fn cluster_id(image: &ClusterState) -> String {
    image.cluster.map(|cluster| cluster.to_string()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_is_split_into_host_and_port() {
        assert_eq!(host_and_port("localhost:9092"), Some(("localhost".into(), 9092)));
        assert_eq!(host_and_port("[::1]:9092"), Some(("::1".into(), 9092)));
        assert_eq!(host_and_port("localhost"), None);
        assert_eq!(host_and_port("localhost:99999"), None);
    }
}
