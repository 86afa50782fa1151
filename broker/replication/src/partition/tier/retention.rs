//! Deletes local copies of tiered records. A leader applies the local retention limits, and its followers adopt its local
//! start. On a nearly full disk, each replica also deletes its own uploaded segments, whatever the limits.

use crate::{
    partition::{Partition, SharedState},
    protocol::tiered_prefix::diverges,
    setup::is_planted,
    stream::tier_schedule::{CHECK_INTERVAL, LocalDeletion},
};
use cairn_base::ids::Offset;
use cairn_storage::{DeletionCause, Log, LogOptions, Store, StoreSet};
use std::{sync::Arc, time::Duration};

/// Runs the deletions that are due. Returns the longest delay before the next call. Blocking.
pub(crate) fn maintain(shared: &SharedState, stores: &StoreSet) -> Option<Duration> {
    if shared.tiers.is_empty() {
        return None;
    }
    if shared.tiers.take_retention(shared.clock.now()) {
        shared.tiers.partitions().iter().for_each(Partition::apply_local_retention);
    }
    for (directory, store) in stores.all().enumerate() {
        match store.failure().map_or_else(|| store.space_shortfall(), |_| 0) {
            0 => shared.tiers.set_exhausted(directory, false, shared.clock.now()),
            bytes if shared.tiers.may_free(directory, shared.clock.now()) => {
                free_space(shared, directory, store, bytes)
            }
            _ => {}
        }
    }
    Some(CHECK_INTERVAL)
}

/// Deletes at least `bytes` of uploaded segments in one store, oldest first, or all that there are.
fn free_space(shared: &SharedState, directory: usize, store: &Store, bytes: u64) {
    let (partitions, mut logs, mut segments) = (shared.tiers.partitions(), Vec::new(), Vec::new());
    for partition in partitions.iter().filter(|partition| store.log(partition.log_id).is_some()) {
        let Some((log, bound)) = partition.locally_deletable() else { continue };
        segments.extend(log.segments_below(bound).into_iter().map(|segment| (partition, log, segment)));
        logs.push((log, bound));
    }
    segments.sort_by_key(|(.., segment)| segment.last_append_ms);
    let mut freed_bytes = 0;
    for (partition, log, segment) in segments {
        if freed_bytes < bytes && partition.raise_local_start(log, segment.end) {
            freed_bytes += segment.bytes;
        }
    }
    if freed_bytes < bytes {
        // The uploads never catch up with a busy active segment.
        logs.iter().for_each(|(log, bound)| log.roll_if_active_below(*bound));
    }
    if store.remove_deleted_files().is_ok() && freed_bytes > 0 {
        tracing::info!(
            freed_bytes,
            "the disk is nearly full: deleted local segments that are in the remote store"
        );
    }
    shared.tiers.set_exhausted(directory, freed_bytes < bytes, shared.clock.now());
}

impl Partition {
    /// Frees uploaded segments on this replica's disk, which had no space for an append. Returns whether to repeat the
    /// append. Blocking.
    pub(in crate::partition) fn free_space_for_append(&self) -> bool {
        let tiers = &self.shared.tiers;
        let stores = tiers.stores.lock().clone();
        let Some(stores) = stores.filter(|_| !tiers.is_empty()) else { return false };
        let found = stores.all().enumerate().find(|(_, store)| store.log(self.log_id).is_some());
        let found = found.filter(|(directory, _)| tiers.may_free(*directory, self.shared.clock.now()));
        let Some((directory, store)) = found else { return false };
        // Under a quota, the file system may still report free space.
        free_space(&self.shared, directory, store, store.space_shortfall().max(1));
        true
    }

    /// Raises a leader's local start to the pointer's start, and beyond it by the local retention limits.
    fn apply_local_retention(self: &Arc<Self>) {
        let Some(policy) = self.state.lock().tiered().map(|tier| tier.policy) else { return };
        let Ok((log, leader)) = self.read_view(None, false) else { return };
        let (retention_ms, retention_bytes) = (policy.local_retention_ms, policy.local_retention_bytes);
        let limits = LogOptions { retention_ms, retention_bytes, ..LogOptions::default() };
        let expired = self.locally_deletable().and_then(|(_, bound)| log.expired_below(&limits, bound));
        let expired =
            expired.filter(|_| *self.shared.tiers.local_deletion.lock() == LocalDeletion::ByRetention);
        let start = leader.start.min(leader.high_watermark).max(expired.unwrap_or_default());
        if start > leader.local_start && log.failure().is_none() {
            self.raise_local_start(log, start);
        }
    }

    /// Returns the log and the end of the records that it need not keep, if there are any.
    fn locally_deletable(&self) -> Option<(&Log, Offset)> {
        if *self.shared.tiers.local_deletion.lock() == LocalDeletion::Never {
            return None;
        }
        let (log, state) = (self.log.as_ref()?, self.state.lock());
        let pointer = state.tiered().filter(|tier| tier.policy.deletes_locally)?.pointer?;
        let stable = log.stable_offset(state.high_watermark()?);
        drop(state);
        let bound = if is_planted!(self.shared, LocalDeletionBeforeCommit) {
            stable
        } else {
            stable.min(pointer.end)
        };
        // A deletion would hide the divergence from the check at an election.
        (bound > log.start() && !diverges(&pointer, log.epoch_before(pointer.end))).then_some((log, bound))
    }

    fn raise_local_start(self: &Arc<Self>, log: &Log, start: Offset) -> bool {
        let freeing = self.freeing.lock();
        if !self.is_tiered() {
            return false;
        }
        let raised = log.advance_start(start, DeletionCause::Retention);
        drop(freeing);
        match &raised {
            Ok(()) => self.notify_followers(),
            Err(error) => {
                tracing::warn!(topic_id = %self.id.topic, partition = self.id.partition.get(), %error,
                    "local retention is postponed");
            }
        }
        raised.is_ok()
    }
}
