//! The `Read` call: resolves the start position, fetches batches from the leader and decodes them.

use super::{
    Call, Failure, RECORDS_MAX,
    decode::{self, Bounds},
    no_offset, partition_of,
};
use crate::listener::{connection::no_memory_for, convert};
use cairn_access::{Operation, QuotaKey};
use cairn_base::ids::TopicPartition;
use cairn_proto::v1::{self, ErrorCode, read_records_request::Start};
use cairn_replication::Isolation;
use cairn_service::{
    Access, AdmissionError,
    leaders::{Lookup, Position},
    response_memory::ResponsePermit,
};
use std::time::Duration;

const ISOLATION: Isolation = Isolation::ReadCommitted;
/// A read that waits for memory keeps batches from another broker up to this size. It fetches larger ones again.
const KEPT_BYTES_MAX: usize = 16 << 10;
/// A read of few records first fetches this many bytes for each, and at least the minimum.
pub(super) const GUESSED_RECORD_BYTES: usize = 512;
pub(super) const GUESS_BYTES_MIN: usize = 64 << 10;

/// The limit of a fetch, and the memory that converting its batches needs.
#[derive(Clone, Copy)]
pub(super) struct FetchSize {
    pub(super) bytes_max: usize,
    pub(super) reserved_bytes: usize,
}

