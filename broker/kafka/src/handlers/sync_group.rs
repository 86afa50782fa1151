//! `SyncGroup`: returns a member's assignment once the assignments that the group leader sends are durable.

use super::Call;
use crate::error_code::ToErrorCode as _;
use bytes::Bytes;
use cairn_coordinator::group::{SyncRequest, Waiter};
use cairn_proto::kafka::{
    ErrorCode,
    sync_group::{SyncGroupRequest, SyncGroupResponse},
};
use cairn_service::AdmissionError;

/// The first version in which a client must send the protocol type and name.
const PROTOCOL_SINCE: i16 = 5;

pub(super) async fn handle(
    call: &Call,
    request: SyncGroupRequest,
) -> Result<SyncGroupResponse, AdmissionError> {
    if call.version >= PROTOCOL_SINCE && (request.protocol_type.is_none() || request.protocol_name.is_none())
    {
        let error_code = ErrorCode::INCONSISTENT_GROUP_PROTOCOL;
        return Ok(SyncGroupResponse { error_code, ..Default::default() });
    }
    // Copy, because a slice would keep the whole request alive for the member's lifetime.
    let assignments = request
        .assignments
        .into_iter()
        .map(|entry| (entry.member_id, Bytes::copy_from_slice(&entry.assignment)));
    let sync = SyncRequest {
        // The coordinator assigns the waiter id.
        waiter: Waiter(0),
        member_id: request.member_id,
        instance_id: request.group_instance_id,
        generation: request.generation_id,
        protocol_type: request.protocol_type,
        protocol: request.protocol_name,
        assignments: assignments.collect(),
    };
    Ok(
        match call
            .shared
            .broker
            .groups()
            .sync_group(&call.context, &request.group_id, sync, call.take_memory())
            .await
        {
            Ok(synced) => SyncGroupResponse {
                protocol_type: Some(synced.protocol_type),
                protocol_name: Some(synced.protocol),
                assignment: synced.assignment,
                ..Default::default()
            },
            Err(error) => {
                // Clients do not retry this request on a loading error. Make them rejoin, which waits for the load.
                let error_code = match error.code() {
                    ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => ErrorCode::REBALANCE_IN_PROGRESS,
                    code => code,
                };
                SyncGroupResponse { error_code, ..Default::default() }
            }
        },
    )
}
