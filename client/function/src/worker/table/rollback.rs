//! Finds where a table continues after all brokers' disks have returned to an earlier copy.
//!
//! The brokers then choose the same leader epochs again, so a leader accepts a position that belongs to the lost records. The consumer
//! also reconnects without an error. A session therefore compares a partition's last row with the topic whenever the consumer has
//! subscribed again, before it adds further rows.

use super::{
    input::{self, READ, look_up},
    positions::Position,
    reread::{differs, first_unread},
    task::Task,
};
use crate::worker::{failure::Failure, progress::BLOCKED_AFTER};
use cairn_client::{OffsetAt, epochs};
use std::time::Duration;
use tokio::time::{sleep, timeout};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// How a partition compares with what the table has read.
pub(super) enum Finding {
    Intact,
    /// The partition has the last row's record. The table has no row from this offset on, but the partition may have records.
    Unread(i64),
    /// The partition may have other records than the table from this offset on.
    Replaced(i64),
}

async fn check(task: &Task<'_>, partition: u32, position: &Position) -> Result<Finding, Failure> {
    // A rewind leaves no last row.
    if let Some(row) = position.last.or(position.first_row_before(position.offset).map(|(row, _)| row))
        && differs(task, partition, row).await?
    {
        return Box::pin(shared_end(task, partition, position, true)).await.map(Finding::Replaced);
    }
    let unread = first_unread(task, partition, position.without_rows()).await?;
    Ok(unread.map_or(Finding::Intact, Finding::Unread))
}

/// Runs a [`check`] that all partitions wait for, and shows in the table's status if it takes long.
pub(super) async fn check_and_show_wait(
    task: &Task<'_>,
    partition: u32,
    position: &Position,
) -> Result<Finding, Failure> {
    let mut finding = Box::pin(check(task, partition, position));
    if let Ok(finding) = timeout(BLOCKED_AFTER, &mut finding).await {
        return finding;
    }
    let reason = format!("all partitions wait while the writer checks partition {partition} for a rollback");
    let _shown = task.show_wait(Failure::cannot(READ, &reason));
    // The failure replaces the wait at once, or the table would report a recovery between them.
    finding.await.inspect_err(|failure| _ = task.fail(failure.clone()))
}

/// Waits until a partition whose [`check`] has failed can be checked.
pub(super) async fn await_check(task: &Task<'_>, partition: u32, position: Position) {
    loop {
        sleep(RETRY_INTERVAL).await;
        if Box::pin(check(task, partition, &position)).await.is_ok() {
            return;
        }
    }
}

/// Waits until a partition whose [`shared_end`] has failed can be compared.
pub(super) async fn await_shared_end(task: &Task<'_>, partition: u32, position: Position) {
    loop {
        sleep(RETRY_INTERVAL).await;
        if Box::pin(shared_end(task, partition, &position, false)).await.is_ok() {
            return;
        }
    }
}

/// Returns the offset from which the table must read a partition again. It is the position if the leader has all that the
/// table has read. `is_replaced` means that the topic is known to have something else at the offset of the newest row with a digest.
pub(super) async fn shared_end(
    task: &Task<'_>,
    partition: u32,
    position: &Position,
    is_replaced: bool,
) -> Result<i64, Failure> {
    let mut end =
        Box::pin(shared_end_max(task, partition, position, is_replaced)).await?.min(position.offset);
    if !is_replaced && (end == position.offset || position.last.is_some_and(|last| last.offset < end)) {
        return Ok(end);
    }
    // After a further leader change, a rollback looks like a truncation. Only the earlier epochs and their rows show the difference.
    let (_, log_start) = Box::pin(look_up(task, partition, OffsetAt::Earliest)).await?;
    while end > log_start {
        let divergence = Box::pin(input::divergence(task, partition, position, end)).await?;
        if divergence < end {
            end = divergence;
        } else if let Some((row, epoch_start)) = position.first_row_before(end)
            && differs(task, partition, row).await?
        {
            end = epoch_start;
        } else if let Some(unread) = first_unread(task, partition, position.before_first_row(end)).await? {
            end = unread;
        } else {
            break;
        }
    }
    Ok(end)
}

/// Returns an upper bound of the [`shared_end`], from the last row and the last epoch.
async fn shared_end_max(
    task: &Task<'_>,
    partition: u32,
    position: &Position,
    is_replaced: bool,
) -> Result<i64, Failure> {
    let divergence = Box::pin(input::divergence(task, partition, position, position.offset)).await?;
    let last = match position.last {
        Some(last) if is_replaced || divergence <= last.offset || differs(task, partition, last).await? => {
            last
        }
        // A reused epoch can end after records that have replaced markers.
        _ => {
            let passed = position.without_rows();
            let unread = first_unread(task, partition, passed.start..divergence.min(passed.end)).await?;
            return Ok(unread.unwrap_or(divergence));
        }
    };
    let (current_epoch, _) = Box::pin(look_up(task, partition, OffsetAt::Latest)).await?;
    // Only a later leader truncates a log, and then the epochs show where.
    let last_epoch = epochs::last_before(&position.epochs, position.offset);
    let is_reused = current_epoch.zip(last_epoch).is_some_and(|(current, last)| current <= last);
    if divergence <= last.offset && !is_reused {
        return Ok(divergence);
    }
    let start = Box::pin(last_shared_epoch_start(task, partition, position, current_epoch)).await?;
    Ok(start.min(divergence).min(last.offset))
}

/// Returns the newest offset at which an epoch starts both in the table's history and in the log, or else the log start. The restart
/// after a rollback begins an epoch, so that epoch starts where the records diverge.
async fn last_shared_epoch_start(
    task: &Task<'_>,
    partition: u32,
    position: &Position,
    current_epoch: Option<i32>,
) -> Result<i64, Failure> {
    for (start, epoch) in position.epochs.iter().copied().rev() {
        if start < position.offset && epoch > 0 && Some(epoch) <= current_epoch {
            let (_, previous_end) = look_up(task, partition, OffsetAt::EpochEnd(epoch - 1)).await?;
            if previous_end == start {
                return Ok(start);
            }
        }
    }
    Ok(look_up(task, partition, OffsetAt::Earliest).await?.1)
}
