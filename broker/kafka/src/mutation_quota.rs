//! How Kafka clients experience `controller_mutation_rate` (KIP-599). Current request versions get an error for each topic
//! over the quota. Older ones lack that error code, so the broker accepts the whole request and then pauses the client.

use super::call::Call;
use cairn_access::QuotaKey;
use cairn_proto::kafka::{ApiKey, ErrorCode, ResponseBody};
use cairn_service::admin::mutation_quota::without_rejections;
use std::time::Duration;

/// The first version of each API whose clients know `THROTTLING_QUOTA_EXCEEDED`.
const REJECTED_SINCE: [(ApiKey, i16); 3] =
    [(ApiKey::CreateTopics, 6), (ApiKey::CreatePartitions, 3), (ApiKey::DeleteTopics, 5)];

/// Whether the request changes partitions in a version that the quota cannot reject.
pub(super) fn is_paused_instead(call: &Call) -> bool {
    REJECTED_SINCE.iter().any(|(api, since)| call.api == api.number() && call.version < *since)
}

/// Runs such a request. It first waits for any earlier debt, so that a new connection does not escape the pause.
pub(super) async fn run_whole<F: Future>(call: &Call, handler: F) -> F::Output {
    let broker = &call.shared.broker;
    let paid = broker.security().await_quota(&call.context, QuotaKey::ControllerMutationRate);
    broker.admission().draining().run_until_cancelled(paid).await;
    without_rejections(handler).await
}

/// Returns how long the client must pause after this response.
pub(super) fn delay(call: &Call, response: &ResponseBody) -> Duration {
    let code = ErrorCode::THROTTLING_QUOTA_EXCEEDED;
    let is_rejected = match response {
        ResponseBody::CreateTopics(body) => body.topics.iter().any(|topic| topic.error_code == code),
        ResponseBody::CreatePartitions(body) => body.results.iter().any(|topic| topic.error_code == code),
        ResponseBody::DeleteTopics(body) => body.responses.iter().any(|topic| topic.error_code == code),
        _ => false,
    };
    match is_rejected || is_paused_instead(call) {
        true => call.shared.broker.security().debt(&call.context, QuotaKey::ControllerMutationRate),
        false => Duration::ZERO,
    }
}
