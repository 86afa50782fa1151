//! Redrives a queue's dead letters as the caller. It shares its decisions, its position and its lock with `cairn queue redrive`.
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
        Content, REDRIVE_GROUP_SUFFIX, is_copied,
        redrive::{Choice, Letter, Options, Pass, Position, Redrive, Source},
        remove_mirror_headers,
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
    /// Sends the copies in the dead letters even if their topic no longer has the same records.
    trust_copies: bool,
}

/// A record to send, with the offset of its letter.
struct Outgoing {
    offset: i64,
    topic: String,
    record: v1::NewRecord,
}

/// One request's work. It holds the lock.
struct Sender {
    caller: Caller,
    dead_letter_topic: String,
    lock: Lock,
    deadline: Duration,
    outgoing: Vec<Outgoing>,
    redrive: Redrive,
}

/// Returns a record's headers in the form that `cairn_proto::dead_letter` reads.
pub(crate) fn headers_of(record: &v1::StoredRecord) -> Headers {
    let header = |header: &v1::RecordHeader| Header {
        key: if header.raw_key.is_empty() { header.key.clone().into() } else { header.raw_key.clone() },
        value: header.value.clone(),
    };
    record.headers.iter().map(header).collect()
}

/// Copies a record for its original partition, without the headers of a dead letter.
fn copy(partition: u32, source: v1::StoredRecord, headers: &Headers) -> v1::NewRecord {
    let headers = headers.iter().filter(is_copied).map(|header| v1::RecordHeader {
        key: String::from_utf8_lossy(&header.key).into_owned(),
        value: header.value,
        ..Default::default()
    });
    v1::NewRecord {
        key: source.key,
        value: source.value,
        headers: headers.collect(),
        timestamp_ms: None,
        partition: Some(partition),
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
    /// Returns false if the time has run out first.
    async fn run(&mut self, queue: &str, partitions: u32) -> Result<bool> {
        let group = format!("{queue}{REDRIVE_GROUP_SUFFIX}");
        let positions = self.caller.redrive_positions(&group, &self.dead_letter_topic).await?;
        let numbers = Vec::from_iter(0..partitions);
        let logs = self.caller.committed_ranges(&self.dead_letter_topic, &numbers).await?;
        for (partition, log) in numbers.into_iter().zip(logs) {
            let pass = self.redrive.begin(partition, log, &positions);
            if !Box::pin(self.run_pass(pass)).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn run_pass(&mut self, mut pass: Pass) -> Result<bool> {
        if pass.needs_commit {
            self.lock.commit(pass.position()).await?;
        }
        let mut position = pass.first_due(0);
        while position < pass.end {
            if self.caller.backend.elapsed() >= self.deadline {
                return Ok(false);
            }
            let page = self.read(pass.partition, position).await?;
            let next_offset = page.next_offset;
            let stopped_at = Box::pin(self.send_page(page.records, &mut pass)).await?;
            pass.advance(stopped_at.unwrap_or(next_offset));
            self.lock.commit(pass.position()).await?;
            if stopped_at.is_some() {
                break;
            }
            position = pass.first_due(next_offset);
        }
        Ok(true)
    }

    async fn read(&self, partition: u32, offset: i64) -> Result<v1::ReadRecordsResponse> {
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
        Ok(page)
    }

    /// Sends the due letters of a page. After an error it commits those that were confirmed.
    async fn send_page(&mut self, records: Vec<v1::StoredRecord>, pass: &mut Pass) -> Result<Option<i64>> {
        let redriven = self.redrive.report.redriven;
        let result = Box::pin(self.send_due(records, pass)).await;
        if result.is_err() {
            for outgoing in &self.outgoing {
                pass.keep(outgoing.offset);
            }
            if let Some(position) = self.redrive.position_after_error(pass, redriven) {
                // The first error matters more. Without the commit, the next request only repeats records.
                let _ = self.lock.commit(position).await;
            }
        }
        result
    }

    /// Returns the offset at which it stopped, if the list of unsent letters is full.
    async fn send_due(&mut self, records: Vec<v1::StoredRecord>, pass: &mut Pass) -> Result<Option<i64>> {
        for record in records {
            // Flush before the letter is taken, so that an error leaves it due.
            if pass.must_await(self.outgoing.len()) {
                self.flush(pass).await?;
            }
            let offset = record.offset;
            let mut headers = headers_of(&record);
            remove_mirror_headers(&mut headers);
            let content = Content::new(record.key.clone(), record.value.clone(), &headers);
            let letter = Letter { offset, timestamp_ms: record.timestamp_ms, content, headers };
            let is_due = self.redrive.take(pass, &letter, self.caller.backend.now_ms()).map_err(|error| {
                Problem::conflict(format!(
                    "{error}: set the maximum age to the time since the last redrive, or to a longer time to send them all"
                ))
            })?;
            if !is_due {
                continue;
            }
            if self.redrive.stops_at(pass, offset) {
                self.flush(pass).await?;
                return Ok(Some(offset));
            }
            match self.redrive.choose(pass, &letter) {
                Some(Choice::Copy(origin)) => {
                    let record = copy(origin.partition, record, &letter.headers);
                    self.outgoing.push(Outgoing { offset, topic: origin.topic, record });
                    pass.advance(offset + 1);
                }
                Some(Choice::Original(origin)) => {
                    let (found, original) =
                        read_original(&self.caller, &origin).await.inspect_err(|_| pass.keep(offset))?;
                    let is_accepted = self.redrive.accepts_original(pass, &letter, &origin, found);
                    let Some(original) = original.filter(|_| is_accepted) else { continue };
                    let headers = headers_of(&original);
                    let record = copy(origin.partition, original, &headers);
                    self.outgoing.push(Outgoing { offset, topic: origin.topic, record });
                    pass.advance(offset + 1);
                    // The page's size does not limit the originals, so the request keeps only one in memory.
                    self.flush(pass).await?;
                }
                None => {}
            }
        }
        self.flush(pass).await?;
        Ok(None)
    }

    /// Sends one batch to each partition. If a topic rejects a batch, it sends those records one by one, to find the cause. After an
    /// error, `pass` lists the letters that were not confirmed.
    async fn flush(&mut self, pass: &mut Pass) -> Result<()> {
        let mut batches = BTreeMap::<(String, Option<u32>), Vec<Outgoing>>::new();
        for outgoing in std::mem::take(&mut self.outgoing) {
            pass.keep(outgoing.offset);
            batches.entry((outgoing.topic.clone(), outgoing.record.partition)).or_default().push(outgoing);
        }
        for ((topic, _), batch) in batches {
            if batch.len() > 1 {
                let records: Vec<v1::NewRecord> =
                    batch.iter().map(|outgoing| outgoing.record.clone()).collect();
                match self.send(&topic, records).await {
                    Ok(()) => {
                        for outgoing in &batch {
                            pass.finish(outgoing.offset);
                        }
                        continue;
                    }
                    Err(problem) if is_about_a_record(&problem) => {}
                    Err(problem) => return Err(problem),
                }
            }
            for Outgoing { offset, record, .. } in batch {
                match self.send(&topic, vec![record]).await {
                    Ok(()) => pass.finish(offset),
                    Err(problem) if is_about_a_record(&problem) => {
                        pass.finish(offset);
                        self.redrive.skip(pass, offset, problem.detail);
                    }
                    Err(problem) => return Err(problem),
                }
            }
        }
        Ok(())
    }

    async fn send(&mut self, topic: &str, records: Vec<v1::NewRecord>) -> Result<()> {
        self.lock.confirm().await?;
        let count = records.len() as u64;
        let request = v1::SendRecordsRequest { topic: topic.to_owned(), records };
        // The call's own deadline starts only after any wait for the request quota.
        let sent = timeout(SEND_TIMEOUT, self.caller.call_with(None, SEND_TIMEOUT, SEND, request)).await;
        let response = sent.map_err(|_elapsed| {
            Problem::new(
                ErrorCode::OutcomeUnknown,
                format!("topic {topic} did not confirm the records in time"),
            )
        })??;
        Problem::check(response.error, &response.message)?;
        self.redrive.report.redriven += count;
        Ok(())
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
        trust_copies: request.trust_copies,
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
    let mut sender = Sender {
        caller: caller.clone(),
        dead_letter_topic: topic,
        lock,
        deadline: caller.backend.elapsed() + WORK_TIME,
        outgoing: Vec::new(),
        redrive: Redrive::new(&name, options, sources),
    };
    let result = Box::pin(sender.run(&name, partitions)).await;
    sender.lock.release().await;
    let report = &sender.redrive.report;
    let redriven = conclude(result, report, options.discard_unsent)?;
    Ok(([(NOTE_HEADER, format!("the redrive {}", summary(report)))], Json(redriven)).into_response())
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
