//! Searches a topic for one key. The partitions' leaders scan their logs in bounded requests, and send only the matches.

use super::{Admin, OffsetAt, PartitionOffset, rejection, route_error};
use crate::{
    AdminError, ConsumedRecord, Isolation,
    client_core::Core,
    clock,
    config::DECODED_MESSAGE_BYTES_MAX,
    connection::{CallError, call},
    retry::{RETRY_BACKOFF, code_of, is_retryable},
};
use bytes::Bytes;
use cairn_proto::v1::{
    ErrorCode, FindRecordsRequest, FindRecordsResponse, find_records_request::Key,
    records_client::RecordsClient,
};
use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use std::{collections::BTreeMap, fmt, ops::Range, sync::Arc};

/// The most partitions that are searched at the same time.
const REQUESTS_MAX: usize = 8;
/// A search for the latest record starts with this many offsets at a partition's end. Each earlier window is larger by a factor.
const FIRST_WINDOW: i64 = 4096;
const WINDOW_GROWTH: i64 = 4;

/// The key to search for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SearchKey {
    /// Plain text, or JSON. JSON matches whatever its white space and order of fields, in Kafka Connect's envelope, and in
    /// the encoding of any registered schema.
    Text(String),
    /// The exact stored bytes.
    Bytes(Bytes),
}

/// Keys that name a schema and could not be decoded. Any of them may be the sought key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UndecodedKeys {
    /// Their number.
    pub count: u64,
    /// Where one of them is, and why it could not be decoded.
    pub reason: String,
}

/// A search in progress. See [`Admin::find_key`].
pub struct KeySearch {
    admin: Admin,
    topic: Arc<str>,
    topic_id: Bytes,
    /// The fields that all requests share.
    request: FindRecordsRequest,
    ranges: BTreeMap<u32, Range<i64>>,
    /// The lowest partition whose search may not have started.
    next_partition: u32,
    running: FuturesUnordered<BoxFuture<'static, (Scan, Result<FindRecordsResponse, AdminError>)>>,
    searched: u64,
    undecoded: Option<UndecodedKeys>,
}

/// The search of one partition. A log is read forwards, so a search for the latest record moves a window towards its start.
#[derive(Debug)]
struct Scan {
    partition: u32,
    /// The offsets before the window that remain to be searched.
    earlier: Range<i64>,
    /// The rest of the window.
    window: Range<i64>,
    window_size: i64,
    last_epoch: Option<i32>,
    /// The window's last match so far, in a search for the latest record.
    latest: Option<ConsumedRecord>,
}

impl Admin {
    /// Starts a search for the records of a key, up to the present end of each of `partitions`. List all of them, unless you
    /// know the producers' partitioner. The caller needs `read` on the topic.
    ///
    /// # Errors
    /// See [`AdminError`]. Fails if one of the partitions has no leader.
    ///
    /// # Examples
    /// ```no_run
    /// use cairn_client::{Isolation, SearchKey};
    ///
    /// # async fn example(admin: cairn_client::Admin) -> Result<(), cairn_client::Error> {
    /// let key = SearchKey::Text(r#"{"id": 7}"#.into());
    /// let mut search = admin.find_key("customers", &[0, 1, 2], key, Isolation::ReadCommitted).await?;
    /// while let Some(records) = search.next().await? {
    ///     records.iter().for_each(|record| println!("{}/{}", record.partition, record.offset));
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn find_key(
        &self,
        topic: &str,
        partitions: &[u32],
        key: SearchKey,
        isolation: Isolation,
    ) -> Result<KeySearch, AdminError> {
        let route =
            self.handle.core.route_to(topic, None).await.map_err(|error| route_error(topic, error))?;
        let starts = self.list_offsets(topic, partitions, OffsetAt::Earliest).await?;
        let ends = match isolation {
            Isolation::ReadCommitted => self.last_stable_offsets(topic, partitions).await?,
            Isolation::ReadUncommitted => self.list_offsets(topic, partitions, OffsetAt::Latest).await?,
        };
        let range = |(start, end): (PartitionOffset, PartitionOffset)| {
            (start.partition, start.offset.unwrap_or(0)..end.offset.unwrap_or(0))
        };
        let request = FindRecordsRequest {
            topic: topic.into(),
            key: Some(match key {
                SearchKey::Text(text) => Key::KeyText(text),
                SearchKey::Bytes(bytes) => Key::KeyBytes(bytes),
            }),
            read_uncommitted: isolation == Isolation::ReadUncommitted,
            ..Default::default()
        };
        Ok(KeySearch {
            admin: self.clone(),
            topic: topic.into(),
            topic_id: route.topic_id.clone(),
            request,
            ranges: starts.into_iter().zip(ends).map(range).collect(),
            next_partition: 0,
            running: FuturesUnordered::new(),
            searched: 0,
            undecoded: None,
        })
    }
}

