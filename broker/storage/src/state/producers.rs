//! A log's idempotent producer state (KIP-98). It distinguishes a retry from a new batch, so that no batch is appended
//! twice. Apart from expiry, the state is a function of the log's batches alone (I40): leader, follower and recovery
//! all build it with [`Producers::record`].

mod snapshot;

use super::transactions::{Transactions, is_in_transaction};
use crate::AppendError;
use cairn_base::{
    ids::{Offset, ProducerId},
    levels::{Feature, FeatureLevel},
};
use cairn_record::{BatchHeader, TimestampType};
use std::collections::{BTreeMap, VecDeque};

/// Batches cached per producer to detect retries. A client has at most this many in flight.
const BATCHES_MAX: usize = 5;
/// Stands for the highest forgotten producer id where that is not known.
const ANY_ID: i64 = i64::MAX;

/// The result of checking a batch's sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SequenceCheck {
    /// The batch is new.
    Append,
    /// The batch is already in the log. Respond with the original result (I25).
    Duplicate {
        /// The offset of its first record.
        base_offset: Offset,
        /// The offset after its last record.
        end_offset: Offset,
        /// The append time stamped into it, if one was.
        append_time_ms: Option<i64>,
    },
}

/// A batch that a retry may repeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct CachedBatch {
    base_sequence: i32,
    last_sequence: i32,
    base_offset: Offset,
    end_offset: Offset,
    append_time_ms: Option<i64>,
}

/// The state of one producer.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Producer {
    epoch: i16,
    /// Cached batches, newest last. All are from the current epoch and have a sequence number.
    batches: VecDeque<CachedBatch>,
    /// The end of its newest batch, control batches included.
    end_offset: Offset,
    /// When its newest batch was recorded, by this broker's wall clock. Used only for expiry.
    recorded_ms: i64,
}

impl Producer {
    /// Returns the producer's state as of log end offset `end`, or `None` if none of that state is cached any more.
    fn as_of(&self, end: Offset) -> Option<Self> {
        if self.end_offset <= end {
            return Some(self.clone());
        }
        let batches: VecDeque<_> =
            self.batches.iter().filter(|batch| batch.end_offset <= end).copied().collect();
        let end_offset = batches.back()?.end_offset;
        Some(Self { batches, end_offset, ..*self })
    }

    /// Returns a state as of `end` that expects the oldest cached batch, or `None` if that batch starts a sequence or the log.
    ///
    /// Its one entry ends before it begins, so it matches no retry. None can come: a producer that has sent five later batches has
    /// received the responses to all earlier ones.
    fn before_cached_batches(&self, end: Offset) -> Option<Self> {
        let oldest = self.batches.front().filter(|oldest| oldest.base_sequence > 0)?;
        let end_offset = Some(end.min(oldest.base_offset)).filter(|end| *end > Offset::ZERO)?;
        let placeholder = CachedBatch {
            base_sequence: oldest.base_sequence,
            last_sequence: oldest.base_sequence - 1,
            base_offset: Offset(end_offset.get() - 1),
            end_offset,
            append_time_ms: None,
        };
        Some(Self { batches: VecDeque::from([placeholder]), end_offset, ..*self })
    }
}

/// A producer's state as reported to operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerInfo {
    /// The producer id.
    pub producer_id: i64,
    /// The producer's current epoch.
    pub epoch: i16,
    /// The last sequence number of its newest batch; `None` if there is none in the present epoch.
    pub last_sequence: Option<i32>,
    /// When its newest batch was recorded, by the broker's wall clock, in ms.
    pub recorded_ms: i64,
    /// Where its open transaction began.
    pub transaction_start: Option<Offset>,
}

/// All producers of one log. An empty set allocates no memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Producers {
    by_id: BTreeMap<i64, Producer>,
    /// No forgotten producer has a higher allocated id. `None` if none was forgotten; [`ANY_ID`] if the ids are not known.
    forgotten_max: Option<i64>,
    pub(crate) transactions: Transactions,
}

impl Producers {
    /// The state of a log whose earlier producers are not known.
    pub(crate) fn lost() -> Self {
        Self { forgotten_max: Some(ANY_ID), ..Self::default() }
    }

