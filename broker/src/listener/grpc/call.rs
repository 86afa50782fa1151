//! Builds a call's context from its gRPC headers: the client id and the deadline.

use super::Services;
use crate::service::{AdmissionError, Context, ListenerKind, Principal};
use std::time::Duration;
use tonic::{Status, metadata::MetadataMap};

/// The header that carries the client id.
const CLIENT_ID_HEADER: &str = "cairn-client-id";
/// The standard header of gRPC deadlines.
const TIMEOUT_HEADER: &str = "grpc-timeout";
/// Bounds the work that one idle stream can cause.
const KEEPALIVE_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Longer client ids are truncated.
const CLIENT_ID_CHARACTERS_MAX: usize = 255;

impl Services {
    /// The context of a unary call.
    pub(super) fn call_context(&self, metadata: &MetadataMap) -> Context {
        let now = self.broker.clock().now();
        let mut context = self.stream_context(metadata);
        context.deadline = header(metadata, TIMEOUT_HEADER)
            .and_then(parse_timeout)
            .map(|timeout| cairn_base::clock::Monotonic(now.0.saturating_add(timeout)));
        context
    }

    /// The context of a streaming call, which has no deadline.
    pub(super) fn stream_context(&self, metadata: &MetadataMap) -> Context {
        let name = header(metadata, CLIENT_ID_HEADER).or_else(|| header(metadata, "user-agent"));
        let client_id: String = name.unwrap_or_default().chars().take(CLIENT_ID_CHARACTERS_MAX).collect();
        Context {
            principal: Principal::Anonymous,
            client_id: client_id.into(),
            listener: ListenerKind::Grpc,
            deadline: None,
        }
    }
}

/// The interval of keepalive replies that the client requests, if any.
pub(super) fn keepalive_interval(metadata: &MetadataMap) -> Option<Duration> {
    let interval_ms: u32 = header(metadata, cairn_proto::keepalive::INTERVAL_HEADER)?.parse().ok()?;
    Some(Duration::from_millis(interval_ms.into()).max(KEEPALIVE_INTERVAL_MIN))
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
