//! Restricts a reader to the records of one key. The gRPC method `Find` decides what matches.

use crate::{
    caller::Caller,
    methods::{FIND, READ},
    problem::Result,
};
use cairn_proto::v1::{self, find_records_request::Key, read_records_request::Start};
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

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
    let request = v1::FindRecordsRequest {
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
    let found = caller.call_with(None, timeout, FIND, request).await?;
    if found.undecoded_keys > 0 {
        filter.undecoded.get_or_init(|| found.undecoded_reason);
    }
    let v1::FindRecordsResponse { records, next_offset, last_epoch, .. } = found;
    Ok(v1::ReadRecordsResponse { records, next_offset, last_epoch, ..Default::default() })
}
