//! Reads records: by long poll, as server-sent events, or one part of a record as a file.

use super::{
    payload::{DecodedPayload, Payload},
    present,
};
use crate::{
    caller::{Caller, off_thread},
    codec::{Decoded, DecodedRecord, Decoder},
    methods::READ,
    problem::{Problem, Result},
    reader::{Cursor, Found, Reader},
};
use axum::{
    body::Body,
    extract::{Path, Query},
    http::{HeaderMap, header},
    response::{IntoResponse as _, Response},
};
use bytes::Bytes;
use cairn_proto::v1::{self, ErrorCode, read_records_request::Start};
use futures_util::{StreamExt as _, stream as streams};
use prost::Message as _;
use serde::{Deserialize, Serialize, de::IgnoredAny};
use std::time::Duration;
use utoipa::{IntoParams, ToSchema};

const LIMIT_DEFAULT: u32 = 500;
const LIMIT_MAX: u32 = 10_000;
/// A stream reads up to [`LIMIT_MAX`] records at a time, and sends them in at most this many events. Each has two cursors.
const EVENTS_MAX: u32 = 128;
/// About the size of the field names and numbers of a record, and of a header.
const RECORD_JSON_BYTES: usize = 128;
const HEADER_JSON_BYTES: usize = 32;
/// This much JSON takes well under a millisecond, so it needs no other thread.
const INLINE_BYTES_MAX: usize = 256 << 10;
const WAIT_MS_MAX: u32 = 60_000;
/// An idle stream gets a comment this often, which keeps proxies from closing it.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct ReadQuery {
    /// Where to start in each partition: `beginning` (the default), `end`, an offset, `-N` for the last N records, a time, an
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
    /// `schema` adds `decoded_key` and `decoded_value` to each record.
    #[param(inline)]
    decode: Option<Decode>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum Decode {
    Schema,
}

/// A reader with the options of its request.
struct Consumer {
    reader: Reader,
    limit: u32,
    is_stream: bool,
    /// The sender and the topic, if the request is for decoded records.
    decodes_for: Option<(Caller, String)>,
}

