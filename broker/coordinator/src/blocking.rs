//! Keeps long work, and the waits for it, from stopping the other tasks of an async thread.
//!
//! Most requests take microseconds, so a thread for each shard would add two thread switches to every commit.

use parking_lot::{Mutex, MutexGuard};
use std::{cell::Cell, time::Duration};
use tokio::runtime::{Handle, RuntimeFlavor};

/// Work on this much state takes about a millisecond.
const LONG_WORK_BYTES: usize = 1 << 20;
/// How long an async thread waits for a lock before it gives up its tasks.
const SHORT_WAIT: Duration = Duration::from_millis(1);

thread_local! {
    static ALLOWS_LONG_WORK: Cell<bool> = const { Cell::new(false) };
}

/// Makes [`run_long`] keep this thread's tasks, because none of them is urgent.
pub fn allow_long_work() {
    ALLOWS_LONG_WORK.set(true);
}

/// Runs `work` after another thread has taken over this thread's tasks. Without such a runtime, only runs `work`.
pub fn run_long<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) if !ALLOWS_LONG_WORK.get() => tokio::task::block_in_place(work),
        _ => work(),
    }
}

/// Runs work that visits this many bytes of state, with [`run_long`] if they are many.
pub fn run_sized<T>(bytes: usize, work: impl FnOnce() -> T) -> T {
    if bytes < LONG_WORK_BYTES { work() } else { run_long(work) }
}

/// A mutex whose holder may do long work.
pub(crate) struct LongLock<T> {
    value: Mutex<T>,
    /// Only its first task occupies a thread while it waits for `value`.
    queue: tokio::sync::Mutex<()>,
}

impl<T> LongLock<T> {
    pub(crate) fn new(value: T) -> Self {
        Self { value: Mutex::new(value), queue: tokio::sync::Mutex::new(()) }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.value.try_lock_for(SHORT_WAIT).unwrap_or_else(|| run_long(|| self.value.lock()))
    }

    /// Waits until the lock is free. Requests that come in crowds call this before [`Self::lock`], or their waits would use up
    /// the blocking threads.
    pub(crate) async fn wait_until_free(&self) {
        if self.value.is_locked() {
            let _first = self.queue.lock().await;
            drop(self.lock());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Arc, mpsc};
    use tokio::{runtime::Builder, task::JoinSet};

    #[test]
    fn long_work_and_its_waiters_leave_the_only_async_thread_free() {
        let runtime = Builder::new_multi_thread().worker_threads(1).max_blocking_threads(3).build().unwrap();
        let _entered = runtime.enter();
        let lock = Arc::new(LongLock::new(()));
        let (report, reports) = mpsc::channel();
        let (finish, finished) = mpsc::channel::<()>();
        let next_report = || reports.recv_timeout(Duration::from_secs(20)).expect("a new task runs");
        let mut tasks = JoinSet::new();
        let held = Arc::clone(&lock);
        let started = report.clone();
        tasks.spawn(async move {
            let _guard = held.lock();
            started.send(()).unwrap();
            let _ = run_sized(LONG_WORK_BYTES, || finished.recv());
        });
        next_report();
        for _ in 0..20 {
            let lock = Arc::clone(&lock);
            let started = report.clone();
            tasks.spawn(async move {
                started.send(()).unwrap();
                lock.wait_until_free().await;
                drop(lock.lock());
            });
            next_report();
        }
        drop(finish);
        runtime.block_on(tasks.join_all());
    }
}
