//! A call's context and deadline, and the statuses that end a call.

use super::Services;
use cairn_proto::transactions::TRANSACTIONAL_ID_HEADER;
use cairn_service::{AdmissionError, Broker, Context};
use std::time::Duration;
use tonic::{Extensions, Request, Status, codegen::http::HeaderMap, metadata::MetadataMap};

/// The standard header of gRPC deadlines.
const TIMEOUT_HEADER: &str = "grpc-timeout";
/// Bounds the work that one idle stream can cause.
const KEEPALIVE_INTERVAL_MIN: Duration = Duration::from_millis(100);

impl Services {
    /// The context of a unary call.
    pub(super) fn call_context<T>(&self, request: &Request<T>) -> Context {
        let timeout = timeout_of(request.metadata().as_ref());
        let deadline = timeout
            .map(|timeout| cairn_base::clock::Monotonic(self.broker.clock().now().0.saturating_add(timeout)));
        Context { deadline, ..context_of(request.extensions()) }
    }
}

/// The timeout that the client has set for a call.
pub(super) fn timeout_of(headers: &HeaderMap) -> Option<Duration> {
    parse_timeout(headers.get(TIMEOUT_HEADER)?.to_str().ok()?)
}

/// The context of a call, without a deadline.
#[expect(clippy::expect_used, reason = "a call that bypassed the guard must not be served")]
pub(super) fn context_of(extensions: &Extensions) -> Context {
    extensions.get::<Context>().expect("the guard gives every call a context").clone()
}

/// Runs a stream's task or a waiting read until it ends or the caller's session does.
pub(super) async fn while_logged_in<T>(
    broker: &Broker,
    context: &Context,
    task: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let Some(session) = context.principal.session() else { return task.await };
    tokio::select! {
        biased;
        // Clients reopen the stream, and then present their current credentials.
        end = broker.security().session_ended(session) => Err(Status::unauthenticated(end.to_string())),
        outcome = task => outcome,
    }
}

/// Fails if the caller's session has ended. Call it between reading and sending records, because [`while_logged_in`] wakes later.
pub(super) fn check_logged_in(broker: &Broker, context: &Context) -> Result<(), Status> {
    broker.security().check_caller(context).map_err(|end| Status::unauthenticated(end.to_string()))
}

/// The interval of keepalive replies that the client requests, if any.
pub(super) fn keepalive_interval(metadata: &MetadataMap) -> Option<Duration> {
    let interval_ms: u32 = header(metadata, cairn_proto::keepalive::INTERVAL_HEADER)?.parse().ok()?;
    Some(Duration::from_millis(interval_ms.into()).max(KEEPALIVE_INTERVAL_MIN))
}

/// The transactional id of a produce stream, if it has one.
pub(super) fn transactional_id(metadata: &MetadataMap) -> Result<Option<String>, Status> {
    let Some(value) = metadata.get_bin(TRANSACTIONAL_ID_HEADER) else { return Ok(None) };
    let id = value.to_bytes().ok().and_then(|bytes| String::from_utf8(bytes.into()).ok());
    id.map(Some).ok_or_else(|| {
        Status::invalid_argument(format!("the header {TRANSACTIONAL_ID_HEADER} must hold UTF-8 text"))
    })
}

fn header<'a>(metadata: &'a MetadataMap, name: &str) -> Option<&'a str> {
    metadata.get(name)?.to_str().ok()
}

/// Parses a gRPC timeout: at most eight digits and a unit.
fn parse_timeout(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let count: u64 = digits.parse().ok().filter(|_| digits.len() <= 8)?;
    match unit {
        "H" => Some(Duration::from_secs(count * 3600)),
        "M" => Some(Duration::from_secs(count * 60)),
        "S" => Some(Duration::from_secs(count)),
        "m" => Some(Duration::from_millis(count)),
        "u" => Some(Duration::from_micros(count)),
        "n" => Some(Duration::from_nanos(count)),
        _ => None,
    }
}

/// The status that rejects a whole stream.
pub(super) fn rejection_status(rejection: &AdmissionError) -> Status {
    match rejection {
        AdmissionError::ShuttingDown => Status::unavailable(rejection.to_string()),
        AdmissionError::LimitExceeded { .. } => Status::resource_exhausted(rejection.to_string()),
        AdmissionError::Denied(_) => Status::permission_denied(rejection.to_string()),
    }
}

/// The status that ends a stream when the broker shuts down.
pub(super) fn shutting_down() -> Status {
    rejection_status(&AdmissionError::ShuttingDown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grpc_timeout_header_is_parsed() {
        assert_eq!(parse_timeout("30S"), Some(Duration::from_secs(30)));
        assert_eq!(parse_timeout("1500m"), Some(Duration::from_millis(1500)));
        for wrong in ["", "S", "12", "123456789S", "-1S", "1ä", "1s"] {
            assert_eq!(parse_timeout(wrong), None, "{wrong}");
        }
    }
}
