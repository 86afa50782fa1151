//! `Metadata`: returns the brokers, topics and leaders that clients route by. It creates a requested topic that does
//! not exist if both the client and the configuration allow it.

use super::{Call, describe_cluster::CLUSTER_OPERATIONS};
use crate::{
    listener::kafka::{
        error_code::Coded as _,
        names::{NONE, TopicKey, broker_number, cluster_id, controller_number, kafka_brokers_with},
    },
    metadata::{BrokerRecord, BrokerSet, ClusterState, PartitionRecord, Topic},
    service::{Broker, Context, Refusal, TopicError},
};
use cairn_proto::kafka::{
    ErrorCode,
    metadata::{
        MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseBroker,
        MetadataResponsePartition, MetadataResponseTopic,
    },
};
use futures_util::future::join_all;
use std::{collections::HashSet, sync::Arc};

/// All topic operations, because there is no authorization: read, write, create, delete, alter, describe, and describe
/// and alter configs.
pub(super) const TOPIC_OPERATIONS: i32 = 0b1101_1111_1000;
/// The first version in which a topic can be requested by id and returned without a name.
const NAMELESS_SINCE: i16 = 12;
/// The timeout for creating all topics of a request. Clients wait 30 s and then try another broker.
const MADE_WITHIN_MS: i32 = 10_000;
/// Maximum topics created concurrently.
const MADE_AT_ONCE: usize = 32;

pub(super) async fn handle(call: &Call, request: MetadataRequest) -> Result<MetadataResponse, Refusal> {
    let broker = &call.shared.broker;
    broker.await_successors().await;
    let may_create = request.allow_auto_topic_creation && call.shared.options.auto_create_topics;
    let mut topics = match &request.topics {
        Some(asked) if call.version > 0 || !asked.is_empty() => asked_topics(call, asked, may_create).await?,
        _ => all_topics(&*broker.cluster(&call.context)?),
    };
    if request.include_topic_authorized_operations {
        topics.iter_mut().for_each(|topic| topic.topic_authorized_operations = TOPIC_OPERATIONS);
    }
    let image = broker.cluster(&call.context)?;
    let lost = broker.lately_lost();
    let brokers = kafka_brokers_with(&image, &lost).map(|(node_id, record, host, port)| {
        let rack = record.rack.clone();
        MetadataResponseBroker { node_id, host, port, rack }
    });
    let mut response = MetadataResponse {
        brokers: brokers.collect(),
        cluster_id: Some(cluster_id(&image)),
        controller_id: controller_number(broker, &image),
        topics,
        ..Default::default()
    };
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = CLUSTER_OPERATIONS;
    }
    Ok(response)
}

fn all_topics(image: &ClusterState) -> Vec<MetadataResponseTopic> {
    let topics = image.names.values().filter_map(|id| image.topic(*id));
    topics.map(|topic| described(image, topic)).collect()
}

async fn asked_topics(
    call: &Call,
    asked: &[MetadataRequestTopic],
    may_create: bool,
) -> Result<Vec<MetadataResponseTopic>, Refusal> {
    let broker = &call.shared.broker;
    // A topic that is requested twice is returned once.
    let mut seen = HashSet::new();
    let asked: Vec<_> = asked.iter().filter(|one| seen.insert((&one.name, one.topic_id))).collect();
    let context = call.until(MADE_WITHIN_MS);
    let mut found = Vec::with_capacity(asked.len());
    for some in asked.chunks(MADE_AT_ONCE) {
        found.extend(join_all(some.iter().map(|one| find(broker, (call, &context), one, may_create))).await);
    }
    let image = broker.cluster(&call.context)?;
    let told = |(one, found): (&MetadataRequestTopic, Result<Arc<Topic>, ErrorCode>)| match found {
        Ok(topic) => described(&image, &topic),
        Err(error_code) => {
            let nameless = (call.version < NAMELESS_SINCE).then(String::new);
            let name = one.name.clone().filter(|_| !is_by_id(call, one)).or(nameless);
            MetadataResponseTopic { error_code, name, topic_id: one.topic_id, ..Default::default() }
        }
    };
    Ok(asked.into_iter().zip(found).map(told).collect())
}

async fn find(
    broker: &Broker,
    (call, context): (&Call, &Context),
    asked: &MetadataRequestTopic,
    may_create: bool,
) -> Result<Arc<Topic>, ErrorCode> {
    let image = broker.cluster(context).map_err(|refusal| refusal.code())?;
    match &asked.name {
        _ if is_by_id(call, asked) => TopicKey::Id(asked.topic_id).find(&image).cloned(),
        Some(_) if !asked.topic_id.is_nil() => Err(ErrorCode::INVALID_REQUEST),
        Some(name) if may_create => {
            let found = broker.find_or_create_topic(context, name).await;
            found.map_err(|error| not_made(&error))
        }
        Some(name) => match TopicKey::Name(name).find(&image) {
            Err(_) if !crate::metadata::is_topic_name(name) => Err(ErrorCode::INVALID_TOPIC_EXCEPTION),
            found => found.cloned(),
        },
        // The entry has no name, and either no id or a version that cannot look up ids.
        None => Err(ErrorCode::INVALID_REQUEST),
    }
}

/// The error code for a failed auto-creation. Transient quorum errors become `LEADER_NOT_AVAILABLE`, because clients
/// retry soon only on that code.
fn not_made(error: &TopicError) -> ErrorCode {
    match error.code() {
        ErrorCode::NOT_CONTROLLER | ErrorCode::REQUEST_TIMED_OUT | ErrorCode::THROTTLING_QUOTA_EXCEEDED => {
            ErrorCode::LEADER_NOT_AVAILABLE
        }
        code => code,
    }
}

/// Whether to look the topic up by id. An id takes precedence over a name.
fn is_by_id(call: &Call, asked: &MetadataRequestTopic) -> bool {
    call.version >= NAMELESS_SINCE && !asked.topic_id.is_nil()
}

pub(super) fn numbers(brokers: &BrokerSet) -> Vec<i32> {
    brokers.iter().map(broker_number).collect()
}

/// The brokers that have a replica and are down.
pub(super) fn offline(image: &ClusterState, record: &PartitionRecord) -> Vec<i32> {
    numbers(&record.replicas.filter(|id| !image.broker(id).is_some_and(BrokerRecord::is_live)))
}

fn described(image: &ClusterState, topic: &Topic) -> MetadataResponseTopic {
    let partition = |(index, record): (crate::ids::PartitionIndex, &PartitionRecord)| {
        let leader = record.leader;
        MetadataResponsePartition {
            error_code: leader.map_or(ErrorCode::LEADER_NOT_AVAILABLE, |_| ErrorCode::NONE),
            partition_index: i32::try_from(index.get()).unwrap_or(NONE),
            leader_id: leader.map_or(NONE, broker_number),
            leader_epoch: record.leader_epoch.get(),
            replica_nodes: numbers(&record.replicas),
            isr_nodes: numbers(&record.isr),
            offline_replicas: offline(image, record),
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
        let [read, write, create, delete, alter, describe] = [3, 4, 5, 6, 7, 8];
        let [describe_configs, alter_configs] = [10, 11];
        let operations = [read, write, create, delete, alter, describe, describe_configs, alter_configs];
        assert_eq!(TOPIC_OPERATIONS, operations.iter().map(|bit| 1 << bit).sum::<i32>());
    }
}
