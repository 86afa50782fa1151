//! Shares one disk among the background work that can wait.
//!
//! While commits are delayed, such work runs in *slots*: one at a time, each followed by a pause that is left to commits. The kinds
//! of work take slots in rotation, so each gets the same share, however many threads another one has.
//!
//! Checkpoints, write-back and new journal files take no slots. Appends depend on them, so they advance in proportion to the appends.
//!
//! Reads that live traffic waits for never yield: those of internal topics, for an in-sync follower, or near the log end. Neither do
//! the reads and writes with which a lagging follower only keeps up with its partitions' new records.

use super::pressure::Pressure;
use cairn_base::clock::{Monotonic, SharedClock};
use parking_lot::{Condvar, FairMutex, Mutex};
use std::time::Duration;

/// While commits are delayed, one background operation has at most this many bytes. A commit may have to wait for it.
pub(crate) const PIECE_BYTES: usize = 256 << 10;
/// The next slot begins after this long even if the current one has not ended, so a blocked job delays no other.
const SLOT_TIME_MAX: Duration = Duration::from_millis(100);

/// A kind of background work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Work {
    /// Reads of old records, for consumers, followers, uploads and repairs.
    ColdRead,
    /// Writes of a follower that is not in sync.
    CatchUp,
    /// Steps of compaction and scrubbing, which alternate on one thread.
    Cleanup,
}

impl Work {
    /// Under full pressure, a pause is this many times as long as the operation before it.
    fn pause_factor(self) -> f64 {
        match self {
            // The partition lacks a replica until the catch-up ends.
            Self::CatchUp => 1.0,
            Self::ColdRead | Self::Cleanup => 6.0,
        }
    }
}

/// The scheduler of one disk.
pub(crate) struct Scheduler {
    clock: SharedClock,
    pressure: Mutex<Pressure>,
    /// Threads queue for their kind's lock and then for `rotation`, so at most one of each kind waits there.
    kinds: [FairMutex<()>; 3],
    rotation: FairMutex<()>,
    next_slot_at: Mutex<Monotonic>,
    slot_ended: Condvar,
}

/// The right to run one background operation. Dropping it begins the pause.
pub(crate) struct Slot<'a> {
    scheduler: &'a Scheduler,
    work: Work,
    started_at: Monotonic,
}

impl Scheduler {
    pub(super) fn new(clock: SharedClock) -> Self {
        Self {
            clock,
            pressure: Mutex::default(),
            kinds: Default::default(),
            rotation: FairMutex::default(),
            next_slot_at: Mutex::default(),
            slot_ended: Condvar::new(),
        }
    }

    /// Records a commit with a live append that took longer than on an idle disk.
    pub(super) fn record_delay(&self, now: Monotonic) {
        self.pressure.lock().record_delay(now);
    }

    /// Records any commit's duration, and whether the disk's bandwidth limits commits.
    pub(super) fn record_commit(&self, time: Duration, lacks_bytes: bool) {
        self.pressure.lock().record_commit(time, lacks_bytes);
    }

    pub(super) fn has_delayed_commits(&self) -> bool {
        self.pressure.lock().is_active(self.clock.now())
    }

    /// Blocks until `work` may run one operation. Returns `None` at once while commits are not delayed.
    #[must_use]
    pub(crate) fn wait_for_slot(&self, work: Work) -> Option<Slot<'_>> {
        if !self.has_delayed_commits() {
            return None;
        }
        let _first_of_kind = self.kinds.get(work as usize).map(FairMutex::lock);
        let _first = self.rotation.lock();
        let mut next_slot_at = self.next_slot_at.lock();
        loop {
            let wait = next_slot_at.since(self.clock.now());
            if wait.is_zero() || self.slot_ended.wait_for(&mut next_slot_at, wait).timed_out() {
                break;
            }
        }
        let started_at = self.clock.now();
        *next_slot_at = Monotonic(started_at.0 + SLOT_TIME_MAX);
        Some(Slot { scheduler: self, work, started_at })
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let Self { scheduler, work, started_at } = *self;
        let now = scheduler.clock.now();
        let pause = scheduler.pressure.lock().pause_after(now.since(started_at), work.pause_factor(), now);
        let mut next_slot_at = scheduler.next_slot_at.lock();
        // Otherwise this slot has expired, and a later one has begun.
        if next_slot_at.0 == started_at.0 + SLOT_TIME_MAX {
            *next_slot_at = Monotonic(now.0 + pause);
            scheduler.slot_ended.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_base::testing::ManualClock;
    use std::{
        sync::{
            Arc,
            atomic::{AtomicUsize, Ordering},
        },
        thread,
    };

    fn busy_disk() -> Scheduler {
        let scheduler = Scheduler::new(Arc::<ManualClock>::default());
        assert!(scheduler.wait_for_slot(Work::ColdRead).is_none(), "an idle disk has no slots");
        scheduler.record_delay(scheduler.clock.now());
        scheduler
    }

    #[test]
    fn slot_that_never_ends_does_not_block_other_work() {
        let scheduler = busy_disk();
        let _blocked = scheduler.wait_for_slot(Work::Cleanup);
        assert!(scheduler.wait_for_slot(Work::ColdRead).is_some());
    }

    #[test]
    fn many_readers_get_one_share() {
        let scheduler = busy_disk();
        let reads = AtomicUsize::new(0);
        let readers = 40;
        thread::scope(|scope| {
            for _ in 0..readers {
                scope.spawn(|| {
                    let _slot = scheduler.wait_for_slot(Work::ColdRead);
                    reads.fetch_add(1, Ordering::Relaxed);
                    cairn_base::clock::SystemClock::shared().sleep(Duration::from_millis(20));
                });
            }
            let before = reads.load(Ordering::Relaxed);
            (0..2).for_each(|_| drop(scheduler.wait_for_slot(Work::Cleanup)));
            assert!(
                reads.load(Ordering::Relaxed) - before < readers * 3 / 4,
                "cleanup waited for every reader"
            );
        });
    }
}
