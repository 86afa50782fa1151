//! Deletes local copies of tiered records. A leader applies the local retention limits, and its followers adopt its local
//! start. On a nearly full disk, each replica also deletes its own uploaded segments, whatever the limits. Every
//! such deletion goes through [`Partition::deletable_towards`].

use crate::{
    partition::{Effects, Partition, Role, SharedState},
    stream::tier_schedule::{CHECK_INTERVAL, ProofPurpose, Shortage},
};
use cairn_base::ids::Offset;
use cairn_storage::{DeletionCause, Log, LogOptions, Store};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// How many partitions of a nearly full disk request a proof at once.
const PROOFS_MAX: usize = 16;

/// Runs the deletions that are due in one store. Returns the longest delay before the next call. Blocking.
pub(crate) fn maintain(shared: &SharedState, directory: usize, store: &Store) -> Option<Duration> {
    if shared.tiers.is_empty() {
        return None;
    }
    if shared.tiers.take_retention(directory, shared.clock.now()) {
        let mut partitions = shared.tiers.partitions();
        partitions.retain(|partition| store.log(partition.log_id).is_some());
        partitions.iter().for_each(Partition::apply_local_retention);
        partitions.retain(Partition::adopt_leader_start);
        report_starts(&partitions);
    }
    match store.failure().map_or_else(|| store.space_shortfall(), |_| 0) {
        0 => shared.tiers.set_shortage(directory, None, shared.clock.now()),
        bytes if shared.tiers.may_free(directory, shared.clock.now()) => {
            free_space(shared, directory, store, bytes)
        }
        _ => {}
    }
    Some(CHECK_INTERVAL)
}

/// A client may be waiting for a deletion, which a follower reports only once it is durable.
fn report_starts(followers: &[Arc<Partition>]) {
    let mut effects = Effects::default();
    for partition in followers {
        partition.sync_and_report_start(&mut effects);
    }
    effects.run();
}

/// Deletes at least `bytes` of uploaded segments in one store, oldest first, or all that have a proof.
fn free_space(shared: &SharedState, directory: usize, store: &Store, bytes: u64) {
    let partitions = shared.tiers.partitions();
    let mut logs = Vec::new();
    let mut segments = Vec::new();
    for partition in partitions.iter().filter(|partition| store.log(partition.log_id).is_some()) {
        let Some((log, bound)) = partition.freeable() else { continue };
        segments.extend(log.segments_below(bound).into_iter().map(|segment| (partition, log, segment)));
        logs.push((log, bound));
    }
    segments.sort_by_key(|(.., segment)| segment.last_append_ms);
    let is_exhausted = segments.iter().map(|(.., segment)| segment.bytes).sum::<u64>() < bytes;
    let mut freed_bytes = 0;
    let mut awaiting_proof = BTreeMap::<_, u64>::new();
    for (partition, log, segment) in segments {
        if freed_bytes >= bytes {
            break;
        }
        // Several partitions request a proof, so that one which cannot get it does not block the others.
        let requested = awaiting_proof.get(&partition.log_id).copied();
        if requested.map_or(awaiting_proof.len() >= PROOFS_MAX, |requested| requested >= bytes) {
            continue;
        }
        let start = partition.deletable_towards(log, segment.end, ProofPurpose::Free);
        let is_raised = start > log.start() && partition.raise_local_start(log, start);
        if start < segment.end {
            *awaiting_proof.entry(partition.log_id).or_default() += segment.bytes;
        } else if is_raised {
            freed_bytes += segment.bytes;
        }
    }
    if is_exhausted {
        // The uploads never catch up with a busy active segment.
        logs.iter().for_each(|(log, bound)| log.roll_if_active_below(*bound));
    }
    if store.remove_deleted_files().is_ok() && freed_bytes > 0 {
        tracing::info!(
            freed_bytes,
            "the disk is nearly full: deleted local segments that are in the remote store"
        );
    }
    let shortage = if is_exhausted { Shortage::NeedsUploads } else { Shortage::NeedsProofs };
    shared.tiers.set_shortage(directory, (freed_bytes < bytes).then_some(shortage), shared.clock.now());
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
        let Some(policy) = self.state.lock().tier.tiered().map(|tier| tier.policy) else { return };
        let Ok((log, leader)) = self.read_view(None, false) else { return };
        let retention_ms = policy.local_retention_ms;
        let retention_bytes = policy.local_retention_bytes;
        let limits = LogOptions { retention_ms, retention_bytes, ..LogOptions::default() };
        let expired = self.freeable().and_then(|(_, bound)| log.expired_below(&limits, bound));
        let expired = expired.map(|expired| self.deletable_towards(log, expired, ProofPurpose::Free));
        let start = leader.start.min(leader.high_watermark).max(expired.unwrap_or_default());
        if start > leader.local_start && log.failure().is_none() {
            self.raise_local_start(log, start);
        }
    }

    /// Raises a follower's local start towards its leader's. Returns whether it rose.
    fn adopt_leader_start(self: &Arc<Self>) -> bool {
        let Some(log) = &self.log else { return false };
        let leader_start = || match &self.state.lock().role {
            Role::Follower(followed) => followed.leader_start.min(followed.state.high_watermark),
            _ => Offset::ZERO,
        };
        if leader_start() <= log.start() || log.failure().is_some() {
            return false;
        }
        // A truncation must not come between the decision and the deletion.
        let _appending = self.appending.lock();
        let wanted = leader_start();
        let proven = self
            .uploaded_locally()
            .map(|(_, bound)| self.deletable_towards(log, wanted.min(bound), ProofPurpose::Follow));
        let without_proof = self.state.lock().tier.deleted_below(wanted);
        let start = without_proof.max(proven.unwrap_or_default());
        start > log.start() && self.raise_local_start(log, start)
    }

    /// Returns the log and the end of the records that the topic's settings let it delete, given a proof.
    fn freeable(&self) -> Option<(&Log, Offset)> {
        let (log, end) = self.uploaded_locally()?;
        let state = self.state.lock();
        let tier = state.tier.tiered().filter(|tier| tier.policy.deletes_locally)?;
        // A corrupt log may get a proof for lost offsets that it cannot read either.
        let first_lost = tier.lost.first_within(log.start()..end).filter(|_| log.first_damaged().is_none());
        Some((log, first_lost.unwrap_or(end)))
    }

    fn raise_local_start(self: &Arc<Self>, log: &Log, start: Offset) -> bool {
        let freeing = self.freeing.lock();
        // Check under the lock: tiering may have been turned off meanwhile, and the store then serves nothing.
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
