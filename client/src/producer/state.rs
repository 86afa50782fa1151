//! A producer's partitions and send queues, guarded by one briefly held lock. [`Effects`] collects the work to do
//! outside the lock: waking tasks, resolving deliveries and releasing buffer space.
//!
//! Invariant: a partition with something to send is either in its leader's queue or waiting for a timer or response
//! that will put it there.

mod sessions;
mod timing;
mod topics;
mod transaction;

pub(crate) use sessions::Job;

use super::{
    BatchOutcome, Delivery, ProducerOptions, ProducerStatistics,
    failures::Failures,
    slot::{Finished, Retry, Slot},
    window::Identity,
};
use crate::{ProduceError, Record, clock};
use bytes::Bytes;
use cairn_proto::v1::CurrentLeader;
use sessions::SendQueue;
use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    sync::Arc,
    task::Waker,
    time::Instant,
};
use topics::{Topic, choose_partition};

/// Work to do after the lock is released.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    pub(crate) wake: Vec<Waker>,
    pub(crate) driver: bool,
    pub(crate) finished: Vec<Finished>,
    /// Some partition's leader may have changed.
    pub(crate) reroute: bool,
    /// Leader hints from rejections, by topic id and partition.
    pub(crate) leaders: Vec<(Bytes, u32, CurrentLeader)>,
    /// A retry to log.
    pub(crate) retry: Option<Retry>,
}

/// The mutable state of a producer.
#[derive(Debug)]
pub(crate) struct State {
    options: ProducerOptions,
    topics: HashMap<Arc<str>, Topic>,
    slots: Vec<Slot>,
    /// Reusable slots of deleted topics.
    vacant: Vec<usize>,
    queues: HashMap<u32, SendQueue>,
    /// Lingering batches, ordered by the time they become due.
    lingering: VecDeque<(Instant, usize, u64)>,
    /// Partitions that are backing off before a retry.
    retries: BTreeSet<(Instant, usize)>,
    /// Brokers that need a task started.
    pub(crate) brokers_to_start: Vec<u32>,
    identity: Option<Identity>,
    /// Identities up to this generation were used for topics that have disappeared. If such a topic reappears, its
    /// brokers would treat new batches with the same sequence numbers as duplicates.
    retired_generation: u64,
    /// A partition is waiting for an identity newer than this one.
    pub(crate) exhausted_identity: Option<Identity>,
    /// The first error of a batch in the current transaction. Always `None` without a transactional id.
    pub(crate) transaction_failure: Option<ProduceError>,
    pub(super) failures: Arc<Failures>,
    pub(super) statistics: ProducerStatistics,
    /// The driver's next wakeup.
    next_wakeup: Option<Instant>,
    /// The next check of the delivery timeout.
    expire_at: Option<Instant>,
    next_number: u64,
    next_request: u64,
    next_session: u64,
    pending_batches: usize,
    /// The producer accepts no more records.
    rejecting: bool,
    /// The producer has stopped completely.
    closed: bool,
}

impl State {
    pub(crate) fn new(options: ProducerOptions, identity: Option<Identity>) -> Self {
        Self {
            options,
            topics: HashMap::new(),
            slots: Vec::new(),
            vacant: Vec::new(),
            queues: HashMap::new(),
            lingering: VecDeque::new(),
            retries: BTreeSet::new(),
            brokers_to_start: Vec::new(),
            identity,
            retired_generation: 0,
            exhausted_identity: None,
            transaction_failure: None,
            failures: Arc::default(),
            statistics: ProducerStatistics::default(),
            next_wakeup: None,
            expire_at: None,
            next_number: 0,
            next_request: 0,
            next_session: 1,
            pending_batches: 0,
            rejecting: false,
            closed: false,
        }
    }

    /// Returns a topic's number of partitions, or `None` if [`load_route`](Self::load_route) must add the topic first.
    pub(crate) fn partition_count(&self, topic: &str) -> Option<u32> {
        self.topics.get(topic).map(|topic| topic.route.partition_count())
    }

