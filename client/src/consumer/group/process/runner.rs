//! The loop of a processor. It polls the consumer, starts records as the schedule allows, and collects their outcomes.
//!
//! The consumer counts a dropped record as finished. So the loop drops a record only after its handler has succeeded,
//! or after the consumer has given up the record's partition.

use super::{
    super::{Demand, GroupConsumer, GroupEvent, GroupPartition},
    attempts::{Attempts, Outcome},
    error::ProcessError,
    schedule::{Lane, Schedule, Start},
};
use crate::{ConsumeError, ConsumedRecord, clock};
use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use std::{
    collections::{BTreeSet, HashMap},
    future::poll_fn,
    pin::pin,
    task::{Context, Poll},
};
use tokio_util::sync::CancellationToken;

/// How many events one poll takes before it checks the shutdown future and lets other tasks run.
const EVENTS_PER_POLL_MAX: usize = 256;

/// The running records of one partition.
#[derive(Default)]
struct Running {
    count: usize,
    /// Ends their retries.
    interrupt: CancellationToken,
}

struct Runner<'a> {
    consumer: GroupConsumer,
    schedule: Schedule,
    attempts: &'a Attempts,
    tasks: FuturesUnordered<BoxFuture<'a, (Lane, ConsumedRecord, Outcome)>>,
    running: HashMap<GroupPartition, Running>,
    /// The revoked partitions that still have running records.
    draining: BTreeSet<GroupPartition>,
    /// Records that this member will not finish. They hold back commits until their partitions are released.
    abandoned: Vec<ConsumedRecord>,
    is_stopping: bool,
    /// The consumer has reported its end and is not polled again.
    has_ended: bool,
    error: Option<ProcessError>,
}

/// Processes records until `shutdown` resolves or an error occurs, then closes the consumer.
pub(super) async fn run(
    consumer: GroupConsumer,
    schedule: Schedule,
    attempts: &Attempts,
    shutdown: impl Future,
) -> Result<(), ProcessError> {
    let mut runner = Runner {
        consumer,
        schedule,
        attempts,
        tasks: FuturesUnordered::new(),
        running: HashMap::new(),
        draining: BTreeSet::new(),
        abandoned: Vec::new(),
        is_stopping: false,
        has_ended: false,
        error: None,
    };
    runner.consumer.commits.has_processor = true;
    let mut shutdown = pin!(shutdown);
    poll_fn(|context| {
        if !runner.is_stopping && shutdown.as_mut().poll(context).is_ready() {
            runner.stop(None);
        }
        runner.poll(context)
    })
    .await;
    // The schedule and `abandoned` still hold every record that is not finished.
    runner.consumer.commits.unfinished.on_poll();
    let closed = runner.consumer.close().await.map_err(ProcessError::Commit);
    runner.error.map_or(closed, Err)
}

impl Runner<'_> {
    /// Resolves once the runner is stopping and no record runs.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        for _ in 0..EVENTS_PER_POLL_MAX {
            while let Poll::Ready(Some((lane, record, outcome))) = self.tasks.poll_next_unpin(context) {
                self.on_end(lane, record, outcome);
            }
            if self.is_stopping && self.tasks.is_empty() {
                return Poll::Ready(());
            }
            let has_event = self.poll_consumer(context);
            if !self.start_records() && !has_event {
                return Poll::Pending;
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }

    /// Polls the consumer even if no record is wanted, because that drives commits and rebalances. Returns whether there
    /// was an event.
    fn poll_consumer(&mut self, context: &mut Context<'_>) -> bool {
        if self.has_ended {
            return false;
        }
        let demand = Demand {
            records: !self.is_stopping && self.schedule.wants_records(),
            keeps_revoked: !self.draining.is_empty(),
        };
        let Poll::Ready(event) = self.consumer.poll_demand(demand, context) else { return false };
        match event {
            Some(Ok(GroupEvent::Record(record))) => {
                if let Some(GroupPartition { topic, partition }) = self.schedule.push(record) {
                    // The partition has just returned a record, so it is assigned.
                    let _ = self.consumer.pause(&topic, partition);
                }
            }
            Some(Ok(GroupEvent::Assigned(_))) => {}
            Some(Ok(GroupEvent::Revoked(partitions))) => self.draining = self.abandon(partitions),
            Some(Ok(GroupEvent::Lost(partitions))) => drop(self.abandon(partitions)),
            Some(Err(error)) => self.stop(Some(error.into())),
            None => {
                self.has_ended = true;
                self.stop(Some(ConsumeError::Closed.into()));
            }
        }
        if self.draining.is_empty() && !self.is_stopping && self.consumer.revoking.is_none() {
            self.abandoned.clear();
        }
        true
    }

    /// Starts no more records or retries of these partitions. Returns those that have running records.
    fn abandon(&mut self, partitions: Vec<GroupPartition>) -> BTreeSet<GroupPartition> {
        let mut partitions: BTreeSet<GroupPartition> = partitions.into_iter().collect();
        self.abandoned.extend(self.schedule.remove(&partitions));
        partitions.retain(|partition| {
            // Replace the token, because the partition may be assigned again before its records end.
            let running = self.running.get_mut(partition);
            running.map(|running| std::mem::take(&mut running.interrupt).cancel()).is_some()
        });
        partitions
    }

    /// Returns whether any record started.
    fn start_records(&mut self) -> bool {
        // Once the session may have expired, other members may already own the partitions.
        if self.is_stopping || !self.consumer.shared.state.lock().membership.is_alive(clock::now()) {
            return false;
        }
        let before = self.tasks.len();
        while let Some(Start { lane, record, resumes }) = self.schedule.start() {
            if resumes {
                // The schedule holds only records of assigned partitions.
                let _ = self.consumer.resume(&record.topic, record.partition);
            }
            let running = self.running.entry(lane.partition.clone()).or_default();
            running.count += 1;
            let interrupt = running.interrupt.clone();
            let attempts = self.attempts;
            self.tasks.push(Box::pin(async move {
                let outcome = attempts.handle(&record, &interrupt).await;
                (lane, record, outcome)
            }));
        }
        self.tasks.len() > before
    }

    fn on_end(&mut self, lane: Lane, record: ConsumedRecord, outcome: Outcome) {
        if let Some(running) = self.running.get_mut(&lane.partition) {
            running.count -= 1;
            if running.count == 0 {
                self.running.remove(&lane.partition);
                self.draining.remove(&lane.partition);
            }
        }
        self.schedule.on_end(lane);
        match outcome {
            Outcome::Finished => drop(record),
            Outcome::Interrupted => self.abandoned.push(record),
            Outcome::Failed(error) => {
                self.abandoned.push(record);
                self.stop(Some(error));
            }
        }
    }

    /// Starts no more records or retries. Keeps the first error, and logs later ones.
    fn stop(&mut self, error: Option<ProcessError>) {
        self.is_stopping = true;
        self.running.values().for_each(|running| running.interrupt.cancel());
        match (&self.error, error) {
            (None, error) => self.error = error,
            (Some(_), Some(error)) => {
                tracing::warn!("another error occurred while the processor stopped: {error}")
            }
            (Some(_), None) => {}
        }
    }
}
