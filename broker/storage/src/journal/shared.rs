//! State shared by the journal's handles and its committer. The lock order is committer, ring, erasing, queue. The
//! listener is called with the committer's lock held and no other.

use super::{
    CommitListener,
    append_timer::AppendTimer,
    committer::Committer,
    group::GroupBytes,
    io_timer::IoTimer,
    prepare::Preparation,
    queue::{Queue, Stage},
    ring::Ring,
};
use crate::{JournalOptions, StoreFailure, load::DiskMonitor, options::Planted};
use cairn_base::clock::SharedClock;
use cairn_disk::{DiskError, DiskResult, SharedDisk};
use parking_lot::Mutex;
use std::{
    path::PathBuf,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

/// On a slow disk, a sync becomes due when this many full groups wait for it. All later groups wait for that sync.
const UNSYNCED_GROUPS: usize = 3;

/// All state of a journal.
pub(super) struct Shared {
    pub(super) disk: SharedDisk,
    pub(super) directory: PathBuf,
    pub(super) options: JournalOptions,
    pub(super) clock: SharedClock,
    /// Limit on the total size of the files. At most the configured limit.
    pub(super) ring_bytes_max: u64,
    /// The alignment of commit groups.
    pub(super) block_bytes: u64,
    pub(super) committer: Mutex<Committer>,
    pub(super) ring: Mutex<Ring>,
    pub(super) queue: Queue,
    pub(super) preparation: Mutex<Preparation>,
    /// Held while zeros are written to a free file. It keeps their error for the committer, which may use the file before the
    /// directory is fenced. The kernel reports a failed write-back only once.
    pub(super) erasing: Mutex<DiskResult<()>>,
    /// Frames below this sequence may hold deleted records.
    pub(super) erase_below: AtomicU64,
    /// Passes do not wait until the frames below this sequence are erased.
    pub(super) urgent_below: AtomicU64,
    /// The frames below this sequence are erased.
    pub(super) erased_below: AtomicU64,
    pub(super) listener: Mutex<Option<Arc<dyn CommitListener>>>,
    pub(super) failure: OnceLock<StoreFailure>,
    pub(super) timer: IoTimer,
    pub(super) appends: AppendTimer,
    pub(super) monitor: DiskMonitor,
    pub(super) planted: Planted,
    pub(super) bytes_uncovered: AtomicU64,
    pub(super) wants_prepare: AtomicBool,
    /// This startup's generation has begun. Nothing is committed before that.
    pub(super) has_begun: AtomicBool,
}

impl Shared {
    /// Commits one group.
    pub(super) fn step(&self) -> bool {
        self.committer.lock().step(self)
    }

    /// The committer thread's main loop.
    pub(super) fn run(&self) {
        while self.queue.wait_for_work(&*self.clock, self.options.sync_marker_delay) {
            let mut committer = self.committer.lock();
            if committer.step(self) {
                committer.record_commit(self);
            }
        }
        self.queue.set_stage(Stage::Stopped);
    }

    /// Publishes the ring's counters for threads that do not take its lock.
    pub(super) fn publish(&self, ring: &Ring) {
        self.bytes_uncovered.store(ring.bytes_uncovered(), Ordering::Release);
        self.wants_prepare.store(self.is_prepare_wanted(ring), Ordering::Release);
        self.queue.lock().append_room = ring.append_room();
    }

    /// Wakes the waiters after the ring has gained space.
    pub(super) fn unblock(&self, ring: &Ring) {
        self.publish(ring);
        self.queue.lock().blocked = false;
        self.queue.notify();
    }

    /// Records a written group that ends before the sequence `below`. If a caller waits for it, its sync becomes due.
    pub(super) fn group_written(
        &self,
        group: GroupBytes,
        below: u64,
        only_sync_marker: bool,
        is_awaited: bool,
    ) {
        let now = self.clock.now();
        let mut queue = self.queue.lock();
        if !is_awaited {
            queue.delay.advance(below, now);
        }
        queue.bytes -= group.bytes;
        queue.ring_bytes -= group.ring_bytes;
        queue.last_group_at = if only_sync_marker { None } else { Some(now) };
        queue.unsynced_since.get_or_insert(now);
        queue.unsynced_bytes += group.bytes;
        let unsynced_max = self.options.group_bytes_max.min(UNSYNCED_GROUPS * self.monitor.group_bytes());
        queue.is_sync_wanted |= is_awaited || queue.unsynced_bytes >= unsynced_max;
        drop(queue);
        self.queue.notify_progress();
    }

    /// Records that all written groups are durable, and returns their bytes.
    pub(super) fn group_synced(&self, below: u64) -> usize {
        let now = self.clock.now();
        let mut queue = self.queue.lock();
        assert!(queue.synced < below, "the synced sequence went from {} to {below}", queue.synced);
        queue.synced = below;
        queue.delay.advance(below, now);
        queue.last_group_at = queue.last_group_at.map(|_| now);
        queue.unsynced_since = None;
        let bytes = std::mem::take(&mut queue.unsynced_bytes);
        queue.is_sync_wanted = false;
        drop(queue);
        self.queue.notify_progress();
        bytes
    }

    /// Calls the listener, if there is one.
    pub(super) fn notify_listener<T>(&self, call: impl FnOnce(&dyn CommitListener) -> T) -> Option<T> {
        let listener = self.listener.lock().clone();
        listener.map(|listener| call(&*listener))
    }

    /// Fences the directory; the first cause wins.
    pub(super) fn fail(&self, cause: DiskError) -> StoreFailure {
        let mut is_first = false;
        let failure = self.failure.get_or_init(|| {
            is_first = true;
            StoreFailure { cause: Arc::new(cause) }
        });
        if is_first {
            self.queue.set_stage(Stage::Stopped);
            self.notify_listener(|listener| listener.failed(failure));
        }
        failure.clone()
    }

    pub(super) fn failure(&self) -> Option<StoreFailure> {
        self.failure.get().cloned()
    }

    /// The error for a call on a journal that has failed or is closed.
    pub(super) fn closed_error(&self) -> StoreFailure {
        self.failure().unwrap_or_else(|| {
            let detail = "the journal is closed".to_string();
            let kind = cairn_disk::DiskErrorKind::Failed;
            StoreFailure {
                cause: Arc::new(DiskError { kind, operation: "write", path: self.directory.clone(), detail }),
            }
        })
    }
}
