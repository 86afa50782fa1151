//! Redrives a queue's dead letters as the caller. It shares its loop, its position and its lock with `cairn queue redrive`.
//!
//! `cairn_proto::dead_letter::redrive` states the guarantees. This module reads, sends and commits.

mod lock;
mod original;
mod outcome;

use crate::{
    body::JsonBody,
    caller::Caller,
    methods::{COMPARE_WRITERS, READ, SEND},
    problem::{Problem, Result},
    safety::NOTE_HEADER,
};
use axum::{
    Json,
    extract::Path,
    response::{IntoResponse as _, Response},
};
use cairn_proto::{
    dead_letter::{
        Origin, Original, REDRIVE_GROUP_SUFFIX, TrustedCopies,
        redrive::{
            Io, Letter, NeedsMaxAge, Options, Outgoing, Page, Pass, Position, Redrive, Report, Source,
        },
    },
    record::{Header, Headers},
    v1::{self, ErrorCode, read_records_request::Start},
};
use lock::Lock;
use original::read_original;
use outcome::{Redriven, conclude, summary};
use serde::Deserialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::timeout;
use utoipa::ToSchema;

/// A request reads no further page after this time, so that it ends before a proxy would cancel it.
const WORK_TIME: Duration = Duration::from_secs(20);
/// The deadline of a send. It must end within the lock's session.
const SEND_TIMEOUT: Duration = Duration::from_secs(20);
const PAGE_RECORDS: u32 = 500;
const PAGE_BYTES: u32 = 512 << 10;

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct RedriveOptions {
    /// Skips the dead letters that are older than this, such as `3d`, also in later runs.
    max_age: Option<String>,
    /// Gives up the dead letters that cannot be sent, instead of keeping them for the next run.
    discard_unsent: bool,
    /// Sends a dead letter's copy if its original has expired. A copy that the topic contradicts is not sent.
    trust_copies: bool,
}

/// One request's work. It holds the lock.
struct Sender {
    caller: Caller,
    dead_letter_topic: String,
    lock: Lock,
    deadline: Duration,
}

/// Returns a record's headers in the form that `cairn_proto::dead_letter` reads.
pub(crate) fn headers_of(record: &v1::StoredRecord) -> Headers {
    let header = |header: &v1::RecordHeader| Header {
        key: if header.raw_key.is_empty() { header.key.clone().into() } else { header.raw_key.clone() },
        value: header.value.clone(),
    };
    record.headers.iter().map(header).collect()
}

fn letter_of(record: v1::StoredRecord) -> Letter {
    let headers = headers_of(&record);
    Letter::new(record.offset, record.timestamp_ms, record.key, record.value, headers)
}

fn record_of(outgoing: &Outgoing) -> v1::NewRecord {
    let content = outgoing.content.clone();
    let headers =
        content.headers.into_iter().map(|(key, value)| v1::RecordHeader { key, value, ..Default::default() });
    v1::NewRecord {
        key: content.key,
        value: content.value,
        headers: headers.collect(),
        timestamp_ms: None,
        partition: Some(outgoing.partition),
    }
}

/// Whether a topic has rejected a batch because of a record in it. It has then appended nothing.
fn is_about_a_record(problem: &Problem) -> bool {
    problem.status == 413 || problem.is(ErrorCode::InvalidRecord)
}

impl Caller {
    /// Returns how far the redrives that commit to `group` have come in a dead-letter topic.
    pub(crate) async fn redrive_positions(&self, group: &str, topic: &str) -> Result<Vec<Position>> {
        let offsets = match self.describe_group(group).await {
            Err(problem) if problem.is(ErrorCode::UnknownGroup) => Vec::new(),
            described => described?.offsets,
        };
        let own = offsets.into_iter().filter(|entry| entry.topic == topic);
        Ok(own
            .map(|entry| Position {
                partition: entry.partition,
                offset: entry.offset,
                metadata: entry.metadata,
            })
            .collect())
    }
}

impl Sender {
    /// Sends records of one partition, and confirms their letters.
    async fn send_batch(&mut self, topic: &str, batch: &[Outgoing], pass: &mut Pass<'_>) -> Result<()> {
        self.lock.confirm().await?;
        let request = v1::SendRecordsRequest {
            topic: topic.to_owned(),
            records: batch.iter().map(record_of).collect(),
        };
        // The call's own deadline starts only after any wait for the request quota.
        let sent = timeout(SEND_TIMEOUT, self.caller.call_with(None, SEND_TIMEOUT, SEND, request)).await;
        let response = sent.map_err(|_elapsed| {
            Problem::new(
                ErrorCode::OutcomeUnknown,
                format!("topic {topic} did not confirm the records in time"),
            )
        })??;
        Problem::check(response.error, &response.message)?;
        for outgoing in batch {
            pass.confirm(outgoing.offset);
        }
        Ok(())
    }
}

impl Io for Sender {
    type Error = Problem;

    fn needs_max_age(error: NeedsMaxAge) -> Problem {
        Problem::conflict(format!(
            "{error}: set the maximum age to the time since the last redrive, or to a longer time to send them all"
        ))
    }

    fn now_ms(&self) -> i64 {
        self.caller.backend.now_ms()
    }

    fn has_time(&self) -> bool {
        self.caller.backend.elapsed() < self.deadline
    }

