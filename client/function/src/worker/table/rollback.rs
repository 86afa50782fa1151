//! Finds where a table continues after all brokers' disks have returned to an earlier copy.
//!
//! The brokers then choose the same leader epochs again, so a leader accepts a position that belongs to the lost records. The consumer
//! also reconnects without an error. A session therefore compares a partition's last row with the topic whenever the brokers may have
//! restarted, before it adds further rows.

use super::{
    input::{self, look_up},
    positions::Position,
    task::Task,
};
use crate::worker::failure::Failure;
use cairn_client::{OffsetAt, epochs};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::Instant;

/// A rollback interrupts the records of all partitions for at least this long.
const SILENCE_MIN: Duration = Duration::from_secs(2);

/// Decides which runs of records need a check of their partition's last row. Does no I/O.
#[derive(Debug, Default)]
pub(super) struct Checks {
    /// The partitions that have delivered records since the last silence.
    checked: BTreeSet<u32>,
    last_run_at: Option<Instant>,
}

impl Checks {
    pub(super) fn is_due(&mut self, partition: u32, now: Instant) -> bool {
        if self.last_run_at.is_some_and(|last_run_at| now >= last_run_at + SILENCE_MIN) {
            self.checked.clear();
        }
        !self.checked.contains(&partition)
    }

    /// Call this after the check, so that a slow one does not cause the next.
    pub(super) fn record_run(&mut self, partition: u32, now: Instant) {
        self.checked.insert(partition);
        self.last_run_at = Some(now);
    }
}

/// Returns the offset from which the table must read a partition again. It is not before the position if the leader has all that the
/// table has read. `is_replaced` means that the topic has something else at the offset of the last row.
pub(super) async fn shared_end(
    task: &Task<'_>,
    partition: u32,
    position: &Position,
    is_replaced: bool,
) -> Result<i64, Failure> {
    let divergence = Box::pin(input::divergence(task, partition, position)).await?;
    let Some(last) = position.last else { return Ok(divergence) };
    if divergence > last.offset && !is_replaced {
        return Ok(divergence);
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_is_checked_at_first_and_after_a_silence_of_all_partitions() {
        let start = Instant::now();
        let mut checks = Checks::default();
        let runs = [(0, 0), (0, 1), (1, 2), (1, 3), (0, 4), (1, 6), (0, 7), (1, 7)];
        let due = runs.map(|(partition, second)| {
            let now = start + Duration::from_secs(second);
            let is_due = checks.is_due(partition, now);
            checks.record_run(partition, now);
            is_due
        });
        assert_eq!(due, [true, false, true, false, false, true, true, false]);
    }
}
