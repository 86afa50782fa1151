//! Access to a log's state from threads that must not block on disk I/O. The holder of the state lock may be waiting
//! for a space allocation or a file copy. Async workers are few, and blocking them stalls every connection.

use super::LogCore;
use crate::state::LogState;
use parking_lot::MutexGuard;
use std::{sync::atomic::Ordering, time::Duration};

/// Longer than any thread holds a log's state lock unless it is blocked on disk I/O.
const LOCK_TIMEOUT: Duration = Duration::from_millis(2);

impl LogCore {
    /// Locks the log state, waiting at most 2 ms. Returns `None` on timeout, which usually means the holder is blocked
    /// on disk I/O. After a timeout, calls do not wait until one of them gets the lock.
    pub(crate) fn try_lock_state(&self) -> Option<MutexGuard<'_, LogState>> {
        let was_blocked = self.is_blocked.load(Ordering::Relaxed);
        let state = if was_blocked { self.state.try_lock() } else { self.state.try_lock_for(LOCK_TIMEOUT) };
        if state.is_none() != was_blocked {
            self.is_blocked.store(state.is_none(), Ordering::Relaxed);
        }
        state
    }
}
