//! The broker-wide state of leadership proofs: the contact with the quorum, and when replicas must be checked.

use cairn_base::clock::Monotonic;
use parking_lot::Mutex;
use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

/// How often a broker without quorum contact checks its replicas. Followers have this long to echo a probe.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Schedules the periodic work of all partitions' proofs.
#[derive(Default)]
pub(crate) struct ProofSchedule {
    lacks_quorum: AtomicBool,
    /// A broker has at most one [`QuorumProof`](crate::QuorumProof) in flight.
    pub(crate) is_quorum_in_flight: AtomicBool,
    checked_at: Mutex<Monotonic>,
    /// The result of the last check. See [`Replicas::is_broker_cut_off`](crate::Replicas::is_broker_cut_off).
    pub(crate) is_broker_cut_off: AtomicBool,
}

impl ProofSchedule {
    /// Whether the broker had no contact with the quorum at the last tick.
    pub(crate) fn lacks_quorum(&self) -> bool {
        self.lacks_quorum.load(Ordering::Relaxed)
    }

    /// Records the state of the quorum contact. Returns whether all replicas must be checked now.
    pub(crate) fn on_tick(&self, lacks_quorum: bool, now: Monotonic) -> bool {
        let has_changed = self.lacks_quorum.swap(lacks_quorum, Ordering::Relaxed) != lacks_quorum;
        let mut checked_at = self.checked_at.lock();
        let is_due = has_changed || (lacks_quorum && now.since(*checked_at) >= CHECK_INTERVAL);
        if is_due {
            *checked_at = now;
        }
        is_due
    }
}
