//! Append workers: plain threads that validate and append. A partition always uses the same worker, so its
//! requests stay in order. An idle worker starts a request immediately. A busy one takes the queued ones in the rounds that
//! its [`AppendQueue`] chooses.
//!
//! Appends stay off the async threads, because even a write to the page cache can block on the disk. A worker takes its jobs
//! from shared state one at a time, so that another thread can withdraw the rest while it is blocked.

use crate::protocol::{
    append_queue::{AppendQueue, ROOM_POLL_INTERVAL, Room},
    fair_queue::Scheduled,
};
use parking_lot::{Condvar, Mutex};
use std::{
    collections::VecDeque,
    io,
    sync::Arc,
    thread::{self, JoinHandle},
};

/// Maximum jobs in one round.
const ROUND_JOBS_MAX: usize = 64;

/// Work for a [`WorkerPool`].
pub(crate) trait WorkerJob: Scheduled + Send + 'static {
    /// A handle with which another thread can respond to the job while it runs.
    type Running: Send;

    /// Called just before the job runs.
    fn start(&mut self) -> Option<Self::Running>;
}

/// The lock order is `taken`, then `queue`. Neither is held while a job runs.
struct Worker<J: WorkerJob> {
    taken: Mutex<Taken<J>>,
    queue: Mutex<Queue<J>>,
    ready: Condvar,
}

/// The jobs that have left a worker's [`Queue`].
struct Taken<J: WorkerJob> {
    waiting: AppendQueue<J>,
    /// The jobs of the current round that have not started.
    round: VecDeque<J>,
    running: Option<J::Running>,
}

/// Yields the jobs of one round.
pub(crate) struct Round<'a, J: WorkerJob> {
    worker: &'a Worker<J>,
    /// Whether the round began with only one job.
    pub(crate) is_single: bool,
}

impl<J: WorkerJob> Iterator for Round<'_, J> {
    type Item = J;

    fn next(&mut self) -> Option<J> {
        let mut taken = self.worker.taken.lock();
        let mut job = taken.round.pop_front();
        let finished = std::mem::replace(&mut taken.running, job.as_mut().and_then(J::start));
        // The handle may hold the last reference to a deleted partition, so it is dropped without the lock.
        drop(taken);
        drop(finished);
        job
    }
}

/// The jobs on their way to a thread. The thread schedules them without this lock, which async workers take.
struct Queue<J> {
    jobs: Vec<J>,
    /// The number of jobs that the thread has taken and not yet finished.
    taken: usize,
    closed: bool,
}

impl<J> Queue<J> {
    fn waiting(&self) -> usize {
        self.jobs.len() + self.taken
    }
}

/// A pool of workers that run one kind of job.
pub(crate) struct WorkerPool<J: WorkerJob> {
    workers: Vec<Arc<Worker<J>>>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    jobs_max: usize,
}

/// Why a job was rejected. The job is returned to the caller.
pub(crate) enum SubmitError<J> {
    Full(J),
    Closed(J),
}