    /// Checks whether a batch is its producer's next one, a duplicate, or neither. An unknown producer must start at
    /// sequence 0, unless it `resumes`.
    ///
    /// # Errors
    /// `ProducerFenced` or `OutOfOrderSequence`: the batch must not be appended.
    pub(crate) fn check(&self, header: &BatchHeader, resumes: bool) -> Result<SequenceCheck, AppendError> {
        if header.producer_id < 0 {
            return Ok(SequenceCheck::Append);
        }
        // Markers have no sequence, and neither have the offsets that a group coordinator writes for a transaction.
        let has_no_sequence = header.is_control() || (is_in_transaction(header) && header.base_sequence < 0);
        let Some(producer) = self.by_id.get(&header.producer_id) else {
            let accepted = has_no_sequence || resumes;
            return if accepted { Ok(SequenceCheck::Append) } else { check_sequence(header, 0, false) };
        };
        if header.producer_epoch < producer.epoch {
            return Err(AppendError::ProducerFenced {
                producer_id: header.producer_id,
                producer_epoch: header.producer_epoch,
                current_epoch: producer.epoch,
            });
        }
        if has_no_sequence {
            return Ok(SequenceCheck::Append);
        }
        if header.producer_epoch > producer.epoch {
            return check_sequence(header, 0, true);
        }
        if let Some(cached) = producer.batches.iter().find(|batch| {
            batch.base_sequence == header.base_sequence && batch.last_sequence == header.last_sequence()
        }) {
            let CachedBatch { base_offset, end_offset, append_time_ms, .. } = *cached;
            return Ok(SequenceCheck::Duplicate { base_offset, end_offset, append_time_ms });
        }
        let expected = producer.batches.back().map_or(0, |newest| sequence_after(newest.last_sequence));
        check_sequence(header, expected, true)
    }

    /// Records a batch of the log, stamped with its offset. Batches must be passed in log order. A batch that was
    /// already recorded (a journal frame replayed over a checkpoint) changes nothing. `now_ms` is the wall-clock time,
    /// used for expiry, so rebuilt state expires later, never earlier.
    ///
    /// A foreign producer never retries here, so it gets no state, and never counts as forgotten.
    pub(crate) fn record(&mut self, header: &BatchHeader, now_ms: i64) {
        if header.producer_id < 0 || ProducerId(header.producer_id).is_foreign() {
            return;
        }
        let base_offset = Offset(header.base_offset);
        let end_offset = Offset(header.next_offset());
        let producer = self.by_id.entry(header.producer_id).or_insert_with(|| Producer {
            epoch: header.producer_epoch,
            batches: VecDeque::new(),
            end_offset: Offset::ZERO,
            recorded_ms: now_ms,
        });
        if base_offset < producer.end_offset || header.producer_epoch < producer.epoch {
            return;
        }
        if header.producer_epoch > producer.epoch {
            producer.epoch = header.producer_epoch;
            producer.batches.clear();
        }
        producer.end_offset = end_offset;
        producer.recorded_ms = now_ms;
        if header.is_control() || header.base_sequence < 0 {
            return;
        }
        if producer.batches.len() == BATCHES_MAX {
            producer.batches.pop_front();
        }
        // Short-lived producers write one batch, and the default growth would allocate four or eight.
        let cached = producer.batches.len();
        producer.batches.reserve_exact(if cached == 0 { 1 } else { BATCHES_MAX - cached });
        let stamped = header.timestamp_type() == TimestampType::LogAppend;
        producer.batches.push_back(CachedBatch {
            base_sequence: header.base_sequence,
            last_sequence: header.last_sequence(),
            base_offset,
            end_offset,
            append_time_ms: stamped.then_some(header.max_timestamp_ms),
        });
    }

    /// Returns the state as of log end offset `end`, as far as it is still cached, for the `producers_max` most recent
    /// producers. Of the transactions it has only the markers' numbers: only the batches can undo a marker.
    pub(crate) fn as_of(&self, end: Offset, producers_max: usize) -> Self {
        self.select(end, producers_max, |producer| producer.as_of(end))
    }

    /// [`Producers::as_of`] for a replica that will never see the batches before `end`. It also learns the next sequence of a
    /// producer whose cached batches are all later, because it may become the leader before it has them.
    pub(crate) fn for_replica_starting_at(&self, end: Offset, producers_max: usize) -> Self {
        self.select(end, producers_max, |producer| {
            producer.as_of(end).or_else(|| producer.before_cached_batches(end))
        })
    }

    /// [`Producers::as_of`] for a leader that continues at `end` because the later batches are lost. A producer that wrote before,
    /// but whose cached batches are all later, counts as forgotten, and so may continue at any sequence.
    pub(crate) fn for_log_restored_to(&self, end: Offset, producers_max: usize) -> Self {
        let mut known = self.as_of(end, producers_max);
        let has_history =
            |producer: &Producer| producer.batches.front().is_some_and(|first| first.base_sequence != 0);
        let left_out =
            self.by_id.iter().filter(|(id, producer)| !known.contains(**id) && has_history(producer));
        known.forgotten_max = known.forgotten_max.max(left_out.map(|(id, _)| allocated(*id)).max());
        known
    }

    /// Returns the `producers_max` most recent of the states that `state_at_end` finds. The others count as forgotten.
    fn select(
        &self,
        end: Offset,
        producers_max: usize,
        state_at_end: impl Fn(&Producer) -> Option<Producer>,
    ) -> Self {
        let known = self.by_id.iter().filter_map(|(id, producer)| Some((*id, state_at_end(producer)?)));
        let mut newest: Vec<(i64, Producer)> = known.collect();
        let mut forgotten_max = self.forgotten_max;
        if newest.len() > producers_max {
            forgotten_max = Some(ANY_ID);
            newest.sort_by_key(|(_, producer)| std::cmp::Reverse(producer.end_offset));
            newest.truncate(producers_max);
        }
        let mut known = Self { by_id: newest.into_iter().collect(), forgotten_max, ..Self::default() };
        known.transactions.merge_marked(&self.transactions, end, producers_max);
        known
    }

