//! The broker's one task for all queues. It takes each queue that is due from the schedule, expires its locks, and starts
//! the jobs that it needs. An idle queue has no job, and only one entry in the schedule.

use super::{
    dead_letters::{Attempt, DeadLetterPeers, DeadLetterSender, LETTERS_MAX},
    error::QueueError,
    queue::{Open, Phase, Queue, REVIEW_AFTER, SlowRead, State},
};
use crate::{Broker, NotLeader as _};
use cairn_base::clock::Monotonic;
use cairn_coordinator::share::{StateError, Token, delivery::Write};
use cairn_replication::{FetchError, ReadRequest};
use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// How long writes may fail before the queue closes. Locks therefore survive a failover of the coordinator.
const WRITES_FAIL_FOR: Duration = Duration::from_secs(10);
const WRITE_RETRY_AFTER: Duration = Duration::from_millis(50);
/// How long a failed read is withheld. Clients repeat the fetch at once.
const READ_FAILURE_WAIT: Duration = Duration::from_millis(500);
/// How long the result of a slow read waits for a session.
const READ_KEPT_FOR: Duration = Duration::from_secs(5);

struct Driver<'a> {
    broker: &'a Broker,
    dead_letters: &'a DeadLetterSender,
    jobs: FuturesUnordered<BoxFuture<'a, ()>>,
}

impl Broker {
    /// Runs the timers, writes and slow reads of this broker's queues, until `stop` is cancelled.
    pub async fn run_queues(self, peers: Box<dyn DeadLetterPeers>, stop: CancellationToken) {
        let dead_letters = DeadLetterSender::new(self.clone(), peers);
        let mut driver = Driver { broker: &self, dead_letters: &dead_letters, jobs: FuturesUnordered::new() };
        let run = async {
            loop {
                tokio::select! {
                    biased;
                    Some(()) = driver.jobs.next() => {}
                    queue = self.inner.queues.schedule.next(self.clock()) => driver.step(&queue),
                }
                tokio::task::coop::consume_budget().await;
            }
        };
        stop.run_until_cancelled(run).await;
    }

    async fn write_queue(
        &self,
        queue: Arc<Queue>,
        generation: u64,
        token: Token,
        write: Write,
        durable: watch::Sender<u64>,
    ) {
        let sequence = write.sequence;
        let failure = match self.write_share_state(&queue.group, queue.partition, token, write).await {
            Ok(()) => {
                let now = self.queue_time();
                queue.complete(generation, |open| {
                    open.delivery.on_written(now);
                    open.failing_since = None;
                    open.review_at = Monotonic(now.monotonic.0 + REVIEW_AFTER);
                });
                durable.send_replace(sequence);
                return queue.prepared.notify_waiters();
            }
            Err(StateError::Unavailable(problem)) => {
                tokio::time::sleep(WRITE_RETRY_AFTER).await;
                let now = self.clock().now();
                let is_final = queue.complete(generation, |open| {
                    open.delivery.on_write_failed();
                    now.since(*open.failing_since.get_or_insert(now)) >= WRITES_FAIL_FOR
                });
                if is_final != Some(true) {
                    return;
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
    }

    async fn read_queue(&self, queue: Arc<Queue>, generation: u64, request: ReadRequest) {
        let outcome = self.read_slowly(request).await;
        if outcome
            .as_ref()
            .is_err_and(|error| !error.is_not_leader() && !matches!(error, FetchError::OutOfRange { .. }))
        {
            tokio::time::sleep(READ_FAILURE_WAIT).await;
        }
        let outcome = Box::new(outcome);
        let until = Monotonic(self.clock().now().0 + READ_KEPT_FOR);
        queue.complete(generation, |open| open.slow_read = SlowRead::Done { request, outcome, until });
        queue.prepared.notify_waiters();
        queue.records.0.notify_one();
    }
}

impl Driver<'_> {
    fn step(&mut self, queue: &Arc<Queue>) {
        let broker = self.broker;
        let mut state = queue.state.lock();
        if matches!(state.phase, Phase::Wanted) {
            state.phase = Phase::Opening;
            self.jobs.push(Box::pin(broker.open_queue(Arc::clone(queue))));
        }
        queue.refresh(broker, &mut state);
        self.expire(queue, &mut state);
        let generation = state.generation;
        let deadline = state.open().map(|open| self.start_jobs(queue, generation, open));
        queue.reschedule(&mut state, deadline);
        let is_closed = matches!(state.phase, Phase::Closed);
        drop(state);
        if is_closed {
            broker.inner.queues.remove_unused(queue);
        }
    }

    fn expire(&self, queue: &Arc<Queue>, state: &mut State) {
        let now = self.broker.queue_time();
        let has_sessions = state.sessions > 0;
        let Some(open) = state.open() else { return };
        if matches!(open.slow_read, SlowRead::Done { until, .. } if until <= now.monotonic) {
            open.slow_read = SlowRead::None;
        }
        if open.review_at <= now.monotonic {
            if !has_sessions && open.delivery.is_idle() {
                return queue.close(self.broker, state, None);
            }
            open.delivery.request_check();
            open.review_at = Monotonic(now.monotonic.0 + REVIEW_AFTER);
        }
        if open.delivery.next_deadline().is_some_and(|deadline| deadline <= now.monotonic) {
            queue.change(state, |open| open.delivery.expire(now));
        }
    }

    /// Returns the queue's next deadline.
    fn start_jobs(&mut self, queue: &Arc<Queue>, generation: u64, open: &mut Open) -> Monotonic {
        let broker = self.broker;
        if let Some(write) = open.delivery.take_write() {
            let job =
                broker.write_queue(Arc::clone(queue), generation, open.token, write, open.durable.clone());
            self.jobs.push(Box::pin(job));
        }
        if let SlowRead::Wanted(request) = open.slow_read {
            open.slow_read = SlowRead::Running;
            self.jobs.push(Box::pin(broker.read_queue(Arc::clone(queue), generation, request)));
        }
        let letters = open.delivery.dead_letters(if open.is_sending_letters { 0 } else { LETTERS_MAX });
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
