//! Reads committed records from several partitions of a topic, for long polls, streams and the record browser.
//!
//! Invariant: the cursor passes a record only in the poll that returns it. A position that no longer exists fails a poll.

mod backward;
mod cursor;
mod forward;
mod key;
mod merge;
mod offsets;
mod scan;
mod start;

pub(crate) use cursor::{Cursor, PARTITIONS_MAX};
pub(crate) use key::KeyFilter;
pub(crate) use merge::{MergeReader, OutOfRange, SEARCH_RECORDS};
pub(crate) use offsets::leader;
pub(crate) use scan::Select;
pub(crate) use start::{invalid_position, parse_partitions};

use crate::{
    caller::{Caller, FAILOVER_TIMEOUT},
    codec::{DecodedRecord, Decoder},
    problem::{Problem, Result},
};
use axum::http::StatusCode;
use cairn_proto::v1::{self, ErrorCode, offset_query::At, read_records_request};
use cursor::{Position, READS_MAX};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use start::Start;
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::OwnedSemaphorePermit,
    time::{sleep, timeout},
};

/// The size of the records of one poll, unless single records are larger.
const POLL_BYTES_MAX: usize = 4 << 20;
/// The pause before a poll waits again, after a wait that ended early and brought no record.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Once one read has ended, how long a poll waits for the others: if they have records, and if they are waiting for some.
const BACKLOG_GRACE: Duration = Duration::from_secs(1);
const WAITING_GRACE: Duration = Duration::from_millis(2);
/// A page that is too large to decode is read again, smaller by this factor.
const SHRINK_FACTOR: u8 = 8;

/// A record with its partition.
pub(crate) type Found = (u32, v1::StoredRecord);

/// A position in a topic.
pub(crate) struct Reader {
    caller: Caller,
    topic: String,
    pub(crate) cursor: Cursor,
    /// Whether a poll takes its records from as few partitions as possible.
    is_in_turn: bool,
    /// Limits a poll after a page was too large to decode. It doubles with each page that fits.
    decodable_max: u32,
    filter: Option<Arc<KeyFilter>>,
    _wait: Option<OwnedSemaphorePermit>,
}

impl Reader {
    fn new(caller: Caller, topic: String, cursor: Cursor) -> Self {
        Self { caller, topic, cursor, is_in_turn: false, decodable_max: u32::MAX, filter: None, _wait: None }
    }

    /// Continues at a cursor.
    pub(crate) fn resume(caller: Caller, topic: String, cursor: &str) -> Result<Self> {
        Ok(Self::new(caller, topic, Cursor::parse(cursor)?))
    }

    /// Starts at a position in the listed partitions, or in all.
    pub(crate) async fn open(
        caller: Caller,
        topic: String,
        from: &str,
        partitions: Option<&str>,
    ) -> Result<Self> {
        let start = Start::parse(from, caller.backend.now_ms())?;
        let chosen = partitions.filter(|text| !text.trim().is_empty()).map(parse_partitions).transpose()?;
        let routing = caller.routing(&topic).await?;
        let has_all_partitions = chosen.is_none();
        let partitions =
            chosen.unwrap_or_else(|| routing.partitions.iter().map(|found| found.partition).collect());
        if partitions.len() > PARTITIONS_MAX {
            return Err(start::too_many_partitions());
        }
        let (at, committed) = match start {
            Start::Group(group) => {
                (cairn_values::Position::Beginning, caller.describe_group(&group).await?.offsets)
            }
            Start::At(at) => (at, Vec::new()),
        };
        let position = |(partition, found): (u32, i64)| {
            let own =
                committed.iter().find(|own| own.partition == partition && own.topic_id == routing.topic_id);
            Position {
                partition,
                offset: own.map_or(found, |own| own.offset),
                last_epoch: own.map(|own| own.leader_epoch).filter(|epoch| *epoch >= 0),
            }
        };
        let located = caller.locate(&topic, &partitions, at).await?;
        let positions = partitions.into_iter().zip(located).map(position).collect();
        let cursor =
            Cursor { topic_id: routing.topic_id, positions, has_all_partitions, has_undecoded_keys: false };
        Ok(Self::new(caller, topic, cursor))
    }

    /// Counts this reader against the limit of long polls and streams.
    pub(crate) fn waiting(self) -> Result<Self> {
        let permit = Arc::clone(&self.caller.shared.waits).try_acquire_owned();
        Ok(Self { _wait: Some(permit.or(Err(Problem::busy("long polls and streams")))?), ..self })
    }

