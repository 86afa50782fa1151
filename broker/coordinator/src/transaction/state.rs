//! The stored state of one transactional id, and its transitions. Uses no clock, lock or disk.

use super::{Identity, PARTITIONS_MAX, TransactionError};
use cairn_base::ids::{ProducerId, TopicPartition};
use cairn_replication::Mark;
use std::{collections::BTreeSet, time::Duration};

/// A request that would raise the epoch to this value gets a new producer id instead. The epochs above it are left for
/// timeouts, which cannot wait for an id.
const NEW_ID_EPOCH: i16 = i16::MAX - 64;
/// No transaction opens while this many earlier ones wait for markers.
const UNMARKED_MAX: usize = 8;

/// What ended a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Committed,
    /// The producer aborted it.
    Aborted,
    TimedOut,
    /// Another instance or an operator aborted it.
    Fenced,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Open {
    pub(super) started_ms: i64,
    pub(super) partitions: BTreeSet<TopicPartition>,
}

/// A decided transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Ended {
    /// The identity of its batches.
    pub(super) identity: Identity,
    pub(super) number: i64,
    pub(super) outcome: Outcome,
    /// The identity that the decision left behind.
    pub(super) result: Identity,
    /// The partitions that have not confirmed its marker.
    pub(super) unmarked: BTreeSet<TopicPartition>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct State {
    pub(super) identity: Identity,
    /// The identity before the last bump, if the same instance may continue and has not used the new one yet.
    pub(super) previous: Option<Identity>,
    pub(super) timeout: Duration,
    /// The number of the open transaction, or else of the last one.
    pub(super) number: i64,
    pub(super) open: Option<Open>,
    /// The newest decided transaction and any with unmarked partitions, oldest first.
    pub(super) ended: Vec<Ended>,
}

/// A rejection, and whether it needs a leadership proof because a newer coordinator might accept the request.
pub(super) type Rejection = (TransactionError, bool);

/// Returns the first epoch of a newly allocated producer id, or requests one.
fn first_identity(fresh: Option<ProducerId>) -> Result<Identity, Rejection> {
    let producer_id = fresh.ok_or((TransactionError::NeedsProducerId, false))?;
    Ok(Identity { producer_id, epoch: 0 })
}

impl State {
    pub(super) fn new(producer_id: ProducerId, timeout: Duration) -> Self {
        let identity = Identity { producer_id, epoch: 0 };
        Self { identity, previous: None, timeout, number: 0, open: None, ended: Vec::new() }
    }

    /// Starts a new instance, or a new epoch of the `current` one. Returns whether the state changed.
    ///
    /// A producer id that was allocated below `startup_floor` is replaced. The disk may have been restored from a copy since,
    /// and a running instance may then have the next epoch already.
    pub(super) fn init(
        &mut self,
        current: Option<Identity>,
        timeout: Duration,
        fresh: Option<ProducerId>,
        startup_floor: ProducerId,
    ) -> Result<bool, Rejection> {
        if current.is_some() && current == self.previous {
            return Ok(false);
        }
        if let Some(current) = current {
            self.check(current).map_err(|(_, needs_proof)| (TransactionError::Fenced, needs_proof))?;
        }
        let predates_startup = self.identity.producer_id.allocated() < startup_floor;
        let next = if predates_startup {
            // Flink takes epoch 0 for an unused transactional id, and would stop searching for transactions to abort.
            Identity { epoch: 1, ..first_identity(fresh)? }
        } else {
            self.next_identity(fresh)?
        };
        if self.open.is_some() {
            self.decide(if current.is_some() { Outcome::Aborted } else { Outcome::Fenced }, next);
        }
        self.identity = next;
        self.previous = current;
        self.timeout = timeout;
        Ok(true)
    }

