//! The outcomes of single records and acknowledgements, which a problem lists when a request partly fails.

use serde::Serialize;
use utoipa::ToSchema;

#[derive(Clone, Debug, Serialize, ToSchema)]
pub(crate) struct ProduceResult {
    pub(crate) outcome: Outcome,
    pub(crate) partition: u32,
    /// Null unless the record was written.
    pub(crate) offset: Option<i64>,
    pub(crate) timestamp_ms: Option<i64>,
    /// The name of the error, unless the record was written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<&'static str>,
}

/// Sending a record again can duplicate it, unless its outcome is `not_written`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Outcome {
    Written,
    NotWritten,
    Unknown,
}

/// An acknowledgement that was not confirmed.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub(crate) struct FailedReceipt {
    pub(crate) receipt: String,
    /// `NOT_ASSIGNED` if the lock had ended. Only after `OUTCOME_UNKNOWN` may the acknowledgement have taken effect.
    pub(crate) error: &'static str,
}