impl Call<'_> {
    pub(super) async fn read(
        &self,
        request: &v1::ReadRecordsRequest,
    ) -> Result<v1::ReadRecordsResponse, Failure> {
        let wait_left = self.leaders.start_wait(Duration::from_millis(request.wait_ms.into()));
        let mut permissions = self.broker().security().permissions(&self.context.principal);
        let topic = self.topic(Operation::Read, &request.topic).await?;
        self.leaders.await_quota(QuotaKey::ConsumerByteRate).await?;
        let partition = partition_of(&topic, request.partition)?;
        let position = self.start_position(partition, request).await?;
        let bounds = self.bounds(request.max_records, request.max_bytes);
        let fetched = self.fetch_page(partition, position, bounds, &wait_left).await?;
        let size = FetchSize { bytes_max: bounds.bytes_max, reserved_bytes: bounds.bytes_max };
        let (fetched, _memory) = self.reserve_response(fetched, ISOLATION, partition, position, size).await?;
        if permissions.refresh() {
            permissions.check(Access::topic(Operation::Read, &topic.name)).map_err(AdmissionError::Denied)?;
        }
        self.broker().security().charge_bytes(
            self.context,
            QuotaKey::ConsumerByteRate,
            fetched.batches.len(),
        );
        let v1::FetchResponse { log_start_offset, high_watermark, damaged_from, damaged_to, .. } = fetched;
        let failed = |failure, (damaged_from, damaged_to)| v1::ReadRecordsResponse {
            damaged_from,
            damaged_to,
            ..rejection(request, failure)
        };
        if fetched.error() != ErrorCode::None {
            let response = failed(Failure::new(fetched.error(), fetched.message), (damaged_from, damaged_to));
            return Ok(v1::ReadRecordsResponse { log_start_offset, high_watermark, ..response });
        }
        let is_small = decode::is_quick(&fetched.batches, position.offset, bounds.records_max);
        let decode = move || Ok(decode::records(fetched.batches, &fetched.aborted, position, bounds));
        let page = if is_small { decode() } else { self.convert(decode).await }?;
        Ok(match page {
            Ok(page) => v1::ReadRecordsResponse {
                records: page.records,
                next_offset: page.next.offset,
                last_epoch: page.next.last_epoch,
                log_start_offset,
                high_watermark,
                ..v1::ReadRecordsResponse::default()
            },
            Err(unreadable) => failed(
                Failure::new(ErrorCode::Damaged, unreadable.to_string()),
                (unreadable.from, unreadable.to),
            ),
        })
    }

    /// Fetches the batches of a page. A few records rarely need all of `bytes_max`, which may come from a disk or another broker
    /// and counts against the caller's quota, so this tries a fraction first.
    async fn fetch_page(
        &self,
        partition: TopicPartition,
        position: Position,
        bounds: Bounds,
        wait: &(dyn Fn() -> Duration + Sync),
    ) -> Result<v1::FetchResponse, Failure> {
        let guess = (bounds.records_max * GUESSED_RECORD_BYTES).max(GUESS_BYTES_MIN);
        if guess <= bounds.bytes_max / 4 {
            let fetched = self.leaders.fetch(ISOLATION, partition, position, guess, wait).await?;
            let short_end = decode::survey(&fetched.batches, position.offset, bounds.records_max).short_end;
            let can_grow = (1..bounds.bytes_max).contains(&fetched.batches.len());
            if !can_grow || short_end.is_none_or(|end| end >= fetched.high_watermark) {
                return Ok(fetched);
            }
        }
        self.leaders.fetch(ISOLATION, partition, position, bounds.bytes_max, wait).await
    }

    /// Waits for the memory to convert `fetched`. This follows the fetch, so that a read holds none while it waits for records.
    pub(super) async fn reserve_response(
        &self,
        fetched: v1::FetchResponse,
        isolation: Isolation,
        partition: TopicPartition,
        position: Position,
        size: FetchSize,
    ) -> Result<(v1::FetchResponse, Option<ResponsePermit>), Failure> {
        if fetched.batches.is_empty() {
            return Ok((fetched, None));
        }
        let admission = self.broker().admission();
        let memory = admission.response_memory();
        let bytes = size.reserved_bytes.max(fetched.batches.len());
        if let Some(permit) = memory.try_reserve(bytes) {
            return Ok((fetched, Some(permit)));
        }
        // Local batches are in the page cache, or count against the remote cache.
        let kept =
            (fetched.batches.len() <= KEPT_BYTES_MAX || self.leaders.is_leader(partition)).then_some(fetched);
        let reserve = admission.draining().run_until_cancelled(memory.reserve(bytes));
        let permit = tokio::time::timeout(self.leaders.time_left(), reserve).await.map_err(|_elapsed| {
            let message = format!("{}: retry later", no_memory_for("response"));
            Failure::new(ErrorCode::Throttled, message)
        })?;
        let permit = permit.ok_or(AdmissionError::ShuttingDown)?;
        let fetched = match kept {
            Some(fetched) => fetched,
            None => {
                self.leaders.fetch(isolation, partition, position, size.bytes_max, &|| Duration::ZERO).await?
            }
        };
        Ok((fetched, Some(permit)))
    }

    async fn start_position(
        &self,
        partition: TopicPartition,
        request: &v1::ReadRecordsRequest,
    ) -> Result<Position, Failure> {
        let offset = match request.start {
            Some(Start::Offset(offset)) => {
                let last_epoch = convert::epoch("last_epoch", request.last_epoch.unwrap_or(-1))?;
                let offset = convert::offset("offset", offset)?.get();
                return Ok(Position { offset, last_epoch: last_epoch.map(|epoch| epoch.get()) });
            }
            None | Some(Start::Earliest(true)) => self.leaders.look_up(partition, Lookup::Earliest).await?,
            Some(Start::Latest(true)) => self.leaders.look_up(partition, Lookup::Latest).await?,
            Some(Start::TimestampMs(timestamp_ms @ 0..)) => {
                // Look up the end first. The other order would skip a record that arrives between the two lookups.
                let end = self.leaders.look_up(partition, Lookup::Latest).await?;
                self.leaders.look_up(partition, Lookup::Timestamp(timestamp_ms)).await?.or(end)
            }
            Some(Start::TimestampMs(negative)) => {
                return Err(convert::invalid("timestamp_ms", negative, "0 or greater").into());
            }
            Some(Start::Earliest(false) | Start::Latest(false)) => {
                return Err(convert::invalid("earliest or latest", false, "true").into());
            }
        };
        Ok(Position { offset: offset.ok_or_else(no_offset)?, last_epoch: None })
    }

    pub(super) fn bounds(&self, max_records: u32, max_bytes: u32) -> Bounds {
        let requested = |value: u32| usize::try_from(value).ok().filter(|value| *value > 0);
        let bytes_max = requested(max_bytes).unwrap_or(self.broker().limits().fetch_response_bytes);
        Bounds {
            records_max: requested(max_records).unwrap_or(RECORDS_MAX).min(RECORDS_MAX),
            bytes_max: bytes_max.min(self.fetch_bytes_max()),
        }
    }

    /// The most that one fetch may return under the broker's limit and the caller's quota.
    pub(super) fn fetch_bytes_max(&self) -> usize {
        let limit = self.broker().limits().fetch_response_bytes_max;
        limit.min(self.broker().security().fetch_bytes_max(self.context))
    }
}

/// The response to a read that failed. It leaves the caller's position unchanged.
pub(super) fn rejection(request: &v1::ReadRecordsRequest, failure: Failure) -> v1::ReadRecordsResponse {
    v1::ReadRecordsResponse {
        error: failure.code.into(),
        message: failure.message,
        next_offset: if let Some(Start::Offset(offset)) = request.start { offset } else { -1 },
        last_epoch: request.last_epoch,
        log_start_offset: -1,
        high_watermark: -1,
        ..v1::ReadRecordsResponse::default()
    }
}