#[derive(Debug, Serialize, ToSchema)]
struct Records {
    /// In offset order within each partition.
    records: Vec<Record>,
    /// The position after these records.
    cursor: String,
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Record {
    partition: u32,
    offset: i64,
    timestamp_ms: Option<i64>,
    key: Option<Payload>,
    value: Option<Payload>,
    headers: Vec<Header>,
    /// With `decode=schema`, for a key that names a schema.
    #[serde(skip_serializing_if = "Option::is_none")]
    decoded_key: Option<Box<DecodedPayload>>,
    /// With `decode=schema`, for every value that is not null.
    #[serde(skip_serializing_if = "Option::is_none")]
    decoded_value: Option<Box<DecodedPayload>>,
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
#[serde(rename_all = "snake_case")]
pub(super) enum Field {
    Key,
    Value,
    DecodedKey,
    DecodedValue,
    Headers,
}

impl From<v1::RecordHeader> for Header {
    fn from(header: v1::RecordHeader) -> Self {
        let v1::RecordHeader { key, value, raw_key } = header;
        Self { key, raw_key: (!raw_key.is_empty()).then_some(Payload(raw_key)), value: value.map(Payload) }
    }
}

impl Record {
    pub(super) fn new(
        partition: u32,
        record: v1::StoredRecord,
        [key, value]: DecodedRecord,
        decodes: bool,
    ) -> Self {
        let without_id = || (decodes && record.value.is_some()).then(DecodedPayload::without_id);
        Self {
            partition,
            offset: record.offset,
            timestamp_ms: present(record.timestamp_ms),
            decoded_key: key.map(Into::into).map(Box::new),
            decoded_value: value.map(Into::into).or_else(without_id).map(Box::new),
            key: record.key.map(Payload),
            value: record.value.map(Payload),
            headers: record.headers.into_iter().map(Header::from).collect(),
        }
    }
}

impl ReadQuery {
    /// Returns the consumer and the time to wait.
    async fn open(self, caller: Caller, topic: String, is_stream: bool) -> Result<(Consumer, Duration)> {
        let limit = self.limit.unwrap_or(LIMIT_DEFAULT);
        let wait_ms = self.wait_ms.unwrap_or(0);
        if !(1..=LIMIT_MAX).contains(&limit) || wait_ms > WAIT_MS_MAX {
            return Err(Problem::invalid(format!(
                "limit must be from 1 to {LIMIT_MAX}, and wait_ms at most {WAIT_MS_MAX}"
            )));
        }
        let decodes_for = self.decode.map(|Decode::Schema| (caller.clone(), topic.clone()));
        let from = self.from.as_deref().unwrap_or("beginning");
        let reader = match &self.cursor {
            Some(cursor) => Reader::resume(caller, topic, cursor)?,
            None => Reader::open(caller, topic, from, self.partitions.as_deref()).await?,
        };
        let reader = if is_stream || wait_ms > 0 { reader.waiting()? } else { reader };
        let consumer = Consumer { reader: reader.in_turn(), limit, is_stream, decodes_for };
        Ok((consumer, Duration::from_millis(wait_ms.into())))
    }
}

impl Consumer {
    /// Returns the next [`Records`], or a stream's next events, and the number of records.
    async fn poll(&mut self, wait: Duration) -> Result<(Vec<u8>, usize)> {
        let Self { limit, is_stream, .. } = *self;
        let records_max = if is_stream { (limit * EVENTS_MAX).min(LIMIT_MAX) } else { limit };
        let decoder = self.decodes_for.as_ref().map(|(caller, topic)| Decoder::new(caller.clone(), topic));
        let (found, decoded) = self.reader.poll_decoded(records_max, wait, decoder.as_ref()).await?;
        // The client must not move past records that it could have decoded a moment later.
        if let Some(problem) = decoder.as_ref().and_then(Decoder::outage) {
            return Err(problem);
        }
        let cursors = cursors(self.reader.cursor.clone(), &found, limit as usize);
        let count = found.len();
        let decodes = decoder.is_some();
        let size = |(_, record): &Found| {
            RECORD_JSON_BYTES + record.encoded_len() + record.headers.len() * HEADER_JSON_BYTES
        };
        let bytes =
            found.iter().map(size).sum::<usize>() + cursors.iter().map(String::len).sum::<usize>() * 2;
        let encode = move || {
            let mut json = Vec::with_capacity(bytes + RECORD_JSON_BYTES);
            // The records count against the response memory until the last of their payloads is dropped.
            let mut records = found
                .into_iter()
                .zip(decoded)
                .map(|((partition, record), decoded)| Record::new(partition, record, decoded, decodes));
            for cursor in cursors {
                if is_stream {
                    json.extend_from_slice(["id: ", &cursor, "\ndata: "].concat().as_bytes());
                }
                let records = records.by_ref().take(limit as usize).collect();
                serde_json::to_writer(&mut json, &Records { records, cursor }).map_err(Problem::internal)?;
                if is_stream {
                    json.extend_from_slice(b"\n\n");
                }
            }
            Ok((json, count))
        };
        if bytes <= INLINE_BYTES_MAX && !decodes { encode() } else { off_thread(encode).await? }
    }
}

/// Returns the cursor after each `limit` records. The last one is `cursor`, which is there even without records.
fn cursors(mut cursor: Cursor, found: &[Found], limit: usize) -> Vec<String> {
    let mut texts = vec![cursor.to_text()];
    for records in found.chunks(limit).skip(1).rev() {
        for (partition, first) in records.chunk_by(|left, right| left.0 == right.0).filter_map(<[_]>::first) {
            cursor.rewind(*partition, first.offset);
        }
        texts.push(cursor.to_text());
    }
    texts.reverse();
    texts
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
    let (mut consumer, wait) = query.open(caller, topic, false).await?;
    let (records, _) = consumer.poll(wait).await?;
    Ok(([(header::CONTENT_TYPE, "application/json")], records).into_response())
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
    let (mut consumer, _) = query.open(caller, topic, true).await?;
    let (first, _) = consumer.poll(Duration::ZERO).await?;
    // The connection polls this only while the client accepts data, so a slow client holds one page and delays only itself.
    let rest = streams::unfold(Some(consumer), move |consumer| async move {
        let mut consumer = consumer?;
        Some(match consumer.poll(KEEPALIVE_INTERVAL).await {
            Ok((_, 0)) => (b": idle\n\n".to_vec(), Some(consumer)),
            Ok((events, _)) => (events, Some(consumer)),
            Err(problem) => {
                (format!("event: problem\ndata: {}\n\n", serde_json::json!(problem)).into(), None)
            }
        })
    });
    let body = Body::from_stream(streams::iter([first]).chain(rest).map(Ok::<_, !>));
    Ok(([("content-type", "text/event-stream"), ("x-accel-buffering", "no")], body).into_response())
}

/// Download a part of a record
///
/// `key` and `value` are the stored bytes. `decoded_key`, `decoded_value` and `headers` are JSON.
#[utoipa::path(get, path = "/topics/{topic}/partitions/{partition}/records/{offset}/{field}",
    responses((status = 200, description = "The file.", content_type = "application/octet-stream")))]
