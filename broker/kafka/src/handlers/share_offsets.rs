//! `DescribeShareGroupOffsets`, `AlterShareGroupOffsets` and `DeleteShareGroupOffsets`: read a share group's start
//! offsets and lag, and change them while the group has no members.

use super::{Call, alter_configs::error_fields};
use crate::{
    error_code::{ApiError, api_error},
    names::{item_weight, partition},
};
use cairn_access::Operation;
use cairn_base::ids::Offset;
use cairn_proto::kafka::{
    ErrorCode,
    share_offsets::{
        AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, AlteredPartition, AlteredTopic,
        DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, DeletedTopic,
        DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, GroupOffsets, NewStartOffset,
        PartitionOffset, RequestedTopic, TopicOffsets,
    },
};
use cairn_service::{Access, AdmissionError, ClusterView, ShareOffset};
use std::collections::{BTreeMap, BTreeSet};

/// The start offset, leader epoch and lag of a partition that the group has not read.
const UNKNOWN: i32 = -1;

pub(super) async fn describe(
    call: &Call,
    request: DescribeShareGroupOffsetsRequest,
) -> Result<DescribeShareGroupOffsetsResponse, AdmissionError> {
    let view = call.view()?;
    let topics = request.groups.iter().flat_map(|group| group.topics.iter().flatten());
    let items: usize = topics.map(|topic| item_weight(&topic.topic_name, topic.partitions.len())).sum();
    let within_limit =
        call.shared.broker.admission().check_item_count(items + request.groups.len()).map_err(api_error);
    // Skip duplicates, because a result can be much larger than its request.
    let mut seen = BTreeSet::new();
    let mut groups = Vec::new();
    for group in request.groups.into_iter().filter(|group| seen.insert(group.group_id.clone())) {
        let group_id = group.group_id;
        let requested = group.topics;
        let offsets = match within_limit.clone() {
            Ok(()) => {
                call.shared.broker.reports().share_offsets(&call.context, &group_id).await.map_err(api_error)
            }
            Err(error) => Err(error),
        };
        // As in Kafka, a consumer group has no start offsets, like a group that does not exist.
        let offsets = match offsets {
            Err((code, _)) if code == ErrorCode::GROUP_ID_NOT_FOUND => Ok(None),
            other => other,
        };
        groups.push(match offsets.map(Option::unwrap_or_default) {
            Ok(offsets) => GroupOffsets {
                group_id,
                topics: encode_topics(&view, &offsets, requested),
                ..Default::default()
            },
            Err((error_code, message)) => {
                GroupOffsets { group_id, error_code, error_message: Some(message), ..Default::default() }
            }
        });
    }
    Ok(DescribeShareGroupOffsetsResponse { groups, ..Default::default() })
}

/// Returns the requested partitions, or else all that have an offset. `offsets` is sorted by topic name and index.
fn encode_topics(
    view: &ClusterView<'_>,
    offsets: &[ShareOffset],
    requested: Option<Vec<RequestedTopic>>,
) -> Vec<TopicOffsets> {
    let index_of = |offset: &ShareOffset| offset.partition.partition.get().cast_signed();
    let requested = requested.unwrap_or_else(|| {
        let topics = offsets.chunk_by(|left, right| left.topic == right.topic);
        let request = |same: &[ShareOffset]| {
            let topic_name = same.first()?.topic.clone();
            let partitions = same.iter().map(index_of).collect();
            Some(RequestedTopic { topic_name, partitions })
        };
        topics.filter_map(request).collect()
    });
    let encode_topic = |RequestedTopic { topic_name, partitions, .. }| {
        let denial =
            view.permissions.check(Access::topic(Operation::Describe, &topic_name)).map_err(api_error);
        let encode = |index| {
            let found =
                offsets.binary_search_by_key(&(&topic_name, index), |each| (&each.topic, index_of(each)));
            let mut result = encode_partition(index, found.ok().and_then(|at| offsets.get(at)));
            (result.error_code, result.error_message) = error_fields(denial.clone());
            result
        };
        let partitions = partitions.into_iter().map(encode).collect();
        let topic_id = view.visible_topic(&topic_name).map(|topic| topic.id.0).unwrap_or_default();
        TopicOffsets { topic_name, topic_id, partitions }
    };
    requested.into_iter().map(encode_topic).collect()
}

