//! The status of each function in this worker, and which of them the reporter has yet to write. Does no I/O.

use cairn_pool::Status;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use tokio::sync::Notify;

#[derive(Debug, Default)]
struct Entry {
    status: Status,
    is_written: bool,
    /// The function's task has ended, so the entry is removed once it is written.
    has_ended: bool,
}

/// The statuses by function.
#[derive(Debug, Default)]
pub(super) struct Statuses {
    entries: Mutex<BTreeMap<String, Entry>>,
    pub(super) changed: Notify,
}

impl Statuses {
    /// Changes a function's status.
    pub(super) fn update(&self, function: &str, change: impl FnOnce(&mut Status)) {
        let mut entries = self.entries.lock();
        let entry = entries.entry(function.to_owned()).or_default();
        change(&mut entry.status);
        (entry.is_written, entry.has_ended) = (false, false);
        self.changed.notify_one();
    }

    /// Records that a function's task has ended.
    pub(super) fn end(&self, function: &str) {
        if let Some(entry) = self.entries.lock().get_mut(function) {
            entry.has_ended = true;
        }
    }

    /// Returns the encoded statuses that have changed, or all of them if `all` is set. The caller must set `all` unless it has
    /// written the result of its previous call.
    pub(super) fn take(&self, all: bool) -> Vec<(String, Vec<u8>)> {
        let mut taken = Vec::new();
        self.entries.lock().retain(|function, entry| {
            let is_due = all || !entry.is_written;
            if is_due {
                taken.push((function.clone(), entry.status.encode()));
            }
            entry.is_written = true;
            is_due || !entry.has_ended
        });
        taken
    }
}
