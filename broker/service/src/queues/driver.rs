//! The broker's one task for all queues. It takes each queue that is due from the schedule, expires its locks, and starts
//! the jobs that it needs. An idle queue has no job, and only one entry in the schedule.

mod events;

use super::{
    dead_letters::{Attempt, DeadLetterPeers, DeadLetterSender},
    error::QueueError,
    queue::{Open, Phase, Queue, SlowRead, State},
};
use crate::{NotLeader as _, Queues, ServiceBug};
use cairn_base::{clock::Monotonic, ids::Offset};
use cairn_coordinator::share::{
    StateError, Token,
    delivery::{Deaths, Scan, Write},
};
use cairn_replication::{FetchError, Read, ReadRequest};
use events::DeathEvents;
use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use std::{sync::Arc, time::Duration};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

const WRITE_RETRY_AFTER: Duration = Duration::from_millis(50);
/// How long a failed read is withheld. Clients repeat the fetch at once.
const READ_FAILURE_WAIT: Duration = Duration::from_millis(500);
/// How long the result of a slow read waits for a session.
const READ_KEPT_FOR: Duration = Duration::from_secs(5);
/// How long a redelivery from the remote store may hold up the partition's local records.
const TIERED_REDELIVERY_WAIT: Duration = Duration::from_secs(2);
/// How long such redeliveries then yield to the local records.
const POSTPONED_FOR: Duration = Duration::from_secs(10);
/// How many reads a broker scans for holes at once, which bounds the memory for their decompressed records.
const SCANS_MAX: usize = 4;

struct Driver<'a> {
    queues: &'a Queues,
    dead_letters: &'a DeadLetterSender,
    events: &'a DeathEvents,
    scans: &'a Semaphore,
    jobs: FuturesUnordered<BoxFuture<'a, ()>>,
}

impl Queues {
    /// Runs the timers, writes and slow reads of this broker's queues, until `stop` is cancelled.
    pub async fn run_queues(self, peers: Box<dyn DeadLetterPeers>, stop: CancellationToken) {
        let dead_letters = DeadLetterSender::new(self.clone(), peers);
        let events = DeathEvents::default();
        let scans = Semaphore::new(SCANS_MAX);
        let mut driver = Driver {
            queues: &self,
            dead_letters: &dead_letters,
            events: &events,
            scans: &scans,
            jobs: FuturesUnordered::new(),
        };
        let run = async {
            loop {
                tokio::select! {
                    biased;
                    Some(()) = driver.jobs.next() => {}
                    queue = self.table.schedule.next(&self.base) => driver.step(&queue),
                }
                tokio::task::coop::consume_budget().await;
            }
        };
        stop.run_until_cancelled(run).await;
    }

    /// Returns the dead records that the write has stored.
    async fn write_queue(
        &self,
        queue: Arc<Queue>,
        generation: u64,
        token: Token,
        write: Write,
        durable: watch::Sender<u64>,
    ) -> Option<Deaths> {
        let sequence = write.sequence;
        let failure = match self.write_share_state(&queue.group, queue.partition, token, write).await {
            Ok(()) => {
                let now = self.queue_time();
                let deaths = queue.complete(generation, |open| {
                    open.failing_since = None;
                    open.review_at = Monotonic(now.monotonic.0 + self.options.review_after);
                    open.delivery.on_written(now)
                });
                durable.send_replace(sequence);
                queue.prepared.notify_waiters();
                return deaths;
            }
            Err(StateError::Unavailable(problem)) => {
                self.base.sleep(WRITE_RETRY_AFTER).await;
                let now = self.base.clock.now();
                let is_final = queue.complete(generation, |open| {
                    open.delivery.on_write_failed();
                    now.since(*open.failing_since.get_or_insert(now)) >= self.options.writes_fail_for
                });
                if is_final != Some(true) {
                    return None;
                }
                Some(QueueError::Unavailable(problem))
            }
            // The next Open shows whether another leader has taken over, or an operator has reset the queue.
            Err(StateError::Fenced) => None,
            Err(error) => Some(error.into()),
        };
        let mut state = queue.state.lock();
        if state.generation == generation {
            queue.close(self, &mut state, failure);
        }
        None
    }

    async fn read_queue(&self, queue: Arc<Queue>, generation: u64, request: ReadRequest, scans: &Semaphore) {
        let Some(outcome) = self.read_or_postpone(&queue, generation, request).await else { return };
        if outcome
            .as_ref()
            .is_err_and(|error| !error.is_not_leader() && !matches!(error, FetchError::OutOfRange { .. }))
        {
            self.base.sleep(READ_FAILURE_WAIT).await;
        }
        let scan = match &outcome {
            Ok(read) if Scan::is_needed(read) => self.scan(read.clone(), request.offset, scans).await,
            _ => None,
        };
        let outcome = Box::new(outcome);
        let until = Monotonic(self.base.clock.now().0 + READ_KEPT_FOR);
        queue.complete(generation, |open| {
            if let Some(scan) = scan {
                open.delivery.on_scanned(scan);
            }
            open.slow_read = SlowRead::Done { request, outcome, until };
        });
        queue.prepared.notify_waiters();
        queue.records.notify_one();
    }

