//! Errors, as `application/problem+json` (RFC 9457).

use crate::outcomes::{FailedReceipt, ProduceResult};
use axum::{
    Json,
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use cairn_proto::v1::{ErrorCode, SchemaError};
use serde::Serialize;
use std::fmt::Display;
use tonic::{Code, Status};
use utoipa::ToSchema;

pub(crate) const CONTENT_TYPE: &str = "application/problem+json";
const UNAVAILABLE: &str = "UNAVAILABLE";
/// A message may repeat the caller's input, so its length is limited.
const DETAIL_CHARACTERS_MAX: usize = 2000;

pub(crate) type Result<T, E = Problem> = std::result::Result<T, E>;

/// Why a request failed.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub(crate) struct Problem {
    /// The HTTP status.
    pub(crate) status: u16,
    /// The name of the HTTP status.
    pub(crate) title: &'static str,
    /// A stable name: a gRPC error code without its prefix, or one of those in docs/build/http-api.md.
    pub(crate) error: &'static str,
    /// What went wrong, and what to do.
    pub(crate) detail: String,
    /// Whether the same request may succeed later and is safe to repeat.
    pub(crate) retryable: bool,
    /// With `OFFSET_CONFLICT`: where the partition ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) conflict: Option<Box<OffsetConflict>>,
    /// After a produce request that was not rejected as a whole: the outcome of each record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) results: Option<Vec<ProduceResult>>,
    /// After acknowledgements that were not rejected as a whole: those that were not confirmed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<FailedReceipt>>)]
    pub(crate) failed: Option<Box<[FailedReceipt]>>,
    /// The `error_code` on the schema registry's routes.
    #[serde(skip)]
    pub(crate) registry_code: Option<u32>,
}

/// Why a conditional append wrote nothing.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub(crate) struct OffsetConflict {
    /// The offset that the partition's next record would have got.
    pub(crate) end_offset: i64,
    /// Whether another write holds the expected offset, so that no earlier request with this `append_id` was or will be written.
    pub(crate) is_final: bool,
}

impl Problem {
    pub(crate) fn of_status(status: StatusCode, error: &'static str, detail: impl Display) -> Self {
        Self {
            status: status.as_u16(),
            title: status.canonical_reason().unwrap_or_default(),
            error,
            detail: detail.to_string().chars().take(DETAIL_CHARACTERS_MAX).collect(),
            retryable: matches!(status.as_u16(), 408 | 429 | 503 | 507),
            conflict: None,
            results: None,
            failed: None,
            registry_code: None,
        }
    }

    /// The problem for an error code of the gRPC services.
    pub(crate) fn new(code: ErrorCode, detail: impl Display) -> Self {
        Self::of_status(http_status(code), code.as_str_name().trim_start_matches("ERROR_CODE_"), detail)
    }

    /// The problem for an error code of the schema registry.
    pub(crate) fn of_registry(code: u32, message: impl Into<String>) -> Self {
        SchemaError::new(code, message).into()
    }

    /// Checks the `error` and `message` of a gRPC response.
    pub(crate) fn check(code: i32, message: &str) -> Result<()> {
        match ErrorCode::try_from(code).unwrap_or(ErrorCode::Unknown) {
            ErrorCode::None => Ok(()),
            code => Err(Self::new(code, message)),
        }
    }

    pub(crate) fn invalid(detail: impl Display) -> Self {
        Self::new(ErrorCode::InvalidRequest, detail)
    }

    pub(crate) fn forbidden(detail: impl Display) -> Self {
        Self::new(ErrorCode::NotAuthorized, detail)
    }

    pub(crate) fn not_found(detail: impl Display) -> Self {
        Self::of_status(StatusCode::NOT_FOUND, "NOT_FOUND", detail)
    }

    /// The request is well formed, and the cluster's state does not allow it.
    pub(crate) fn conflict(detail: impl Display) -> Self {
        Self::of_status(StatusCode::CONFLICT, "CONFLICT", detail)
    }

    pub(crate) fn too_large(detail: impl Display) -> Self {
        Self::of_status(StatusCode::PAYLOAD_TOO_LARGE, "REQUEST_TOO_LARGE", detail)
    }

    pub(crate) fn busy(subject: &str) -> Self {
        let detail = format!("this broker has reached its limit of concurrent HTTP {subject}: retry later");
        Self::new(ErrorCode::Throttled, detail)
    }

    pub(crate) fn internal(detail: impl Display) -> Self {
        Self::of_status(StatusCode::INTERNAL_SERVER_ERROR, "INTERNAL", detail)
    }

    /// Whether the caller lacks a login or a permission.
    pub(crate) fn rejects_caller(&self) -> bool {
        matches!(self.status, 401 | 403)
    }

    /// Whether no broker has served the call, as opposed to one that responded with an error code.
    pub(crate) fn is_unreachable(&self) -> bool {
        self.error == UNAVAILABLE
    }

    pub(crate) fn is(&self, code: ErrorCode) -> bool {
        code.as_str_name().strip_prefix("ERROR_CODE_") == Some(self.error)
    }
}