pub(super) async fn download(
    caller: Caller,
    Path((topic, partition, offset, field)): Path<(String, u32, i64, Field)>,
) -> Result<Response> {
    let start = Some(Start::Offset(offset));
    let request = v1::ReadRecordsRequest {
        topic: topic.clone(),
        partition,
        start,
        max_records: 1,
        ..Default::default()
    };
    let absent = format!("partition {partition} of {topic} has no committed record at offset {offset}");
    let mut page = caller.call(READ, request).await.map_err(|problem| {
        match problem.is(ErrorCode::OffsetOutOfRange) {
            true => Problem { detail: format!("{absent}: {}", problem.detail), ..problem },
            false => problem,
        }
    })?;
    let record = page.records.pop().filter(|record| record.offset == offset);
    let record = record.ok_or_else(|| Problem::not_found(absent))?;
    let (name, bytes) = match field {
        Field::Key => ("key", record.key),
        Field::Value => ("value", record.value),
        Field::DecodedKey => {
            let [key, _] = decode(caller, &topic, &record).await?;
            ("decoded-key", Some(decoded_json(key, "key")?))
        }
        Field::DecodedValue => {
            let [_, value] = decode(caller, &topic, &record).await?;
            ("decoded-value", Some(decoded_json(value, "value")?))
        }
        Field::Headers => {
            let headers: Vec<_> = record.headers.into_iter().map(Header::from).collect();
            let json = off_thread(move || serde_json::to_vec(&headers)).await?;
            ("headers", Some(json.map_err(Problem::internal)?.into()))
        }
    };
    let bytes = bytes.ok_or_else(|| Problem::not_found(format!("the record's {name} is null")))?;
    let (extension, bytes) = off_thread(move || (extension(&bytes), bytes)).await?;
    let disposition = format!("attachment; filename=\"{partition}-{offset}-{name}.{extension}\"");
    Ok(([(header::CONTENT_DISPOSITION, disposition)], bytes).into_response())
}

async fn decode(caller: Caller, topic: &str, record: &v1::StoredRecord) -> Result<DecodedRecord> {
    let decoder = Decoder::new(caller, topic);
    // A single record fits any budget.
    let decoded = decoder.decode(vec![record], 0).await?.and_then(|mut records| records.pop());
    decoder.outage().map_or(Ok(decoded.unwrap_or_default()), Err)
}

fn decoded_json(decoded: Option<Decoded>, name: &str) -> Result<Bytes> {
    let decoded =
        decoded.ok_or_else(|| Problem::not_found(format!("the record's {name} names no schema")))?;
    match decoded.result {
        Ok(document) => Ok(document.json.into()),
        Err(reason) => Err(Problem::conflict(format!("the record's {name} cannot be decoded: {reason}"))),
    }
}

fn extension(bytes: &[u8]) -> &'static str {
    let is_json = str::from_utf8(bytes).is_ok_and(|text| serde_json::from_str::<IgnoredAny>(text).is_ok());
    if is_json { "json" } else { "bin" }
}
