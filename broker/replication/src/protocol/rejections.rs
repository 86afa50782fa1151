//! Remembers which batches of idempotent producers this broker rejected recently. Does no I/O.
//!
//! A log requires a new producer to start at sequence 0. It cannot check a producer that it may have forgotten, or that wrote to
//! an earlier topic of the same name: any sequence could be the next one. Appending such a producer's batch after an earlier one
//! was rejected loses records, because librdkafka takes an acknowledgement to cover all earlier batches.
//!
//! Clients respond to a retriable error by sending again from their oldest unacknowledged batch. So the leader accepts such a
//! producer only at the lowest sequence that it has rejected. If it has rejected none, another broker may have, so it rejects the
//! batch once. Dropping an entry is always safe: it costs the producer one more retry.

use cairn_base::{clock::Monotonic, ids::TopicPartition};
use cairn_record::BatchHeader;
use std::{collections::BTreeMap, time::Duration};

/// An entry is ignored after this long. Clients retry far sooner, and no log forgets a producer sooner (`producer-expiry-ms`).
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
}

/// The lowest rejected sequence by producer id and partition. The partition is `None` if the batch named an unknown topic.
#[derive(Debug, Default)]
pub(crate) struct Rejections {
    lowest: BTreeMap<(i64, Option<TopicPartition>), Rejected>,
    /// When entries were last dropped for lack of room.
    overflowed_at: Option<Monotonic>,
}

impl Rejections {
    /// Records that a batch was not appended.
    pub(crate) fn record(&mut self, partition: Option<TopicPartition>, batch: &BatchHeader, now: Monotonic) {
        if batch.producer_id < 0 || (partition.is_some() && self.earlier(partition, batch, now).is_some()) {
            return;
        }
        if self.lowest.len() >= ENTRIES_MAX {
            self.make_room(now);
        }
        let rejected = Rejected { epoch: batch.producer_epoch, sequence: batch.base_sequence, at: now };
        self.lowest.insert((batch.producer_id, partition), rejected);
    }

    /// Decides whether a producer may continue at this batch. `is_only_broker`: no other broker can have rejected a batch.
    pub(crate) fn resumption(
        &self,
        partition: TopicPartition,
        batch: &BatchHeader,
        is_only_broker: bool,
        now: Monotonic,
    ) -> Resumption {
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