    /// Returns only the records of the filter's key, if there is a filter.
    pub(crate) fn only(self, filter: Option<Arc<KeyFilter>>) -> Self {
        Self { filter, ..self }
    }

    /// Makes the partitions take turns at filling a poll, instead of sharing each poll. A read decompresses whole batches however
    /// few records it keeps, so one large read costs much less than many small ones.
    pub(crate) fn in_turn(self) -> Self {
        Self { is_in_turn: true, ..self }
    }

    /// Returns at most `limit` records, and waits up to `wait` if there are none. The records of each partition are adjacent.
    /// After an error, discard the reader.
    async fn poll(&mut self, limit: u32, wait: Duration) -> Result<Vec<Found>> {
        let deadline = self.caller.backend.elapsed() + wait;
        let mut has_waited = false;
        loop {
            let before = self.cursor.offset_sum();
            let records = self.read_next(limit, deadline).await?;
            // Reads name the topic, so they may have reached a new one of the same name.
            self.follow_topic().await?;
            let now = self.caller.backend.elapsed();
            if !records.is_empty() {
                return Ok(records);
            }
            if self.cursor.offset_sum() != before {
                // The cursor is passing aborted records or other keys, of which there may be a long run.
                if now > deadline + BACKLOG_GRACE {
                    return Ok(records);
                }
                continue;
            }
            if now >= deadline {
                return Ok(records);
            }
            if std::mem::replace(&mut has_waited, true) {
                sleep(deadline.saturating_sub(now).min(RETRY_INTERVAL)).await;
            }
            let left = deadline.saturating_sub(self.caller.backend.elapsed());
            self.caller.backend.await_records(&self.topic, &self.cursor.offsets(), left).await?;
        }
    }

    /// Reads the partitions that have unread records. If none has, and they are few, the reads wait until `deadline`.
    async fn read_next(&mut self, limit: u32, deadline: Duration) -> Result<Vec<Found>> {
        let routing = self.follow_topic().await?;
        let partitions = self.cursor.partitions();
        let ends = self
            .caller
            .try_offsets(&routing, &partitions, At::Latest(true), v1::Isolation::ReadCommitted)
            .await;
        if let Some(problem) =
            ends.iter().filter_map(|end| end.as_ref().err()).find(|problem| !problem.retryable)
        {
            return Err(problem.clone());
        }
        let ends: Vec<_> = ends.into_iter().map(Result::ok).collect();
        let shares = self.cursor.plan(&ends, limit);
        if shares.is_empty() && partitions.len() <= READS_MAX {
            let share = (limit / u32::try_from(partitions.len()).unwrap_or(1)).max(1);
            let shares = self.cursor.positions.iter().map(|position| (*position, share)).collect();
            return self.read(shares, limit, deadline.saturating_sub(self.caller.backend.elapsed())).await;
        }
        let first = self.cursor.plan_in_turn(&ends, limit);
        if self.is_in_turn && first.len() < shares.len() {
            let before = self.cursor.offset_sum();
            match self.read(first, limit, Duration::ZERO).await {
                // A partition that cannot be read now must not block the others.
                Ok(records) if records.is_empty() && self.cursor.offset_sum() == before => {}
                Err(problem) if problem.retryable && self.cursor.offset_sum() == before => {}
                outcome => return outcome,
            }
        }
        self.read(shares, limit, Duration::ZERO).await
    }

    /// Like [`Self::poll`], and decodes the records if there is a decoder. Returns no more records than fit its budget.
    pub(crate) async fn poll_decoded(
        &mut self,
        limit: u32,
        wait: Duration,
        decoder: Option<&Decoder>,
    ) -> Result<(Vec<Found>, Vec<DecodedRecord>)> {
        loop {
            let before = self.cursor.clone();
            let records = self.poll(limit.min(self.decodable_max), wait).await?;
            let stored = records.iter().map(|(_, record)| record).collect();
            if let Some(decoded) = decode(decoder, stored, POLL_BYTES_MAX).await? {
                self.decodable_max = self.decodable_max.saturating_mul(2);
                return Ok((records, decoded));
            }
            self.cursor = before;
            self.decodable_max = u32::try_from(records.len()).unwrap_or(limit).div_ceil(SHRINK_FACTOR.into());
        }
    }

