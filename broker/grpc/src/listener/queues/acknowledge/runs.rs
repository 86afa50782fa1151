//! Groups a request's acknowledgements into runs that a queue applies in one call. Does no I/O.
//!
//! Invariant: each acknowledgement has the result that it would have if all were applied one by one, in request order. Those of
//! different records are independent, and those of one record keep their order.

use cairn_base::ids::TopicPartition;
use cairn_service::queues::{Ack, AckKind, QueueError};
use std::ops::Range;

/// The acknowledgement of one record.
pub(super) struct Item {
    /// The position in the request.
    pub(super) index: usize,
    pub(super) partition: TopicPartition,
    pub(super) lock_set: u64,
    pub(super) ack: Ack,
}

impl Item {
    /// Whether `next` may follow in the same run. A run is confirmed as a whole, so renewals and returns, which wait for no
    /// write, share none with other kinds.
    fn is_followed_by(&self, next: &Self) -> bool {
        let is_written = |kind| !matches!(kind, AckKind::Renew | AckKind::Return);
        self.partition == next.partition
            && self.lock_set == next.lock_set
            && self.ack.last < next.ack.first
            && (self.ack.kind == next.ack.kind || (is_written(self.ack.kind) && is_written(next.ack.kind)))
    }
}

/// Sorts `items` and applies them with `acknowledge`, which must apply all of its ranges or none. Returns each run's positions
/// in the sorted items, and its result.
pub(super) fn apply<T>(
    items: &mut [Item],
    mut acknowledge: impl FnMut(TopicPartition, u64, &[Ack]) -> Result<T, QueueError>,
) -> Vec<(Range<usize>, Result<T, QueueError>)> {
    items.sort_unstable_by_key(|item| (item.partition, item.lock_set, item.ack.first, item.index));
    // A stack, with the next run on top.
    let mut runs: Vec<&[Item]> = items.chunk_by(Item::is_followed_by).rev().collect();
    let mut applied = Vec::new();
    let mut start = 0;
    while let Some(run @ [first, ..]) = runs.pop() {
        match acknowledge(first.partition, first.lock_set, &ranges(run)) {
            // These errors may concern only some of the records, so bisect to find them.
            Err(QueueError::NotLocked(_) | QueueError::Invalid(_)) if run.len() > 1 => {
                let (lower, upper) = run.split_at(run.len() / 2);
                runs.extend([upper, lower]);
            }
            result => {
                applied.push((start..start + run.len(), result));
                start += run.len();
            }
        }
    }
    applied
}

/// Merges the equal acknowledgements of consecutive offsets.
fn ranges(run: &[Item]) -> Vec<Ack> {
    let mut ranges: Vec<Ack> = Vec::new();
    for &Item { ack, .. } in run {
        match ranges.last_mut() {
            Some(range)
                if range.last.next() == ack.first
                    && range.kind == ack.kind
                    && range.delivery_count == ack.delivery_count =>
            {
                range.last = ack.last;
            }
            _ => ranges.push(ack),
        }
    }
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;
    use AckKind::{Accept, Reject, Renew};
    use cairn_base::ids::{Offset, PartitionIndex, TopicId};

    /// The partition of a call, and the first offset, last offset and kind of each range.
    type Call = (u32, Vec<(i64, i64, AckKind)>);

    /// Applies acknowledgements to partitions in which only offset 77 is not locked. Returns the calls, and the request positions that failed.
    fn applied(request: impl IntoIterator<Item = (u32, i64, AckKind)>) -> (Vec<Call>, Vec<usize>) {
        let mut items = Vec::new();
        for (index, (partition, offset, kind)) in request.into_iter().enumerate() {
            let partition =
                TopicPartition { topic: TopicId(uuid::Uuid::nil()), partition: PartitionIndex(partition) };
            let ack = Ack { first: Offset(offset), last: Offset(offset), kind, delivery_count: Some(1) };
            items.push(Item { index, partition, lock_set: 1, ack });
        }
        let mut calls = Vec::new();
        let runs = apply(&mut items, |partition, _, acks| {
            let ranges = acks.iter().map(|ack| (ack.first.get(), ack.last.get(), ack.kind));
            calls.push((partition.partition.get(), ranges.collect()));
            let is_locked = acks.iter().all(|ack| !(ack.first..=ack.last).contains(&Offset(77)));
            if is_locked { Ok(()) } else { Err(QueueError::NotLocked(Offset(77))) }
        });
        assert!(runs.iter().flat_map(|(run, _)| run.clone()).eq(0..items.len()), "each has one result");
        let failed = runs.into_iter().filter(|(_, result)| result.is_err()).flat_map(|(run, _)| run);
        (calls, failed.map(|position| items[position].index).collect())
    }

    #[test]
    fn unordered_acknowledgements_take_one_call_for_each_partition() {
        let (calls, _) =
            applied([(1, 5, Accept), (0, 1, Accept), (1, 3, Accept), (0, 2, Reject), (0, 0, Accept)]);
        assert_eq!(
            calls,
            [(0, vec![(0, 1, Accept), (2, 2, Reject)]), (1, vec![(3, 3, Accept), (5, 5, Accept)])]
        );
    }

    #[test]
    fn acknowledgements_of_one_record_keep_their_order_and_renewals_stay_apart() {
        let (calls, _) = applied([(0, 1, Renew), (0, 1, Accept), (0, 1, Reject), (0, 0, Accept)]);
        let expected = [(0, 0, Accept), (1, 1, Renew), (1, 1, Accept), (1, 1, Reject)];
        assert_eq!(calls, expected.map(|range| (0, vec![range])));
    }

    #[test]
    fn ended_lock_fails_only_its_own_acknowledgement() {
        let (calls, failed) = applied((0..1024).rev().map(|offset| (0, offset, Accept)));
        assert_eq!(failed, [1023 - 77]);
        assert_eq!(calls.len(), 21);
    }
}