impl KeySearch {
    /// Returns the offsets that the search covers in each partition.
    #[must_use]
    pub fn ranges(&self) -> &BTreeMap<u32, Range<i64>> {
        &self.ranges
    }

    /// Leaves out a partition's offsets outside `range`. Call it before [`next`](Self::next).
    pub fn narrow(&mut self, partition: u32, range: Range<i64>) {
        if let Some(own) = self.ranges.get_mut(&partition) {
            *own = own.start.max(range.start)..own.end.min(range.end);
        }
    }

    /// Returns each value that is not null as an empty one, and no header but the key's schema id.
    #[must_use]
    pub fn without_values(mut self) -> Self {
        self.request.omit_values = true;
        self
    }

    /// Returns only the last match of each partition.
    #[must_use]
    pub fn latest(mut self) -> Self {
        self.request.last_only = true;
        self
    }

    /// Returns how many offsets have been searched or ruled out, and how many there are.
    #[must_use]
    pub fn progress(&self) -> (u64, u64) {
        (self.searched, self.ranges.values().map(length).sum())
    }

    /// Returns the keys so far that could not be compared. If there are any, the result may lack records.
    #[must_use]
    pub fn undecoded(&self) -> Option<&UndecodedKeys> {
        self.undecoded.as_ref()
    }

    /// Returns the matches of one request, possibly none, or `None` once every range has been searched. A partition's records
    /// arrive in offset order. The call is cancel-safe.
    ///
    /// # Errors
    /// See [`AdminError`]. A further call retries the failed request.
    pub async fn next(&mut self) -> Result<Option<Vec<ConsumedRecord>>, AdminError> {
        while self.running.len() < REQUESTS_MAX
            && let Some((&partition, range)) = self.ranges.range(self.next_partition..).next()
        {
            self.next_partition = partition + 1;
            self.resume(Scan::new(partition, range.clone(), self.request.last_only));
        }
        let Some((mut scan, outcome)) = self.running.next().await else { return Ok(None) };
        let records = outcome.and_then(|response| self.accept(&mut scan, response));
        self.resume(scan);
        records.map(Some)
    }

    fn accept(
        &mut self,
        scan: &mut Scan,
        response: FindRecordsResponse,
    ) -> Result<Vec<ConsumedRecord>, AdminError> {
        if response.topic_id != self.topic_id {
            let reason = "the topic was deleted and created again during the search".into();
            return Err(AdminError::Rejected {
                code: ErrorCode::UnknownTopicOrPartition,
                reason,
                retryable: false,
            });
        }
        if response.undecoded_keys > 0 {
            let first = UndecodedKeys { count: 0, reason: response.undecoded_reason };
            self.undecoded.get_or_insert(first).count += response.undecoded_keys;
        }
        let consumed = |record| ConsumedRecord::from_stored(Arc::clone(&self.topic), scan.partition, record);
        let mut records = Vec::from_iter(response.records.into_iter().map(consumed));
        let before = scan.remaining();
        if self.request.last_only {
            scan.latest = records.pop().or(scan.latest.take());
        }
        records.extend(scan.advance(response.next_offset, response.last_epoch));
        self.searched += before.saturating_sub(scan.remaining());
        Ok(records)
    }

    /// Sends the partition's next request, unless its search is complete.
    fn resume(&self, scan: Scan) {
        if scan.window.is_empty() {
            return;
        }
        let request = FindRecordsRequest {
            partition: scan.partition,
            offset: scan.window.start,
            end_offset: Some(scan.window.end),
            last_epoch: scan.last_epoch,
            ..self.request.clone()
        };
        let admin = self.admin.clone();
        self.running.push(Box::pin(async move {
            let core = &admin.handle.core;
            let outcome = core.stop.run_until_cancelled(find(core, request)).await;
            (scan, outcome.unwrap_or(Err(AdminError::Closed)))
        }));
    }
}

impl fmt::Debug for KeySearch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeySearch")
            .field("topic", &self.topic)
            .field("ranges", &self.ranges)
            .finish_non_exhaustive()
    }
}

