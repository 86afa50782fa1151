//! `Metadata`: returns the brokers, topics and leaders that clients route by. It creates a requested topic that does
//! not exist if both the client and the configuration allow it.
//!
//! Clients notice a dead leader as early as the cluster does, and most wait a second before they repeat this request. A
//! broker in a cluster therefore delays the response briefly, and longer while a leader that it has just lost has no
//! successor.
//!
//! If a response names the new leader but omits the old one, librdkafka switches only at its next refresh, a second later. A
//! leader that has just died therefore stays listed, but only for requests that name one of its topics. Admin clients name no
//! topics before they call every broker, and wait for a dead one until they time out.
//!
//! After a controlled shutdown a broker stays listed only briefly, because sarama keeps returning to a listed follower.

use super::{Call, describe_cluster::cluster_operations};
use crate::{
    error_code::ToErrorCode as _,
    names::{
        NONE, TopicKey, broker_number, controller_number, kafka_broker, kafka_brokers_with, reachable_leader,
    },
};
use cairn_access::{Operation, ResourceType};
use cairn_metadata::{BrokerRecord, BrokerSet, PartitionRecord, Topic};
use cairn_proto::kafka::{
    ErrorCode,
    metadata::{
        MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseBroker,
        MetadataResponsePartition, MetadataResponseTopic,
    },
};
use cairn_service::{AdmissionError, Broker, ClusterView, Context, TopicError};
use futures_util::future::join_all;
use std::{collections::HashSet, ops::Bound, sync::Arc};

const TOPIC_OPERATIONS: &[Operation] = &[
    Operation::Read,
    Operation::Write,
    Operation::Create,
    Operation::Delete,
    Operation::Alter,
    Operation::Describe,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
];
/// The first version in which a topic can be requested by id and returned without a name.
const BY_ID_SINCE: i16 = 12;
/// The timeout for creating all topics of a request. Clients wait 30 s and then try another broker.
const CREATE_TIMEOUT_MS: i32 = 10_000;
/// Maximum topics created concurrently.
const CREATE_CONCURRENCY: usize = 32;

pub(super) async fn handle(
    call: &Call,
    request: MetadataRequest,
) -> Result<MetadataResponse, AdmissionError> {
    let broker = &call.shared.broker;
    broker.partitions().await_failover().await;
    let may_create = request.allow_auto_topic_creation && call.shared.options.auto_create_topics;
    let named = request.topics.as_ref().filter(|requested| call.version > 0 || !requested.is_empty());
    let mut topics = match named {
        Some(requested) => requested_topics(call, requested, may_create).await?,
        None => all_topics(&call.view()?),
    };
    let view = call.view()?;
    if request.include_topic_authorized_operations {
        for topic in
            topics.iter_mut().filter(|topic| topic.error_code != ErrorCode::TOPIC_AUTHORIZATION_FAILED)
        {
            if let Some(name) = &topic.name {
                topic.topic_authorized_operations = topic_operations(&view, name);
            }
        }
    }
    let mut lost = broker.partitions().recently_lost_leaders();
    // librdkafka and franz-go give up their requests to a broker once it is not listed.
    lost.retain(|id| {
        !call.shared.frozen_brokers.contains(*id)
            && named.is_some()
            && has_replica(&topics, broker_number(*id))
    });
    let mut listed: Vec<_> = kafka_brokers_with(&view, &lost).collect();
    if listed.is_empty() {
        // After an empty list, librdkafka can drop all its brokers and never reconnect.
        listed.extend(kafka_broker(&view, broker.id()));
    }
    let brokers = listed.into_iter().map(|(node_id, record, host, port)| {
        let rack = record.rack.clone();
        MetadataResponseBroker { node_id, host, port, rack }
    });
    let mut response = MetadataResponse {
        brokers: brokers.collect(),
        cluster_id: Some(view.cluster_id()),
        controller_id: controller_number(broker, &view),
        topics,
        ..Default::default()
    };
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = cluster_operations(&view);
    }
    Ok(response)
}

/// The operations that the client may perform on a topic, as a bit field.
pub(super) fn topic_operations(view: &ClusterView<'_>, name: &str) -> i32 {
    view.permissions.operation_bits(TOPIC_OPERATIONS, ResourceType::Topic, name)
}

fn has_replica(topics: &[MetadataResponseTopic], broker: i32) -> bool {
    topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .any(|partition| partition.replica_nodes.contains(&broker))
}

fn all_topics(view: &ClusterView<'_>) -> Vec<MetadataResponseTopic> {
    view.visible_topics(Bound::Unbounded).map(|topic| describe_topic(view, topic)).collect()
}

