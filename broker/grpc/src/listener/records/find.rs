//! The `Find` call: searches a range of one partition for a key, in steps that each fetch and filter some batches.
//!
//! Invariant: every record between the requested offset and `next_offset` is in the response, has another key, or is counted in
//! `undecoded_keys`.

use super::{
    Call, Failure, HEADERS_MAX,
    decode::Bounds,
    key_filter::{self, SCAN_BYTES_MAX, Scan, Sought},
    read::{FetchSize, GUESS_BYTES_MIN, GUESSED_RECORD_BYTES},
};
use crate::listener::convert;
use bytes::Bytes;
use cairn_access::{Operation, QuotaKey};
use cairn_base::ids::TopicPartition;
use cairn_proto::{
    record::schema_id::{Part, SchemaId},
    schemas::named_dependencies,
    v1::{self, ErrorCode, find_records_request::Key},
    v2,
};
use cairn_replication::Isolation;
use cairn_schema::{Dependency, KeyText, Schema};
use cairn_service::{
    Access, AdmissionError,
    leaders::{Lookup, Position},
};
use std::{sync::Arc, time::Duration};

const KEY_BYTES_MAX: usize = 64 << 10;
/// The most bytes of batches in one step.
const STEP_BYTES_MAX: usize = 1 << 20;
/// How long a step waits for batches, which another leader may first have to download.
const FETCH_WAIT: Duration = Duration::from_secs(1);
/// A call starts no further step after this time.
const STEPS_TIME: Duration = Duration::from_millis(200);

/// The state of one call.
struct Search<'a> {
    call: &'a Call<'a>,
    request: &'a v1::FindRecordsRequest,
    partition: TopicPartition,
    isolation: Isolation,
    sought: Arc<Sought>,
    bounds: Bounds,
    /// Its `next_offset` and `last_epoch` are the position of the search.
    response: v1::FindRecordsResponse,
    /// The encoded size and the headers of the response's records.
    bytes: usize,
    headers: usize,
    is_full: bool,
}

impl Call<'_> {
    pub(super) async fn find(
        &self,
        request: &v1::FindRecordsRequest,
    ) -> Result<v1::FindRecordsResponse, Failure> {
        let mut permissions = self.broker().security().permissions(&self.context.principal);
        let topic = self.topic(Operation::Read, &request.topic).await?;
        let partition = super::partition_of(&topic, request.partition)?;
        let key = request.key.clone();
        let sought = Arc::new(self.convert(move || parse_key(key)).await?);
        let (isolation, end) = match request.read_uncommitted {
            true => (Isolation::ReadUncommitted, Lookup::HighWatermark),
            false => (Isolation::ReadCommitted, Lookup::Latest),
        };
        let end_offset = match request.end_offset {
            Some(offset) => convert::offset("end_offset", offset)?.get(),
            None => self.leaders.look_up(partition, end).await?.ok_or_else(super::no_offset)?,
        };
        let response = v1::FindRecordsResponse {
            topic_id: Bytes::copy_from_slice(topic.id.as_bytes()),
            next_offset: convert::offset("offset", request.offset)?.get(),
            last_epoch: convert::epoch("last_epoch", request.last_epoch.unwrap_or(-1))?
                .map(|epoch| epoch.get()),
            end_offset,
            ..Default::default()
        };
        let bounds = self.bounds(request.max_records, request.max_bytes);
        let search = Search {
            call: self,
            request,
            partition,
            isolation,
            sought,
            bounds,
            response,
            bytes: 0,
            headers: 0,
            is_full: false,
        };
        let response = search.run().await?;
        if permissions.refresh() {
            permissions.check(Access::topic(Operation::Read, &topic.name)).map_err(AdmissionError::Denied)?;
        }
        Ok(response)
    }

    /// Fetches a key's schema with the caller's permissions. The inner error is permanent, and the outer one is not.
    async fn key_schema(
        &self,
        topic: &str,
        id: SchemaId,
    ) -> Result<Result<v2::GetSchemaResponse, String>, Failure> {
        if !self.broker().view(self.context)?.has_schemas() {
            return Ok(Err("the registry has no schemas".into()));
        }
        let subject = Part::Key.subject(topic);
        let mut request = v2::GetSchemaRequest { subject, with_dependencies: true, ..Default::default() };
        match id {
            SchemaId::Number(id) => request.id = id,
            SchemaId::Guid(guid) => request.guid = Some(guid.to_string()),
        }
        match Box::pin(self.broker().schemas().get(self.context, request)).await {
            Err(error) if v1::SchemaError::new(error.code(), "").is_retriable() => {
                Err(Failure::new(ErrorCode::TimedOut, format!("cannot fetch the key schema {id}: {error}")))
            }
            found => Ok(found.map_err(|error| error.to_string())),
        }
    }
}

