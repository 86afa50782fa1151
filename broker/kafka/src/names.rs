//! Resolves the topics and partitions in requests against the client's view of the cluster, and converts metadata to the protocol's
//! representation.

use super::error_code::ToErrorCode as _;
use cairn_access::Operation;
use cairn_base::ids::{BrokerId, LeaderEpoch, PartitionIndex, TopicId, TopicPartition};
use cairn_metadata::{BrokerRecord, TOPIC_NAME_LENGTH_MAX, Topic};
use cairn_proto::kafka::ErrorCode;
use cairn_replication::Isolation;
use cairn_service::{Broker, ClusterView, TopicAccessError};
use std::{sync::Arc, time::Duration};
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
    /// The topic if the client may perform `operation` on it, or else the error for each of its partitions.
    pub(super) fn find<'v>(
        self,
        view: &'v ClusterView<'_>,
        operation: Operation,
    ) -> Result<&'v Arc<Topic>, ErrorCode> {
        match self {
            Self::Name(name) => view.topic(operation, name).map_err(|error| error.code()),
            Self::Id(id) => view.topic_by_id(operation, TopicId(id)).map_err(|error| match error {
                TopicAccessError::Unknown => ErrorCode::UNKNOWN_TOPIC_ID,
                denied => denied.code(),
            }),
        }
    }
}

/// A topic as a request names it, kept for the response.
pub(super) enum RequestedTopic {
    Name(String),
    Id(Uuid),
}

impl RequestedTopic {
    /// Takes the one of a message's two fields that its version has.
    pub(super) fn new(has_id: bool, name: String, id: Uuid) -> Self {
        if has_id { Self::Id(id) } else { Self::Name(name) }
    }

    pub(super) fn key(&self) -> TopicKey<'_> {
        match self {
            Self::Name(name) => TopicKey::Name(name),
            Self::Id(id) => TopicKey::Id(*id),
        }
    }

    /// Returns the name and the id for a response. The one that the request lacked is empty or nil.
    pub(super) fn into_name_and_id(self) -> (String, Uuid) {
        match self {
            Self::Name(name) => (name, Uuid::nil()),
            Self::Id(id) => (String::new(), id),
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

/// Converts a duration to the protocol's milliseconds.
pub(super) fn millis(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}

pub(super) fn broker_number(id: BrokerId) -> i32 {
    i32::try_from(id.get()).unwrap_or(NONE)
}

/// Brokers that have the client's listener, with its host and port.
pub(super) fn kafka_brokers<'a>(
    view: &'a ClusterView<'a>,
) -> impl Iterator<Item = (i32, &'a BrokerRecord, String, i32)> + 'a {
    kafka_brokers_with(view, &[])
}

/// Like `kafka_brokers`, but also lists `others` while they are fenced, except after a controlled shutdown. Clients
/// have had time to move in that case, and those that read from the broker as a follower keep returning to it while it
/// is listed.
pub(super) fn kafka_brokers_with<'a>(
    view: &'a ClusterView<'a>,
    others: &'a [BrokerId],
) -> impl Iterator<Item = (i32, &'a BrokerRecord, String, i32)> + 'a {
    let candidate = view
        .brokers()
        .filter(|(id, record)| !record.fenced || (others.contains(*id) && !record.shutting_down));
    candidate.filter_map(|(id, _)| kafka_broker(view, *id))
}

/// One broker, fenced or not, if it has the client's listener.
pub(super) fn kafka_broker<'a>(
    view: &'a ClusterView<'a>,
    id: BrokerId,
) -> Option<(i32, &'a BrokerRecord, String, i32)> {
    let record = view.broker(id)?;
    let (host, port) = host_and_port(record.endpoints.kafka_at(view.listener)?)?;
    Some((broker_number(id), record, host, port))
}

/// Splits an address into host and port, removing the brackets of an IPv6 address.
pub(super) fn host_and_port(address: &str) -> Option<(String, i32)> {
    let (host, port) = address.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    Some((host.to_owned(), port.parse::<u16>().ok()?.into()))
}

/// The broker to send administrative requests to: the controller if it is listed, else this broker, else any listed one. Every broker
/// forwards them.
pub(super) fn controller_number(broker: &Broker, view: &ClusterView<'_>) -> i32 {
    let own = broker_number(broker.id());
    let listed = || kafka_brokers(view).map(|(number, ..)| number);
    let mut preferred = broker.admin().controller().map(broker_number).into_iter().chain([own]);
    preferred
        .find(|number| listed().any(|candidate| candidate == *number))
        .or_else(|| listed().next())
        .unwrap_or(own)
}

/// A partition's leader as the client may use it, or the partition's error.
pub(super) fn reachable_leader(view: &ClusterView<'_>, leader: Option<BrokerId>) -> Result<i32, ErrorCode> {
    let leader = leader.ok_or(ErrorCode::LEADER_NOT_AVAILABLE)?;
    let has_listener = |record: &BrokerRecord| record.endpoints.kafka_at(view.listener).is_some();
    match view.listener == cairn_metadata::DEFAULT_LISTENER || view.broker(leader).is_some_and(has_listener) {
        true => Ok(broker_number(leader)),
        false => Err(ErrorCode::LISTENER_NOT_FOUND),
    }
}

/// Converts an isolation level: 1 is `read_committed`.
pub(super) fn isolation(level: i8) -> Isolation {
    if level == 1 { Isolation::ReadCommitted } else { Isolation::ReadUncommitted }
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
