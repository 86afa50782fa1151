//! `FindCoordinator`: returns the coordinator of a group or a transactional id.

use super::Call;
use crate::{
    error_code::{ToErrorCode as _, api_error},
    names::{NONE, broker_number, kafka_brokers},
};
use cairn_access::Operation;
use cairn_base::ids::BrokerId;
use cairn_proto::kafka::{
    ErrorCode,
    find_coordinator::{Coordinator, FindCoordinatorRequest, FindCoordinatorResponse},
};
use cairn_service::{Access, AdmissionError, Context};

/// The protocol's key types.
const GROUP: i8 = 0;
const TRANSACTIONAL_ID: i8 = 1;
/// The first version that looks up several keys at once.
const BATCHED_SINCE: i16 = 4;
/// The timeout of a whole request, however many keys it has. Clients retry afterwards.
const READY_TIMEOUT_MS: i32 = 10_000;

type ApiError = (ErrorCode, String);

pub(super) async fn handle(
    call: &Call,
    request: FindCoordinatorRequest,
) -> Result<FindCoordinatorResponse, AdmissionError> {
    // All keys share one deadline.
    let context = call.context_with_timeout(READY_TIMEOUT_MS);
    if call.version >= BATCHED_SINCE {
        let mut coordinators = Vec::with_capacity(request.coordinator_keys.len());
        for key in request.coordinator_keys {
            coordinators.push(find(call, &context, key, request.key_type).await);
        }
        return Ok(FindCoordinatorResponse { coordinators, ..Default::default() });
    }
    let found = find(call, &context, request.key, request.key_type).await;
    let Coordinator { node_id, host, port, error_code, error_message, .. } = found;
    Ok(FindCoordinatorResponse { node_id, host, port, error_code, error_message, ..Default::default() })
}

async fn find(call: &Call, context: &Context, key: String, key_type: i8) -> Coordinator {
    let found = match key_type {
        GROUP => {
            let found = call.shared.broker.groups().find_coordinator(context, &key).await;
            found.map_err(|error| (error.code(), error.to_string()))
        }
        // Kafka rejects an empty id only in the next request.
        TRANSACTIONAL_ID if !key.is_empty() => call
            .shared
            .broker
            .transactions()
            .find_transaction_coordinator(context, &key)
            .await
            .map_err(api_error),
        TRANSACTIONAL_ID => call
            .authorize(Access::transactional_id(Operation::Describe, &key))
            .map(|()| call.shared.broker.id())
            .map_err(api_error),
        other => Err((ErrorCode::INVALID_REQUEST, format!("unsupported coordinator type {other}"))),
    };
    match found.and_then(|id| address(call, id)) {
        Ok((node_id, host, port)) => Coordinator { key, node_id, host, port, ..Default::default() },
        Err((error_code, message)) => Coordinator {
            key,
            node_id: NONE,
            port: NONE,
            error_code,
            error_message: Some(message),
            ..Default::default()
        },
    }
}

fn address(call: &Call, id: BrokerId) -> Result<(i32, String, i32), ApiError> {
    let unavailable = |message: String| (ErrorCode::COORDINATOR_NOT_AVAILABLE, message);
    let view = call.view().map_err(|rejection| unavailable(rejection.to_string()))?;
    let number = broker_number(id);
    let mut brokers = kafka_brokers(&view);
    let found = brokers.find(|(node_id, ..)| *node_id == number);
    let (node_id, _, host, port) =
        found.ok_or_else(|| unavailable(format!("broker {number} has no address for Kafka clients")))?;
    Ok((node_id, host, port))
}
