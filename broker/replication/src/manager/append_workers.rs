//! Append workers: plain threads that validate and append. A partition always uses the same worker, so its
//! requests stay in order. An idle worker starts a request immediately. A busy one takes the queued ones in the rounds that
//! its [`AppendQueue`] chooses.
//!
//! Appends stay off the async threads, because even a write to the page cache can block on the disk.

use crate::protocol::{
    append_queue::{AppendQueue, ROOM_POLL_INTERVAL, Room},
    fair_queue::Scheduled,
};
use parking_lot::{Condvar, Mutex};
use std::{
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

impl<J: Scheduled + Send + 'static> WorkerPool<J> {
    /// Starts the threads; each runs `work` on rounds of its jobs. `work` must leave the vector empty.
    pub(crate) fn start(
        count: usize,
        jobs_max: usize,
        room_for: fn(&J) -> Room,
        work: impl Fn(&mut Vec<J>) + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let work = Arc::new(work);
        let mut pool = Self { workers: Vec::new(), threads: Mutex::default(), jobs_max };
        for number in 0..count {
            let queue = Mutex::new(Queue { jobs: Vec::new(), taken: 0, closed: false });
            let worker = Arc::new(Worker { queue, ready: Condvar::new() });
            let thread_worker = Arc::clone(&worker);
            let work = Arc::clone(&work);
            let run = move || {
                let mut taken = AppendQueue::new(ROUND_JOBS_MAX);
                let mut round = Vec::new();
                while thread_worker.next_round(&mut taken, &mut round, room_for) {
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
        if is_limited && queue.waiting() >= self.jobs_max {
            return Err(SubmitError::Full(job));
        }
        queue.jobs.push(job);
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

impl<J> Drop for WorkerPool<J> {
    fn drop(&mut self) {
        for worker in &self.workers {
            worker.queue.lock().closed = true;
            worker.ready.notify_all();
        }
    }
}

impl<J: Scheduled> Worker<J> {
    /// Waits until jobs may run, and moves them to `round`. Returns `false` once the queue is closed and empty.
    fn next_round(&self, taken: &mut AppendQueue<J>, round: &mut Vec<J>, room_for: fn(&J) -> Room) -> bool {
        loop {
            let mut queue = self.queue.lock();
            queue.taken = taken.len();
            self.ready.wait_while(&mut queue, |queue| queue.waiting() == 0 && !queue.closed);
            queue.jobs.drain(..).for_each(|job| taken.push(job));
            queue.taken = taken.len();
            let closed = queue.closed;
            drop(queue);
            if taken.is_empty() {
                return false;
            }
            // A shutdown does not wait for followers.
            taken.next_round(round, |job| if closed { Room::UNLIMITED } else { room_for(job) });
            if !round.is_empty() {
                return true;
            }
            thread::sleep(ROOM_POLL_INTERVAL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fair_queue::tests::{Item, KIB, item};
    use std::{sync::mpsc, time::Duration};

    #[test]
    fn lane_keeps_job_order_and_drains_before_closing() {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let sink = Arc::clone(&seen);
        let work = move |jobs: &mut Vec<Item>| sink.lock().append(jobs);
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
            WorkerPool::start(1, 2, |_| Room::FollowerBehind, Vec::<Item>::clear).expect("a thread");
        assert_eq!((0..9).filter(|_| workers.submit(0, item(1, 0, 0), true).is_ok()).count(), 2);
        assert!(workers.submit(0, item(1, 0, 0), false).is_ok());
        assert_eq!(workers.waiting(), 3);
        workers.close();
    }

    #[test]
    fn sparse_topic_passes_waiting_jobs_and_closing_releases_them() {
        let (sender, finished) = mpsc::channel();
        let work = move |jobs: &mut Vec<Item>| jobs.drain(..).for_each(|job| sender.send(job).expect("open"));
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
