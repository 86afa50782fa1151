//! Decides which requests run on the async threads. All others run on the admin threads.

use super::call::Call;
use cairn_base::ids::TopicId;
use cairn_proto::kafka::{
    ApiKey, RequestBody,
    metadata::{MetadataRequest, MetadataRequestTopic},
};

/// A larger request names thousands of partitions, whatever its API.
const REQUEST_BYTES_MAX: usize = 128 << 10;
/// The most partitions that a `Metadata` request describes on an async thread.
const METADATA_PARTITIONS_MAX: usize = 2000;

/// The APIs that producers and consumers wait for, apart from `Produce` and `Metadata`.
const APIS: &[ApiKey] = &[
    ApiKey::Fetch,
    ApiKey::ApiVersions,
    ApiKey::FindCoordinator,
    ApiKey::Heartbeat,
    ApiKey::InitProducerId,
    ApiKey::JoinGroup,
    ApiKey::LeaveGroup,
    ApiKey::ListOffsets,
    ApiKey::OffsetCommit,
    ApiKey::OffsetForLeaderEpoch,
    ApiKey::SyncGroup,
    ApiKey::AddOffsetsToTxn,
    ApiKey::AddPartitionsToTxn,
    ApiKey::ConsumerGroupHeartbeat,
    ApiKey::EndTxn,
    ApiKey::ShareAcknowledge,
    ApiKey::ShareFetch,
    ApiKey::ShareGroupHeartbeat,
    ApiKey::TxnOffsetCommit,
];

/// Whether this is a short request of a producer or a consumer.
pub(super) fn includes(call: &Call, body: &RequestBody) -> bool {
    match body {
        _ if call.request_bytes > REQUEST_BYTES_MAX => false,
        RequestBody::Metadata(request) => describes_few_partitions(call, request),
        _ => APIS.contains(&body.api()),
    }
}

fn describes_few_partitions(call: &Call, request: &MetadataRequest) -> bool {
    let Some(topics) = request.topics.as_ref().filter(|topics| call.version > 0 || !topics.is_empty()) else {
        return false;
    };
    let Ok(view) = call.view() else { return true };
    let partitions = |requested: &MetadataRequestTopic| {
        let by_name = || view.visible_topic(requested.name.as_deref()?);
        let topic = view.visible_topic_by_id(TopicId(requested.topic_id)).or_else(by_name);
        topic.map_or(1, |topic| topic.partitions.len())
    };
    topics.len() <= METADATA_PARTITIONS_MAX
        && topics.iter().map(partitions).sum::<usize>() <= METADATA_PARTITIONS_MAX
}
