//! `ConsumerGroupHeartbeat`: a KIP-848 member joins, leaves, confirms its assignment and receives the next one.

use super::Call;
use crate::{
    error_code::{ApiError, api_error},
    names::millis,
};
use cairn_base::ids::{PartitionIndex, TopicId, TopicPartition};
use cairn_coordinator::native::{ConsumerHeartbeat, ConsumerUpdate, ServerAssignor};
use cairn_metadata::TOPIC_NAME_LENGTH_MAX;
use cairn_proto::kafka::{
    ErrorCode,
    consumer_group::{
        Assignment, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, TopicPartitions,
    },
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use uuid::Uuid;

/// The first version in which the client chooses its member id (KIP-1082).
const OWN_MEMBER_ID_SINCE: i16 = 1;
/// Maximum length of a member id, an instance id and a rack.
const ID_BYTES_MAX: usize = 1024;

pub(super) async fn handle(
    call: &Call,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    heartbeat(call, request).await.unwrap_or_else(|(error_code, message)| ConsumerGroupHeartbeatResponse {
        error_code,
        error_message: Some(message),
        ..Default::default()
    })
}

async fn heartbeat(
    call: &Call,
    mut request: ConsumerGroupHeartbeatRequest,
) -> Result<ConsumerGroupHeartbeatResponse, ApiError> {
    let is_joining = request.member_epoch == ConsumerHeartbeat::JOIN;
    if is_joining && request.member_id.is_empty() && call.version < OWN_MEMBER_ID_SINCE {
        request.member_id = Uuid::new_v4().to_string();
    }
    if let Some(problem) = find_problem(&request) {
        return Err((ErrorCode::INVALID_REQUEST, problem.into()));
    }
    let group = std::mem::take(&mut request.group_id);
    let member_id = request.member_id.clone();
    let update =
        call.shared.broker.groups().consumer_heartbeat(&call.context, &group, parse(call, request)?).await;
    let ConsumerUpdate { epoch, interval, assigned } = update.map_err(api_error)?;
    Ok(ConsumerGroupHeartbeatResponse {
        member_id: Some(member_id),
        member_epoch: epoch,
        heartbeat_interval_ms: millis(interval),
        assignment: assigned.map(encode_assignment),
        ..Default::default()
    })
}

/// Returns the first rule of the protocol that the request breaks.
fn find_problem(request: &ConsumerGroupHeartbeatRequest) -> Option<&'static str> {
    let is_invalid = |id: &String| id.trim().is_empty() || id.len() > ID_BYTES_MAX;
    let epoch = request.member_epoch;
    let topics = &request.subscribed_topic_names;
    let is_joining = epoch == ConsumerHeartbeat::JOIN;
    let rules = [
        (request.group_id.is_empty(), "the group id is empty"),
        (is_invalid(&request.member_id), "a member id must be 1 to 1024 bytes long"),
        (request.instance_id.iter().any(is_invalid), "an instance id must be 1 to 1024 bytes long"),
        (request.rack_id.iter().any(is_invalid), "a rack must be 1 to 1024 bytes long"),
        (topics.iter().flatten().any(|name| name.len() > TOPIC_NAME_LENGTH_MAX), "a topic name is too long"),
        (epoch < ConsumerHeartbeat::LEAVE_STATIC, "the member epoch must be at least -2"),
        (
            epoch == ConsumerHeartbeat::LEAVE_STATIC && request.instance_id.is_none(),
            "only a static member can leave with epoch -2",
        ),
        (
            is_joining && topics.is_none() && request.subscribed_topic_regex.is_none(),
            "a member that joins must send topic names or a regular expression",
        ),
        (
            is_joining && request.topic_partitions.as_ref().is_some_and(|owned| !owned.is_empty()),
            "a member that joins cannot own partitions",
        ),
    ];
    rules.into_iter().find_map(|(is_broken, problem)| is_broken.then_some(problem))
}

fn parse(call: &Call, request: ConsumerGroupHeartbeatRequest) -> Result<ConsumerHeartbeat, ApiError> {
    let unsupported =
        || (ErrorCode::UNSUPPORTED_ASSIGNOR, "unknown assignor: use \"uniform\" or \"range\"".to_owned());
    let assignor =
        request.server_assignor.map(|name| ServerAssignor::from_name(&name).ok_or_else(unsupported));
    let partitions_of = |TopicPartitions { topic_id, partitions }| {
        let indexes = partitions.into_iter().filter_map(|index| u32::try_from(index).ok());
        indexes
            .map(move |index| TopicPartition { topic: TopicId(topic_id), partition: PartitionIndex(index) })
    };
    let owned = request.topic_partitions.iter().flatten().map(|topic| topic.partitions.len()).sum();
    call.shared.broker.admission().check_subscription_count(owned).map_err(api_error)?;
    Ok(ConsumerHeartbeat {
        member_id: request.member_id,
        epoch: request.member_epoch,
        instance_id: request.instance_id,
        rack: request.rack_id,
        client_id: call.context.client_id.to_string(),
        client_host: call.client_host(),
        rebalance_timeout: u64::try_from(request.rebalance_timeout_ms).ok().map(Duration::from_millis),
        topics: request.subscribed_topic_names.map(BTreeSet::from_iter),
        pattern: request.subscribed_topic_regex,
        matched: None,
        assignor: assignor.transpose()?,
        owned: request.topic_partitions.map(|topics| topics.into_iter().flat_map(partitions_of).collect()),
    })
}

pub(super) fn encode_assignment(assigned: BTreeSet<TopicPartition>) -> Assignment {
    let mut topics: BTreeMap<Uuid, Vec<i32>> = BTreeMap::new();
    for TopicPartition { topic, partition } in assigned {
        topics.entry(topic.0).or_default().push(partition.get().cast_signed());
    }
    let topics = topics.into_iter().map(|(topic_id, partitions)| TopicPartitions { topic_id, partitions });
    Assignment { topic_partitions: topics.collect() }
}
