//! `OffsetDelete`: deletes a group's committed offsets, except those of topics that its members subscribe to. Offsets
//! of deleted topics can be deleted too.

use super::Call;
use crate::{
    coordinator::{ForgottenOffsets, groups::Place},
    listener::kafka::{
        error_code::Coded as _,
        names::{TopicKey, partition, weight},
    },
    service::Refusal,
};
use cairn_proto::kafka::{
    ErrorCode,
    offset_delete::{
        OffsetDeleteRequest, OffsetDeleteResponse, OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
    },
};
use std::collections::BTreeSet;

pub(super) async fn handle(call: &Call, request: OffsetDeleteRequest) -> Result<OffsetDeleteResponse, Refusal> {
    let broker = &call.shared.broker;
    let image = broker.cluster(&call.context)?;
    let places = request.topics.iter().map(|topic| weight(&topic.name, topic.partitions.len())).sum();
    if let Err(refusal) = broker.check_places(places) {
        return Ok(OffsetDeleteResponse { error_code: refusal.code(), ..Default::default() });
    }
    let mut places = Vec::new();
    for topic in &request.topics {
        for wanted in &topic.partitions {
            places.push((topic.name.clone(), wanted.partition_index));
        }
    }
    let ForgottenOffsets { gone, in_use } =
        match broker.delete_offsets(&call.context, &request.group_id, places).await {
            Ok(forgotten) => forgotten,
            Err(error) => return Ok(OffsetDeleteResponse { error_code: error.code(), ..Default::default() }),
        };
    let (gone, in_use) = (BTreeSet::from_iter(gone), BTreeSet::from_iter(in_use));
    let code = |place: &Place| {
        if gone.contains(place) {
            return ErrorCode::NONE;
        }
        match TopicKey::Name(&place.0).find(&image).and_then(|topic| partition(topic, place.1)) {
            Err(error_code) => error_code,
            Ok(_) if in_use.contains(place) => ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC,
            Ok(_) => ErrorCode::NONE,
        }
    };
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|wanted| OffsetDeleteResponsePartition {
            partition_index: wanted.partition_index,
            error_code: code(&(topic.name.clone(), wanted.partition_index)),
        });
        OffsetDeleteResponseTopic { partitions: partitions.collect(), name: topic.name }
    });
    Ok(OffsetDeleteResponse { topics: topics.collect(), ..Default::default() })
}