impl Scan {
    fn new(partition: u32, range: Range<i64>, is_backward: bool) -> Self {
        let window_size = if is_backward { FIRST_WINDOW } else { i64::MAX };
        let mut scan =
            Self { partition, earlier: range, window: 0..0, window_size, last_epoch: None, latest: None };
        scan.open_window();
        scan
    }

    fn open_window(&mut self) {
        let start = self.earlier.end.saturating_sub(self.window_size).max(self.earlier.start);
        self.window = start..self.earlier.end;
        self.earlier.end = start;
        self.window_size = self.window_size.saturating_mul(WINDOW_GROWTH);
        self.last_epoch = None;
    }

    /// Moves to `offset`. Returns the latest record once no later one can exist.
    fn advance(&mut self, offset: i64, last_epoch: Option<i32>) -> Option<ConsumedRecord> {
        self.window.start = offset;
        self.last_epoch = last_epoch;
        if !self.window.is_empty() {
            return None;
        }
        if self.latest.is_some() {
            self.earlier = 0..0;
        }
        self.open_window();
        self.latest.take()
    }

    fn remaining(&self) -> u64 {
        length(&self.earlier) + length(&self.window)
    }
}

fn length(range: &Range<i64>) -> u64 {
    u64::try_from(range.end.saturating_sub(range.start)).unwrap_or(0)
}

/// Sends a request to the partition's leader, and repeats it after transient failures for the request timeout.
async fn find(core: &Core, request: FindRecordsRequest) -> Result<FindRecordsResponse, AdminError> {
    let FindRecordsRequest { topic, partition, .. } = &request;
    let mut deadline = None;
    let mut backoff = RETRY_BACKOFF;
    loop {
        let route =
            core.route_to(topic, Some(*partition)).await.map_err(|error| route_error(topic, error))?;
        let leader = route.partition(*partition).and_then(|known| known.leader);
        let reason = match call_leader(core, leader, request.clone()).await {
            Ok(response) => match code_of(response.error) {
                ErrorCode::None => return Ok(response),
                code if is_retryable(code) => response.message,
                code => {
                    return Err(rejection(topic, code, format!("{topic}/{partition}: {}", response.message)));
                }
            },
            Err(CallError::NotSent(reason) | CallError::OutcomeUnknown(reason)) => reason,
            Err(CallError::Rejected(code, reason)) => return Err(rejection(topic, code, reason)),
        };
        if clock::now() >= *deadline.get_or_insert_with(|| clock::after(core.options.request_timeout)) {
            return Err(AdminError::Unreachable(format!("cannot search {topic}/{partition}: {reason}")));
        }
        core.routing.refresh(None);
        tokio::time::sleep(backoff.next_jittered(rand::random())).await;
    }
}

async fn call_leader(
    core: &Core,
    leader: Option<u32>,
    request: FindRecordsRequest,
) -> Result<FindRecordsResponse, CallError> {
    let table = core.routing.table();
    let known = leader.and_then(|leader| Some((leader, table.address(leader)?)));
    let (leader, address) = known.ok_or_else(|| CallError::NotSent("the partition has no leader".into()))?;
    let channel = core.connections.channel_to(leader, address);
    let channel = channel.map_err(|error| CallError::NotSent(error.to_string()))?;
    let mut client = RecordsClient::new(channel).max_decoding_message_size(DECODED_MESSAGE_BYTES_MAX);
    call(address, core.options.request_timeout, client.find(request)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backward_windows_cover_the_range_once() {
        let mut scan = Scan::new(0, 10..30_000, true);
        let mut windows = Vec::new();
        while !scan.window.is_empty() {
            windows.push(scan.window.clone());
            assert_eq!(scan.advance(scan.window.end, Some(1)), None);
        }
        assert_eq!(windows, [25_904..30_000, 9520..25_904, 10..9520]);
        assert_eq!(scan.remaining(), 0);
    }

    #[test]
    fn latest_record_is_returned_at_the_end_of_its_window() {
        let mut scan = Scan::new(0, 0..30_000, true);
        scan.latest = Some(ConsumedRecord::new("t", 0, 26_000));
        assert_eq!(scan.advance(27_000, None), None);
        assert_eq!(scan.advance(30_000, None).map(|record| record.offset), Some(26_000));
        assert_eq!(scan.remaining(), 0);
    }
}
