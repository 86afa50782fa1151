//! Reads offsets again that a table has passed, to find out whether the topic still has what the table saw there.

use super::{
    input::{READ, last_stable_offset, look_up},
    positions::Fingerprint,
    task::Task,
};
use crate::worker::{failure::Failure, progress::BLOCKED_AFTER};
use cairn_client::{ConsumeError, Isolation, OffsetAt};
use std::ops::Range;
use tokio::time::timeout;

/// The bytes that brokers may push. Most checks need only the first record.
const FETCH_BUFFER_BYTES: usize = 64 << 10;

/// Returns the first of the offsets that has a committed record, or that a `read_committed` consumer cannot reach yet.
pub(super) async fn first_unread(
    task: &Task<'_>,
    partition: u32,
    offsets: Range<i64>,
) -> Result<Option<i64>, Failure> {
    Box::pin(first_after_rows(task, partition, offsets, &mut 0)).await
}

/// Like [`first_unread`], but passes as many committed records as there are `rows`, and subtracts them.
pub(super) async fn first_after_rows(
    task: &Task<'_>,
    partition: u32,
    offsets: Range<i64>,
    rows: &mut u64,
) -> Result<Option<i64>, Failure> {
    if offsets.is_empty() {
        return Ok(None);
    }
    let (_, log_start) = Box::pin(look_up(task, partition, OffsetAt::Earliest)).await?;
    let end = Box::pin(last_stable_offset(task, partition)).await?;
    let mut next = offsets.start.max(log_start);
    let builder = task.shared.client.consumer().buffer_bytes(FETCH_BUFFER_BYTES);
    let builder = builder.assign_at(task.input(), partition, next, None);
    let mut consumer = Box::pin(builder.build()).await.map_err(|error| Failure::cannot(READ, &error))?;
    while next < offsets.end.min(end) {
        // The limit is for each fetch, because a quota or many aborted records can make the whole scan long.
        let item = timeout(BLOCKED_AFTER, consumer.next_batch()).await;
        let item = item.map_err(|_elapsed| unavailable(partition, next))?;
        let run = match item.unwrap_or(Err(ConsumeError::Closed)) {
            Ok(run) => run,
            Err(ConsumeError::Damaged { .. } | ConsumeError::Corrupt { .. }) => return Ok(None),
            Err(error) => return Err(Failure::cannot(READ, &error)),
        };
        next = run.next_offset();
        for record in run {
            let Some(record) = record.ok().filter(|record| record.offset < offsets.end) else {
                return Ok(None);
            };
            let Some(rest) = rows.checked_sub(1) else { return Ok(Some(record.offset)) };
            *rows = rest;
        }
    }
    Ok((next < offsets.end).then_some(next))
}

fn unavailable(partition: u32, offset: i64) -> Failure {
    Failure::cannot(READ, &format!("partition {partition} delivers no record at offset {offset}"))
}

/// Returns whether the partition has something else at the offset. A record that is deleted, compacted or corrupt proves nothing.
pub(super) async fn differs(task: &Task<'_>, partition: u32, last: Fingerprint) -> Result<bool, Failure> {
    Ok(compare(task, partition, last).await? == Found::Other)
}

/// What a partition has at the offset of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    /// The row's record.
    Same,
    /// Another record, or a marker.
    Other,
    /// The offset is out of range, compacted or corrupt.
    Nothing,
}

pub(super) async fn compare(task: &Task<'_>, partition: u32, last: Fingerprint) -> Result<Found, Failure> {
    let read = Box::pin(read_and_compare(task, partition, last));
    timeout(BLOCKED_AFTER, read).await.map_err(|_elapsed| unavailable(partition, last.offset))?
}

async fn read_and_compare(task: &Task<'_>, partition: u32, last: Fingerprint) -> Result<Found, Failure> {
    let builder = task.shared.client.consumer().buffer_bytes(FETCH_BUFFER_BYTES);
    // A forced promotion aborts a transaction whose marker the copy lacks. Its records still show that the logs match.
    let builder = builder.isolation(Isolation::ReadUncommitted);
    let builder = builder.assign_at(task.input(), partition, last.offset, None);
    let mut consumer = Box::pin(builder.build()).await.map_err(|error| Failure::cannot(READ, &error))?;
    match consumer.next_batch().await.unwrap_or(Err(ConsumeError::Closed)) {
        Ok(mut run) => Ok(match run.next() {
            Some(Ok(record)) if Fingerprint::of(&record) == last => Found::Same,
            Some(Ok(record)) if record.offset == last.offset => Found::Other,
            Some(Err(_)) => Found::Nothing,
            // If the run has the offset, then it belongs to a marker.
            _ if !run.leader_epochs().is_empty() && run.compacted_from() != Some(last.offset) => Found::Other,
            _ => Found::Nothing,
        }),
        Err(
            ConsumeError::OffsetOutOfRange { .. }
            | ConsumeError::Damaged { .. }
            | ConsumeError::Corrupt { .. },
        ) => Ok(Found::Nothing),
        Err(error) => Err(Failure::cannot(READ, &error)),
    }
}
