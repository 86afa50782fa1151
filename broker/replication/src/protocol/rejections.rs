//! Remembers which batches of idempotent producers this broker rejected recently. Does no I/O.
//!
//! A log requires a new producer to start at sequence 0. It cannot check a producer that it may have forgotten, or that wrote to
//! an earlier topic of the same name: any sequence could be the next one. Appending such a producer's batch after an earlier one
//! was rejected loses records, because librdkafka takes an acknowledgement to cover all earlier batches.
//!
//! Clients respond to a retriable error by sending again from their oldest unacknowledged batch. So the leader accepts such a
//! producer only at the lowest sequence that it has rejected. If it has rejected none, another broker may have, so it rejects the
//! batch once.
//!
//! After a permanent rejection, most clients restart their sequence, and Java's may split the batch and send its parts. aiokafka
//! continues after the rejected batch, which leaves a gap. The leader therefore rejects the batch after a gap once with a retriable
//! error, and accepts it if the producer retries it without going back to the start of the gap.
//!
//! Dropping an entry never loses a record. It costs one more retry, or leaves a new producer unable to skip its gap.

use cairn_base::{clock::Monotonic, ids::TopicPartition};
use cairn_record::BatchHeader;
use std::{collections::BTreeMap, time::Duration};

/// An entry is ignored after this long, except for its gap. Clients retry far sooner, and no log forgets a producer sooner (`producer-expiry-ms`).
const REMEMBERED_FOR: Duration = Duration::from_secs(60);
/// Bounds the memory that rejected batches can take, to a few megabytes.
const ENTRIES_MAX: usize = 1 << 16;

/// What to do with a batch whose producer the log does not know, and whose sequence may be the right one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resumption {
    /// No earlier batch is missing: append it.
    Accept,
    /// Reject it with a retriable error, to learn which batch is the producer's oldest.
    Resend,
    /// An earlier batch was rejected and has not been sent again.
    OutOfOrder {
        /// The first sequence of that batch.
        expected: i32,
    },
}

#[derive(Clone, Copy, Debug)]
struct Rejected {
    epoch: i16,
    sequence: i32,
    at: Monotonic,
    gap: Option<Gap>,
}

/// Consecutive batches from the lowest rejected sequence on, each of which was rejected permanently.
#[derive(Clone, Copy, Debug)]
struct Gap {
    /// The sequence after the last of them.
    end: i32,
    /// Whether the batch at `end` has since been rejected with a retriable error.
    is_retry_requested: bool,
}

impl Rejected {
    /// Returns the gap if the batch comes directly after it.
    fn gap_before(&self, batch: &BatchHeader) -> Option<Gap> {
        self.gap.filter(|gap| self.epoch == batch.producer_epoch && gap.end == batch.base_sequence)
    }
}

/// The lowest rejected sequence by producer id and partition. The partition is `None` if the batch named an unknown topic.
#[derive(Debug, Default)]
pub(crate) struct Rejections {
    lowest: BTreeMap<(i64, Option<TopicPartition>), Rejected>,
    /// When entries were last dropped for lack of room.
    overflowed_at: Option<Monotonic>,
}

impl Rejections {
    /// Records that a batch was not appended, and that the producer may send it again.
    pub(crate) fn record(&mut self, partition: Option<TopicPartition>, batch: &BatchHeader, now: Monotonic) {
        match self.entry_with_gap_before(partition, batch) {
            Some(rejected) => {
                rejected.gap = Some(Gap { end: batch.base_sequence, is_retry_requested: true });
                rejected.at = now;
            }
            None => self.insert(partition, batch, None, now),
        }
    }

    /// Records that a batch was rejected with an error that clients do not retry.
    pub(crate) fn record_permanent(
        &mut self,
        partition: TopicPartition,
        batch: &BatchHeader,
        now: Monotonic,
    ) {
        let gap =
            Some(Gap { end: batch.last_sequence().wrapping_add(1) & i32::MAX, is_retry_requested: false });
        match self.entry_with_gap_before(Some(partition), batch) {
            Some(rejected) => *rejected = Rejected { gap, at: now, ..*rejected },
            None => self.insert(Some(partition), batch, gap, now),
        }
    }

    fn entry_with_gap_before(
        &mut self,
        partition: Option<TopicPartition>,
        batch: &BatchHeader,
    ) -> Option<&mut Rejected> {
        self.lowest
            .get_mut(&(batch.producer_id, partition))
            .filter(|rejected| rejected.gap_before(batch).is_some())
    }