impl<J: WorkerJob> WorkerPool<J> {
    /// Starts the threads; each runs `work` on rounds of its jobs. `work` must take every job of a round.
    pub(crate) fn start(
        count: usize,
        jobs_max: usize,
        room_for: fn(&J) -> Room,
        work: impl Fn(Round<'_, J>) + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let work = Arc::new(work);
        let mut pool = Self { workers: Vec::new(), threads: Mutex::default(), jobs_max };
        for number in 0..count {
            let queue = Mutex::new(Queue { jobs: Vec::new(), taken: 0, closed: false });
            let waiting = AppendQueue::new(ROUND_JOBS_MAX);
            let taken = Mutex::new(Taken { waiting, round: VecDeque::new(), running: None });
            let worker = Arc::new(Worker { taken, queue, ready: Condvar::new() });
            let thread_worker = Arc::clone(&worker);
            let work = Arc::clone(&work);
            let run = move || {
                let mut buffer = Vec::new();
                while let Some(round) = thread_worker.next_round(&mut buffer, room_for) {
                    work(round);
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
        if is_limited && queue.waiting() >= self.jobs_max {
            return Err(SubmitError::Full(job));
        }
        queue.jobs.push(job);
        drop(queue);
        worker.ready.notify_one();
        Ok(())
    }

    /// Removes the matching jobs that have not started, and the handles of the matching ones that are running. Does not wait for
    /// a running job.
    pub(crate) fn withdraw(
        &self,
        matches: impl Fn(&J) -> bool,
        matches_running: impl Fn(&J::Running) -> bool,
    ) -> (Vec<J>, Vec<J::Running>) {
        let mut jobs = Vec::new();
        let mut running = Vec::new();
        for worker in &self.workers {
            let mut taken = worker.taken.lock();
            let mut queue = worker.queue.lock();
            queue.taken += queue.jobs.len();
            queue.jobs.drain(..).for_each(|job| taken.waiting.push(job));
            drop(queue);

            running.extend(taken.running.take_if(|handle| matches_running(handle)));
            let (mut removed, kept): (Vec<J>, Vec<J>) = taken.round.drain(..).partition(&matches);
            taken.round.extend(kept);
            removed.extend(taken.waiting.remove_if(&matches));
            worker.queue.lock().taken -= removed.len();
            jobs.append(&mut removed);
        }
        (jobs, running)
    }

    /// Queue capacity of one worker.
    pub(crate) fn jobs_max(&self) -> usize {
        self.jobs_max
    }

    /// Number of queued jobs, over all workers.
    pub(crate) fn waiting(&self) -> usize {
        self.workers.iter().map(|worker| worker.queue.lock().waiting()).sum()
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

impl<J: WorkerJob> Drop for WorkerPool<J> {
    fn drop(&mut self) {
        for worker in &self.workers {
            worker.queue.lock().closed = true;
            worker.ready.notify_all();
        }
    }
}

impl<J: WorkerJob> Worker<J> {
    /// Waits until jobs may run. Returns `None` once the queue is closed and empty. `buffer` is empty before and after the call.
    fn next_round(&self, buffer: &mut Vec<J>, room_for: fn(&J) -> Room) -> Option<Round<'_, J>> {
        loop {
            let mut taken = self.taken.lock();
            let mut queue = self.queue.lock();
            queue.jobs.drain(..).for_each(|job| taken.waiting.push(job));
            queue.taken = taken.waiting.len();
            let closed = queue.closed;
            if taken.waiting.is_empty() {
                if closed {
                    return None;
                }
                drop(taken);
                self.ready.wait_while(&mut queue, |queue| queue.waiting() == 0 && !queue.closed);
                continue;
            }
            drop(queue);
            // A shutdown does not wait for followers.
            taken.waiting.next_round(buffer, |job| if closed { Room::UNLIMITED } else { room_for(job) });
            if !buffer.is_empty() {
                let is_single = buffer.len() == 1;
                taken.round.extend(buffer.drain(..));
                return Some(Round { worker: self, is_single });
            }
            drop(taken);
            thread::sleep(ROOM_POLL_INTERVAL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fair_queue::tests::{Item, KIB, item};
    use std::{sync::mpsc, time::Duration};

    impl WorkerJob for Item {
        type Running = Self;

        fn start(&mut self) -> Option<Self> {
            Some(*self)
        }
    }

    #[test]
    fn jobs_are_withdrawn_from_a_blocked_worker() {
        let (sender, started) = mpsc::channel();
        let gate = Arc::new(Mutex::new(()));
        let closed_gate = gate.lock();
        let worker_gate = Arc::clone(&gate);
        let work = move |jobs: Round<'_, Item>| {
            for job in jobs {
                sender.send(job).expect("open");
                drop(worker_gate.lock());
            }
        };
        let workers = WorkerPool::start(1, 1000, |_| Room::UNLIMITED, work).expect("a thread");
        let jobs: Vec<Item> = (0..200).map(|number| item(1, number % 2, number as usize)).collect();
        assert!(jobs.iter().all(|job| workers.submit(0, *job, true).is_ok()));
        assert_eq!(started.recv_timeout(Duration::from_secs(30)), Ok(jobs[0]));

        let is_even = |job: &Item| job.partition == 0;
        let (even, odd): (Vec<Item>, Vec<Item>) = jobs.into_iter().partition(is_even);
        assert_eq!(workers.withdraw(is_even, is_even), (even[1..].to_vec(), vec![even[0]]));
        assert_eq!(workers.waiting(), odd.len() + 1);
        drop(closed_gate);
        workers.close();
        assert_eq!(started.try_iter().collect::<Vec<_>>(), odd);
    }

    #[test]
    fn lane_keeps_job_order_and_drains_before_closing() {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let sink = Arc::clone(&seen);
        let work = move |jobs: Round<'_, Item>| sink.lock().extend(jobs);
        let workers = WorkerPool::start(3, 1000, |_| Room::Free { group_bytes: KIB }, work).expect("threads");
        for number in 0..300 {
            let job = item(1, number % 5, number as usize);
            assert!(workers.submit(job.partition.into(), job, true).is_ok());
        }
        workers.close();
        let seen = seen.lock();
        assert_eq!(seen.len(), 300);
        for partition in 0..5 {
            assert!(seen.iter().filter(|job| job.partition == partition).is_sorted_by_key(|job| job.bytes));
        }
        assert!(matches!(workers.submit(0, item(1, 0, 0), true), Err(SubmitError::Closed(_))));
    }

    #[test]
    fn full_lane_rejects_jobs() {
        let workers =
            WorkerPool::start(1, 2, |_| Room::FollowerBehind, |jobs: Round<'_, Item>| jobs.for_each(drop))
                .expect("a thread");
        assert_eq!((0..9).filter(|_| workers.submit(0, item(1, 0, 0), true).is_ok()).count(), 2);
        assert!(workers.submit(0, item(1, 0, 0), false).is_ok());
        assert_eq!(workers.waiting(), 3);
        workers.close();
    }

    #[test]
    fn sparse_topic_passes_waiting_jobs_and_closing_releases_them() {
        let (sender, finished) = mpsc::channel();
        let work = move |jobs: Round<'_, Item>| jobs.for_each(|job| sender.send(job).expect("open"));
        let room_for = |job: &Item| if job.topic == 1 { Room::FollowerBehind } else { Room::JournalFull };
        let workers = WorkerPool::start(1, 1000, room_for, work).expect("a thread");
        let light = item(2, 0, KIB);
        for job in [item(1, 0, 16 * KIB); 100].into_iter().chain([light]) {
            assert!(workers.submit(0, job, true).is_ok());
        }
        assert_eq!(finished.recv_timeout(Duration::from_secs(30)), Ok(light));
        workers.close();
        assert_eq!(finished.try_iter().count(), 100);
    }
}
