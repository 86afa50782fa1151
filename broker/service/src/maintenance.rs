//! The broker's maintenance threads: one for each job of each disk, including retention. They sleep until work is due or data is
//! written, so on an idle broker they sleep indefinitely.

use parking_lot::{Condvar, Mutex, MutexGuard};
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

/// A handle that wakes the threads. Cheap to clone. While a wake is pending, another costs one atomic operation.
#[derive(Clone, Debug, Default)]
pub struct Maintenance {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    /// No round has begun since the last wake, so each thread still has one ahead.
    pending: AtomicBool,
    state: Mutex<State>,
    woken: Condvar,
    stopped: Condvar,
}

#[derive(Debug, Default)]
struct State {
    wakes: u64,
    is_stopped: bool,
}

/// The running threads.
#[derive(Debug)]
pub struct MaintenanceThreads {
    maintenance: Maintenance,
    threads: Vec<JoinHandle<()>>,
}

impl Maintenance {
    /// Signals that data was written and there may be work.
    pub fn wake(&self) {
        if !self.shared.pending.swap(true, Ordering::AcqRel) {
            self.shared.state.lock().wakes += 1;
            self.shared.woken.notify_all();
        }
    }

    /// Starts a thread for each named job. A call of a job runs one round and returns the maximum delay until the next, or `None`
    /// to sleep until the next wake.
    ///
    /// # Errors
    /// A thread could not be spawned.
    pub fn start<'a>(
        &self,
        jobs: impl IntoIterator<Item = (&'a str, impl Fn() -> Option<Duration> + Send + 'static)>,
    ) -> io::Result<MaintenanceThreads> {
        let mut running = MaintenanceThreads { maintenance: self.clone(), threads: Vec::new() };
        for (name, round) in jobs {
            let shared = Arc::clone(&self.shared);
            running
                .threads
                .push(std::thread::Builder::new().name(name.into()).spawn(move || shared.run(round))?);
        }
        Ok(running)
    }
}

impl Shared {
    fn run(&self, round: impl Fn() -> Option<Duration>) {
        let mut state = self.state.lock();
        while !state.is_stopped {
            // Before the round, because writes during the round may need another.
            let seen = state.wakes;
            self.pending.store(false, Ordering::Release);
            let due = MutexGuard::unlocked(&mut state, &round);
            let is_idle = |state: &mut State| !state.is_stopped && state.wakes == seen;
            match due {
                Some(due) => drop(self.woken.wait_while_for(&mut state, is_idle, due)),
                None => self.woken.wait_while(&mut state, is_idle),
            }
            let pause = ROUND_INTERVAL_MIN.min(due.unwrap_or(Duration::MAX));
            if !state.is_stopped && state.wakes != seen {
                self.stopped.wait_for(&mut state, pause);
            }
        }
    }
}

impl MaintenanceThreads {
    /// Stops the threads after their current rounds. Blocking.
    pub fn stop(mut self) {
        self.stop_and_join();
    }

    fn stop_and_join(&mut self) {
        let shared = &self.maintenance.shared;
        shared.state.lock().is_stopped = true;
        shared.woken.notify_all();
        shared.stopped.notify_all();
        for thread in self.threads.drain(..) {
            // A panic in the thread was already reported, and aborts the process in a release build.
            let _ = thread.join();
        }
    }
}

impl Drop for MaintenanceThreads {
    fn drop(&mut self) {
        self.stop_and_join();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    #[test]
    fn blocked_job_does_not_delay_another() {
        let disk = Arc::new(Mutex::new(()));
        let hung = disk.lock();
        let (rounds, seen) = mpsc::channel();
        let jobs = [Arc::clone(&disk), Arc::default()].map(|disk| {
            let rounds = rounds.clone();
            ("job", move || {
                drop(disk.lock());
                rounds.send(()).expect("the test waits");
                None
            })
        });
        let maintenance = Maintenance::default();
        let threads = maintenance.start(jobs).expect("two threads");
        let kept_running = (0..3).all(|_| {
            maintenance.wake();
            seen.recv_timeout(Duration::from_secs(10)).is_ok()
        });
        drop(hung);
        threads.stop();
        assert!(kept_running);
    }

    #[test]
    fn thread_sleeps_until_woken_and_exits_on_stop() {
        let (rounds, seen) = mpsc::channel();
        let maintenance = Maintenance::default();
        let thread = maintenance.start([("job", move || {
            rounds.send(()).expect("the test waits");
            None
        })]);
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
        let thread = Maintenance::default().start([("job", move || {
            rounds.send(()).expect("the test waits");
            Some(Duration::from_millis(1))
        })]);
        let thread = thread.expect("a thread");
        for _ in 0..5 {
            seen.recv_timeout(Duration::from_secs(10)).expect("a round");
        }
        thread.stop();
    }
}