    fn insert(
        &mut self,
        partition: Option<TopicPartition>,
        batch: &BatchHeader,
        gap: Option<Gap>,
        now: Monotonic,
    ) {
        if batch.producer_id < 0 || (partition.is_some() && self.earlier(partition, batch, now).is_some()) {
            return;
        }
        if self.lowest.len() >= ENTRIES_MAX {
            self.make_room(now);
        }
        let rejected = Rejected { epoch: batch.producer_epoch, sequence: batch.base_sequence, at: now, gap };
        self.lowest.insert((batch.producer_id, partition), rejected);
    }

    /// Decides whether a producer that cannot have written here before may start at this batch. Returns `None` unless all
    /// batches before it were rejected permanently.
    pub(crate) fn late_start(
        &self,
        partition: TopicPartition,
        batch: &BatchHeader,
        now: Monotonic,
    ) -> Option<Resumption> {
        let rejected = self
            .lowest
            .get(&(batch.producer_id, Some(partition)))
            .filter(|rejected| rejected.sequence == 0)?;
        self.after_gap(rejected, batch, now)
    }

    /// Decides about the batch that directly follows a gap. Returns `None` for any other batch.
    fn after_gap(&self, rejected: &Rejected, batch: &BatchHeader, now: Monotonic) -> Option<Resumption> {
        let gap = rejected.gap_before(batch)?;
        // A batch that was rejected before it reached a partition may be an earlier one for this partition.
        let may_have_resent =
            self.lowest.get(&(batch.producer_id, None)).is_some_and(|other| other.at >= rejected.at);
        if gap.is_retry_requested && is_recent(rejected.at, now) && !may_have_resent {
            Some(Resumption::Accept)
        } else {
            Some(Resumption::Resend)
        }
    }

    /// Decides whether a producer may continue at this batch. `is_only_broker`: no other broker can have rejected a batch.
    pub(crate) fn resumption(
        &self,
        partition: TopicPartition,
        batch: &BatchHeader,
        is_only_broker: bool,
        now: Monotonic,
    ) -> Resumption {
        let rejected = self.lowest.get(&(batch.producer_id, Some(partition)));
        if let Some(resumption) = rejected.and_then(|rejected| self.after_gap(rejected, batch, now)) {
            return resumption;
        }
        match self.sequence(Some(partition), batch, now) {
            Some(lowest) if lowest == batch.base_sequence => Resumption::Accept,
            Some(lowest) if precedes(lowest, batch.base_sequence) => {
                Resumption::OutOfOrder { expected: lowest }
            }
            None if is_only_broker && !self.may_have_rejected_earlier(partition, batch, now) => {
                Resumption::Accept
            }
            _ => Resumption::Resend,
        }
    }

    /// Whether this broker may have rejected a batch that its producer sent to the partition before this one.
    pub(crate) fn may_have_rejected_earlier(
        &self,
        partition: TopicPartition,
        batch: &BatchHeader,
        now: Monotonic,
    ) -> bool {
        self.earlier(Some(partition), batch, now).is_some()
            || self.sequence(None, batch, now).is_some()
            || self.overflowed_at.is_some_and(|at| is_recent(at, now))
    }

    /// The lowest rejected sequence of the batch's producer and epoch.
    fn sequence(
        &self,
        partition: Option<TopicPartition>,
        batch: &BatchHeader,
        now: Monotonic,
    ) -> Option<i32> {
        let rejected = self.lowest.get(&(batch.producer_id, partition))?;
        (rejected.epoch == batch.producer_epoch && is_recent(rejected.at, now)).then_some(rejected.sequence)
    }

    /// The same, if it comes before the batch.
    fn earlier(&self, partition: Option<TopicPartition>, batch: &BatchHeader, now: Monotonic) -> Option<i32> {
        self.sequence(partition, batch, now).filter(|lowest| precedes(*lowest, batch.base_sequence))
    }

    /// Frees at least half of the entries, so that the scan is rare.
    fn make_room(&mut self, now: Monotonic) {
        self.lowest.retain(|_, rejected| is_recent(rejected.at, now));
        if self.lowest.len() > ENTRIES_MAX / 2 {
            self.lowest.clear();
            self.overflowed_at = Some(now);
        }
    }
}

fn is_recent(at: Monotonic, now: Monotonic) -> bool {
    now.since(at) < REMEMBERED_FOR
}

/// Compares sequences, which wrap from 2³¹−1 to 0.
fn precedes(earlier: i32, later: i32) -> bool {
    (1..1 << 30).contains(&(later.wrapping_sub(earlier) & i32::MAX))
}

#[cfg(test)]
mod tests {
    use super::{Resumption::*, *};
    use cairn_base::ids::{PartitionIndex, TopicId};
    use cairn_record::{BatchBuilder, BatchOptions};

    const PARTITION: TopicPartition =
        TopicPartition { topic: TopicId(uuid::Uuid::from_u128(1)), partition: PartitionIndex(0) };
    const NOW: Monotonic = Monotonic(Duration::ZERO);

