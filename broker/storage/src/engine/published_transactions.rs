//! A copy of the transaction state that readers need, so that they do not take the log's lock. A log without
//! transactions costs them only atomic loads.

use crate::state::{LogState, load, transactions::Unstable};
use cairn_base::ids::Offset;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

#[derive(Default)]
pub(crate) struct PublishedTransactions {
    has_unstable: AtomicBool,
    /// No other lock is taken while this one is held.
    unstable: Mutex<Unstable>,
    aborted_end: AtomicI64,
    aborted_version: AtomicU64,
}

impl PublishedTransactions {
    /// Copies from the locked state. The caller publishes the log end afterwards.
    pub(crate) fn publish(&self, state: &LogState) {
        let transactions = &state.producers.transactions;
        let has_unstable = !transactions.unstable().is_empty();
        if has_unstable || self.has_unstable() {
            self.unstable.lock().clone_from(transactions.unstable());
            self.has_unstable.store(has_unstable, Ordering::Release);
        }
        // The version first: a reader that finds the end lowered must find the version changed.
        self.aborted_version.store(state.aborted_version, Ordering::Release);
        self.aborted_end.store(transactions.aborted_end().get(), Ordering::Release);
    }

    pub(crate) fn has_unstable(&self) -> bool {
        self.has_unstable.load(Ordering::Acquire)
    }

    pub(crate) fn stable_offset(&self, high_watermark: Offset) -> Offset {
        if self.has_unstable() { self.unstable.lock().stable_offset(high_watermark) } else { high_watermark }
    }

    pub(crate) fn aborted_end(&self) -> Offset {
        load(&self.aborted_end)
    }

    pub(crate) fn aborted_version(&self) -> u64 {
        self.aborted_version.load(Ordering::Acquire)
    }
}
