//! Checks the records that a table has read without this cluster's statuses showing it.
//!
//! A cluster that was started from a copy of the brokers' disks has the same ids, and can have the same leader epochs. Only the
//! records show that its workers have moved the positions over offsets at which this topic has other records.

use super::{
    input::{Input, look_up},
    positions::Positions,
    reread::{differs, first_after_rows, first_unread},
    task::Task,
};
use crate::worker::failure::Failure;
use cairn_client::OffsetAt;
use cairn_pool::TableProgress;

/// Returns each partition whose rows may not be the records of this topic, with the offset that is `known` to be in the table.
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
    // A transaction that was open in the copy can be aborted only in the clone. Its marker then follows every record that both have.
    let mut before_markers = Vec::new();
    for partition in 0..input.partitions {
        let known_offset = known.offset(partition);
        let position = stored.get(partition);
        let Some(last) = position.last.filter(|last| last.offset >= known_offset) else { continue };
        let (_, end) = Box::pin(look_up(task, partition, OffsetAt::Latest)).await?;
        if last.offset >= end || differs(task, partition, last).await? {
            found.push((partition, known_offset));
        } else if !position.without_rows().is_empty() {
            before_markers.push((partition, known_offset));
        }
    }
    if !before_markers.is_empty()
        && (!found.is_empty() || Box::pin(has_more_records_than_rows(task, input, known, stored)).await?)
    {
        found.append(&mut before_markers);
    }
    Ok(found)
}

/// Compares the rows that the table has beyond the `known` ones with the committed records at their offsets.
async fn has_more_records_than_rows(
    task: &Task<'_>,
    input: &Input,
    known: &TableProgress,
    stored: &Positions,
) -> Result<bool, Failure> {
    // After a new or a longer loss, the offsets no longer show how many rows there should be.
    if known.counters.losses != stored.counters.losses || known.losses.last() != stored.losses.last() {
        return Ok(false);
    }
    let mut rows = stored.counters.rows.saturating_sub(known.counters.rows);
    for partition in 0..input.partitions {
        let Some(last) = stored.get(partition).last else { continue };
        let offsets = known.offset(partition)..last.offset.saturating_add(1);
        if Box::pin(first_after_rows(task, partition, offsets, &mut rows)).await?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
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
    let mut found = Vec::new();
    for partition in 0..input.partitions {
        let passed = stored.get(partition).without_rows();
        let offsets = passed.start.max(known.offset(partition))..passed.end;
        found.extend(first_unread(task, partition, offsets).await?.map(|offset| (partition, offset)));
    }
    Ok(found)
}

fn has_other_writer_moved(input: &Input, known: &TableProgress, stored: &Positions) -> bool {
    known.topic_id == input.topic_id
        && known.cluster_id == input.cluster_id
        && stored.topic_id == input.topic_id
        && stored.cluster_id == input.cluster_id
        && known.offsets != stored.offsets()
}
