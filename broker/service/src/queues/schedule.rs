//! The one timer of all queues on a broker: an ordered set of deadlines, with at most one for each queue.

use crate::Base;
use cairn_base::clock::Monotonic;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use tokio::sync::Notify;

/// A deadline that is always due.
pub(super) const AT_ONCE: Monotonic = Monotonic(std::time::Duration::ZERO);

/// Items by deadline and id.
pub(super) struct Schedule<T> {
    entries: Mutex<BTreeMap<(Monotonic, u64), T>>,
    has_new_first: Notify,
}

impl<T> Default for Schedule<T> {
    fn default() -> Self {
        Self { entries: Mutex::default(), has_new_first: Notify::new() }
    }
}

impl<T> Schedule<T> {
    /// Replaces the item's entry at `old`, if that is still there, by `new`.
    pub(super) fn replace(&self, id: u64, old: Option<Monotonic>, new: Option<(Monotonic, T)>) {
        let mut entries = self.entries.lock();
        if let Some(old) = old {
            entries.remove(&(old, id));
        }
        if let Some((at, item)) = new {
            if entries.first_key_value().is_none_or(|((first, _), _)| at < *first) {
                self.has_new_first.notify_one();
            }
            entries.insert((at, id), item);
        }
    }

    pub(super) fn clear(&self) {
        self.entries.lock().clear();
    }

    /// Waits for the first item that is due, and removes it. Cancel-safe. Only one task may call this.
    pub(super) async fn next(&self, base: &Base) -> T {
        loop {
            let now = base.clock.now();
            let first = match self.entries.lock().first_entry() {
                Some(entry) if entry.key().0 <= now => return entry.remove(),
                entry => entry.map(|entry| entry.key().0),
            };
            match first {
                Some(at) => _ = base.with_timeout(at.since(now), self.has_new_first.notified()).await,
                None => self.has_new_first.notified().await,
            }
        }
    }
}
