//! Remembers which target partitions may have lost copies since this process last checked them. Does no I/O.

use crate::state::PartitionKey;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use tokio::sync::Notify;

/// The checks of the target's partitions. Loss events stay in the target's metadata, so a restart only repeats a check.
#[derive(Debug, Default)]
pub(crate) struct Truncations {
    /// How many loss events a partition had when its last copy was present, or `None` after a write that got too low an offset.
    checked: Mutex<BTreeMap<PartitionKey, Option<usize>>>,
    noticed: Notify,
}

impl Truncations {
    /// Returns whether a partition with this many loss events needs a check.
    pub(crate) fn is_due(&self, key: &PartitionKey, loss_events: usize) -> bool {
        self.checked.lock().get(key).copied().unwrap_or(Some(0)) != Some(loss_events)
    }

    /// Records that a write has shown a truncation.
    pub(crate) fn suspect(&self, key: &PartitionKey) {
        self.checked.lock().insert(key.clone(), None);
    }

    pub(crate) fn on_intact(&self, key: &PartitionKey, loss_events: usize) {
        self.checked.lock().insert(key.clone(), Some(loss_events));
    }

    /// Makes the copier start again, and so run the checks that are due.
    pub(crate) fn notify(&self) {
        self.noticed.notify_one();
    }

    /// Resolves after [`notify`](Self::notify).
    pub(crate) async fn noticed(&self) {
        self.noticed.notified().await;
    }
}