fn encode_partition(partition_index: i32, offset: Option<&ShareOffset>) -> PartitionOffset {
    let lag = offset.and_then(|offset| i64::try_from(offset.lag.as_ref()?.records()).ok());
    PartitionOffset {
        partition_index,
        start_offset: offset.map_or(UNKNOWN.into(), |offset| offset.progress.start.get()),
        leader_epoch: offset.map_or(UNKNOWN, |offset| offset.leader_epoch.get()),
        lag: lag.unwrap_or(UNKNOWN.into()),
        ..Default::default()
    }
}

pub(super) async fn alter(
    call: &Call,
    request: AlterShareGroupOffsetsRequest,
) -> Result<AlterShareGroupOffsetsResponse, AdmissionError> {
    Ok(reset(call, &call.view()?, request).await.unwrap_or_else(|(error_code, message)| {
        AlterShareGroupOffsetsResponse { error_code, error_message: Some(message), ..Default::default() }
    }))
}

async fn reset(
    call: &Call,
    view: &ClusterView<'_>,
    request: AlterShareGroupOffsetsRequest,
) -> Result<AlterShareGroupOffsetsResponse, ApiError> {
    let items = request.topics.iter().map(|topic| item_weight(&topic.topic_name, topic.partitions.len()));
    call.shared.broker.admission().check_item_count(items.sum()).map_err(api_error)?;
    let mut offsets = BTreeMap::new();
    let mut responses = Vec::new();
    for requested in request.topics {
        let topic = view.topic(Operation::Read, &requested.topic_name).map_err(api_error);
        let mut add = |new: &NewStartOffset| {
            let unknown = |code| (code, "the topic has no such partition".to_owned());
            let partition = partition(topic.clone()?, new.partition_index).map_err(unknown)?;
            if new.start_offset < 0 {
                return Err((ErrorCode::INVALID_REQUEST, "a start offset cannot be negative".into()));
            }
            offsets.insert(partition, Offset(new.start_offset));
            Ok(())
        };
        let partitions = requested.partitions.iter().map(|new| {
            let (error_code, error_message) = error_fields(add(new));
            AlteredPartition { partition_index: new.partition_index, error_code, error_message }
        });
        responses.push(AlteredTopic {
            partitions: partitions.collect(),
            topic_id: topic.map(|topic| topic.id.0).unwrap_or_default(),
            topic_name: requested.topic_name,
        });
    }
    call.shared
        .broker
        .queues()
        .reset_share_offsets(&call.context, &request.group_id, offsets)
        .await
        .map_err(api_error)?;
    Ok(AlterShareGroupOffsetsResponse { responses, ..Default::default() })
}

pub(super) async fn delete(
    call: &Call,
    request: DeleteShareGroupOffsetsRequest,
) -> Result<DeleteShareGroupOffsetsResponse, AdmissionError> {
    Ok(delete_topics(call, &call.view()?, request).await.unwrap_or_else(|(error_code, message)| {
        DeleteShareGroupOffsetsResponse { error_code, error_message: Some(message), ..Default::default() }
    }))
}

async fn delete_topics(
    call: &Call,
    view: &ClusterView<'_>,
    request: DeleteShareGroupOffsetsRequest,
) -> Result<DeleteShareGroupOffsetsResponse, ApiError> {
    let broker = &call.shared.broker;
    broker.admission().check_item_count(request.topics.len()).map_err(api_error)?;
    let find =
        |name: String| (view.topic(Operation::Read, &name).map(|topic| topic.id).map_err(api_error), name);
    let topics: Vec<_> = request.topics.into_iter().map(|topic| find(topic.topic_name)).collect();
    let ids = topics.iter().filter_map(|(id, _)| id.as_ref().ok().copied()).collect();
    let deleted = broker
        .queues()
        .delete_share_offsets(&call.context, &request.group_id, ids)
        .await
        .map_err(api_error)?;
    let responses = topics.into_iter().map(|(id, topic_name)| {
        let unread =
            || (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "the group has no offsets in this topic".to_owned());
        match id.and_then(|id| deleted.get(&id).ok_or_else(unread)) {
            Ok(id) => DeletedTopic { topic_name, topic_id: id.0, ..Default::default() },
            Err((error_code, message)) => {
                DeletedTopic { topic_name, error_code, error_message: Some(message), ..Default::default() }
            }
        }
    });
    Ok(DeleteShareGroupOffsetsResponse { responses: responses.collect(), ..Default::default() })
}
