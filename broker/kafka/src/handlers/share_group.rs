//! `ShareGroupHeartbeat` and `ShareGroupDescribe`: the members of a share group and the partitions that they read.

use super::{
    Call, consumer_group_describe, consumer_group_heartbeat, describe_groups::authorized_operations,
};
use crate::{
    error_code::{ApiError, api_error},
    metadata_refresh::AssignmentMode,
    names::millis,
};
use cairn_base::ids::{PartitionIndex, TopicId, TopicPartition};
use cairn_coordinator::share::{ASSIGNOR, ShareHeartbeat, ShareMemberDescription};
use cairn_proto::kafka::{
    ErrorCode,
    share_group::{
        DescribedShareGroup, DescribedShareMember, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
        ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
    },
};
use std::collections::BTreeSet;
use uuid::Uuid;

/// No topic has this id. A member that is assigned the partition requests metadata, and reads its other partitions meanwhile.
const UNKNOWN_PARTITION: TopicPartition =
    TopicPartition { topic: TopicId(Uuid::from_u128(u128::MAX)), partition: PartitionIndex(0) };

pub(super) async fn heartbeat(
    call: &Call,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    let heartbeat = ShareHeartbeat {
        member_id: request.member_id.clone(),
        epoch: request.member_epoch,
        rack: request.rack_id,
        client_id: call.context.client_id.to_string(),
        client_host: call.client_host(),
        topics: request.subscribed_topic_names.map(BTreeSet::from_iter),
        is_kafka: true,
        needs_assignment: call.assignment != AssignmentMode::IfChanged,
    };
    let encode = |mut assigned: BTreeSet<TopicPartition>| {
        if call.assignment == AssignmentMode::WithUnknownTopic {
            assigned.insert(UNKNOWN_PARTITION);
        }
        consumer_group_heartbeat::encode_assignment(assigned)
    };
    match call
        .shared
        .broker
        .queues()
        .share_heartbeat(&call.context, &request.group_id, heartbeat)
        .await
        .map_err(api_error)
    {
        Ok(update) => ShareGroupHeartbeatResponse {
            member_id: Some(request.member_id),
            member_epoch: update.epoch,
            heartbeat_interval_ms: millis(update.interval),
            assignment: update.assigned.map(encode),
            ..Default::default()
        },
        Err((error_code, message)) => {
            ShareGroupHeartbeatResponse { error_code, error_message: Some(message), ..Default::default() }
        }
    }
}

pub(super) async fn describe(call: &Call, request: ShareGroupDescribeRequest) -> ShareGroupDescribeResponse {
    // Skip duplicates, because each result contains all members of a group.
    let mut seen = BTreeSet::new();
    let mut groups = Vec::new();
    for group_id in request.group_ids.into_iter().filter(|name| seen.insert(name.clone())) {
        let mut group = describe_one(call, &group_id).await.unwrap_or_else(|(error_code, message)| {
            DescribedShareGroup { error_code, error_message: Some(message), ..Default::default() }
        });
        if request.include_authorized_operations && group.error_code.is_none() {
            group.authorized_operations = authorized_operations(call, &group_id);
        }
        group.group_id = group_id;
        groups.push(group);
    }
    ShareGroupDescribeResponse { groups, ..Default::default() }
}

async fn describe_one(call: &Call, group: &str) -> Result<DescribedShareGroup, ApiError> {
    let found =
        call.shared.broker.queues().describe_share_group(&call.context, group).await.map_err(api_error)?;
    let group =
        found.ok_or_else(|| (ErrorCode::GROUP_ID_NOT_FOUND, "the group does not exist".to_owned()))?;
    Ok(DescribedShareGroup {
        group_state: group.state.to_owned(),
        group_epoch: group.epoch,
        assignment_epoch: group.epoch,
        assignor_name: ASSIGNOR.to_owned(),
        members: group.members.into_iter().map(encode_member).collect(),
        ..Default::default()
    })
}

fn encode_member(member: ShareMemberDescription) -> DescribedShareMember {
    DescribedShareMember {
        member_id: member.id,
        rack_id: member.profile.rack,
        member_epoch: member.epoch,
        client_id: member.profile.client_id,
        client_host: member.profile.client_host,
        subscribed_topic_names: member.profile.topics.into_iter().collect(),
        assignment: consumer_group_describe::encode_assignment(member.assigned),
    }
}