impl Search<'_> {
    async fn run(mut self) -> Result<v1::FindRecordsResponse, Failure> {
        let clock = self.call.broker().clock();
        let started = clock.now();
        while self.response.next_offset < self.response.end_offset && !self.is_full {
            match self.step().await {
                Ok(()) if clock.now().since(started) < STEPS_TIME => {}
                Err(failure) if self.response.next_offset == self.request.offset => return Err(failure),
                // After an error, the response keeps the progress so far, and the next call reports the error.
                Ok(()) | Err(_) => break,
            }
        }
        Ok(self.response)
    }

    /// Advances the position, or fails and changes nothing.
    async fn step(&mut self) -> Result<(), Failure> {
        let Self { call, partition, isolation, .. } = *self;
        let v1::FindRecordsResponse { next_offset: offset, last_epoch, end_offset: end, .. } = self.response;
        let position = Position { offset, last_epoch };
        call.leaders.await_quota(QuotaKey::ConsumerByteRate).await?;
        let offsets = usize::try_from(end - offset).unwrap_or(usize::MAX);
        let guess = offsets.saturating_mul(GUESSED_RECORD_BYTES).clamp(GUESS_BYTES_MIN, STEP_BYTES_MAX);
        let wait = call.leaders.start_wait(FETCH_WAIT);
        let bytes_max = guess.min(call.fetch_bytes_max());
        let fetched = call.leaders.fetch(isolation, partition, position, bytes_max, &wait).await?;
        let size = FetchSize { bytes_max, reserved_bytes: SCAN_BYTES_MAX };
        let (fetched, _memory) = call.reserve_response(fetched, isolation, partition, position, size).await?;
        call.broker().security().charge_bytes(
            call.context,
            QuotaKey::ConsumerByteRate,
            fetched.batches.len(),
        );
        match fetched.error() {
            ErrorCode::None => {}
            // The records before the log start are deleted, so none of them can match.
            ErrorCode::OffsetOutOfRange if fetched.log_start_offset > offset => {
                self.response.next_offset = fetched.log_start_offset.min(end);
                self.response.last_epoch = None;
                return Ok(());
            }
            code => return Err(Failure::new(code, fetched.message)),
        }
        let sought = Arc::clone(&self.sought);
        let scan = move || {
            let scan = key_filter::scan(&sought, fetched, position, end);
            scan.map_err(|unreadable| Failure::new(ErrorCode::Damaged, unreadable.to_string()))
        };
        let scan = call.convert(scan).await?;
        if scan.page.next.offset == offset {
            let message =
                format!("offset {offset} of partition {} is not readable yet", partition.partition.get());
            return Err(Failure::new(ErrorCode::OffsetNotAvailable, message));
        }
        self.accept(scan).await
    }

    /// Decides on the candidates, and adds the matches to the response while they fit.
    async fn accept(&mut self, Scan { mut page, candidates }: Scan) -> Result<(), Failure> {
        let mut undecoded = Vec::new();
        for (id, candidates) in candidates {
            let source = self.call.key_schema(&self.request.topic, id).await?;
            let sought = Arc::clone(&self.sought);
            let decide = move || {
                let schema = source.and_then(parse_schema);
                let keys = key_filter::decide(&sought, &schema, candidates, &mut page.records);
                Ok((page, keys))
            };
            let (rest, keys) = self.call.convert(decide).await?;
            page = rest;
            undecoded.push((id, keys));
        }
        let mut next = page.next;
        let skipped = if self.request.last_only { page.records.len().saturating_sub(1) } else { 0 };
        for record in page.records.into_iter().skip(skipped) {
            let offset = record.offset;
            if !self.push(record) {
                // The epoch stays that of a later record. A leader that has it up to `offset` has the same records before.
                next.offset = offset;
                self.is_full = true;
                break;
            }
        }
        let response = &mut self.response;
        response.next_offset = next.offset.min(response.end_offset);
        response.last_epoch = next.last_epoch;
        for (id, keys) in undecoded {
            let count = keys.offsets.partition_point(|offset| *offset < next.offset);
            if let Some(offset) = keys.offsets.first().filter(|_| count > 0 && response.undecoded_keys == 0) {
                response.undecoded_reason = format!(
                    "the key at offset {offset} of partition {} names schema {id}: {}",
                    self.request.partition, keys.reason
                );
            }
            response.undecoded_keys += count as u64;
        }
        Ok(())
    }

    /// Adds a match to the response. Returns false if it does not fit.
    fn push(&mut self, mut record: v1::StoredRecord) -> bool {
        if self.request.omit_values {
            record.value = record.value.map(|_| Bytes::new());
            record.headers.retain(|header| header.key == Part::Key.header());
        }
        let records = &mut self.response.records;
        if self.request.last_only {
            records.clear();
        }
        self.bytes += prost::encoding::message::encoded_len(1, &record);
        self.headers += record.headers.len();
        let fits = records.len() < self.bounds.records_max
            && self.bytes <= self.bounds.bytes_max
            && self.headers <= HEADERS_MAX;
        if !fits && !records.is_empty() {
            return false;
        }
        // A slice would keep its whole batch in memory during the later steps.
        let payloads =
            record.headers.iter_mut().flat_map(|header| [header.value.as_mut(), Some(&mut header.raw_key)]);
        for payload in payloads.chain([record.key.as_mut(), record.value.as_mut()]).flatten() {
            *payload = Bytes::copy_from_slice(payload);
        }
        records.push(record);
        true
    }
}

