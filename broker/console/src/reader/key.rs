//! Restricts a reader to the records of one key. The gRPC method `Find` decides what matches.

use crate::{
    caller::Caller,
    methods::{FIND, READ},
    problem::Result,
};
use cairn_proto::v1::{self, find_records_request::Key, read_records_request::Start};
use prost::Message as _;
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

/// A page continues towards its end offset for this long, because a backward reader discards a page that falls short.
pub(super) const PAGE_TIME: Duration = Duration::from_secs(1);

/// The key of a search, and what the search could not compare.
pub(crate) struct KeyFilter {
    key: Key,
    undecoded: OnceLock<String>,
}

impl KeyFilter {
    pub(crate) fn new(key: Key) -> Arc<Self> {
        Arc::new(Self { key, undecoded: OnceLock::new() })
    }

    /// Describes a key that could not be decoded, and may therefore be the sought one.
    pub(crate) fn undecoded(&self) -> Option<&str> {
        self.undecoded.get().map(String::as_str)
    }
}

/// Reads a page. With a filter, the page has only the key's records before `end_offset`, and the call does not wait for any.
pub(super) async fn read_page(
    caller: &Caller,
    filter: Option<&KeyFilter>,
    request: v1::ReadRecordsRequest,
    end_offset: Option<i64>,
    timeout: Duration,
) -> Result<v1::ReadRecordsResponse> {
    let Some(filter) = filter else { return caller.call_with(None, timeout, READ, request).await };
    let v1::ReadRecordsRequest { topic, partition, start, last_epoch, max_records, max_bytes, .. } = request;
    let mut request = v1::FindRecordsRequest {
        topic,
        partition,
        key: Some(filter.key.clone()),
        offset: if let Some(Start::Offset(offset)) = start { offset } else { 0 },
        last_epoch,
        end_offset,
        max_records,
        max_bytes,
        ..Default::default()
    };
    let deadline = caller.backend.elapsed() + PAGE_TIME;
    let mut page = v1::ReadRecordsResponse::default();
    loop {
        let found = caller.call_with(None, timeout, FIND, request.clone()).await?;
        if found.undecoded_keys > 0 {
            filter.undecoded.get_or_init(|| found.undecoded_reason);
        }
        page.records.extend(found.records);
        page.next_offset = found.next_offset;
        page.last_epoch = found.last_epoch;
        let is_full = page.records.len() >= max_records as usize || page.encoded_len() >= max_bytes as usize;
        if is_full
            || end_offset.is_none_or(|end| page.next_offset >= end)
            || caller.backend.elapsed() >= deadline
        {
            return Ok(page);
        }
        request.offset = page.next_offset;
        request.last_epoch = page.last_epoch;
    }
}
