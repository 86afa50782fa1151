//! `InitProducerId`: issues ids to idempotent producers. As in Kafka, a producer without a transactional id always gets
//! a new id. One with a transactional id gets its identity from that id's coordinator.

use super::{Call, transactions::identity as identity_of};
use crate::error_code::ToErrorCode as _;
use cairn_coordinator::transaction::Request;
use cairn_proto::kafka::{
    ErrorCode,
    init_producer_id::{InitProducerIdRequest, InitProducerIdResponse},
};
use cairn_service::AdmissionError;
use std::time::Duration;

/// The protocol's values for "no producer id" and "no epoch".
const NONE: (i64, i16) = (-1, -1);

pub(super) async fn handle(
    call: &Call,
    request: InitProducerIdRequest,
) -> Result<InitProducerIdResponse, AdmissionError> {
    let reject = |error_code| InitProducerIdResponse { error_code, producer_epoch: -1, ..Default::default() };
    let identity = (request.producer_id, request.producer_epoch);
    // The id and the epoch must be both set or both unset.
    if (identity.0 == NONE.0) != (identity.1 == NONE.1) {
        return Ok(reject(ErrorCode::INVALID_REQUEST));
    }
    let broker = &call.shared.broker;
    let result = match &request.transactional_id {
        None => {
            let issued = broker.partitions().init_producer_id(&call.context, NONE.0, NONE.1.into()).await;
            issued.map(|new| (new.producer, new.epoch)).map_err(|error| error.code())
        }
        Some(id) if id.is_empty() => Err(ErrorCode::INVALID_REQUEST),
        Some(id) => {
            let timeout = Duration::from_millis(request.transaction_timeout_ms.try_into().unwrap_or(0));
            let init = Request::Init {
                timeout,
                current: (identity != NONE).then(|| identity_of(identity.0, identity.1)),
            };
            let issued = broker.transactions().transaction_request(&call.context, id, init).await;
            issued.map(|new| (new.producer_id, new.epoch)).map_err(|error| error.code())
        }
    };
    Ok(match result {
        Ok((producer, producer_epoch)) => {
            InitProducerIdResponse { producer_id: producer.get(), producer_epoch, ..Default::default() }
        }
        Err(error_code) => reject(error_code),
    })
}
