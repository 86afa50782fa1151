//! `OffsetFetch` from version 10 on, which identifies topics by id.

use super::{Call, look_up, member, partition, partition_error, topics_of};
use crate::names::TopicKey;
use cairn_access::Operation;
use cairn_coordinator::StableOffsets;
use cairn_proto::kafka::{
    ErrorCode,
    offset_fetch::{OffsetFetchRequestGroup, OffsetFetchResponseGroup, OffsetFetchResponseTopics},
};
use cairn_service::{AdmissionError, Context};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

pub(super) async fn fetch_group(
    call: &Call,
    context: &Context,
    request: OffsetFetchRequestGroup,
    is_stable: bool,
) -> Result<OffsetFetchResponseGroup, AdmissionError> {
    let member = member(&request);
    let OffsetFetchRequestGroup { group_id, topics, .. } = request;
    let view = call.view()?;
    let mut requested: BTreeMap<Uuid, (Result<String, ErrorCode>, BTreeSet<i32>)> = BTreeMap::new();
    for topic in topics.iter().flatten() {
        let name =
            TopicKey::Id(topic.topic_id).find(&view, Operation::Describe).map(|found| found.name.clone());
        requested.entry(topic.topic_id).or_insert((name, BTreeSet::new())).1.extend(&topic.partition_indexes);
    }
    let mut keys = Vec::new();
    for (name, indexes) in requested.values() {
        keys.extend(indexes.iter().filter_map(|index| Some((name.clone().ok()?, *index))));
    }
    let (found, error_code) =
        look_up(call, context, &group_id, topics.is_some().then_some(&keys), is_stable, member).await;
    // The lookup went by name and may have waited, so a topic may have been recreated since.
    let view = call.view()?;
    let id_of = |name: &str| view.visible_topic(name).map(|topic| topic.id.0);
    if topics.is_none() {
        for topic in topics_of(&found) {
            let id = id_of(&topic.name);
            requested
                .extend(id.map(|id| (id, (Ok(topic.name), topic.partition_indexes.into_iter().collect()))));
        }
    }
    let nothing = StableOffsets::default();
    let topics = requested.into_iter().map(|(topic_id, (name, indexes))| {
        let (offsets, name, code) = match name {
            _ if !error_code.is_none() => (&nothing, String::new(), partition_error(error_code, is_stable)),
            Ok(name) if id_of(&name) == Some(topic_id) => (&found, name, ErrorCode::NONE),
            other => (&nothing, String::new(), other.err().unwrap_or(ErrorCode::UNKNOWN_TOPIC_ID)),
        };
        let partitions = indexes.into_iter().map(|index| partition(offsets, (name.clone(), index), code));
        OffsetFetchResponseTopics { topic_id, partitions: partitions.collect(), ..Default::default() }
    });
    Ok(OffsetFetchResponseGroup { group_id, topics: topics.collect(), error_code })
}