    /// Appends a record to the batch of `partition`, or of the one that a built-in partitioner chooses. Returns `None` if
    /// [`load_route`](Self::load_route) must add the topic first.
    pub(crate) fn append(
        &mut self,
        record: &Record,
        partition: Option<u32>,
        timestamp_ms: i64,
        reserved_bytes: usize,
        effects: &mut Effects,
    ) -> Result<Option<Delivery>, ProduceError> {
        if self.rejecting {
            return Err(ProduceError::Closed);
        }
        if let Some(error) = &self.transaction_failure {
            return Err(error.clone());
        }
        let Some(topic) = self.topics.get_mut(&record.topic) else { return Ok(None) };
        let partition =
            partition.unwrap_or_else(|| choose_partition(topic, record, reserved_bytes, &self.options));
        let Some(index) =
            usize::try_from(partition).ok().and_then(|position| topic.slots.get(position).copied())
        else {
            let partitions = topic.route.partition_count();
            return Err(ProduceError::UnknownPartition {
                topic: record.topic.to_string(),
                partition,
                partitions,
            });
        };
        let Some(slot) = self.slots.get_mut(index) else { return Ok(None) };
        let next_number = &mut self.next_number;
        let now = &mut None;
        let placed = slot.batcher.append(record, timestamp_ms, reserved_bytes, &slot.limits, || {
            *next_number += 1;
            (*next_number, *now.insert(clock::now()))
        })?;
        self.statistics.on_queued(reserved_bytes);
        if let (Some(number), Some(now)) = (placed.opened, *now) {
            self.on_batch_opened(index, number, now, effects);
        }
        self.enqueue(index, effects);
        Ok(Some(Delivery::new(placed.outcome, placed.index, timestamp_ms)))
    }

    fn finish(&mut self, finished: impl IntoIterator<Item = Finished>, effects: &mut Effects) {
        let before = effects.finished.len();
        effects.finished.extend(finished);
        self.pending_batches = self.pending_batches.saturating_sub(effects.finished.len() - before);
        for batch in effects.finished.iter().skip(before) {
            self.statistics.on_finished(batch.records, batch.reserved_bytes, batch.result.is_ok());
            // Register under the lock: from now on, a flush does not wait for this batch.
            if let Err(error) = &batch.result
                && !self.is_transactional()
            {
                batch.outcome.set_failure(self.failures.add(batch.records, error.clone()));
            }
        }
        if self.is_transactional()
            && let Some(error) =
                effects.finished.iter().skip(before).find_map(|batch| batch.result.clone().err())
        {
            self.fail_transaction(error, effects);
        }
    }

    /// Runs after every change to a partition: renews its identity, ends lingering and queues it, as needed.
    fn advance(&mut self, index: usize, effects: &mut Effects) {
        let Some(slot) = self.slots.get_mut(index) else { return };
        if slot.window.needs_renewal() && self.options.transactional_id.is_some() {
            // A transaction keeps its identity, so it cannot continue after a sequence gap or a fencing error.
            let error = transaction::aborted(slot.reason());
            self.fail_transaction(error, effects);
        } else if slot.window.needs_renewal() && !slot.window.is_sending() {
            match (slot.window.identity(), self.identity) {
                (Some(old), Some(current)) if current.generation > old.generation => {
                    let ambiguous = slot.renew(current);
                    self.finish(ambiguous, effects);
                }
                (old, _) => {
                    self.exhausted_identity = old;
                    effects.driver = true;
                }
            }
        }
        if let Some(slot) = self.slots.get_mut(index)
            && self.options.linger.is_none()
            && slot.window.is_empty()
        {
            slot.batcher.make_due(None);
        }
        self.enqueue(index, effects);
    }

    /// Installs a newly received identity.
    pub(crate) fn renew(&mut self, identity: Identity, effects: &mut Effects) {
        self.identity = Some(identity);
        self.exhausted_identity = None;
        (0..self.slots.len()).for_each(|index| self.advance(index, effects));
    }

    /// Returns the outcomes of all pending batches.
    pub(crate) fn outcomes(&self) -> Vec<Arc<BatchOutcome>> {
        self.slots.iter().flat_map(Slot::outcomes).cloned().collect()
    }

    /// Rejects all further records.
    pub(crate) fn close(&mut self) {
        self.rejecting = true;
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed
    }

    /// Fails all pending batches and stops the producer permanently.
    pub(crate) fn abandon(&mut self, effects: &mut Effects) {
        self.rejecting = true;
        self.closed = true;
        for index in 0..self.slots.len() {
            let abandoned = self.slots.get_mut(index).map(|slot| slot.abandon(&ProduceError::Closed));
            self.finish(abandoned.into_iter().flatten(), effects);
        }
        effects.wake.extend(self.queues.values_mut().filter_map(|queue| queue.waker.take()));
        effects.driver = true;
    }
}

#[cfg(test)]
mod tests;
