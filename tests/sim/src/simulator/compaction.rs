//! Checks the result of compaction. Batches may be missing or emptied, but never replaced or moved. The last committed
//! batch of each key keeps a record, unless it is a tombstone. In a topic without compaction, all batches remain.

use super::truth::{BatchId, PartitionTruth};
use anyhow::{Result, ensure};
use cairn_base::ids::Offset;
use cairn_record::BatchHeader;
use std::collections::BTreeSet;

impl PartitionTruth {
    fn id_at(&self, base: i64) -> Option<BatchId> {
        self.committed
            .get(&base)
            .map(|header| (header.producer_id, header.producer_epoch, header.base_sequence))
    }

    /// Returns the key of the committed batch at this offset.
    pub(super) fn key_at(&self, base: i64) -> Option<u8> {
        self.keys.get(&self.id_at(base)?).copied()
    }

    /// Returns whether the committed batch at this offset deletes its key.
    pub(super) fn is_tombstone(&self, base: i64) -> bool {
        self.id_at(base).is_some_and(|id| self.tombstones.contains(&id))
    }

    /// Compares a replica's or consumer's batches in `from..to` with the committed ones.
    pub(super) fn check(&self, found: &[BatchHeader], from: Offset, to: Offset) -> Result<()> {
        let committed: Vec<_> = self.batches(from, to).copied().collect();
        let with_records = found.iter().filter(|header| header.record_count > 0);
        let with_records: BTreeSet<i64> = with_records.map(|header| header.base_offset).collect();
        let mut newest = self.newest.values().filter(|base| (from.get()..to.get()).contains(*base));
        let has_newest = newest.all(|base| with_records.contains(base) || self.is_tombstone(*base));
        ensure!(
            has_newest && self.may_be_left(found, &committed),
            "found {found:?}, committed {committed:?}, last batch of each key {:?}",
            self.newest
        );
        Ok(())
    }

    /// Whether compaction may reduce `whole` to `left`.
    pub(super) fn may_be_left(&self, left: &[BatchHeader], whole: &[BatchHeader]) -> bool {
        if !self.is_compacted {
            return left == whole;
        }
        let mut left = left.iter().peekable();
        let is_whole_known = whole.iter().all(|original| {
            let same = left.next_if(|header| header.base_offset == original.base_offset);
            same.is_none_or(|header| header == original || is_less(header, original))
        });
        is_whole_known && left.peek().is_none()
    }
}

/// Whether `header` is `original` with fewer records or with a delete horizon. An emptied batch may also have lost its
/// producer.
fn is_less(header: &BatchHeader, original: &BatchHeader) -> bool {
    let place = |one: &BatchHeader| (one.base_offset, one.last_offset_delta, one.leader_epoch);
    let producer = |one: &BatchHeader| (one.producer_id, one.producer_epoch, one.base_sequence);
    let is_emptied = header.record_count == 0;
    let is_stamped = header.has_delete_horizon() && header.record_count == original.record_count;
    (is_emptied || is_stamped || header.record_count < original.record_count)
        && place(header) == place(original)
        && (producer(header) == producer(original) || (is_emptied && producer(header) == (-1, -1, -1)))
}
