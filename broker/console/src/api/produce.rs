//! Appends records.

mod conditional;

use super::{payload::NewPayload, present};
use crate::{
    body::{JsonBody, RECORDS_BYTES_MAX},
    caller::{Caller, off_thread},
    codec::{self, Encoding, SchemaChoice},
    methods::SEND,
    outcomes::{Outcome, ProduceResult},
    problem::{Problem, Result},
    safety::NOTE_HEADER,
};
use axum::{
    extract::Path,
    http::header,
    response::{AppendHeaders, IntoResponse as _, Response},
};
use cairn_proto::v1::{self, ErrorCode};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ProduceRequest {
    #[schema(min_items = 1, max_items = 10_000)]
    records: Vec<NewRecord>,
    /// Writes the records only if the first one gets this offset. All must name one partition, unless the topic has only one.
    #[schema(minimum = 0)]
    #[serde(default, deserialize_with = "not_null")]
    expected_offset: Option<i64>,
    /// Required with `expected_offset`: up to 128 bytes that no other write uses, such as a UUID. A retry repeats it.
    append_id: Option<String>,
}

/// Rejects `null`, so that a script's unset variable does not remove the condition.
fn not_null<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<i64>, D::Error> {
    i64::deserialize(deserializer).map(Some)
}

/// An absent key or value is null, which differs from an empty one.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewRecord {
    key: Option<NewPayload>,
    value: Option<NewPayload>,
    #[serde(default)]
    headers: Vec<NewHeader>,
    /// By default the key's hash selects the partition, as in the Rust client and Kafka's Java client.
    partition: Option<u32>,
    /// In Unix milliseconds. The default is the broker's time.
    timestamp_ms: Option<i64>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewHeader {
    key: String,
    value: Option<NewPayload>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Produced {
    /// One for each record, in the order of the request.
    results: Vec<ProduceResult>,
}

impl ProduceRequest {
    /// Groups the keys and values that name a schema.
    fn take_encodings(&mut self, topic: &str) -> BTreeMap<SchemaChoice, Vec<Encoding>> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (record, NewRecord { key, value, .. }) in self.records.iter_mut().enumerate() {
            for (is_key, name, payload) in [(true, "key", key), (false, "value", value)] {
                if let Some(payload) = payload
                    && let Some((schema, message)) = payload.take_schema(|| format!("{topic}-{name}"))
                {
                    groups.entry(schema).or_default().push(Encoding { record, is_key, message });
                }
            }
        }
        groups
    }
}

impl NewRecord {
    fn convert(self) -> Result<v1::NewRecord> {
        let bytes = |payload: Option<NewPayload>| payload.map(NewPayload::into_bytes).transpose();
        let header = |NewHeader { key, value }| {
            Ok(v1::RecordHeader { key, value: bytes(value)?, ..Default::default() })
        };
        Ok(v1::NewRecord {
            key: bytes(self.key)?,
            value: bytes(self.value)?,
            headers: self.headers.into_iter().map(header).collect::<Result<_>>()?,
            timestamp_ms: self.timestamp_ms,
            partition: self.partition,
        })
    }
}

impl From<v1::SendResult> for ProduceResult {
    fn from(result: v1::SendResult) -> Self {
        let error = Problem::check(result.error, "").err().map(|problem| problem.error);
        let outcome = match result.error() {
            _ if error.is_none() => Outcome::Written,
            ErrorCode::OutcomeUnknown => Outcome::Unknown,
            _ => Outcome::NotWritten,
        };
        let offset = present(result.offset);
        let timestamp_ms = present(result.timestamp_ms);
        Self { outcome, partition: result.partition, offset, timestamp_ms, error }
    }
}

/// Succeeds only if every record was written, so that a client which checks only the status loses nothing.
fn conclude(response: v1::SendRecordsResponse) -> Result<Produced> {
    let results: Vec<ProduceResult> = response.results.into_iter().map(Into::into).collect();
    let Err(problem) = Problem::check(response.error, &response.message) else {
        return Ok(Produced { results });
    };
    let retryable = problem.retryable && results.iter().all(|result| result.outcome == Outcome::NotWritten);
    Err(Problem { retryable, results: Some(results).filter(|results| !results.is_empty()), ..problem })
}

/// Append records
///
/// Responds once every in-sync replica has stored them. The records for one partition are appended together or not at all. If
/// any record fails, the response is a problem whose `results` has the outcome of each.
///
/// With `expected_offset`, the request is conditional and idempotent. If the partition ends elsewhere, nothing is written and the
/// response is the problem `OFFSET_CONFLICT`, with status 409.
#[utoipa::path(post, path = "/topics/{topic}/records", request_body = ProduceRequest,
    responses((status = 200, description = "Every record was written.", body = Produced)))]
pub(super) async fn produce(
    caller: Caller,
    Path(topic): Path<String>,
    JsonBody(mut request, memory): JsonBody<ProduceRequest, RECORDS_BYTES_MAX>,
) -> Result<Response> {
    let warning =
        request.records.iter().find_map(|record| cairn_values::seconds_warning(record.timestamp_ms?));
    let encodings = request.take_encodings(&topic);
    let expected_offset = request.expected_offset;
    let append_id = request.append_id.take();
    let convert = move || request.records.into_iter().map(NewRecord::convert).collect::<Result<_>>();
    let records = if memory.is_some() { off_thread(convert).await? } else { convert() }?;
    let produced = if expected_offset.is_some() || append_id.is_some() {
        let request =
            v1::AppendRequest { topic, records, expected_offset, append_id: append_id.unwrap_or_default() };
        Box::pin(conditional::append(&caller, request, encodings)).await?
    } else {
        let records = codec::encode(&caller, &topic, records, encodings).await?;
        conclude(caller.call(SEND, v1::SendRecordsRequest { topic, records }).await?)?
    };
    // `axum::Json` writes to a `BytesMut`, which is slow for the many short pieces of a result.
    let json = serde_json::to_vec(&produced).map_err(Problem::internal)?;
    let note = AppendHeaders(warning.map(|warning| (NOTE_HEADER, warning)));
    Ok((note, [(header::CONTENT_TYPE, "application/json")], json).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_is_retryable_only_if_nothing_was_written() {
        let failure = |codes: [ErrorCode; 2]| {
            let results =
                codes.map(|code| v1::SendResult { error: code.into(), ..Default::default() }).into();
            let problem =
                conclude(v1::SendRecordsResponse { error: codes[0].into(), message: String::new(), results });
            let problem = problem.unwrap_err();
            (problem.status, problem.retryable, problem.results.unwrap()[1].outcome)
        };
        assert_eq!(failure([ErrorCode::TimedOut; 2]), (503, true, Outcome::NotWritten));
        assert_eq!(failure([ErrorCode::TimedOut, ErrorCode::None]), (503, false, Outcome::Written));
        assert_eq!(failure([ErrorCode::TimedOut, ErrorCode::OutcomeUnknown]), (503, false, Outcome::Unknown));
        assert_eq!(failure([ErrorCode::OutcomeUnknown; 2]), (504, false, Outcome::Unknown));
    }
}