    /// Whether an unknown producer with this id may have written to the log.
    pub(crate) fn may_have_forgotten(&self, producer_id: i64) -> bool {
        Some(allocated(producer_id)) <= self.forgotten_max
    }

    /// Reduces the state to what may be stored at `level`: level 1 has only a flag for forgotten producers.
    pub(crate) fn limit_to(&mut self, level: FeatureLevel) {
        if !level.allows(Feature::HighestForgottenProducer) {
            self.forgotten_max = self.forgotten_max.and(Some(ANY_ID));
        }
    }

    /// Merges in the producers for which `other`, another state of the same log, has newer or more batches. This state
    /// lacks them because those batches were deleted. Also takes the write times of `other`, which batches do not store.
    pub(crate) fn merge(&mut self, other: Self) {
        self.transactions.merge_marked(&other.transactions, Offset(i64::MAX), usize::MAX);
        let weight = |producer: &Producer| (producer.end_offset, producer.batches.len());
        for (id, producer) in other.by_id {
            match self.by_id.get_mut(&id).filter(|known| weight(known) >= weight(&producer)) {
                Some(known) if known.end_offset == producer.end_offset => {
                    known.recorded_ms = producer.recorded_ms
                }
                Some(_) => {}
                None => drop(self.by_id.insert(id, producer)),
            }
        }
        self.forgotten_max = self.forgotten_max.max(other.forgotten_max);
    }

    /// Forgets the producers without an open transaction whose time of the last write `is_expired`. Returns their number.
    pub(crate) fn expire_if(&mut self, is_expired: impl Fn(i64) -> bool) -> usize {
        let before = self.by_id.len();
        self.by_id.retain(|id, producer| {
            let is_kept = self.transactions.open(*id).is_some() || !is_expired(producer.recorded_ms);
            if !is_kept {
                self.forgotten_max = self.forgotten_max.max(Some(allocated(*id)));
            }
            is_kept
        });
        self.transactions.retain_producers(|id| self.by_id.contains_key(&id));
        before - self.by_id.len()
    }

    /// A planted bug: caches only four batches per producer.
    pub(crate) fn forget_fifth_batches(&mut self) {
        for producer in self.by_id.values_mut().filter(|producer| producer.batches.len() == BATCHES_MAX) {
            producer.batches.pop_front();
        }
    }

    /// Returns whether any state comes from batches at or after `end`. If so, truncating there requires a rebuild from
    /// a snapshot and the remaining batches.
    pub(crate) fn reaches_beyond(&self, end: Offset) -> bool {
        self.by_id.values().any(|producer| producer.end_offset > end) || self.transactions.reaches_beyond(end)
    }

    /// Returns the known producers by ascending id.
    pub(crate) fn describe(&self) -> Vec<ProducerInfo> {
        let info = |(producer_id, producer): (&i64, &Producer)| ProducerInfo {
            producer_id: *producer_id,
            epoch: producer.epoch,
            last_sequence: producer.batches.back().map(|newest| newest.last_sequence),
            recorded_ms: producer.recorded_ms,
            transaction_start: self.transactions.open(*producer_id).map(|open| open.first_offset),
        };
        self.by_id.iter().map(info).collect()
    }

    /// Returns whether the log currently has state for this producer.
    pub(crate) fn contains(&self, producer_id: i64) -> bool {
        self.by_id.contains_key(&producer_id)
    }

    /// Returns the producer's current epoch.
    pub(crate) fn epoch(&self, producer_id: i64) -> Option<i16> {
        self.by_id.get(&producer_id).map(|producer| producer.epoch)
    }

    /// Returns the number of known producers.
    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Whether no producer is known and none was forgotten: there is nothing to persist.
    pub(crate) fn is_empty(&self) -> bool {
        self.by_id.is_empty() && self.forgotten_max.is_none() && self.transactions.is_empty()
    }
}

fn allocated(producer_id: i64) -> i64 {
    ProducerId(producer_id).allocated().get()
}

/// Returns the next sequence number, wrapping from 2³¹−1 to 0.
fn sequence_after(sequence: i32) -> i32 {
    sequence.checked_add(1).unwrap_or(0)
}

fn check_sequence(header: &BatchHeader, expected: i32, is_known: bool) -> Result<SequenceCheck, AppendError> {
    if header.base_sequence == expected {
        return Ok(SequenceCheck::Append);
    }
    Err(AppendError::OutOfOrderSequence {
        producer_id: header.producer_id,
        producer_epoch: header.producer_epoch,
        sequence: header.base_sequence,
        expected,
        is_known,
    })
}

#[cfg(test)]
mod tests;
