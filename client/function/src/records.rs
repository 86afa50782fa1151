//! The records that a function writes, and the errors with which a topic rejects one. The worker and a redrive share them.

use cairn_client::{ErrorCode, ProduceError, Record, TransactionError};
use cairn_sandbox::Output;
use std::sync::Arc;

/// A topic has rejected one of a transaction's records because of its content.
#[derive(Debug)]
pub(crate) struct Rejection {
    pub(crate) reason: String,
    pub(crate) is_too_large: bool,
}

impl Rejection {
    /// Returns `None` for any other error, which must not fail a record.
    pub(crate) fn of(error: &TransactionError) -> Option<Self> {
        let TransactionError::Produce(cause) = error else { return None };
        let is_too_large = match cause {
            ProduceError::InvalidRecord { .. } => false,
            ProduceError::RecordTooLarge { .. }
            | ProduceError::Rejected { code: ErrorCode::BatchTooLarge, .. } => true,
            _ => return None,
        };
        Some(Self { reason: cause.to_string(), is_too_large })
    }
}

/// Returns the record for an output, with its input's timestamp. The sandbox has checked the output's index into `topics`.
pub(crate) fn output_record(topics: &[Arc<str>], timestamp_ms: i64, output: &Output) -> Option<Record> {
    let record = Record::to(Arc::clone(topics.get(output.topic)?));
    let mut record = if timestamp_ms < 0 { record } else { record.timestamp_ms(timestamp_ms) };
    if let Some(key) = &output.key {
        record = record.key(key.clone());
    }
    if let Some(value) = &output.value {
        record = record.value(value.clone());
    }
    Some(output.headers.iter().fold(record, |record, (name, value)| match value {
        Some(value) => record.header(name.as_str(), value.clone()),
        None => record.null_header(name.as_str()),
    }))
}
