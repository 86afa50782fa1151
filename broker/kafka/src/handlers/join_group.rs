//! `JoinGroup`: adds a member to its group and responds when the generation begins, if the client is still connected.

use super::Call;
use crate::error_code::ToErrorCode as _;
use bytes::Bytes;
use cairn_coordinator::{
    CoordinatorError,
    group::{Assignor, GroupError, JoinRequest, Joined, Waiter},
};
use cairn_proto::kafka::join_group::{JoinGroupRequest, JoinGroupResponse, JoinGroupResponseMember};
use cairn_service::{AdmissionError, GroupCallError};
use std::time::Duration;
use uuid::Uuid;

/// The first version in which a new member receives its id and must rejoin with it (KIP-394).
const MEMBER_ID_REQUIRED_SINCE: i16 = 4;
/// The first version in which the protocol name may be null.
const NO_PROTOCOL_SINCE: i16 = 7;
/// The first version in which the leader may skip computing the assignment (KIP-814).
const SKIP_ASSIGNMENT_SINCE: i16 = 9;

pub(super) async fn handle(
    call: &Call,
    request: JoinGroupRequest,
) -> Result<JoinGroupResponse, AdmissionError> {
    let group = request.group_id.clone();
    let member_id = request.member_id.clone();
    let request = parse_request(call, request);
    let memory = call.take_memory();
    let joined = call.shared.broker.groups().join_group(&call.context, &group, request, memory).await;
    Ok(match joined {
        Ok(joined) => encode_response(joined),
        Err(error) => {
            let assigned_id = match &error {
                GroupCallError::Coordinator(CoordinatorError::Group(GroupError::MemberIdRequired(id))) => {
                    id.clone()
                }
                _ => member_id,
            };
            let protocol_name = (call.version < NO_PROTOCOL_SINCE).then(String::new);
            JoinGroupResponse {
                error_code: error.code(),
                member_id: assigned_id,
                protocol_name,
                ..Default::default()
            }
        }
    })
}

fn parse_request(call: &Call, request: JoinGroupRequest) -> JoinRequest {
    let session_timeout = milliseconds(request.session_timeout_ms).unwrap_or_default();
    let id_prefix = request.group_instance_id.as_deref().unwrap_or(&call.context.client_id);
    JoinRequest {
        // The coordinator assigns the waiter id.
        waiter: Waiter(0),
        new_member_id: format!("{id_prefix}-{}", Uuid::new_v4()),
        member_id: request.member_id,
        instance_id: request.group_instance_id,
        client_id: call.context.client_id.to_string(),
        client_host: call.client_host(),
        session_timeout,
        // Version 0 has no rebalance timeout.
        rebalance_timeout: milliseconds(request.rebalance_timeout_ms).unwrap_or(session_timeout),
        protocol_type: request.protocol_type,
        assignors: request
            .protocols
            .into_iter()
            // Copy, because a slice would keep the whole request alive for the member's lifetime.
            .map(|protocol| Assignor {
                name: protocol.name,
                metadata: Bytes::copy_from_slice(&protocol.metadata),
            })
            .collect(),
        requires_member_id: call.version >= MEMBER_ID_REQUIRED_SINCE,
        may_skip_assignment: call.version >= SKIP_ASSIGNMENT_SINCE,
    }
}

fn milliseconds(given: i32) -> Option<Duration> {
    u64::try_from(given).ok().map(Duration::from_millis)
}

fn encode_response(joined: Joined) -> JoinGroupResponse {
    let members = joined.members.into_iter().map(|member| JoinGroupResponseMember {
        member_id: member.member_id,
        group_instance_id: member.instance_id,
        metadata: member.metadata,
    });
    JoinGroupResponse {
        generation_id: joined.generation,
        protocol_type: Some(joined.protocol_type),
        protocol_name: Some(joined.protocol),
        leader: joined.leader,
        skip_assignment: joined.skip_assignment,
        member_id: joined.member_id,
        members: members.collect(),
        ..Default::default()
    }
}
