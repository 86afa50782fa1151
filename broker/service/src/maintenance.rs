//! The broker's maintenance thread: retention, write buffers, journal preparation and checkpoints. It sleeps until work is
//! due or data is written, so on an idle broker it sleeps indefinitely.

use parking_lot::{Condvar, Mutex};
use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::Duration,
};

/// The minimum delay between rounds that writes trigger. Each round visits everything that was modified.
const ROUND_INTERVAL_MIN: Duration = Duration::from_millis(20);

/// A handle that wakes the thread. Cheap to clone. While a wake is pending, another costs one atomic operation.
#[derive(Clone, Debug, Default)]
pub struct Maintenance {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    /// Something was written since the last round began.
    pending: AtomicBool,
    stop: Mutex<bool>,
    changed: Condvar,
}

/// The running thread.
#[derive(Debug)]
pub struct MaintenanceThread {
    maintenance: Maintenance,
    thread: Option<JoinHandle<()>>,
}

impl Maintenance {
    /// Signals that data was written and there may be work.
    pub fn wake(&self) {
        if !self.shared.pending.swap(true, Ordering::AcqRel) {
            // Take the lock, because the thread checks `pending` and starts waiting atomically under it.
            let _stop = self.shared.stop.lock();
            self.shared.changed.notify_one();
        }
    }

    /// Starts the thread. `round` runs one round and returns the maximum delay until the next, or `None` to sleep until
    /// the next wake.
    ///
    /// # Errors
    /// The thread could not be spawned.
    pub fn start(
        &self,
        round: impl Fn() -> Option<Duration> + Send + 'static,
    ) -> io::Result<MaintenanceThread> {
        let inner = self.clone();
        let body = move || {
            loop {
                // Clear the flag before the round, because writes during the round may need another.
                inner.shared.pending.store(false, Ordering::Release);
                let due = round();
                if !inner.wait(due) {
                    return;
                }
            }
        };
        let thread = std::thread::Builder::new().name("cairn-maintain".into()).spawn(body)?;
        Ok(MaintenanceThread { maintenance: self.clone(), thread: Some(thread) })
    }

    /// Sleeps until the next round. Returns `false` if the thread must stop.
    fn wait(&self, due: Option<Duration>) -> bool {
        let mut stop = self.shared.stop.lock();
        while !*stop && !self.shared.pending.load(Ordering::Acquire) {
            match due {
                None => self.shared.changed.wait(&mut stop),
                Some(due) => {
                    if self.shared.changed.wait_for(&mut stop, due).timed_out() {
                        break;
                    }
                }
            }
        }
        if !*stop && self.shared.pending.load(Ordering::Acquire) {
            self.shared.changed.wait_for(&mut stop, ROUND_INTERVAL_MIN);
        }
        !*stop
    }
}

impl MaintenanceThread {
    /// Stops the thread after its current round. Blocking.
    pub fn stop(mut self) {
        self.stop_and_join();
    }

    fn stop_and_join(&mut self) {
        *self.maintenance.shared.stop.lock() = true;
        self.maintenance.shared.changed.notify_all();
        if let Some(thread) = self.thread.take() {
            // A panic in the thread was already reported, and aborts the process in a release build.
            let _ = thread.join();
        }
    }
}

impl Drop for MaintenanceThread {
    fn drop(&mut self) {
        self.stop_and_join();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    #[test]
    fn thread_sleeps_until_woken_and_exits_on_stop() {
        let (rounds, seen) = mpsc::channel();
        let maintenance = Maintenance::default();
        let thread = maintenance.start(move || {
            rounds.send(()).expect("the test waits");
            None
        });
        let thread = thread.expect("a thread");
        seen.recv().expect("the first round");
        assert!(seen.recv_timeout(Duration::from_millis(100)).is_err(), "a round ran without a wake");
        maintenance.wake();
        seen.recv_timeout(Duration::from_secs(10)).expect("a round after the wake");
        thread.stop();
        assert!(seen.recv().is_err(), "a round ran after stop");
    }

    #[test]
    fn thread_runs_again_when_work_is_due() {
        let (rounds, seen) = mpsc::channel();
        let thread = Maintenance::default().start(move || {
            rounds.send(()).expect("the test waits");
            Some(Duration::from_millis(1))
        });
        let thread = thread.expect("a thread");
        for _ in 0..5 {
            seen.recv_timeout(Duration::from_secs(10)).expect("a round");
        }
        thread.stop();
    }
}