    /// Adds partitions to the transaction, and opens it if necessary. Returns whether the state changed.
    pub(super) fn register(
        &mut self,
        producer: Identity,
        partitions: &BTreeSet<TopicPartition>,
        now_ms: i64,
    ) -> Result<bool, Rejection> {
        self.check(producer)?;
        let is_new = |partition: &&TopicPartition| !self.is_registered(**partition);
        let known = self.open.as_ref().map_or(0, |open| open.partitions.len());
        let new = partitions.iter().filter(is_new).count();
        if new == 0 {
            return Ok(false);
        }
        if known + new > PARTITIONS_MAX {
            return Err((TransactionError::TooManyPartitions, true));
        }
        if self.open.is_none() {
            if self.ended.len() > UNMARKED_MAX {
                return Err((TransactionError::Concurrent, false));
            }
            self.number += 1;
            self.previous = None;
        }
        self.open
            .get_or_insert(Open { started_ms: now_ms, partitions: BTreeSet::new() })
            .partitions
            .extend(partitions);
        Ok(true)
    }

    pub(super) fn is_registered(&self, partition: TopicPartition) -> bool {
        self.open.as_ref().is_some_and(|open| open.partitions.contains(&partition))
    }

    /// Commits or aborts. Returns the producer's next identity, and whether the state changed.
    pub(super) fn end(
        &mut self,
        producer: Identity,
        commits: bool,
        bumps: bool,
        fresh: Option<ProducerId>,
    ) -> Result<(Identity, bool), Rejection> {
        // An abort in version 2 bumps the epoch even if nothing is open, because a batch may still be on its way.
        if self.check(producer).is_ok() && (self.open.is_some() || (bumps && !commits)) {
            let next = if bumps { self.next_identity(fresh)? } else { producer };
            self.decide(if commits { Outcome::Committed } else { Outcome::Aborted }, next);
            self.previous = bumps.then_some(producer);
            return Ok((next, true));
        }
        let Some(last) = self.ended.last().filter(|last| last.identity == producer) else {
            self.check(producer)?;
            return Err((TransactionError::NothingOpen, true));
        };
        match (last.outcome, commits) {
            (Outcome::Committed, true) | (Outcome::Aborted | Outcome::TimedOut, false) => {
                Ok((last.result, false))
            }
            (Outcome::TimedOut, true) => Err((TransactionError::TimedOut, false)),
            (Outcome::Fenced, _) => Err((TransactionError::Fenced, false)),
            _ if self.previous == Some(producer) => Err((TransactionError::NothingOpen, false)),
            _ => self.check(producer).and(Err((TransactionError::NothingOpen, true))),
        }
    }

    /// Aborts the open transaction without its producer, and bumps the epoch.
    pub(super) fn force_abort(&mut self, outcome: Outcome) {
        let producer = self.identity;
        self.decide(outcome, Identity { epoch: producer.epoch.saturating_add(1), ..producer });
        self.previous = (outcome == Outcome::TimedOut).then_some(producer);
    }

    /// Gives up the producer id, because partitions may have seen epochs and numbers that this state lacks. Fences every
    /// instance, and the next one gets a new id.
    pub(super) fn retire(&mut self) {
        // Also without an open transaction, so that the end of a lost one does not pass for a repetition of the last one.
        self.decide(Outcome::Fenced, Identity { epoch: i16::MAX, ..self.identity });
        self.previous = None;
    }

    fn decide(&mut self, outcome: Outcome, result: Identity) {
        let unmarked = self.open.take().map(|open| open.partitions).unwrap_or_default();
        self.ended.retain(|ended| !ended.unmarked.is_empty());
        self.ended.push(Ended { identity: self.identity, number: self.number, outcome, result, unmarked });
        self.identity = result;
    }

    /// Checks that `producer` is the current identity.
    pub(super) fn check(&self, producer: Identity) -> Result<(), Rejection> {
        if producer == self.identity && producer.epoch < i16::MAX {
            return Ok(());
        }
        if producer.producer_id == self.identity.producer_id {
            return Err((TransactionError::Fenced, producer.epoch > self.identity.epoch));
        }
        if self.producer_ids().any(|known| known == producer.producer_id) {
            return Err((TransactionError::Fenced, false));
        }
        // The state keeps no list of replaced ids, so every earlier id of this shard counts as one.
        let is_earlier = producer.producer_id.is_transactional()
            && producer.producer_id.shard() == self.identity.producer_id.shard()
            && producer.producer_id < self.identity.producer_id;
        Err((if is_earlier { TransactionError::Fenced } else { TransactionError::UnknownProducer }, true))
    }

