//! Checks the records that a table has read without this cluster's statuses showing it.
//!
//! A cluster that was started from a copy of the brokers' disks has the same ids, and can have the same leader epochs. Only the
//! records show that its workers have moved the positions over offsets at which this topic has other records.

use super::{
    input::{Input, READ, look_up},
    positions::{Fingerprint, Positions},
    task::Task,
};
use crate::worker::{failure::Failure, progress::BLOCKED_AFTER};
use cairn_client::{ConsumeError, Isolation, OffsetAt};
use cairn_pool::TableProgress;
use std::ops::Range;
use tokio::time::timeout;

/// The bytes that brokers may push, of which only the first record is needed.
const FETCH_BUFFER_BYTES: usize = 64 << 10;

/// Returns each partition whose last row is not a record of this topic, with the offset that is `known` to be in the table.
pub(super) async fn find(
    task: &Task<'_>,
    input: &Input,
    known: &TableProgress,
    stored: &Positions,
) -> Result<Vec<(u32, i64)>, Failure> {
    if !has_other_writer_moved(input, known, stored) {
        return Ok(Vec::new());
    }
    let mut found = Vec::new();
    for partition in 0..input.partitions {
        let known_offset = known.offsets.get(partition as usize).copied().unwrap_or(0);
        let Some(last) = stored.get(partition).last.filter(|last| last.offset >= known_offset) else {
            continue;
        };
        let (_, end) = Box::pin(look_up(task, partition, OffsetAt::Latest)).await?;
        if last.offset >= end || differs(task, partition, last).await? {
            found.push((partition, known_offset));
        }
    }
    Ok(found)
}

/// Returns each partition in which a clone has passed offsets without adding a row, with the offset to read again. This topic can
/// have records where the clone had markers.
pub(super) async fn find_without_rows(
    task: &Task<'_>,
    input: &Input,
    known: &TableProgress,
    stored: &Positions,
) -> Result<Vec<(u32, i64)>, Failure> {
    if !has_other_writer_moved(input, known, stored) {
        return Ok(Vec::new());
    }
    let has_same_totals =
        known.counters.rows == stored.counters.rows && known.counters.losses == stored.counters.losses;
    let mut found = Vec::new();
    for partition in 0..input.partitions {
        let position = stored.get(partition);
        let after_rows =
            position.last.map(|last| last.offset.saturating_add(1)).or(has_same_totals.then_some(0));
        let from = after_rows.map_or(position.offset, |offset| offset.max(known.offset(partition)));
        if from < position.offset {
            let scan = Box::pin(first_unread(task, partition, from..position.offset));
            let unread =
                timeout(BLOCKED_AFTER, scan).await.map_err(|_elapsed| unavailable(partition, from))??;
            found.extend(unread.map(|offset| (partition, offset)));
        }
    }
    Ok(found)
}

/// Returns the first of the offsets that has a committed record, or that the log has not reached.
async fn first_unread(task: &Task<'_>, partition: u32, offsets: Range<i64>) -> Result<Option<i64>, Failure> {
    let (_, log_start) = Box::pin(look_up(task, partition, OffsetAt::Earliest)).await?;
    let (_, end) = Box::pin(look_up(task, partition, OffsetAt::Latest)).await?;
    let mut next = offsets.start.max(log_start);
    let builder = task.shared.client.consumer().buffer_bytes(FETCH_BUFFER_BYTES);
    let builder = builder.assign_at(task.input(), partition, next, None);
    let mut consumer = Box::pin(builder.build()).await.map_err(|error| Failure::cannot(READ, &error))?;
    while next < offsets.end.min(end) {
        let mut run = match consumer.next_batch().await.unwrap_or(Err(ConsumeError::Closed)) {
            Ok(run) => run,
            Err(ConsumeError::Damaged { .. } | ConsumeError::Corrupt { .. }) => return Ok(None),
            Err(error) => return Err(Failure::cannot(READ, &error)),
        };
        if let Some(record) = run.next() {
            return Ok(record.ok().map(|record| record.offset).filter(|offset| *offset < offsets.end));
        }
        next = run.next_offset();
    }
    Ok((next < offsets.end).then_some(next))
}

fn unavailable(partition: u32, offset: i64) -> Failure {
    Failure::cannot(READ, &format!("partition {partition} delivers no record at offset {offset}"))
}

fn has_other_writer_moved(input: &Input, known: &TableProgress, stored: &Positions) -> bool {
    known.topic_id == input.topic_id
        && known.cluster_id == input.cluster_id
        && stored.topic_id == input.topic_id
        && stored.cluster_id == input.cluster_id
        && known.offsets != stored.offsets()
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