    fn batch(base_sequence: i32) -> BatchHeader {
        let options = BatchOptions { producer_id: 7, producer_epoch: 0, base_sequence, ..Default::default() };
        let mut builder = BatchBuilder::new(options);
        builder.append(1, None, None, &[]).unwrap();
        BatchHeader::parse(&builder.finish().unwrap()).unwrap()
    }

    #[test]
    fn only_the_lowest_rejected_sequence_is_accepted() {
        for first in [5, i32::MAX - 1] {
            let [a, b, c] = [0, 1, 2].map(|step| batch(first.wrapping_add(step) & i32::MAX));
            let mut rejections = Rejections::default();
            rejections.record(Some(PARTITION), &b, NOW);
            rejections.record(Some(PARTITION), &c, NOW);
            let decide = |rejections: &Rejections| {
                [&a, &b, &c].map(|batch| rejections.resumption(PARTITION, batch, true, NOW))
            };
            assert_eq!(decide(&rejections), [Resend, Accept, OutOfOrder { expected: b.base_sequence }]);
            rejections.record(Some(PARTITION), &a, NOW);
            let too_early = OutOfOrder { expected: first };
            assert_eq!(decide(&rejections), [Accept, too_early, too_early]);
        }
    }

    #[test]
    fn first_attempt_is_accepted_only_if_no_broker_can_have_rejected_a_batch() {
        let mut rejections = Rejections::default();
        assert_eq!(rejections.resumption(PARTITION, &batch(6), true, NOW), Accept);
        assert_eq!(rejections.resumption(PARTITION, &batch(6), false, NOW), Resend);
        rejections.record(None, &batch(5), NOW);
        assert_eq!(rejections.resumption(PARTITION, &batch(6), true, NOW), Resend);
    }

    #[test]
    fn old_entries_and_other_epochs_are_ignored() {
        let mut rejections = Rejections::default();
        rejections.record(Some(PARTITION), &batch(5), NOW);
        assert_eq!(rejections.resumption(PARTITION, &batch(6), false, Monotonic(REMEMBERED_FOR)), Resend);
        let bumped = BatchHeader { producer_epoch: 1, ..batch(5) };
        assert_eq!(rejections.resumption(PARTITION, &bumped, false, NOW), Resend);
    }

    #[test]
    fn gap_is_skipped_only_by_a_retry_with_no_earlier_batch_before_it() {
        let later = Monotonic(REMEMBERED_FOR * 100);
        let mut rejections = Rejections::default();
        rejections.record_permanent(PARTITION, &batch(0), NOW);
        rejections.record_permanent(PARTITION, &batch(1), later);
        let decide =
            |rejections: &Rejections, sequence| rejections.late_start(PARTITION, &batch(sequence), later);
        assert_eq!([1, 2, 3].map(|sequence| decide(&rejections, sequence)), [None, Some(Resend), None]);
        rejections.record(Some(PARTITION), &batch(2), later);
        assert_eq!([1, 2, 3].map(|sequence| decide(&rejections, sequence)), [None, Some(Accept), None]);
        assert_eq!(
            rejections.late_start(PARTITION, &batch(2), Monotonic(later.0 + REMEMBERED_FOR)),
            Some(Resend)
        );
        assert_eq!(
            rejections.late_start(PARTITION, &BatchHeader { producer_epoch: 1, ..batch(2) }, later),
            None
        );

        rejections.record(None, &batch(0), later);
        assert_eq!(decide(&rejections, 2), Some(Resend));
        rejections.record(Some(PARTITION), &batch(0), later);
        assert_eq!(decide(&rejections, 2), None);
    }

    #[test]
    fn gap_after_sequence_zero_is_skipped_only_by_a_producer_that_may_have_written_before() {
        let mut rejections = Rejections::default();
        rejections.record_permanent(PARTITION, &batch(i32::MAX - 1), NOW);
        let next = batch(i32::MAX);
        assert_eq!(rejections.resumption(PARTITION, &next, true, NOW), Resend);
        rejections.record(Some(PARTITION), &next, NOW);
        assert_eq!(rejections.resumption(PARTITION, &next, true, NOW), Accept);
        assert_eq!(rejections.late_start(PARTITION, &next, NOW), None);
    }

    #[test]
    fn overflow_bounds_memory_and_accepts_nothing_early() {
        let mut rejections = Rejections::default();
        let header = batch(5);
        for producer_id in (0..).take(ENTRIES_MAX + 1) {
            rejections.record(Some(PARTITION), &BatchHeader { producer_id, ..header }, NOW);
        }
        assert_eq!(rejections.lowest.len(), 1);
        assert_eq!(rejections.resumption(PARTITION, &batch(6), true, NOW), Resend);
    }
}