    fn next_identity(&self, fresh: Option<ProducerId>) -> Result<Identity, Rejection> {
        if self.identity.epoch < NEW_ID_EPOCH - 1 {
            return Ok(Identity { epoch: self.identity.epoch + 1, ..self.identity });
        }
        first_identity(fresh)
    }

    /// Returns the producer ids that may have batches without a marker, with duplicates.
    pub(super) fn producer_ids(&self) -> impl Iterator<Item = ProducerId> {
        self.ended.iter().map(|ended| ended.identity.producer_id).chain([self.identity.producer_id])
    }

    /// Returns the producer's markers that a partition may lack, in order, up to transaction `number_max`.
    pub(super) fn marks(
        &self,
        producer_id: ProducerId,
        partition: TopicPartition,
        number_max: i64,
        coordinator_epoch: i32,
    ) -> Vec<Mark> {
        let is_due = |ended: &&Ended| {
            ended.identity.producer_id == producer_id
                && ended.number <= number_max
                && ended.unmarked.contains(&partition)
        };
        let mark = |ended: &Ended| Mark {
            number: ended.number,
            data_epoch: ended.identity.epoch,
            marker_epoch: ended.identity.epoch.saturating_add((ended.result != ended.identity).into()),
            commits: ended.outcome == Outcome::Committed,
            coordinator_epoch,
        };
        self.ended.iter().filter(is_due).map(mark).collect()
    }

    /// Records that a partition has committed the producer's markers up to `number_max`. Returns whether that is new.
    pub(super) fn on_marked(
        &mut self,
        producer_id: ProducerId,
        partition: TopicPartition,
        number_max: i64,
    ) -> bool {
        let mut is_new = false;
        for ended in &mut self.ended {
            let is_covered = ended.identity.producer_id == producer_id && ended.number <= number_max;
            is_new |= is_covered && ended.unmarked.remove(&partition);
        }
        let newest = self.ended.pop();
        self.ended.retain(|ended| !ended.unmarked.is_empty());
        self.ended.extend(newest);
        is_new
    }

    /// Returns whether the partition will get a marker for a transaction of this identity.
    pub(super) fn will_mark(&self, producer: Identity, partition: TopicPartition) -> bool {
        (producer == self.identity && self.is_registered(partition))
            || self
                .ended
                .iter()
                .any(|ended| ended.identity == producer && ended.unmarked.contains(&partition))
    }

    /// Returns the partitions that wait for a marker of a transaction up to `number_max`, with duplicates.
    pub(super) fn unmarked(&self, number_max: i64) -> impl Iterator<Item = (ProducerId, TopicPartition)> {
        let due = self.ended.iter().filter(move |ended| ended.number <= number_max);
        due.flat_map(|ended| ended.unmarked.iter().map(|partition| (ended.identity.producer_id, *partition)))
    }

    /// The number of the newest decided transaction.
    pub(super) fn decided(&self) -> i64 {
        self.number - i64::from(self.open.is_some())
    }

    /// Returns Kafka's name for the state.
    pub(super) fn name(&self) -> &'static str {
        let is_marking = self.unmarked(self.number).next().is_some();
        let last = self
            .ended
            .last()
            .filter(|last| is_marking || (last.result == self.identity && last.outcome != Outcome::Fenced));
        match last.map(|last| (last.outcome == Outcome::Committed, is_marking)) {
            _ if self.open.is_some() => "Ongoing",
            None => "Empty",
            Some((true, true)) => "PrepareCommit",
            Some((false, true)) => "PrepareAbort",
            Some((true, false)) => "CompleteCommit",
            Some((false, false)) => "CompleteAbort",
        }
    }
}
