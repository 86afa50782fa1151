//! Reads records: by long poll, as server-sent events, or one key or value as a file.

use super::{payload::Payload, present};
use crate::{
    caller::{Caller, off_thread},
    methods::READ,
    problem::{Problem, Result},
    reader::{Found, Reader},
};
use axum::{
    body::Body,
    extract::{Path, Query},
    http::{HeaderMap, header},
    response::{IntoResponse as _, Response},
};
use cairn_proto::v1::{self, read_records_request::Start};
use futures_util::{StreamExt as _, stream as streams};
use serde::{Deserialize, Serialize};
use std::{convert::Infallible, time::Duration};
use utoipa::{IntoParams, ToSchema};

const LIMIT_DEFAULT: u32 = 500;
const LIMIT_MAX: u32 = 10_000;
const WAIT_MS_MAX: u32 = 60_000;
/// An idle stream gets a comment this often, which keeps proxies from closing it.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct ReadQuery {
    /// Where to start in each partition: `beginning` (the default), `end`, an offset, `-N` for the last N offsets, a time, an
    /// age such as `2h`, or `group:NAME`.
    from: Option<String>,
    /// Continues after an earlier response. It replaces `from` and `partitions`.
    cursor: Option<String>,
    /// At most 256 partitions, such as `0,4-7`. The default is all.
    partitions: Option<String>,
    /// The most records in one response or event. The default is 500.
    #[param(minimum = 1, maximum = 10_000)]
    limit: Option<u32>,
    /// How long a long poll waits if there is no record. The default is 0. A stream ignores it.
    #[param(maximum = 60_000)]
    wait_ms: Option<u32>,
}

#[derive(Debug, Serialize, ToSchema)]
struct Records {
    /// In offset order within each partition.
    records: Vec<Record>,
    /// The position after these records.
    cursor: String,
}

#[derive(Debug, Serialize, ToSchema)]
struct Record {
    partition: u32,
    offset: i64,
    timestamp_ms: Option<i64>,
    key: Option<Payload>,
    value: Option<Payload>,
    headers: Vec<Header>,
}

#[derive(Debug, Serialize, ToSchema)]
struct Header {
    /// Empty if the key is not UTF-8.
    key: String,
    /// Present only for a key that is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    raw_key: Option<Payload>,
    value: Option<Payload>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Field {
    Key,
    Value,
}

impl From<Found> for Record {
    fn from((partition, record): Found) -> Self {
        let header = |v1::RecordHeader { key, value, raw_key }| Header {
            key,
            raw_key: (!raw_key.is_empty()).then(|| raw_key.into()),
            value: value.map(Into::into),
        };
        Self {
            partition,
            offset: record.offset,
            timestamp_ms: present(record.timestamp_ms),
            key: record.key.map(Into::into),
            value: record.value.map(Into::into),
            headers: record.headers.into_iter().map(header).collect(),
        }
    }
}

impl ReadQuery {
    /// Returns the reader, the limit and the time to wait.
    async fn open(self, caller: Caller, topic: String) -> Result<(Reader, u32, Duration)> {
        let (limit, wait_ms) = (self.limit.unwrap_or(LIMIT_DEFAULT), self.wait_ms.unwrap_or(0));
        if !(1..=LIMIT_MAX).contains(&limit) || wait_ms > WAIT_MS_MAX {
            return Err(Problem::invalid(format!(
                "limit must be from 1 to {LIMIT_MAX}, and wait_ms at most {WAIT_MS_MAX}"
            )));
        }
        let from = self.from.as_deref().unwrap_or("beginning");
        let reader = match &self.cursor {
            Some(cursor) => Reader::resume(caller, topic, cursor)?,
            None => Reader::open(caller, topic, from, self.partitions.as_deref()).await?,
        };
        Ok((reader, limit, Duration::from_millis(wait_ms.into())))
    }
}

/// Encodes [`Records`] on one line.
async fn encode(records: Vec<Found>, reader: &Reader) -> Result<String> {
    let cursor = reader.cursor.to_text();
    let encode = move || {
        // The records count against the response memory until they are dropped, so keep them while their copies exist.
        serde_json::to_string(&Records { records: records.iter().cloned().map(Into::into).collect(), cursor })
    };
    off_thread(encode).await?.map_err(Problem::internal)
}

async fn event(records: Vec<Found>, reader: &Reader) -> Result<String> {
    Ok(format!("id: {}\ndata: {}\n\n", reader.cursor.to_text(), encode(records, reader).await?))
}

/// Read records
///
/// Returns committed records and a cursor. Pass the cursor to any broker to continue.
#[utoipa::path(get, path = "/topics/{topic}/records", params(ReadQuery),
    responses((status = 200, description = "The records, possibly none.", body = Records)))]
