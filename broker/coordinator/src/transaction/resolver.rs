//! Watches the open transactions of the partitions that this broker leads, so that none can hang. Does no I/O.

use cairn_base::{
    clock::Monotonic,
    ids::{Offset, TopicPartition},
};
use cairn_replication::{OpenTransaction, OpenTransactions};
use std::{collections::BTreeMap, time::Duration};

/// How often the caller lists the open transactions.
pub(super) const SCAN_EVERY: Duration = Duration::from_secs(1);
/// A transaction that has been open for this long is checked with its coordinator, and again at the second interval.
const RESOLVE_AFTER: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(3));
/// A transaction that has held back a last stable offset for this long is reported once.
const REPORT_AFTER: Duration = Duration::from_secs(60);

/// The transactions of the last scan, by partition and first offset.
#[derive(Default)]
pub(super) struct Resolver(BTreeMap<(TopicPartition, Offset), Seen>);

#[derive(Clone, Copy)]
struct Seen {
    since: Monotonic,
    resolve_at: Monotonic,
    is_reported: bool,
}

/// The transactions that need attention.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Due {
    pub(super) to_resolve: Vec<(TopicPartition, OpenTransaction)>,
    /// By producer id, because one transaction may hold back many partitions.
    pub(super) to_report: BTreeMap<i64, Vec<TopicPartition>>,
}

impl Resolver {
    pub(super) fn scan(&mut self, partitions: &[OpenTransactions], now: Monotonic) -> Due {
        let earlier = std::mem::take(&mut self.0);
        let mut due = Due::default();
        let new = Seen { since: now, resolve_at: Monotonic(now.0 + RESOLVE_AFTER.0), is_reported: false };
        for OpenTransactions { partition, open, .. } in partitions {
            for (index, open) in open.iter().enumerate() {
                let key = (*partition, open.first_offset);
                let mut seen = earlier.get(&key).copied().unwrap_or(new);
                if seen.resolve_at <= now {
                    seen.resolve_at = Monotonic(now.0 + RESOLVE_AFTER.1);
                    due.to_resolve.push((*partition, *open));
                }
                if index == 0 && !seen.is_reported && now.since(seen.since) >= REPORT_AFTER {
                    seen.is_reported = true;
                    due.to_report.entry(open.producer_id).or_default().push(*partition);
                }
                self.0.insert(key, seen);
            }
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_base::ids::{PartitionIndex, TopicId};

    #[test]
    fn old_transaction_is_resolved_repeatedly_and_reported_once() {
        let partition = TopicPartition { topic: TopicId(uuid::Uuid::nil()), partition: PartitionIndex(0) };
        let first_offset = Offset(3);
        let end_offset = Offset(4);
        let open =
            vec![OpenTransaction { producer_id: 9, epoch: 0, first_offset, end_offset, started_ms: 0 }];
        let partitions =
            [OpenTransactions { partition, high_watermark: end_offset, stable_offset: first_offset, open }];
        let mut resolver = Resolver::default();
        let due = [0, 9, 10, 12, 13, 60, 70].map(|seconds| {
            let due = resolver.scan(&partitions, Monotonic(Duration::from_secs(seconds)));
            (due.to_resolve.len(), due.to_report.len())
        });
        assert_eq!(due, [(0, 0), (0, 0), (1, 0), (0, 0), (1, 0), (1, 1), (1, 0)]);
    }
}
