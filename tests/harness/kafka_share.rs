//! Builds the requests of a share group's member for a raw Kafka connection, and unpacks their responses.

use crate::kafka::{KafkaConnection, expect_code};
use anyhow::{Context as _, Result};
use cairn_proto::kafka::{
    ErrorCode,
    incremental_alter_configs::{AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest},
    share_fetch::{
        AcknowledgementBatch, ShareAcknowledgeRequest, ShareFetchRequest, ShareFetchResponse, SharePartition,
        ShareTopic,
    },
    share_group::ShareGroupHeartbeatRequest,
    share_offsets::{
        AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest,
        NewStartOffset, NewTopicOffsets, RequestedGroup, TopicToDelete,
    },
};
use uuid::Uuid;

/// The acknowledgement type for an offset without a record.
pub const GAP: i8 = 0;
/// The acknowledgement type that finishes a record.
pub const ACCEPT: i8 = 1;
/// The acknowledgement type that makes a record available again.
pub const RELEASE: i8 = 2;
/// The acknowledgement type that gives a record up.
pub const REJECT: i8 = 3;
/// The acknowledgement type that restarts a lock.
pub const RENEW: i8 = 4;

/// A first offset, a last offset, and one type for all or for each.
pub type Acks<'a> = &'a [(i64, i64, &'a [i8])];

/// A member whose session reads partition 0 of one topic.
#[derive(Clone, Debug)]
pub struct ShareMember {
    group: String,
    id: String,
    topic_id: Uuid,
    /// The session epoch of the next request.
    pub epoch: i32,
}

impl ShareMember {
    /// Creates a member whose first fetch opens its session.
    #[must_use]
    pub fn new(group: &str, id: &str, topic_id: Uuid) -> Self {
        Self { group: group.into(), id: id.into(), topic_id, epoch: 0 }
    }

    /// Builds a heartbeat. Only one that joins has topics.
    #[must_use]
    pub fn heartbeat(&self, member_epoch: i32, topics: &[&str]) -> ShareGroupHeartbeatRequest {
        let topics = topics.iter().map(|topic| (*topic).to_owned()).collect();
        ShareGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.id.clone(),
            member_epoch,
            subscribed_topic_names: (member_epoch == 0).then_some(topics),
            ..Default::default()
        }
    }

    /// Builds the session's next request, which waits for at most `max_records` records unless that is 0. Version 1
    /// has no exact limit.
    pub fn fetch(&mut self, max_records: i32, acks: Acks<'_>) -> ShareFetchRequest {
        let acknowledge = self.acknowledge(acks);
        let waits = i32::from(max_records > 0);
        ShareFetchRequest {
            group_id: acknowledge.group_id,
            member_id: acknowledge.member_id,
            share_session_epoch: acknowledge.share_session_epoch,
            is_renew_ack: acknowledge.is_renew_ack,
            topics: acknowledge.topics,
            max_wait_ms: waits * 20_000,
            min_bytes: waits,
            max_bytes: waits << 20,
            max_records,
            batch_size: max_records,
            share_acquire_mode: 1,
            ..Default::default()
        }
    }

    /// Builds the session's next request, which only acknowledges.
    pub fn acknowledge(&mut self, acks: Acks<'_>) -> ShareAcknowledgeRequest {
        let batches = acks.iter().map(|&(first_offset, last_offset, types)| AcknowledgementBatch {
            first_offset,
            last_offset,
            acknowledge_types: types.into(),
        });
        let partitions =
            vec![SharePartition { acknowledgement_batches: batches.collect(), ..Default::default() }];
        self.epoch += 1;
        ShareAcknowledgeRequest {
            group_id: Some(self.group.clone()),
            member_id: Some(self.id.clone()),
            share_session_epoch: self.epoch - 1,
            is_renew_ack: acks.iter().any(|(.., types)| types.contains(&RENEW)),
            topics: vec![ShareTopic { topic_id: self.topic_id, partitions }],
        }
    }

    /// Builds the request that closes the session. The next fetch opens another one.
    pub fn close(&mut self, acks: Acks<'_>) -> ShareAcknowledgeRequest {
        self.epoch = -1;
        self.acknowledge(acks)
    }
}

/// Returns each acquired offset with its delivery count.
#[must_use]
pub fn acquired(response: &ShareFetchResponse) -> Vec<(i64, i16)> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let ranges = partitions.flat_map(|partition| &partition.acquired_records);
    ranges
        .flat_map(|range| (range.first_offset..=range.last_offset).map(|at| (at, range.delivery_count)))
        .collect()
}

/// Builds a request for all of a group's start offsets.
#[must_use]
pub fn describe_offsets(group: &str) -> DescribeShareGroupOffsetsRequest {
    let groups = vec![RequestedGroup { group_id: group.into(), topics: None }];
    DescribeShareGroupOffsetsRequest { groups }
}

/// Builds a request that sets the start offset of one partition.
#[must_use]
pub fn reset_offset(
    group: &str,
    topic: &str,
    partition_index: i32,
    start_offset: i64,
) -> AlterShareGroupOffsetsRequest {
    let partitions = vec![NewStartOffset { partition_index, start_offset }];
    let topics = vec![NewTopicOffsets { topic_name: topic.into(), partitions }];
    AlterShareGroupOffsetsRequest { group_id: group.into(), topics }
}

/// Builds a request that deletes a group's offsets in one topic.
#[must_use]
pub fn delete_offsets(group: &str, topic: &str) -> DeleteShareGroupOffsetsRequest {
    let topics = vec![TopicToDelete { topic_name: topic.into() }];
    DeleteShareGroupOffsetsRequest { group_id: group.into(), topics }
}

/// Changes a group's settings.
///
/// # Errors
/// The broker rejects the change.
pub async fn configure_group(
    kafka: &mut KafkaConnection,
    group: &str,
    settings: &[(&str, &str)],
) -> Result<()> {
    configure(kafka, 32, group, settings).await
}

/// Lets a topic receive dead letters.
///
/// # Errors
/// The broker rejects the change.
pub async fn enable_dead_letters(kafka: &mut KafkaConnection, topic: &str) -> Result<()> {
    configure(kafka, 2, topic, &[("errors.deadletterqueue.group.enable", "true")]).await
}

async fn configure(
    kafka: &mut KafkaConnection,
    resource_type: i8,
    name: &str,
    settings: &[(&str, &str)],
) -> Result<()> {
    let set = |(name, value): &(&str, &str)| AlterableConfig {
        name: (*name).into(),
        config_operation: 0,
        value: Some((*value).into()),
    };
    let configs = settings.iter().map(set).collect();
    let resources = vec![AlterConfigsResource { resource_type, resource_name: name.into(), configs }];
    let response = kafka.call(1, &IncrementalAlterConfigsRequest { resources, validate_only: false }).await?;
    expect_code(response.responses.first().context("a resource")?.error_code, ErrorCode::NONE, name)
}
