//! Requests a producer id and epoch, which brokers use for deduplication, from any reachable broker.

use super::window::Identity;
use crate::{
    ProduceError,
    client_core::Core,
    clock,
    connection::{CallError, log_client},
    retry::{RETRY_BACKOFF, code_of, is_retryable},
};
use cairn_proto::v1::{ErrorCode, InitProducerIdRequest};

/// Requests the identity of a new producer, retrying until the request timeout.
pub(super) async fn allocate(core: &Core) -> Result<Identity, ProduceError> {
    let deadline = clock::after(core.options.request_timeout);
    let mut backoff = RETRY_BACKOFF;
    loop {
        let error = match init_producer_id(core, None, 1).await {
            Err(error) if error.retryable() => error,
            result => return result,
        };
        let wait = backoff.next_jittered(rand::random());
        if clock::now() + wait >= deadline {
            return Err(error);
        }
        tokio::select! {
            () = core.stop.cancelled() => return Err(ProduceError::Closed),
            () = tokio::time::sleep(wait) => {}
        }
    }
}

/// Requests the identity that succeeds `used`, retrying indefinitely.
pub(super) async fn renew(core: &Core, used: Identity) -> Identity {
    let mut backoff = RETRY_BACKOFF;
    // If the broker cannot bump the epoch, a new producer id works equally well.
    let mut current = Some(used);
    loop {
        match init_producer_id(core, current, used.generation + 1).await {
            Ok(identity) => return identity,
            Err(error) if error.retryable() => {}
            Err(error) => {
                tracing::debug!(%error, "cannot bump the producer epoch; requesting a new producer id");
                current = None;
            }
        }
        tokio::time::sleep(backoff.next_jittered(rand::random())).await;
    }
}

async fn init_producer_id(
    core: &Core,
    current: Option<Identity>,
    generation: u64,
) -> Result<Identity, ProduceError> {
    let request = InitProducerIdRequest {
        producer_id: current.map_or(-1, |identity| identity.producer_id),
        producer_epoch: current.map_or(-1, |identity| i32::from(identity.epoch)),
    };
    // The request is safe to repeat, because an unused producer id costs nothing.
    let reply = core
        .request_any(true, |channel| async move { log_client(channel).init_producer_id(request).await })
        .await
        .map_err(|error| match error {
            CallError::NotSent(reason) | CallError::OutcomeUnknown(reason) => {
                ProduceError::Unreachable(reason)
            }
            CallError::Rejected(code, reason) => rejection(code, reason),
        })?;
    match code_of(reply.error) {
        ErrorCode::None => {}
        code => return Err(rejection(code, reply.message)),
    }
    let epoch = i16::try_from(reply.producer_epoch);
    match (reply.producer_id, epoch) {
        (producer_id @ 0.., Ok(epoch @ 0..)) => Ok(Identity { producer_id, epoch, generation }),
        (producer_id, _) => Err(rejection(
            ErrorCode::Unknown,
            format!("received invalid producer id {producer_id} with epoch {}", reply.producer_epoch),
        )),
    }
}

fn rejection(code: ErrorCode, reason: String) -> ProduceError {
    // An unknown outcome is retryable, because allocating an unused id is harmless.
    let retryable = is_retryable(code) || code == ErrorCode::OutcomeUnknown;
    ProduceError::Rejected { code, reason, retryable }
}
