//! Passes new high watermarks to the logs, and journals those that an election after a restart may need as evidence. See
//! [`PartitionRecord::needs_durable_high_watermark`](cairn_metadata::PartitionRecord::needs_durable_high_watermark).

use crate::partition::Partition;
use cairn_base::{clock::Monotonic, ids::LogId};
use cairn_storage::Log;
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

/// The interval between two journal frames for one log's high watermark.
const JOURNAL_INTERVAL: Duration = Duration::from_millis(500);

/// The logs whose high watermarks wait for the journal.
#[derive(Default)]
pub(super) struct HighWatermarks {
    unjournaled: BTreeMap<LogId, Log>,
    journaled_at: Option<Monotonic>,
}

impl HighWatermarks {
    /// Stores the high watermarks of the `advanced` partitions. Returns the time until the next ones may be journaled.
    pub(super) fn store(&mut self, advanced: &[Arc<Partition>], now: Monotonic) -> Duration {
        for partition in advanced {
            partition.store_high_watermark();
            if let Some(log) =
                partition.log.as_ref().filter(|_| partition.journals_high_watermark.load(Ordering::Relaxed))
            {
                self.unjournaled.insert(partition.log_id, log.clone());
            }
        }
        let wait = self.journaled_at.map(|at| JOURNAL_INTERVAL.saturating_sub(now.since(at)));
        if let Some(wait) = wait.filter(|wait| !wait.is_zero()) {
            return wait;
        }
        self.journaled_at = (!self.unjournaled.is_empty()).then_some(now);
        self.unjournaled.retain(|_, log| !log.try_journal_high_watermark());
        JOURNAL_INTERVAL
    }
}