fn parse_key(key: Option<Key>) -> Result<Sought, Failure> {
    let invalid = |message: String| Err(Failure::new(ErrorCode::InvalidRequest, message));
    match key {
        None => invalid("the request has no key: set key_text or key_bytes".into()),
        Some(Key::KeyBytes(bytes)) => Ok(Sought::Bytes(bytes)),
        Some(Key::KeyText(text)) if text.len() > KEY_BYTES_MAX => {
            invalid(format!("a key as text has at most {KEY_BYTES_MAX} bytes: search for its exact bytes"))
        }
        Some(Key::KeyText(text)) => Ok(Sought::Text { bytes: text.len(), key: KeyText::new(text) }),
    }
}

fn parse_schema(found: v2::GetSchemaResponse) -> Result<Schema, String> {
    let schema = found.schema.unwrap_or_default();
    if schema.has_encoding_rules {
        return Err("it has encoding rules, which only its serializers execute".into());
    }
    let references = named_dependencies(&found.context, &schema, &found.dependencies);
    let dependencies = Vec::from_iter(references.into_iter().map(|(name, text)| Dependency { name, text }));
    let format = schema.format.parse().map_err(|error: cairn_schema::UnknownName| error.to_string())?;
    Schema::parse(format, &schema.text, &dependencies).map_err(|error| error.to_string())
}

/// The response to a search that failed. It leaves the caller's position unchanged.
pub(super) fn rejection(request: &v1::FindRecordsRequest, failure: Failure) -> v1::FindRecordsResponse {
    v1::FindRecordsResponse {
        error: failure.code.into(),
        message: failure.message,
        next_offset: request.offset,
        last_epoch: request.last_epoch,
        end_offset: request.end_offset.unwrap_or(-1),
        ..Default::default()
    }
}
