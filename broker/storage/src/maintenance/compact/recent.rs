//! Tracks the batches that idempotence needs: each producer's last five below the end of a round, which a retry may
//! repeat. Only committed batches count, because later ones may still be truncated.

use cairn_record::BatchHeader;
use std::collections::{BTreeMap, VecDeque};

/// The maximum number of batches that a client has in flight.
const BATCHES_MAX: usize = 5;

/// Each producer's most recent batches in the uncompacted part of one log.
#[derive(Default)]
pub(super) struct RecentBatches {
    /// Base offsets, the newest last.
    by_producer: BTreeMap<i64, VecDeque<i64>>,
}

impl RecentBatches {
    /// Records the next batch of the log.
    pub(super) fn record(&mut self, header: &BatchHeader) {
        let batches = self.by_producer.entry(header.producer_id).or_default();
        if batches.len() == BATCHES_MAX {
            batches.pop_front();
        }
        batches.push_back(header.base_offset);
    }

    /// Returns whether the batch may be one of its producer's last five. If the producer has no batch in the
    /// uncompacted part, any of its batches may be.
    pub(super) fn may_be_recent(&self, header: &BatchHeader) -> bool {
        let batches = self.by_producer.get(&header.producer_id);
        batches.is_none_or(|batches| {
            batches.contains(&header.base_offset)
                || (batches.len() < BATCHES_MAX
                    && batches.front().is_some_and(|oldest| header.base_offset < *oldest))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_record::{Batch, BatchBuilder, BatchOptions};

    fn header(producer_id: i64, base: i64) -> BatchHeader {
        let options =
            BatchOptions { producer_id, producer_epoch: 0, base_sequence: 0, ..BatchOptions::default() };
        let mut builder = BatchBuilder::new(options);
        builder.append(1, Some(b"k"), None, &[]).expect("fits");
        let sent = Batch::parse(builder.finish().expect("a batch")).expect("parses");
        *sent.stamp(base, 0, None).header()
    }

    #[test]
    fn last_five_batches_are_kept_and_older_ones_if_fewer_are_known() {
        let mut recent = RecentBatches::default();
        for base in 10..17 {
            recent.record(&header(1, base));
        }
        recent.record(&header(2, 20));
        let kept: Vec<_> = (0..20).filter(|base| recent.may_be_recent(&header(1, *base))).collect();
        assert_eq!(kept, [12, 13, 14, 15, 16]);
        assert!(
            recent.may_be_recent(&header(2, 20)) && recent.may_be_recent(&header(2, 3)),
            "an older batch may be among the last five"
        );
        assert!(!recent.may_be_recent(&header(2, 21)));
        assert!(recent.may_be_recent(&header(3, 5)), "this producer has no known newer batch");
    }
}