    async fn read(&mut self, partition: u32, offset: i64) -> Result<Page<Problem>> {
        let request = v1::ReadRecordsRequest {
            topic: self.dead_letter_topic.clone(),
            partition,
            start: Some(Start::Offset(offset)),
            max_records: PAGE_RECORDS,
            max_bytes: PAGE_BYTES,
            // A new leader may need a moment before it serves the committed records.
            wait_ms: 5000,
            ..Default::default()
        };
        let page = self.caller.call(READ, request).await?;
        if page.next_offset <= offset {
            let detail =
                format!("partition {partition} of the dead-letter topic does not serve offset {offset} yet");
            return Err(Problem::new(ErrorCode::OffsetNotAvailable, detail));
        }
        Ok(Page {
            letters: Box::new(page.records.into_iter().map(letter_of).map(Ok)),
            next_offset: page.next_offset,
        })
    }

    async fn read_original(&mut self, origin: &Origin, has_copy: bool) -> Result<Original> {
        // The lookups for one page may outlast the lock's session.
        self.lock.confirm().await?;
        read_original(&self.caller, origin, has_copy).await
    }

    /// Sends one batch to each partition. If a topic rejects a batch, it sends those records one by one, to find the cause.
    async fn send(&mut self, records: Vec<Outgoing>, pass: &mut Pass<'_>) -> Result<()> {
        let mut batches = BTreeMap::<(String, u32), Vec<Outgoing>>::new();
        for outgoing in records {
            batches.entry((outgoing.topic.clone(), outgoing.partition)).or_default().push(outgoing);
        }
        for ((topic, _), batch) in batches {
            let mut parts = vec![batch.as_slice()];
            while let Some(part) = parts.pop() {
                match (self.send_batch(&topic, part, pass).await, part) {
                    (Err(problem), _) if !is_about_a_record(&problem) => return Err(problem),
                    (Err(problem), [rejected]) => pass.skip(rejected.offset, problem.detail),
                    (Err(_), _) => parts.extend(part.chunks(1).rev()),
                    (Ok(()), _) => {}
                }
            }
        }
        Ok(())
    }

    async fn commit(&mut self, position: Position) -> Result<()> {
        self.lock.commit(position).await
    }
}

/// Redrive a queue's dead letters
///
/// Appends the records to their original partitions, so every other reader of those topics gets them again too. It sends the
/// letters that no redrive has sent. After about 20 s it stops with status 409, and another request continues. An interrupted
/// request loses no letter, but the next one may repeat some.
#[utoipa::path(post, path = "/queues/{queue}/redrive", request_body = RedriveOptions,
    responses((status = 200, description = "No dead letter is left to send.", body = Redriven)))]
pub(super) async fn redrive_queue(
    caller: Caller,
    Path(name): Path<String>,
    JsonBody(request, _memory): JsonBody<RedriveOptions>,
) -> Result<Response> {
    let max_age = request.max_age.as_deref().map(parse_age).transpose()?;
    let options = Options {
        max_age,
        discard_unsent: request.discard_unsent,
        trust_offsets: false,
        trust_copies: if request.trust_copies { TrustedCopies::Expired } else { TrustedCopies::None },
    };
    let queue = caller.describe_queue(&name).await?;
    let topic = queue.dead_letter_topic;
    if topic.is_empty() {
        return Err(Problem::conflict(
            "the queue has no dead-letter topic: name one with cairn queue config",
        ));
    }
    let targets: BTreeSet<String> = queue.partitions.iter().map(|read| read.topic.clone()).collect();
    let comparison = v1::CompareWritersRequest {
        topic: topic.clone(),
        reads: Vec::new(),
        writes: Vec::from_iter(targets),
    };
    let restricted = caller.call(COMPARE_WRITERS, comparison).await?.restricted;
    let mut sources = Vec::new();
    for read in queue.partitions {
        let has_failures = read.dead + read.unfinished > 0;
        let is_restricted = restricted.contains(&read.topic);
        sources.push(Source { topic: read.topic, partition: read.partition, has_failures, is_restricted });
    }
    let partitions =
        u32::try_from(caller.routing(&topic).await?.partitions.len()).map_err(Problem::internal)?;
    let _permit = caller.shared.waits.try_acquire().or(Err(Problem::busy("long polls and streams")))?;
    let group = format!("{name}{REDRIVE_GROUP_SUFFIX}");
    let lock = Box::pin(Lock::acquire(&caller, &group, &topic, partitions)).await?;
    let deadline = caller.backend.elapsed() + WORK_TIME;
    let mut sender = Sender { caller: caller.clone(), dead_letter_topic: topic.clone(), lock, deadline };
    let redrive = Redrive { queue: name, options, sources };
    let mut report = Report::default();
    let result = Box::pin(async {
        let positions = caller.redrive_positions(&group, &topic).await?;
        let logs = caller.committed_ranges(&topic, &Vec::from_iter(0..partitions)).await?;
        redrive.run(&mut sender, &positions, logs, &mut report).await
    })
    .await;
    sender.lock.release().await;
    let redriven = conclude(result, &report, options.discard_unsent)?;
    Ok(([(NOTE_HEADER, format!("the redrive {}", summary(&report)))], Json(redriven)).into_response())
}

/// Rejects a number without a unit, because a wrong guess would give letters up permanently.
fn parse_age(text: &str) -> Result<Duration> {
    let age = cairn_values::duration(text, Duration::ZERO).ok().filter(|age| !age.is_zero());
    age.ok_or_else(|| Problem::invalid("the maximum age must be a positive duration with a unit, such as 3d"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn age_needs_a_unit() {
        assert_eq!(parse_age("2h").ok(), Some(Duration::from_secs(7200)));
        assert!(parse_age("3").is_err() && parse_age("0s").is_err());
    }
}
