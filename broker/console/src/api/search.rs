//! Finds the records of one key, newest first.

use super::consume::{Decode, Record};
use crate::{
    caller::Caller,
    codec::Decoder,
    problem::{Problem, Result},
    reader::{KeyFilter, MergeReader, Reader, SEARCH_RECORDS, Select},
};
use axum::{
    Json,
    extract::{Path, Query},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use cairn_access::{Operation, ResourceType};
use cairn_proto::v1::find_records_request::Key;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use std::{sync::Arc, time::Duration};
use utoipa::{IntoParams, ToSchema};

const LIMIT_DEFAULT: usize = 500;
const LIMIT_MAX: usize = 10_000;
/// A request reads no further once it has worked for this long, or has this much JSON.
const SEARCH_TIME: Duration = Duration::from_secs(1);
const RESPONSE_BYTES: usize = 4 << 20;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct SearchQuery {
    /// The key as text, or as the JSON of `decoded_key`. JSON matches under any schema and in Kafka Connect's envelope, whatever
    /// its white space and order of fields.
    key: Option<String>,
    /// The key's exact bytes, instead of `key`.
    key_base64: Option<String>,
    /// Returns only the key's last record. Between partitions, the timestamp decides.
    #[serde(default)]
    #[param(required = false)]
    latest: bool,
    /// Continues after an earlier response. Repeat the other parameters.
    cursor: Option<String>,
    /// At most 256 partitions, such as `0,4-7`. The default is all.
    partitions: Option<String>,
    /// The most records in one response. The default is 500.
    #[param(minimum = 1, maximum = 10_000)]
    limit: Option<usize>,
    /// `schema` adds `decoded_key` and `decoded_value` to each record.
    #[param(inline)]
    decode: Option<Decode>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct FoundRecords {
    /// Newest first. A tombstone has a null value.
    #[schema(value_type = Vec<Record>)]
    records: Vec<Box<RawValue>>,
    /// Continues the search. Null once it has ended.
    cursor: Option<String>,
    /// The number of offsets that are left to search.
    remaining: u64,
    /// Whether the search has ended, and has compared every key that it passed.
    complete: bool,
    /// Describes a key that this request could not decode, and that may be the sought one.
    #[serde(skip_serializing_if = "Option::is_none")]
    undecoded: Option<String>,
}

impl SearchQuery {
    fn key(&self) -> Result<Key> {
        match (&self.key, &self.key_base64) {
            (Some(text), None) => Ok(Key::KeyText(text.clone())),
            (None, Some(encoded)) => match STANDARD.decode(encoded) {
                Ok(bytes) => Ok(Key::KeyBytes(bytes.into())),
                Err(_) => {
                    Err(Problem::invalid("key_base64 must be base64 with padding, and + must be sent as %2B"))
                }
            },
            _ => Err(Problem::invalid("pass either key or key_base64")),
        }
    }
}

/// Find a key's records
///
/// Searches the committed records of all partitions, from their present ends backwards. A request works for about a second and
/// may find nothing: repeat it with `cursor` until that is null.
#[utoipa::path(get, path = "/topics/{topic}/search", params(SearchQuery),
    responses((status = 200, description = "The next records, possibly none.", body = FoundRecords)))]
pub(super) async fn find_key(
    caller: Caller,
    Path(topic): Path<String>,
    Query(query): Query<SearchQuery>,
) -> Result<Json<FoundRecords>> {
    let filter = KeyFilter::new(query.key()?);
    let limit = query.limit.unwrap_or(LIMIT_DEFAULT);
    if !(1..=LIMIT_MAX).contains(&limit) {
        return Err(Problem::invalid(format!("limit must be from 1 to {LIMIT_MAX}")));
    }
    let limit = if query.latest { 1 } else { limit };
    // Empty partitions need no read, which would check this.
    caller.backend.authorize(Operation::Read, ResourceType::Topic, &topic)?;
    let decoder = query.decode.as_ref().map(|Decode::Schema| Decoder::new(caller.clone(), &topic));
    let reader = match &query.cursor {
        Some(cursor) => Reader::resume(caller.clone(), topic, cursor)?,
        None => Reader::open(caller.clone(), topic, "end", query.partitions.as_deref()).await?,
    };
    let decodes = decoder.is_some();
    let select: Select<_> = Arc::new(move |partition, record, decoded| {
        Some(to_raw_value(&Record::new(partition, record.clone(), decoded.clone(), decodes)))
    });
    let mut reader =
        MergeReader::backward(reader.only(Some(Arc::clone(&filter))), select, SEARCH_RECORDS).await?;
    let deadline = caller.backend.elapsed() + SEARCH_TIME;
    let mut records = Vec::new();
    let mut bytes = 0;
    loop {
        for record in reader.next_page(decoder.as_ref(), limit - records.len(), Duration::ZERO).await? {
            let record = record.map_err(Problem::internal)?;
            bytes += record.get().len();
            records.push(record);
        }
        let is_spent = bytes >= RESPONSE_BYTES || caller.backend.elapsed() >= deadline;
        if is_spent || records.len() == limit || reader.remaining() == 0 {
            break;
        }
    }
    // The client must not move past records that it could have decoded a moment later.
    if let Some(problem) = decoder.as_ref().and_then(Decoder::outage) {
        return Err(problem);
    }
    let remaining = if query.latest && !records.is_empty() { 0 } else { reader.remaining() };
    let mut cursor = reader.cursor();
    cursor.has_undecoded_keys |= filter.undecoded().is_some();
    Ok(Json(FoundRecords {
        records,
        cursor: (remaining > 0).then(|| cursor.to_text()),
        remaining,
        complete: remaining == 0 && !cursor.has_undecoded_keys,
        undecoded: filter.undecoded().map(str::to_owned),
    }))
}