    /// Returns `None` if it has postponed the queue's tiered redeliveries, because the store fails or is slow. A download
    /// that has begun continues, so the next attempt may find its result in the cache.
    async fn read_or_postpone(
        &self,
        queue: &Arc<Queue>,
        generation: u64,
        request: ReadRequest,
    ) -> Option<Result<Read, FetchError>> {
        let (log_start, local_start) =
            self.replicas.starts(request.partition).unwrap_or((Offset::ZERO, Offset::ZERO));
        let mut read = Box::pin(self.read_slowly(request));
        if !(log_start..local_start).contains(&request.offset)
            || self.base.planted.is(ServiceBug::TieredRedeliveryNotPostponed)
        {
            return Some(read.await);
        }
        let early = self.base.with_timeout(TIERED_REDELIVERY_WAIT, read.as_mut()).await;
        if matches!(early, None | Some(Err(FetchError::Remote(_)))) {
            let now = self.queue_time();
            let is_postponed = queue.complete(generation, |open| {
                let is_postponed = open.delivery.postpone_below(local_start, POSTPONED_FOR, now);
                if is_postponed {
                    open.slow_read = SlowRead::None;
                }
                is_postponed
            });
            if is_postponed == Some(true) {
                queue.prepared.notify_waiters();
                return None;
            }
        }
        if early.is_some() {
            return early;
        }
        Some(read.await)
    }

    /// Returns `None` only during a shutdown.
    async fn scan(&self, read: Read, from: Offset, scans: &Semaphore) -> Option<Scan> {
        let _permit = scans.acquire().await;
        self.base.host.run_blocking(move || Scan::of(&read, from)).await.ok()
    }
}

impl Driver<'_> {
    fn step(&mut self, queue: &Arc<Queue>) {
        let queues = self.queues;
        let mut state = queue.state.lock();
        if matches!(state.phase, Phase::Wanted) {
            state.phase = Phase::Opening;
            self.jobs.push(Box::pin(queues.open_queue(Arc::clone(queue))));
        }
        queue.refresh(queues, &mut state);
        self.expire(queue, &mut state);
        let generation = state.generation;
        let deadline = state.open().map(|open| self.start_jobs(queue, generation, open));
        queue.reschedule(&mut state, deadline);
        let is_closed = matches!(state.phase, Phase::Closed);
        drop(state);
        if is_closed {
            queues.table.remove_unused(queue);
        }
    }

    fn expire(&self, queue: &Arc<Queue>, state: &mut State) {
        let now = self.queues.queue_time();
        let has_sessions = state.sessions > 0;
        let Some(open) = state.open() else { return };
        if matches!(open.slow_read, SlowRead::Done { until, .. } if until <= now.monotonic) {
            open.slow_read = SlowRead::None;
        }
        if open.review_at <= now.monotonic {
            if !has_sessions && open.delivery.is_idle() {
                return queue.close(self.queues, state, None);
            }
            open.delivery.request_check();
            open.review_at = Monotonic(now.monotonic.0 + self.queues.options.review_after);
        }
        if open.delivery.next_deadline().is_some_and(|deadline| deadline <= now.monotonic) {
            queue.change(state, |open| open.delivery.expire(now));
        }
    }

    /// Returns the queue's next deadline.
    fn start_jobs(&mut self, queue: &Arc<Queue>, generation: u64, open: &mut Open) -> Monotonic {
        let queues = self.queues;
        if let Some(write) = open.delivery.take_write() {
            let written =
                queues.write_queue(Arc::clone(queue), generation, open.token, write, open.durable.clone());
            let events = self.events;
            let group = Arc::clone(&queue.group);
            let partition = queue.partition;
            self.jobs.push(Box::pin(async move {
                if let Some(deaths) = written.await {
                    events.report(queues, group, partition, deaths).await;
                }
            }));
        }
        if let SlowRead::Wanted(request) = open.slow_read {
            open.slow_read = SlowRead::Running;
            self.jobs.push(Box::pin(queues.read_queue(Arc::clone(queue), generation, request, self.scans)));
        }
        let letters =
            open.delivery.dead_letters(if open.is_sending_letters { 0 } else { queues.options.letters_max });
        if !letters.is_empty() {
            open.is_sending_letters = true;
            let leader_epoch = open.delivery.leader_epoch();
            let failures = open.letter_failures;
            let attempt = Attempt { queue: Arc::clone(queue), generation, leader_epoch, letters, failures };
            self.jobs.push(Box::pin(self.dead_letters.run(attempt)));
        }
        let read_deadline = match open.slow_read {
            SlowRead::Done { until, .. } => Some(until),
            _ => None,
        };
        [open.delivery.next_deadline(), read_deadline]
            .into_iter()
            .flatten()
            .fold(open.review_at, Monotonic::min)
    }
}
