//! `InitProducerId`: issues ids to idempotent producers. As in Kafka, a producer without a transactional id always gets
//! a new id. One with a transactional id gets its identity from that id's coordinator. Until the feature level allows
//! transactions, it gets an ordinary id or the next epoch of its current one, as from the first release.

use super::{Call, transactions::identity as identity_of};
use crate::error_code::ToErrorCode as _;
use cairn_access::Operation;
use cairn_base::levels::Feature;
use cairn_coordinator::transaction::Request;
use cairn_proto::kafka::{
    ErrorCode,
    init_producer_id::{InitProducerIdRequest, InitProducerIdResponse},
};
use cairn_service::{Access, AdmissionError};
use std::time::Duration;

/// The protocol's values for "no producer id" and "no epoch".
const NONE: (i64, i16) = (-1, -1);
/// The longest timeout that the first release accepted.
const TRANSACTION_TIMEOUT_MS_MAX: i32 = 900_000;

pub(super) async fn handle(
    call: &Call,
    request: InitProducerIdRequest,
) -> Result<InitProducerIdResponse, AdmissionError> {
    let reject = |error_code| InitProducerIdResponse { error_code, producer_epoch: -1, ..Default::default() };
    let access = request
        .transactional_id
        .as_deref()
        .map_or(Access::ProducerId, |id| Access::transactional_id(Operation::Write, id));
    let identity = (request.producer_id, request.producer_epoch);
    // The id and the epoch must be both set or both unset.
    if (identity.0 == NONE.0) != (identity.1 == NONE.1) {
        return Ok(reject(ErrorCode::INVALID_REQUEST));
    }
    let (producer_id, epoch) = match &request.transactional_id {
        None => NONE,
        Some(id) if id.is_empty() => return Ok(reject(ErrorCode::INVALID_REQUEST)),
        Some(id) if call.shared.broker.feature_level().allows(Feature::Transactions) => {
            let timeout = Duration::from_millis(request.transaction_timeout_ms.try_into().unwrap_or(0));
            let init = Request::Init {
                timeout,
                current: (identity != NONE).then(|| identity_of(identity.0, identity.1)),
            };
            return Ok(
                match call.shared.broker.transactions().transaction_request(&call.context, id, init).await {
                    Ok(new) => InitProducerIdResponse {
                        producer_id: new.producer_id.get(),
                        producer_epoch: new.epoch,
                        ..Default::default()
                    },
                    Err(error) => reject(error.code()),
                },
            );
        }
        Some(_) if !(1..=TRANSACTION_TIMEOUT_MS_MAX).contains(&request.transaction_timeout_ms) => {
            return Ok(reject(ErrorCode::INVALID_TRANSACTION_TIMEOUT));
        }
        Some(_) => identity,
    };
    let result = call
        .shared
        .broker
        .partitions()
        .issue_producer_id(&call.context, access, producer_id, epoch.into())
        .await;
    Ok(match result {
        Ok(identity) => InitProducerIdResponse {
            producer_id: identity.producer.get(),
            producer_epoch: identity.epoch,
            ..Default::default()
        },
        Err(error) => reject(error.code()),
    })
}
