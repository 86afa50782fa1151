//! Reads committed records from several partitions of a topic, for long polls, streams and the record browser.
//!
//! Invariant: the cursor passes a record only in the poll that returns it. A position that no longer exists is an error.

mod backward;
mod cursor;
mod offsets;
mod start;

pub(crate) use backward::{BackwardReader, Select};
pub(crate) use cursor::PARTITIONS_MAX;
pub(crate) use offsets::leader;
pub(crate) use start::invalid_position;

use crate::{
    caller::{Caller, FAILOVER_TIMEOUT},
    codec::{DecodedRecord, Decoder},
    methods::READ,
    problem::{Problem, Result},
};
use axum::http::StatusCode;
use cairn_proto::v1::{self, ErrorCode, offset_query::At, read_records_request};
use cursor::{Cursor, Position, READS_MAX};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use start::Start;
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::OwnedSemaphorePermit,
    time::{sleep, timeout},
};

/// The size of the records of one poll, unless single records are larger.
const POLL_BYTES_MAX: usize = 4 << 20;
/// How often a reader with too many partitions to wait on each of them checks their end offsets.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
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
    _wait: Option<OwnedSemaphorePermit>,
}

impl Reader {
    /// Continues at a cursor.
    pub(crate) fn resume(caller: Caller, topic: String, cursor: &str) -> Result<Self> {
        Ok(Self { caller, topic, cursor: Cursor::parse(cursor)?, _wait: None })
    }

    /// Starts at a position in the listed partitions, or in all.
    pub(crate) async fn open(
        caller: Caller,
        topic: String,
        from: &str,
        partitions: Option<&str>,
    ) -> Result<Self> {
        let start = Start::parse(from, caller.backend.now_ms())?;
        let chosen =
            partitions.filter(|text| !text.trim().is_empty()).map(start::parse_partitions).transpose()?;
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
        let cursor = Cursor { topic_id: routing.topic_id, positions, has_all_partitions };
        Ok(Self { caller, topic, cursor, _wait: None })
    }

    /// Counts this reader against the limit of long polls and streams.
    pub(crate) fn waiting(self) -> Result<Self> {
        let permit = Arc::clone(&self.caller.shared.waits).try_acquire_owned();
        Ok(Self { _wait: Some(permit.or(Err(Problem::busy("long polls and streams")))?), ..self })
    }

    /// Returns at most `limit` records, and waits up to `wait` if there are none. After an error, discard the reader.
    pub(crate) async fn poll(&mut self, limit: u32, wait: Duration) -> Result<Vec<Found>> {
        let deadline = self.caller.backend.elapsed() + wait;
        loop {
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
            let shares = self.cursor.plan(&ends.into_iter().map(Result::ok).collect::<Vec<_>>(), limit);
            let before = self.cursor.clone();
            let left = deadline.saturating_sub(self.caller.backend.elapsed());
            let records = if shares.is_empty() && partitions.len() <= READS_MAX {
                let share = (limit / u32::try_from(partitions.len()).unwrap_or(1)).max(1);
                let shares = self.cursor.positions.iter().map(|position| (*position, share)).collect();
                self.read(shares, limit, left).await?
            } else {
                self.read(shares, limit, Duration::ZERO).await?
            };
            // Reads name the topic, so they may have reached a new one of the same name.
            self.follow_topic().await?;
            let left = deadline.saturating_sub(self.caller.backend.elapsed());
            if !records.is_empty() || (left.is_zero() && self.cursor == before) {
                return Ok(records);
            }
            if self.cursor == before {
                sleep(left.min(POLL_INTERVAL)).await;
            } else if self.caller.backend.elapsed() > deadline + BACKLOG_GRACE {
                // The cursor is passing a long run of aborted records.
                return Ok(records);
            }
        }
    }

    /// Like [`Self::poll`], and decodes the records if there is a decoder. Returns no more records than fit its budget.
    pub(crate) async fn poll_decoded(
        &mut self,
        mut limit: u32,
        wait: Duration,
        decoder: Option<&Decoder>,
    ) -> Result<(Vec<Found>, Vec<DecodedRecord>)> {
        loop {
            let before = self.cursor.clone();
            let records = self.poll(limit, wait).await?;
            let stored = records.iter().map(|(_, record)| record).collect();
            if let Some(decoded) = decode(decoder, stored, POLL_BYTES_MAX).await? {
                return Ok((records, decoded));
            }
            self.cursor = before;
            limit = u32::try_from(records.len()).unwrap_or(limit).div_ceil(SHRINK_FACTOR.into());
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
        let mut reads = FuturesUnordered::new();
        for (position, max_records) in shares {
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
                (position, caller.call_with(None, wait + FAILOVER_TIMEOUT, READ, request).await)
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
