//! `OffsetDelete`: deletes a group's committed offsets, except those of topics that its members subscribe to. Offsets
//! of deleted topics can be deleted too.

use super::Call;
use crate::{
    error_code::ToErrorCode as _,
    names::{TopicKey, item_weight, partition},
};
use cairn_access::Operation;
use cairn_coordinator::{DeletedOffsets, groups::PartitionKey};
use cairn_proto::kafka::{
    ErrorCode,
    offset_delete::{
        OffsetDeleteRequest, OffsetDeleteResponse, OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
    },
};
use cairn_service::{Access, AdmissionError};
use std::collections::BTreeSet;

pub(super) async fn handle(
    call: &Call,
    request: OffsetDeleteRequest,
) -> Result<OffsetDeleteResponse, AdmissionError> {
    let broker = &call.shared.broker;
    let view = call.view()?;
    let item_count =
        request.topics.iter().map(|topic| item_weight(&topic.name, topic.partitions.len())).sum();
    if let Err(rejection) = broker.admission().check_item_count(item_count) {
        return Ok(OffsetDeleteResponse { error_code: rejection.code(), ..Default::default() });
    }
    let mut keys = Vec::new();
    for topic in request
        .topics
        .iter()
        .filter(|topic| view.permissions.allows(Access::topic(Operation::Read, &topic.name)))
    {
        for requested in &topic.partitions {
            keys.push((topic.name.clone(), requested.partition_index));
        }
    }
    let DeletedOffsets { deleted: gone, in_use } =
        match broker.groups().delete_offsets(&call.context, &request.group_id, keys).await {
            Ok(deleted) => deleted,
            Err(error) => return Ok(OffsetDeleteResponse { error_code: error.code(), ..Default::default() }),
        };
    let gone = BTreeSet::from_iter(gone);
    let in_use = BTreeSet::from_iter(in_use);
    let code = |key: &PartitionKey| {
        if gone.contains(key) {
            return ErrorCode::NONE;
        }
        match TopicKey::Name(&key.0).find(&view, Operation::Read).and_then(|topic| partition(topic, key.1)) {
            Err(error_code) => error_code,
            Ok(_) if in_use.contains(key) => ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC,
            Ok(_) => ErrorCode::NONE,
        }
    };
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|requested| OffsetDeleteResponsePartition {
            partition_index: requested.partition_index,
            error_code: code(&(topic.name.clone(), requested.partition_index)),
        });
        OffsetDeleteResponseTopic { partitions: partitions.collect(), name: topic.name }
    });
    Ok(OffsetDeleteResponse { topics: topics.collect(), ..Default::default() })
}
