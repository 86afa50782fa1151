//! The part of one log that its handles, checkpoints and maintenance share: the locked state and lock-free copies of its
//! offsets.

use super::published_transactions::PublishedTransactions;
use crate::{
    journal::commits::JournaledEnds,
    state::{LogState, cleaning::CleaningOffsets, load},
};
use cairn_base::ids::LogId;
use parking_lot::{Mutex, MutexGuard};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, AtomicU32, Ordering},
    },
    time::Duration,
};

/// Longer than any thread holds a log's state lock unless it is blocked on disk I/O.
const LOCK_TIMEOUT: Duration = Duration::from_millis(2);

/// One log, shared by its handles.
pub(crate) struct LogCore {
    pub(crate) id: LogId,
    /// Copies of the state's start and end offsets, for lock-free reads.
    pub(crate) start: AtomicI64,
    pub(crate) end: AtomicI64,
    /// The first corrupt offset, or `i64::MAX` if there is none.
    pub(crate) first_damaged: AtomicI64,
    pub(crate) journaled: Arc<JournaledEnds>,
    pub(crate) cleaning: CleaningOffsets,
    pub(crate) transactions: PublishedTransactions,
    /// The high watermark recovered when the store was opened.
    pub(crate) stored_high_watermark: AtomicI64,
    /// Serializes changes to the log. Taken before the state lock, which a writer may release midway: a truncation does
    /// so while its frame is being synced, so that a checkpoint can proceed, and an append while it writes, so that
    /// reads can.
    pub(crate) write_lock: Mutex<()>,
    pub(crate) state: Mutex<LogState>,
    /// Set when a non-blocking caller timed out on the state lock, and cleared when such a caller next acquires it.
    is_blocked: AtomicBool,
    /// The number of [`CompactionPause`](crate::CompactionPause)s.
    pub(crate) compaction_pauses: AtomicU32,
}

impl LogCore {
    pub(crate) fn new(id: LogId, mut state: LogState) -> Arc<Self> {
        state.prune_transactions();
        let transactions = PublishedTransactions::default();
        transactions.publish(&state);
        Arc::new(Self {
            id,
            transactions,
            start: AtomicI64::new(state.start.get()),
            end: AtomicI64::new(state.end.get()),
            first_damaged: AtomicI64::new(state.first_damaged().get()),
            journaled: JournaledEnds::new(state.end),
            stored_high_watermark: AtomicI64::new(state.high_watermark.get()),
            cleaning: CleaningOffsets::new(&mut state),
            write_lock: Mutex::new(()),
            state: Mutex::new(state),
            is_blocked: AtomicBool::new(false),
            compaction_pauses: AtomicU32::new(0),
        })
    }

    pub(crate) fn is_compaction_paused(&self) -> bool {
        self.compaction_pauses.load(Ordering::Acquire) > 0
    }

    /// Publishes the state's offsets and transactions to lock-free readers. Returns whether corruption went away.
    pub(super) fn publish(&self, state: &LogState) -> bool {
        // Before the log end, so that a reader that sees a transactional batch also sees that its transaction is open.
        self.transactions.publish(state);
        self.start.store(state.start.get(), Ordering::Release);
        self.end.store(state.end.get(), Ordering::Release);
        let before = load(&self.first_damaged);
        let first_damaged = state.first_damaged();
        self.first_damaged.store(first_damaged.get(), Ordering::Release);
        self.cleaning.publish(state);
        before < first_damaged
    }

    /// Locks the log state, waiting at most 2 ms. Returns `None` on timeout, which usually means the holder is blocked
    /// on disk I/O. After a timeout, calls do not wait until one of them gets the lock.
    ///
    /// For async workers: they are few, and blocking them stalls every connection. The holder of the lock may be waiting
    /// for a space allocation or a file copy.
    pub(crate) fn try_lock_state(&self) -> Option<MutexGuard<'_, LogState>> {
        let was_blocked = self.is_blocked.load(Ordering::Relaxed);
        let state = if was_blocked { self.state.try_lock() } else { self.state.try_lock_for(LOCK_TIMEOUT) };
        if state.is_none() != was_blocked {
            self.is_blocked.store(state.is_none(), Ordering::Relaxed);
        }
        state
    }
}
