//! Divides compaction among size classes. Each class runs one job at a time and the classes alternate steps, so a log waits only
//! for logs of a similar size. Does no I/O.

use super::{choose::Candidate, job::Job};
use cairn_base::ids::LogId;
use std::collections::BinaryHeap;

/// The sizes at which the next class begins.
const BOUNDS_BYTES: [u64; 3] = [8 << 20, 256 << 20, 8 << 30];
pub(super) const CLASSES: usize = BOUNDS_BYTES.len() + 1;
/// An idle class keeps one part in this many of the memory for its next job.
const IDLE_SHARE: usize = 16;

/// The work of one size class.
#[derive(Default)]
pub(super) struct SizeClass {
    pub(super) job: Option<Job>,
    /// The logs that were due when they were last examined.
    pub(super) queue: BinaryHeap<(Candidate, LogId)>,
}

/// Returns the class of a log of this size.
pub(super) fn class_of(log_bytes: u64) -> usize {
    BOUNDS_BYTES.partition_point(|bound| *bound <= log_bytes)
}

/// Returns the most memory that a new job may take, given what each running job has taken.
pub(super) fn available_memory(total_bytes: usize, running: impl Iterator<Item = usize>) -> usize {
    let share = total_bytes / IDLE_SHARE;
    let above_shares: usize = running.map(|bytes| bytes.saturating_sub(share)).sum();
    total_bytes.saturating_sub((CLASSES - 1) * share + above_shares)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_class_gets_memory_within_the_total() {
        let mut running = Vec::new();
        for _ in 0..CLASSES {
            running.push(available_memory(1_600, running.iter().copied()));
        }
        assert_eq!(running, [1_300, 100, 100, 100]);
        assert_eq!(available_memory(1_600, [10, 300].into_iter()), 1_100);
    }
}
