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
use cairn_client::{ConsumeError, OffsetAt};
use cairn_pool::TableProgress;
use tokio::time::timeout;

/// The bytes that brokers may push, of which only the first record is needed.
const FETCH_BUFFER_BYTES: usize = 1 << 20;

/// Returns each partition whose last row is not a record of this topic, with the offset that is `known` to be in the table.
pub(super) async fn find(
    task: &Task<'_>,
    input: &Input,
    known: &TableProgress,
    stored: &Positions,
) -> Result<Vec<(u32, i64)>, Failure> {
    let is_same_source = known.topic_id == input.topic_id
        && known.cluster_id == input.cluster_id
        && stored.topic_id == input.topic_id
        && stored.cluster_id == input.cluster_id;
    if !is_same_source || known.offsets == stored.offsets() {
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

/// Returns whether the partition has something else at the offset. A record that is deleted, compacted or corrupt proves nothing.
pub(super) async fn differs(task: &Task<'_>, partition: u32, last: Fingerprint) -> Result<bool, Failure> {
    timeout(BLOCKED_AFTER, Box::pin(read_and_compare(task, partition, last))).await.map_err(|_elapsed| {
        let reason = format!("partition {partition} delivers no record at offset {}", last.offset);
        Failure::cannot(READ, &reason)
    })?
}

async fn read_and_compare(task: &Task<'_>, partition: u32, last: Fingerprint) -> Result<bool, Failure> {
    let builder = task.shared.client.consumer().buffer_bytes(FETCH_BUFFER_BYTES);
    let builder = builder.assign_at(task.input(), partition, last.offset, None);
    let mut consumer = Box::pin(builder.build()).await.map_err(|error| Failure::cannot(READ, &error))?;
    match consumer.next_batch().await.unwrap_or(Err(ConsumeError::Closed)) {
        Ok(mut run) => Ok(match run.next() {
            Some(Ok(record)) if record.offset == last.offset => Fingerprint::of(&record) != last,
            Some(Err(_)) => false,
            // If the run has the offset, then it belongs to a marker or to an aborted record.
            _ => !run.leader_epochs().is_empty() && run.compacted_from() != Some(last.offset),
        }),
        Err(
            ConsumeError::OffsetOutOfRange { .. }
            | ConsumeError::Damaged { .. }
            | ConsumeError::Corrupt { .. },
        ) => Ok(false),
        Err(error) => Err(Failure::cannot(READ, &error)),
    }
}
