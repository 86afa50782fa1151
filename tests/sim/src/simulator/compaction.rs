//! Checks the result of compaction. Batches may be missing or emptied, but never replaced or moved. The last committed
//! batch of each key keeps a record, unless it is a tombstone. In a topic without compaction, all batches remain.

use super::oracle::{BatchId, PartitionOracle};
use anyhow::{Result, ensure};
use cairn_base::ids::Offset;
use cairn_record::BatchHeader;
use std::collections::BTreeSet;

impl PartitionOracle {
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
            has_newest && self.may_be_compacted_from(found, &committed),
            "found {found:?}, committed {committed:?}, last batch of each key {:?}",
            self.newest
        );
        Ok(())
    }

    /// Whether compaction may reduce `originals` to `remaining`.
    pub(super) fn may_be_compacted_from(&self, remaining: &[BatchHeader], originals: &[BatchHeader]) -> bool {
        if !self.is_compacted {
            return remaining == originals;
        }
        let mut remaining = remaining.iter().peekable();
        let all_match = originals.iter().all(|original| {
            let same = remaining.next_if(|header| header.base_offset == original.base_offset);
            same.is_none_or(|header| header == original || is_reduced(header, original))
        });
        all_match && remaining.peek().is_none()
    }
}

/// Whether `header` is `original` with fewer records, a delete horizon or no transaction. An emptied batch may also have lost its
/// producer.
fn is_reduced(header: &BatchHeader, original: &BatchHeader) -> bool {
    let position = |batch: &BatchHeader| (batch.base_offset, batch.last_offset_delta, batch.leader_epoch);
    let producer = |batch: &BatchHeader| (batch.producer_id, batch.producer_epoch, batch.base_sequence);
    let is_emptied = header.record_count == 0;
    let is_stamped = header.has_delete_horizon() && header.record_count == original.record_count;
    let has_left_transaction = original.is_transactional() && !header.is_transactional();
    (is_emptied || is_stamped || has_left_transaction || header.record_count < original.record_count)
        && position(header) == position(original)
        && (producer(header) == producer(original) || (is_emptied && producer(header) == (-1, -1, -1)))
}
