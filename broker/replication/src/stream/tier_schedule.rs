//! The partitions of this broker that use the remote store, and when maintenance must check them. No other lock is taken
//! while one of these is held.

use super::handles::PartitionHandle;
use cairn_base::{
    clock::Monotonic,
    ids::{LeaderEpoch, LogId, Offset, TopicPartition},
};
use cairn_storage::StoreSet;
use parking_lot::Mutex;
use std::{collections::BTreeMap, ops::Range, sync::atomic::AtomicBool, time::Duration};

/// The time between two checks that no change of a pointer triggers.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A replica's request to confirm that the store has records which the replica is about to delete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProofRequest {
    /// The replica's partition.
    pub partition: TopicPartition,
    /// A proof holds only in this epoch, because turning tiering off raises it.
    pub leader_epoch: LeaderEpoch,
    /// The offsets, which begin at the replica's local start.
    pub offsets: Range<Offset>,
    /// Why the replica deletes them.
    pub purpose: ProofPurpose,
}

/// Why a replica is about to delete uploaded records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProofPurpose {
    /// Local retention, or a nearly full disk.
    Free,
    /// The leader has deleted its copy, so it cannot upload them again.
    Follow,
    /// The follower must discard its log, which the leader's does not continue. The proof covers all offsets or none.
    Discard,
}

/// Empty on a broker without tiered or backed-up partitions.
pub(crate) struct TierSchedule<P> {
    /// Whether the cluster has a remote store.
    pub(crate) has_store: AtomicBool,
    /// Whether this broker can repair its replicas from that store.
    pub(crate) repairs_from_store: AtomicBool,
    /// Whether proofs count: the store had the cluster's marker at the last check, and no other cluster owns it.
    pub(crate) accepts_proofs: AtomicBool,
    /// The stores in which a rejected append can free space.
    pub(crate) stores: Mutex<Option<StoreSet>>,
    partitions: Mutex<BTreeMap<LogId, P>>,
    /// The requests that the tier has not taken yet.
    proof_requests: Mutex<BTreeMap<LogId, ProofRequest>>,
    timers: Mutex<Timers>,
}

#[derive(Default)]
struct Timers {
    /// The time of each directory's next retention pass.
    retention_at: BTreeMap<usize, Monotonic>,
    /// The directories that are nearly full and cannot free enough now, each with the time of its next check.
    shortages: BTreeMap<usize, (Shortage, Option<Monotonic>)>,
}

/// Why a directory cannot free enough space.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shortage {
    NeedsUploads,
    NeedsProofs,
}

impl<P: PartitionHandle> TierSchedule<P> {
    pub(crate) fn new() -> Self {
        Self {
            has_store: AtomicBool::new(false),
            repairs_from_store: AtomicBool::new(false),
            accepts_proofs: AtomicBool::new(false),
            stores: Mutex::default(),
            partitions: Mutex::default(),
            proof_requests: Mutex::default(),
            timers: Mutex::default(),
        }
    }

    /// Registers a partition whose policy, pointer or proof has changed. All checks are due at once.
    pub(crate) fn on_change(&self, partition: &P) {
        self.partitions.lock().insert(partition.log_id(), partition.clone());
        let mut timers = self.timers.lock();
        timers.retention_at.clear();
        timers.shortages.values_mut().for_each(|(_, check_at)| *check_at = None);
    }

    pub(crate) fn remove(&self, log: LogId) {
        self.partitions.lock().remove(&log);
        self.proof_requests.lock().remove(&log);
    }

    /// Queues a request for the tier. Keeps the waiting request if that has the same start and reaches further.
    pub(crate) fn request_proof(&self, log: LogId, request: ProofRequest) {
        let mut requests = self.proof_requests.lock();
        let is_included = requests.get(&log).is_some_and(|waiting| {
            waiting.leader_epoch == request.leader_epoch
                && waiting.offsets.start == request.offsets.start
                && waiting.offsets.end > request.offsets.end
        });
        if !is_included {
            requests.insert(log, request);
        }
    }

    /// Returns the requests that the tier has not taken yet.
    pub(crate) fn take_proof_requests(&self) -> BTreeMap<LogId, ProofRequest> {
        std::mem::take(&mut *self.proof_requests.lock())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.partitions.lock().is_empty()
    }

    /// Returns the partitions, ordered by log id.
    pub(crate) fn partitions(&self) -> Vec<P> {
        self.partitions.lock().values().cloned().collect()
    }

    /// Returns whether local retention is due in this directory, and if so schedules the next pass.
    pub(crate) fn take_retention(&self, directory: usize, now: Monotonic) -> bool {
        let mut timers = self.timers.lock();
        let is_due = timers.retention_at.get(&directory) <= Some(&now);
        if is_due {
            timers.retention_at.insert(directory, next_check(now));
        }
        is_due
    }

    /// Whether a search for uploaded segments in this directory may find any.
    pub(crate) fn may_free(&self, directory: usize, now: Monotonic) -> bool {
        self.timers.lock().shortages.get(&directory).is_none_or(|(_, check_at)| *check_at <= Some(now))
    }

    /// Records whether a directory needs more space than it could free.
    pub(crate) fn set_shortage(&self, directory: usize, shortage: Option<Shortage>, now: Monotonic) {
        let shortages = &mut self.timers.lock().shortages;
        match shortage {
            Some(shortage) => shortages.insert(directory, (shortage, Some(next_check(now)))),
            None => shortages.remove(&directory),
        };
    }

    pub(crate) fn has_exhausted_directory(&self) -> bool {
        self.timers.lock().shortages.values().any(|(shortage, _)| *shortage == Shortage::NeedsUploads)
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
