//! Decides which of the offsets that are past `offsets-retention-ms` are deleted. Does no I/O.
//!
//! Age alone deletes no offset, because the consumer would then skip the records that follow it. An offset is deleted if its
//! log no longer has it, or if the budget needs its memory. An offset at the log's end is where the next record goes, so it stays.

use cairn_base::{
    budget::Usage,
    ids::{Offset, TopicPartition},
};
use std::collections::{BTreeMap, BTreeSet};

/// The offsets of one group that are past the retention.
pub(crate) struct ExpiredOffsets {
    pub(crate) group: String,
    /// Wall-clock time of their last use, in ms.
    pub(crate) used_ms: i64,
    /// The memory that their deletion frees.
    pub(crate) bytes: usize,
    /// Omits the offsets that refer to no log.
    pub(crate) positions: Vec<(TopicPartition, Offset)>,
}

/// What one sweep may delete, besides expired offsets that refer to no log. The default allows nothing more.
#[derive(Default)]
pub(crate) struct ExpiryPlan {
    /// What the leaders have just reported. A partition is missing if its leader did not respond.
    log_starts: BTreeMap<TopicPartition, Offset>,
    /// The groups whose expired offsets make room in the budget.
    evicted: BTreeSet<String>,
}

impl ExpiryPlan {
    /// Evicts the least recently used offsets, until two thirds of the budget are in use. The budget starts to reject clients
    /// at three quarters, and the difference is room for the groups that are created before the next sweep.
    pub(crate) fn new(
        expired: Vec<ExpiredOffsets>,
        log_starts: BTreeMap<TopicPartition, Offset>,
        budget: &Usage,
    ) -> Self {
        let mut plan = Self { log_starts, evicted: BTreeSet::new() };
        let (obsolete, mut retained): (Vec<_>, Vec<_>) = expired
            .into_iter()
            .partition(|offsets| offsets.positions.iter().all(|position| plan.is_below_log_start(*position)));
        let freed: usize = obsolete.iter().map(|offsets| offsets.bytes).sum();
        let mut excess = budget.bytes.saturating_sub(freed).saturating_sub(budget.bytes_max / 3 * 2);
        retained.sort_by_key(|offsets| offsets.used_ms);
        for offsets in retained {
            if excess == 0 {
                break;
            }
            excess = excess.saturating_sub(offsets.bytes);
            plan.evicted.insert(offsets.group);
        }
        plan
    }

    pub(crate) fn is_below_log_start(&self, position: (TopicPartition, Offset)) -> bool {
        let (partition, offset) = position;
        self.log_starts.get(&partition).is_some_and(|start| offset < *start)
    }

    pub(crate) fn evicts(&self, group: &str) -> bool {
        self.evicted.contains(group)
    }
}
