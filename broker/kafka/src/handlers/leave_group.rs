//! `LeaveGroup`: removes one member or, since version 3, several members with one result each.

use super::Call;
use crate::error_code::ToErrorCode as _;
use cairn_coordinator::group::LeavingMember;
use cairn_proto::kafka::{
    ErrorCode,
    leave_group::{LeaveGroupRequest, LeaveGroupResponse, MemberResponse},
};
use cairn_service::AdmissionError;

/// The first version that lists several members.
const BATCHED_SINCE: i16 = 3;

pub(super) async fn handle(
    call: &Call,
    request: LeaveGroupRequest,
) -> Result<LeaveGroupResponse, AdmissionError> {
    let is_batched = call.version >= BATCHED_SINCE;
    let leaving: Vec<LeavingMember> = match is_batched {
        true => request
            .members
            .into_iter()
            .map(|member| LeavingMember {
                member_id: member.member_id,
                instance_id: member.group_instance_id,
            })
            .collect(),
        false => vec![LeavingMember { member_id: request.member_id, instance_id: None }],
    };
    let outcomes = match call.shared.broker.groups().leave_group(&call.context, &request.group_id, &leaving) {
        Ok(outcomes) => outcomes,
        Err(error) => return Ok(LeaveGroupResponse { error_code: error.code(), ..Default::default() }),
    };
    let codes =
        outcomes.into_iter().map(|outcome| outcome.map_or_else(|error| error.code(), |()| ErrorCode::NONE));
    let mut members = leaving.into_iter().zip(codes).map(|(leaver, error_code)| MemberResponse {
        member_id: leaver.member_id,
        group_instance_id: leaver.instance_id,
        error_code,
    });
    if is_batched {
        return Ok(LeaveGroupResponse { members: members.collect(), ..Default::default() });
    }
    let error_code = members.next().map(|member| member.error_code).unwrap_or_default();
    Ok(LeaveGroupResponse { error_code, ..Default::default() })
}
