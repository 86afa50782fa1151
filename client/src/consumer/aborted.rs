//! Removes transaction markers and the batches of aborted transactions from a fetch response. Does no I/O.

use cairn_proto::{record::Batch, v1::AbortedTransaction};
use std::collections::BTreeSet;

/// Keeps the batches whose records the application may see.
///
/// An aborted transaction covers its producer's transactional batches from its first offset to the producer's next abort
/// marker. A response lists every aborted transaction that overlaps it, so no state carries over between responses.
pub(super) fn retain_visible(batches: &mut Vec<Batch>, mut aborted: Vec<AbortedTransaction>) {
    aborted.sort_unstable_by_key(|transaction| transaction.first_offset);
    let mut upcoming = aborted.into_iter().peekable();
    let mut aborted_producers = BTreeSet::new();
    batches.retain(|batch| {
        let header = batch.header();
        while let Some(begun) =
            upcoming.next_if(|transaction| transaction.first_offset <= header.last_offset())
        {
            aborted_producers.insert(begun.producer_id);
        }
        if header.is_control() {
            if batch.marker().is_some_and(|marker| !marker.commits) {
                aborted_producers.remove(&header.producer_id);
            }
            return false;
        }
        !(header.is_transactional() && aborted_producers.contains(&header.producer_id))
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_proto::record::{BatchBuilder, BatchOptions, Marker};

    /// Returns the visible offsets of a log that starts at offset 10. Each entry is a producer id and a kind: `t` for a
    /// transactional record, `p` for a plain one, `c` for a commit marker and `a` for an abort marker.
    fn visible(log: &[(i64, char)], aborted: &[(i64, i64)]) -> Vec<i64> {
        let batch = |(offset, &(producer_id, kind)): (i64, &(i64, char))| {
            let mut bytes = if matches!(kind, 'c' | 'a') {
                let marker = Marker { commits: kind == 'c', coordinator_epoch: 0, number: 1 };
                marker.to_batch(producer_id, 0, 0).bytes().to_vec()
            } else {
                let mut builder =
                    BatchBuilder::new(BatchOptions { transactional: kind == 't', ..Default::default() });
                builder.set_producer(producer_id, 0, 0);
                builder.append(0, None, None, &[]).unwrap();
                builder.finish().unwrap().to_vec()
            };
            bytes[..8].copy_from_slice(&offset.to_be_bytes());
            Batch::parse(bytes.into()).unwrap()
        };
        let mut batches = (10..).zip(log).map(batch).collect();
        let entry =
            |&(producer_id, first_offset): &(i64, i64)| AbortedTransaction { producer_id, first_offset };
        retain_visible(&mut batches, aborted.iter().map(entry).collect());
        batches.iter().map(|batch| batch.header().base_offset).collect()
    }

    #[test]
    fn aborted_transaction_hides_only_its_own_batches() {
        let log = [(1, 't'), (1, 'c'), (1, 't'), (2, 't'), (1, 't'), (1, 'a'), (1, 't'), (2, 'c'), (1, 'c')];
        assert_eq!(visible(&log, &[(1, 12)]), [10, 13, 16]);
        assert_eq!(visible(&log, &[]), [10, 12, 13, 14, 16], "markers are never visible");
    }

    #[test]
    fn aborted_transactions_may_extend_beyond_the_response() {
        let log = [(1, 't'), (1, 'p'), (1, 'a'), (1, 't'), (1, 'c'), (1, 't')];
        assert_eq!(visible(&log, &[(1, 15), (1, 3)]), [11, 13]);
    }
}
