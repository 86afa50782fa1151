//! `Heartbeat`: keeps a member's session alive and reports whether its group is rebalancing.

use super::Call;
use crate::error_code::ToErrorCode as _;
use cairn_coordinator::groups::MemberRef;
use cairn_proto::kafka::{
    ErrorCode,
    heartbeat::{HeartbeatRequest, HeartbeatResponse},
};
use cairn_service::AdmissionError;

pub(super) async fn handle(
    call: &Call,
    request: HeartbeatRequest,
) -> Result<HeartbeatResponse, AdmissionError> {
    let member = MemberRef {
        member_id: request.member_id,
        instance_id: request.group_instance_id,
        generation: request.generation_id,
    };
    let result = call.shared.broker.groups().heartbeat(&call.context, &request.group_id, &member).await;
    let error_code = result.map_or_else(|error| error.code(), |()| ErrorCode::NONE);
    // No member expires while the group is loading, and some clients treat this error as fatal.
    let is_loading = error_code == ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;
    let error_code = if is_loading { ErrorCode::NONE } else { error_code };
    Ok(HeartbeatResponse { error_code, ..Default::default() })
}