pub(super) async fn consume(
    caller: Caller,
    Path(topic): Path<String>,
    Query(query): Query<ReadQuery>,
) -> Result<Response> {
    let (reader, limit, wait) = query.open(caller, topic).await?;
    let mut reader = if wait.is_zero() { reader } else { reader.waiting()? };
    let records = reader.poll(limit, wait).await?;
    Ok(([(header::CONTENT_TYPE, "application/json")], encode(records, &reader).await?).into_response())
}

/// Stream records
///
/// Each event's data is a `Records` object and its id is the cursor, so the header `Last-Event-ID` resumes a stream. The first
/// event may have no records. After an error, the stream ends with an event of type `problem`.
#[utoipa::path(get, path = "/topics/{topic}/stream", params(ReadQuery),
    responses((status = 200, description = "Server-sent events.", content_type = "text/event-stream", body = String)))]
pub(super) async fn stream(
    caller: Caller,
    Path(topic): Path<String>,
    Query(mut query): Query<ReadQuery>,
    headers: HeaderMap,
) -> Result<Response> {
    if let Some(id) = headers.get("last-event-id").filter(|id| !id.is_empty()) {
        query.cursor = Some(String::from_utf8_lossy(id.as_bytes()).into());
    }
    let (reader, limit, _) = query.open(caller, topic).await?;
    let mut reader = reader.waiting()?;
    let first = event(reader.poll(limit, Duration::ZERO).await?, &reader).await?;
    // The connection polls this only while the client accepts data, so a slow client holds one page and delays only itself.
    let rest = streams::unfold(Some(reader), move |reader| async move {
        let mut reader = reader?;
        let next = match reader.poll(limit, KEEPALIVE_INTERVAL).await {
            Ok(records) if records.is_empty() => Ok(": idle\n\n".to_owned()),
            Ok(records) => event(records, &reader).await,
            Err(problem) => Err(problem),
        };
        Some(match next {
            Ok(text) => (text, Some(reader)),
            Err(problem) => (format!("event: problem\ndata: {}\n\n", serde_json::json!(problem)), None),
        })
    });
    let body = Body::from_stream(streams::iter([first]).chain(rest).map(Ok::<_, Infallible>));
    Ok(([("content-type", "text/event-stream"), ("x-accel-buffering", "no")], body).into_response())
}

/// Download a record's key or value
#[utoipa::path(get, path = "/topics/{topic}/partitions/{partition}/records/{offset}/{field}",
    responses((status = 200, description = "The stored bytes.", content_type = "application/octet-stream")))]
pub(super) async fn download(
    caller: Caller,
    Path((topic, partition, offset, field)): Path<(String, u32, i64, Field)>,
) -> Result<Response> {
    let start = Some(Start::Offset(offset));
    let request = v1::ReadRecordsRequest { topic, partition, start, max_records: 1, ..Default::default() };
    let record = caller.call(READ, request).await?.records.pop().filter(|record| record.offset == offset);
    let record = record.ok_or_else(|| Problem::not_found("there is no committed record at this offset"))?;
    let (name, bytes) = match field {
        Field::Key => ("key", record.key),
        Field::Value => ("value", record.value),
    };
    let disposition = format!("attachment; filename=\"{partition}-{offset}-{name}.bin\"");
    let bytes = bytes.ok_or_else(|| Problem::not_found(format!("the record's {name} is null")))?;
    Ok(([(header::CONTENT_DISPOSITION, disposition)], bytes).into_response())
}
