//! The partitions of this broker that use the remote store, and when maintenance must check them. No other lock is taken
//! while one of these is held.

use super::handles::PartitionHandle;
use cairn_base::{clock::Monotonic, ids::LogId};
use cairn_storage::StoreSet;
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::atomic::AtomicBool, time::Duration};

/// The time between two checks that no change of a pointer triggers.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// When a broker may delete its copy of uploaded records. Total retention and a leader's local start apply regardless.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LocalDeletion {
    /// The remote store is unchecked or may have been emptied, so the local copy may be the last.
    #[default]
    Never,
    /// Only to keep accepting writes, because the remote store does not respond.
    OnFullDisk,
    /// Also by `local.retention.*`.
    ByRetention,
}

/// Empty on a broker without tiered or backed-up partitions.
pub(crate) struct TierSchedule<P> {
    /// Whether the cluster has a remote store.
    pub(crate) has_store: AtomicBool,
    pub(crate) local_deletion: Mutex<LocalDeletion>,
    /// The stores in which a rejected append can free space.
    pub(crate) stores: Mutex<Option<StoreSet>>,
    partitions: Mutex<BTreeMap<LogId, P>>,
    timers: Mutex<Timers>,
}

#[derive(Default)]
struct Timers {
    retention_at: Option<Monotonic>,
    /// The directories that are nearly full and have no uploaded segment left, each with the time of its next check.
    exhausted: BTreeMap<usize, Option<Monotonic>>,
}

impl<P: PartitionHandle> TierSchedule<P> {
    pub(crate) fn new() -> Self {
        Self {
            has_store: AtomicBool::new(false),
            local_deletion: Mutex::default(),
            stores: Mutex::default(),
            partitions: Mutex::default(),
            timers: Mutex::default(),
        }
    }

    /// Registers a partition whose policy or pointer has changed. All checks are due at once.
    pub(crate) fn on_change(&self, partition: &P) {
        self.partitions.lock().insert(partition.log_id(), partition.clone());
        let mut timers = self.timers.lock();
        timers.retention_at = None;
        timers.exhausted.values_mut().for_each(|check_at| *check_at = None);
    }

    pub(crate) fn remove(&self, log: LogId) {
        self.partitions.lock().remove(&log);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.partitions.lock().is_empty()
    }

    /// Returns the partitions, ordered by log id.
    pub(crate) fn partitions(&self) -> Vec<P> {
        self.partitions.lock().values().cloned().collect()
    }

    /// Returns whether local retention is due, and if so schedules the next pass.
    pub(crate) fn take_retention(&self, now: Monotonic) -> bool {
        let mut timers = self.timers.lock();
        let is_due = timers.retention_at <= Some(now);
        if is_due {
            timers.retention_at = Some(next_check(now));
        }
        is_due
    }

    /// Whether a search for uploaded segments in this directory may find any.
    pub(crate) fn may_free(&self, directory: usize, now: Monotonic) -> bool {
        self.timers.lock().exhausted.get(&directory).is_none_or(|check_at| *check_at <= Some(now))
    }

    /// Records whether a directory needs more space than its uploaded segments could give.
    pub(crate) fn set_exhausted(&self, directory: usize, is_exhausted: bool, now: Monotonic) {
        let exhausted = &mut self.timers.lock().exhausted;
        if is_exhausted {
            exhausted.insert(directory, Some(next_check(now)));
        } else {
            exhausted.remove(&directory);
        }
    }

    pub(crate) fn has_exhausted_directory(&self) -> bool {
        !self.timers.lock().exhausted.is_empty()
    }

    /// Drops all references to partitions and stores.
    pub(crate) fn clear(&self) {
        let partitions = std::mem::take(&mut *self.partitions.lock());
        let stores = self.stores.lock().take();
        drop((partitions, stores));
    }
}

fn next_check(now: Monotonic) -> Monotonic {
    Monotonic(now.0.saturating_add(CHECK_INTERVAL))
}
