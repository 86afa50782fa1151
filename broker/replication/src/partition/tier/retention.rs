//! Deletes local copies of tiered records. A leader applies the local retention limits, and its followers adopt its local
//! start. On a nearly full disk, each replica also deletes its own uploaded segments, whatever the limits. Every
//! such deletion goes through [`ReplicaTier::deletable_towards`](super::ReplicaTier::deletable_towards).

use crate::{
    partition::{Effects, Partition, Role, SharedState},
    protocol::tiered_prefix::diverges,
    setup::is_planted,
    stream::tier_schedule::{CHECK_INTERVAL, ProofPurpose, Shortage},
};
use cairn_base::ids::{LogId, Offset};
use cairn_storage::{DeletionCause, Log, LogOptions, Store};
use parking_lot::Mutex;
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
        partitions.iter().for_each(apply_local_retention);
        partitions.retain(adopt_leader_start);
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
        let Some((log, bound)) = freeable(partition) else { continue };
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
        let start = partition.tier().deletable_towards(partition, log, segment.end, ProofPurpose::Free);
        let is_raised = start > log.start() && partition.freeing.raise_local_start(partition, log, start);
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

/// Frees uploaded segments on the disk of `log`, which had no space for an append. Returns whether to repeat the
/// append. Blocking.
pub(in crate::partition) fn free_space_for_append(shared: &SharedState, log: LogId) -> bool {
    let tiers = &shared.tiers;
    let stores = tiers.stores.lock().clone();
    let Some(stores) = stores.filter(|_| !tiers.is_empty()) else { return false };
    let found = stores.all().enumerate().find(|(_, store)| store.log(log).is_some());
    let found = found.filter(|(directory, _)| tiers.may_free(*directory, shared.clock.now()));
    let Some((directory, store)) = found else { return false };
    // Under a quota, the file system may still report free space.
    free_space(shared, directory, store, store.space_shortfall().max(1));
    true
}

/// Raises a leader's local start to the pointer's start, and beyond it by the local retention limits.
fn apply_local_retention(partition: &Arc<Partition>) {
    let Some(policy) = partition.tier().tiered().map(|tier| tier.policy) else { return };
    let Ok((log, leader)) = partition.read_view(None, false) else { return };
    let retention_ms = policy.local_retention_ms;
    let retention_bytes = policy.local_retention_bytes;
    let limits = LogOptions { retention_ms, retention_bytes, ..LogOptions::default() };
    let expired = freeable(partition).and_then(|(_, bound)| log.expired_below(&limits, bound));
    let expired = expired
        .map(|expired| partition.tier().deletable_towards(partition, log, expired, ProofPurpose::Free));
    let start = leader.start.min(leader.high_watermark).max(expired.unwrap_or_default());
    if start > leader.local_start && log.failure().is_none() {
        partition.freeing.raise_local_start(partition, log, start);
    }
}

/// Raises a follower's local start towards its leader's. Returns whether it rose.
fn adopt_leader_start(partition: &Arc<Partition>) -> bool {
    let Some(log) = &partition.log else { return false };
    let leader_start = || match &partition.state.lock().role {
        Role::Follower(followed) => followed.leader_start.min(followed.state.high_watermark),
        _ => Offset::ZERO,
    };
    if leader_start() <= log.start() || log.failure().is_some() {
        return false;
    }
    // A truncation must not come between the decision and the deletion.
    let _appending = partition.appending.lock();
    let wanted = leader_start();
    let proven = uploaded_locally(partition).map(|(_, bound)| {
        partition.tier().deletable_towards(partition, log, wanted.min(bound), ProofPurpose::Follow)
    });
    let without_proof = partition.tier().deleted_below(wanted);
    let start = without_proof.max(proven.unwrap_or_default());
    start > log.start() && partition.freeing.raise_local_start(partition, log, start)
}

/// Returns the log and the end of the records that the topic's settings let it delete, given a proof.
fn freeable(partition: &Partition) -> Option<(&Log, Offset)> {
    let (log, end) = uploaded_locally(partition)?;
    let state = partition.state.lock();
    let tier = state.tier.tiered().filter(|tier| tier.policy.deletes_locally)?;
    // A corrupt log may get a proof for lost offsets that it cannot read either.
    let first_lost = tier.lost.first_within(log.start()..end).filter(|_| log.first_damaged().is_none());
    Some((log, first_lost.unwrap_or(end)))
}

/// Returns the log and the end of its records that a committed pointer covers, if there are any.
fn uploaded_locally(partition: &Partition) -> Option<(&Log, Offset)> {
    let log = partition.log.as_ref()?;
    let state = partition.state.lock();
    let pointer = state.tier.tiered()?.pointer?;
    let stable = log.stable_offset(state.high_watermark()?);
    drop(state);
    let end = if is_planted!(partition.shared, LocalDeletionBeforeCommit) {
        stable
    } else {
        stable.min(pointer.end)
    };
    // A deletion would hide the divergence from the check at an election.
    (end > log.start() && !diverges(&pointer, log.epoch_before(pointer.end))).then_some((log, end))
}

/// Orders the local deletions of tiered records against turning tiering off, so that no such deletion outlasts the tiering (R7).
#[derive(Default)]
pub(in crate::partition) struct Freeing(Mutex<()>);

impl Freeing {
    /// Drops the replica's tier state, once no deletion is in flight.
    pub(super) fn end_tiering(&self, partition: &Partition) {
        let _freeing = self.0.lock();
        if partition.tier().applied.take().is_some() {
            partition.shared.tiers.remove(partition.log_id);
        }
    }

    /// Deletes the local records below `start`, and returns whether it did. Blocking.
    fn raise_local_start(&self, partition: &Arc<Partition>, log: &Log, start: Offset) -> bool {
        let freeing = self.0.lock();
        // Check under the lock: tiering may have been turned off meanwhile, and the store then serves nothing.
        if !partition.tier().is_tiered() {
            return false;
        }
        let raised = log.advance_start(start, DeletionCause::Retention);
        drop(freeing);
        match &raised {
            Ok(()) => partition.notify_followers(),
            Err(error) => {
                tracing::warn!(topic_id = %partition.id.topic, partition = partition.id.partition.get(), %error,
                    "local retention is postponed");
            }
        }
        raised.is_ok()
    }
}