async fn requested_topics(
    call: &Call,
    requested: &[MetadataRequestTopic],
    may_create: bool,
) -> Result<Vec<MetadataResponseTopic>, AdmissionError> {
    let broker = &call.shared.broker;
    // A topic that is requested twice is returned once.
    let mut seen = HashSet::new();
    let requested: Vec<_> =
        requested.iter().filter(|entry| seen.insert((&entry.name, entry.topic_id))).collect();
    let context = call.context_with_timeout(CREATE_TIMEOUT_MS);
    let mut found = Vec::with_capacity(requested.len());
    for chunk in requested.chunks(CREATE_CONCURRENCY) {
        found.extend(
            join_all(chunk.iter().map(|entry| find(broker, call, &context, entry, may_create))).await,
        );
    }
    let view = call.view()?;
    let encode = |(entry, found): (&MetadataRequestTopic, Result<Arc<Topic>, ErrorCode>)| match found {
        Ok(topic) => describe_topic(&view, &topic),
        Err(error_code) => {
            let nameless = (call.version < BY_ID_SINCE).then(String::new);
            let name = entry.name.clone().filter(|_| !is_by_id(call, entry)).or(nameless);
            MetadataResponseTopic { error_code, name, topic_id: entry.topic_id, ..Default::default() }
        }
    };
    Ok(requested.into_iter().zip(found).map(encode).collect())
}

async fn find(
    broker: &Broker,
    call: &Call,
    context: &Context,
    requested: &MetadataRequestTopic,
    may_create: bool,
) -> Result<Arc<Topic>, ErrorCode> {
    let view = broker.view(context).map_err(|rejection| rejection.code())?;
    match &requested.name {
        _ if is_by_id(call, requested) => {
            TopicKey::Id(requested.topic_id).find(&view, Operation::Describe).cloned()
        }
        Some(_) if !requested.topic_id.is_nil() => Err(ErrorCode::INVALID_REQUEST),
        Some(name) if may_create => {
            let found = broker.admin().find_or_create_topic(context, name).await;
            found.map_err(|error| create_error_code(&error))
        }
        Some(name) => match TopicKey::Name(name).find(&view, Operation::Describe) {
            Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) if !cairn_metadata::is_topic_name(name) => {
                Err(ErrorCode::INVALID_TOPIC_EXCEPTION)
            }
            found => found.cloned(),
        },
        // The entry has no name, and either no id or a version that cannot look up ids.
        None => Err(ErrorCode::INVALID_REQUEST),
    }
}

/// The error code for a failed auto-creation. Transient quorum errors become `LEADER_NOT_AVAILABLE`, because clients
/// retry soon only on that code.
fn create_error_code(error: &TopicError) -> ErrorCode {
    match error.code() {
        ErrorCode::NOT_CONTROLLER | ErrorCode::REQUEST_TIMED_OUT | ErrorCode::THROTTLING_QUOTA_EXCEEDED => {
            ErrorCode::LEADER_NOT_AVAILABLE
        }
        code => code,
    }
}

/// Whether to look the topic up by id. An id takes precedence over a name.
fn is_by_id(call: &Call, requested: &MetadataRequestTopic) -> bool {
    call.version >= BY_ID_SINCE && !requested.topic_id.is_nil()
}

pub(super) fn broker_ids(brokers: &BrokerSet) -> Vec<i32> {
    brokers.iter().map(broker_number).collect()
}

/// The brokers that have a replica and are down.
pub(super) fn offline(view: &ClusterView<'_>, record: &PartitionRecord) -> Vec<i32> {
    broker_ids(&record.replicas.filter(|id| !view.broker(id).is_some_and(BrokerRecord::is_live)))
}

fn describe_topic(view: &ClusterView<'_>, topic: &Topic) -> MetadataResponseTopic {
    let partition = |(index, record): (cairn_base::ids::PartitionIndex, &PartitionRecord)| {
        let leader = reachable_leader(view, record.leader);
        MetadataResponsePartition {
            error_code: leader.err().unwrap_or(ErrorCode::NONE),
            partition_index: i32::try_from(index.get()).unwrap_or(NONE),
            leader_id: leader.unwrap_or(NONE),
            leader_epoch: record.leader_epoch.get(),
            replica_nodes: broker_ids(&record.replicas),
            isr_nodes: broker_ids(&record.isr),
            offline_replicas: offline(view, record),
        }
    };
    MetadataResponseTopic {
        error_code: ErrorCode::NONE,
        name: Some(topic.name.clone()),
        topic_id: topic.id.0,
        is_internal: topic.internal,
        partitions: topic.numbered().map(partition).collect(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_mask_matches_the_operation_codes() {
        let read = 3;
        let write = 4;
        let create = 5;
        let delete = 6;
        let alter = 7;
        let describe = 8;
        let describe_configs = 10;
        let alter_configs = 11;
        let operations = [read, write, create, delete, alter, describe, describe_configs, alter_configs];
        assert_eq!(TOPIC_OPERATIONS.iter().map(|operation| operation.code()).collect::<Vec<_>>(), operations);
    }
}