fn http_status(code: ErrorCode) -> StatusCode {
    use ErrorCode as E;
    match code {
        E::NotAuthorized => StatusCode::FORBIDDEN,
        E::UnknownTopicOrPartition | E::UnknownGroup => StatusCode::NOT_FOUND,
        E::InvalidRequest
        | E::InvalidTopic
        | E::InvalidConfig
        | E::InvalidPartitions
        | E::InvalidReplicationFactor
        | E::InvalidRecord
        | E::InvalidTimestamp
        | E::QueueHasDeadJobs => StatusCode::BAD_REQUEST,
        E::OffsetOutOfRange | E::LogTruncated => StatusCode::GONE,
        E::BatchTooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        E::Throttled => StatusCode::TOO_MANY_REQUESTS,
        E::NotLeader
        | E::FencedLeaderEpoch
        | E::UnknownLeaderEpoch
        | E::OffsetNotAvailable
        | E::NotEnoughReplicas
        | E::ShuttingDown
        | E::TimedOut
        | E::NotCoordinator
        | E::CoordinatorNotReady => StatusCode::SERVICE_UNAVAILABLE,
        E::OutcomeUnknown | E::NotEnoughReplicasAfterAppend => StatusCode::GATEWAY_TIMEOUT,
        E::StorageFull => StatusCode::INSUFFICIENT_STORAGE,
        E::StorageFailed | E::Damaged => StatusCode::INTERNAL_SERVER_ERROR,
        // The request is well formed, and the cluster's state does not allow it.
        _ => StatusCode::CONFLICT,
    }
}

impl From<Status> for Problem {
    fn from(status: Status) -> Self {
        let detail = status.message();
        match status.code() {
            Code::Unauthenticated => Self::of_status(StatusCode::UNAUTHORIZED, "NOT_AUTHENTICATED", detail),
            Code::PermissionDenied => Self::forbidden(detail),
            Code::InvalidArgument | Code::FailedPrecondition => Self::invalid(detail),
            Code::OutOfRange => Self::too_large(detail),
            Code::ResourceExhausted => Self::new(ErrorCode::Throttled, detail),
            Code::Internal => Self::internal(detail),
            _ => Self::of_status(StatusCode::SERVICE_UNAVAILABLE, UNAVAILABLE, detail),
        }
    }
}

impl From<SchemaError> for Problem {
    fn from(error: SchemaError) -> Self {
        let problem = match error.http_status() {
            403 => Self::forbidden(""),
            404 => Self::not_found(""),
            500.. => Self::of_status(StatusCode::SERVICE_UNAVAILABLE, UNAVAILABLE, ""),
            _ => Self::invalid(""),
        };
        // The registry limits its own messages, and a list of conflicts must stay complete.
        Self { detail: error.message, registry_code: Some(error.code), ..problem }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut response = (status, [(header::CONTENT_TYPE, CONTENT_TYPE)], Json(&self)).into_response();
        if self.retryable {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        // The console renders it as a page.
        response.extensions_mut().insert(self);
        response
    }
}

/// Rewords an extractor's rejection of a URL, which names Rust's types and parser errors.
fn explain_rejection(text: &str) -> String {
    if let Some(rest) = text.strip_prefix("Invalid URL: Cannot parse ")
        && let Some((subject, _type)) = rest.rsplit_once("` to a `")
    {
        let value = subject.split_once("with value `").map_or(subject, |(_, value)| value);
        return format!("the URL has {:?} where it needs a number", value.trim_start_matches('`'));
    }
    let Some(rest) = text.strip_prefix("Failed to deserialize query string: ") else { return text.into() };
    match rest.split_once(": ") {
        Some((name, "invalid digit found in string" | "cannot parse integer from empty string")) => {
            format!("the parameter {name} must be a whole number in its range")
        }
        Some((name, cause)) if cause.ends_with("to fit in target type") => {
            format!("the parameter {name} is out of range")
        }
        _ => format!("invalid query: {rest}"),
    }
}

/// Converts the plain-text rejections of the router and its extractors to problems.
pub(crate) async fn from_router(response: Response) -> Response {
    let status = response.status();
    if !status.is_client_error() || response.extensions().get::<Problem>().is_some() {
        return response;
    }
    let (mut head, body) = response.into_parts();
    let text = axum::body::to_bytes(body, usize::MAX).await.unwrap_or_default();
    let mut response = match status {
        StatusCode::NOT_FOUND => Problem::not_found("there is nothing at this path"),
        StatusCode::METHOD_NOT_ALLOWED => {
            Problem::of_status(status, "INVALID_REQUEST", "this path does not support the method")
        }
        _ => {
            Problem::of_status(status, "INVALID_REQUEST", explain_rejection(&String::from_utf8_lossy(&text)))
        }
    }
    .into_response();
    response.headers_mut().extend(head.headers.remove(header::ALLOW).map(|allow| (header::ALLOW, allow)));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejected_url_is_explained_without_rust_types() {
        for (text, expected) in [
            ("Invalid URL: Cannot parse `x` to a `u32`", r#"the URL has "x" where it needs a number"#),
            (
                "Invalid URL: Cannot parse value at index 1 with value `x` to a `u32`",
                r#"the URL has "x" where it needs a number"#,
            ),
            (
                "Failed to deserialize query string: limit: number too large to fit in target type",
                "the parameter limit is out of range",
            ),
        ] {
            assert_eq!(explain_rejection(text), expected);
        }
    }
}