    /// Counts the offsets after the cursor, or returns `None` if a leader does not respond.
    pub(crate) async fn remaining(&mut self) -> Option<u64> {
        let routing = self.follow_topic().await.ok()?;
        let partitions = self.cursor.partitions();
        let ends = self
            .caller
            .try_offsets(&routing, &partitions, At::Latest(true), v1::Isolation::ReadCommitted)
            .await;
        let end =
            ends.into_iter().try_fold(0, |sum, end| Some(end.ok()?.unsigned_abs().saturating_add(sum)))?;
        Some(end.saturating_sub(self.cursor.offset_sum()))
    }

    /// Checks that the topic is still the cursor's, and adds its new partitions to the cursor.
    async fn follow_topic(&mut self) -> Result<v1::TopicRouting> {
        let routing = self.caller.routing(&self.topic).await?;
        if routing.topic_id != self.cursor.topic_id {
            let detail =
                "the cursor belongs to another topic, or the topic was recreated: start again without it";
            return Err(Problem::of_status(StatusCode::GONE, "TOPIC_REPLACED", detail));
        }
        let known = self.cursor.positions.len();
        if self.cursor.has_all_partitions && routing.partitions.len() > known {
            if routing.partitions.len() > PARTITIONS_MAX {
                return Err(start::too_many_partitions());
            }
            for added in routing.partitions.iter().skip(known) {
                self.cursor.advance(Position { partition: added.partition, offset: 0, last_epoch: None });
            }
        }
        Ok(routing)
    }

    /// Reads the partitions concurrently. A page that is late or exceeds `limit` is dropped, and a later poll reads it again.
    async fn read(&mut self, shares: Vec<(Position, u32)>, limit: u32, wait: Duration) -> Result<Vec<Found>> {
        let max_bytes = u32::try_from(POLL_BYTES_MAX / shares.len().max(1)).unwrap_or(u32::MAX);
        let caller = &self.caller;
        let filter = self.filter.as_deref();
        let mut reads = FuturesUnordered::new();
        for (position, max_records) in shares {
            // A partition uses up its turn even if the read fails.
            self.cursor.advance(position);
            let request = v1::ReadRecordsRequest {
                topic: self.topic.clone(),
                partition: position.partition,
                start: Some(read_records_request::Start::Offset(position.offset)),
                last_epoch: position.last_epoch,
                max_records,
                max_bytes,
                wait_ms: u32::try_from(wait.as_millis()).unwrap_or(u32::MAX),
            };
            reads.push(async move {
                (position, key::read_page(caller, filter, request, None, wait + FAILOVER_TIMEOUT).await)
            });
        }
        let mut pages: Vec<_> = reads.next().await.into_iter().collect();
        let rest = async {
            while let Some(page) = reads.next().await {
                pages.push(page);
            }
        };
        let _ = timeout(if wait.is_zero() { BACKLOG_GRACE } else { WAITING_GRACE }, rest).await;
        let mut records = Vec::new();
        let mut failure = None;
        for (position @ Position { partition, .. }, page) in pages {
            match page {
                Ok(page)
                    if page.next_offset != position.offset
                        && records.len() + page.records.len() <= limit as usize =>
                {
                    self.cursor.advance(Position {
                        partition,
                        offset: page.next_offset,
                        last_epoch: page.last_epoch,
                    });
                    records.extend(page.records.into_iter().map(|record| (partition, record)));
                }
                Ok(_) => {}
                Err(problem) if problem.retryable => failure = Some(problem),
                Err(problem) if problem.rejects_caller() => return Err(problem),
                Err(problem) => {
                    return Err(Problem {
                        detail: format!("partition {partition}: {}", problem.detail),
                        ..problem
                    });
                }
            }
        }
        if records.is_empty() && wait.is_zero() && !reads.is_empty() {
            failure.get_or_insert(Problem::new(ErrorCode::TimedOut, "a partition's leader did not respond"));
        }
        failure.filter(|_| records.is_empty()).map_or(Ok(records), Err)
    }
}

/// Calls [`Decoder::decode`], or leaves every record undecoded.
async fn decode(
    decoder: Option<&Decoder>,
    records: Vec<&v1::StoredRecord>,
    page_bytes: usize,
) -> Result<Option<Vec<DecodedRecord>>> {
    match decoder {
        Some(decoder) => decoder.decode(records, page_bytes).await,
        None => Ok(Some(records.iter().map(|_| DecodedRecord::default()).collect())),
    }
}
