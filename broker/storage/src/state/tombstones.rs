//! A summary of the tombstones in a log's compacted part, so that the compactor knows without reading when one can be
//! dropped. Does no I/O.

use cairn_base::ids::Offset;
use cairn_record::{Batch, BatchError, DecompressLimit};

/// The first tombstone, and each later one that expires before all earlier ones. Usually that is a single entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tombstones {
    /// Offset and delete horizon. Offsets rise and horizons fall.
    front: Vec<(Offset, i64)>,
}

impl Tombstones {
    /// Adds the tombstones of the log's next batch. One without a delete horizon counts as expired: a round has to give it one.
    ///
    /// # Errors
    /// The batch's records cannot be read.
    pub(crate) fn add_batch(&mut self, batch: &Batch, limit: DecompressLimit) -> Result<(), BatchError> {
        let header = batch.header();
        let horizon_ms = if header.has_delete_horizon() { header.base_timestamp_ms } else { i64::MIN };
        if !self.is_earliest(horizon_ms) {
            return Ok(());
        }
        batch.visit_records(limit, |record| {
            if record.is_tombstone && record.key.is_some() {
                self.add(Offset(record.offset), horizon_ms);
            }
        })
    }

    pub(crate) fn add(&mut self, offset: Offset, horizon_ms: i64) {
        if self.is_earliest(horizon_ms) {
            self.front.push((offset, horizon_ms));
        }
    }

    fn is_earliest(&self, horizon_ms: i64) -> bool {
        self.front.last().is_none_or(|(_, earliest_ms)| horizon_ms < *earliest_ms)
    }

    /// Returns the lowest offset of a tombstone whose horizon has passed. Nothing expires without a trusted clock.
    pub(crate) fn first_expired(&self, now_ms: Option<i64>) -> Option<Offset> {
        let now_ms = now_ms?;
        self.front.iter().find(|(_, horizon_ms)| *horizon_ms <= now_ms).map(|(offset, _)| *offset)
    }

    /// Returns whether time alone will lower [`Tombstones::first_expired`].
    pub(crate) fn has_pending_expiry(&self, now_ms: Option<i64>) -> bool {
        self.front.first().is_some_and(|(_, horizon_ms)| now_ms.is_none_or(|now_ms| now_ms < *horizon_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_tombstone_with_a_shorter_retention_expires_first() {
        let mut tombstones = Tombstones::default();
        for (offset, horizon_ms) in [(10, 500), (20, 600), (30, 100), (40, 100)] {
            tombstones.add(Offset(offset), horizon_ms);
        }
        let at = |now_ms| (tombstones.first_expired(now_ms), tombstones.has_pending_expiry(now_ms));
        assert_eq!(at(None), (None, true));
        assert_eq!(at(Some(99)), (None, true));
        assert_eq!(at(Some(100)), (Some(Offset(30)), true));
        assert_eq!(at(Some(500)), (Some(Offset(10)), false));
    }
}
