//! Append workers: plain threads that validate and append. A partition always uses the same worker, so its
//! requests stay in order. An idle worker starts a request immediately, and a busy one takes the queued ones in rounds.

use parking_lot::{Condvar, Mutex};
use std::{
    collections::VecDeque,
    io,
    sync::Arc,
    thread::{self, JoinHandle},
};

/// Maximum jobs in one round.
const ROUND_JOBS_MAX: usize = 64;

struct Worker<J> {
    queue: Mutex<Queue<J>>,
    ready: Condvar,
}

struct Queue<J> {
    jobs: VecDeque<J>,
    closed: bool,
}

/// A pool of workers that run one kind of job.
pub(crate) struct WorkerPool<J> {
    workers: Vec<Arc<Worker<J>>>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    jobs_max: usize,
}

/// Why a job was rejected. The job is returned to the caller.
pub(crate) enum SubmitError<J> {
    Full(J),
    Closed(J),
}

impl<J: Send + 'static> WorkerPool<J> {
    /// Starts the threads; each runs `work` on rounds of its jobs, in order. `work` must leave the vector empty.
    pub(crate) fn start(
        count: usize,
        jobs_max: usize,
        work: impl Fn(&mut Vec<J>) + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let work = Arc::new(work);
        let mut pool = Self { workers: Vec::new(), threads: Mutex::default(), jobs_max };
        for number in 0..count {
            let queue = Mutex::new(Queue { jobs: VecDeque::new(), closed: false });
            let worker = Arc::new(Worker { queue, ready: Condvar::new() });
            let thread_worker = Arc::clone(&worker);
            let work = Arc::clone(&work);
            let run = move || {
                let mut round = Vec::new();
                while thread_worker.next_round(&mut round) {
                    work(&mut round);
                }
            };
            let thread = thread::Builder::new().name(format!("lane-{number}")).spawn(run)?;
            pool.workers.push(worker);
            pool.threads.get_mut().push(thread);
        }
        Ok(pool)
    }

    /// Queues a job on the worker for `key`. Only a job that `is_limited` is rejected by a full queue.
    pub(crate) fn submit(&self, key: u64, job: J, is_limited: bool) -> Result<(), SubmitError<J>> {
        let count = self.workers.len() as u64;
        let number = key.checked_rem(count).and_then(|number| usize::try_from(number).ok());
        let Some(worker) = number.and_then(|number| self.workers.get(number)) else {
            return Err(SubmitError::Closed(job));
        };
        let mut queue = worker.queue.lock();
        if queue.closed {
            return Err(SubmitError::Closed(job));
        }
        if is_limited && queue.jobs.len() >= self.jobs_max {
            return Err(SubmitError::Full(job));
        }
        queue.jobs.push_back(job);
        drop(queue);
        worker.ready.notify_one();
        Ok(())
    }

    /// Queue capacity of one worker.
    pub(crate) fn jobs_max(&self) -> usize {
        self.jobs_max
    }

    /// Number of queued jobs, over all workers.
    pub(crate) fn waiting(&self) -> usize {
        self.workers.iter().map(|worker| worker.queue.lock().jobs.len()).sum()
    }

    /// Stops accepting jobs, finishes the queued ones and joins the threads. Idempotent.
    pub(crate) fn close(&self) {
        for worker in &self.workers {
            worker.queue.lock().closed = true;
            worker.ready.notify_all();
        }
        for thread in std::mem::take(&mut *self.threads.lock()) {
            // A panic has been reported by its thread; in a release build it ended the process.
            let _ = thread.join();
        }
    }
}

impl<J> Drop for WorkerPool<J> {
    fn drop(&mut self) {
        for worker in &self.workers {
            worker.queue.lock().closed = true;
            worker.ready.notify_all();
        }
    }
}

impl<J> Worker<J> {
    /// Waits for jobs and moves the first ones to `round`. Returns `false` once the queue is closed and empty.
    fn next_round(&self, round: &mut Vec<J>) -> bool {
        let mut queue = self.queue.lock();
        self.ready.wait_while(&mut queue, |queue| queue.jobs.is_empty() && !queue.closed);
        let count = queue.jobs.len().min(ROUND_JOBS_MAX);
        round.extend(queue.jobs.drain(..count));
        count > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lane_keeps_job_order_and_drains_before_closing() {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let sink = Arc::clone(&seen);
        let workers = WorkerPool::start(3, 1000, move |jobs: &mut Vec<(u64, u32)>| sink.lock().append(jobs))
            .expect("threads");
        for number in 0..300 {
            assert!(workers.submit(u64::from(number % 5), (u64::from(number % 5), number), true).is_ok());
        }
        workers.close();
        let seen = seen.lock();
        assert_eq!(seen.len(), 300);
        for key in 0..5 {
            let of_key: Vec<u32> =
                seen.iter().filter(|(k, _)| *k == key).map(|(_, number)| *number).collect();
            assert!(of_key.is_sorted(), "{of_key:?}");
        }
        assert!(matches!(workers.submit(0, (0, 0), true), Err(SubmitError::Closed(_))));
    }

    #[test]
    fn full_lane_rejects_jobs() {
        let gate = Arc::new(Mutex::new(()));
        let inner = Arc::clone(&gate);
        let held = gate.lock();
        let work = move |jobs: &mut Vec<()>| {
            drop(inner.lock());
            jobs.clear();
        };
        let workers = WorkerPool::start(1, 2, work).expect("a thread");
        let accepted = (0..9).filter(|_| workers.submit(0, (), true).is_ok()).count();
        // Two jobs are queued, and the worker may already have taken a round of two.
        assert!((2..=4).contains(&accepted), "{accepted}");
        drop(held);
        workers.close();
    }
}
