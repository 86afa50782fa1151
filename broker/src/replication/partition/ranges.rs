//! What other replicas ask this one for, to heal their copies.

use super::Partition;
use crate::{
    ids::{LeaderEpoch, Offset},
    replication::{FetchError, healing::Range, read::fetch_error},
    storage::Residency,
};

impl Partition {
    /// Batches of these offsets: a leader gives all that it has, a follower what it knows to be committed. Blocking.
    pub(in crate::replication) fn range(
        &self,
        leader_epoch: LeaderEpoch,
        (from, to): (Offset, Offset),
        bytes_max: usize,
    ) -> Result<Range, FetchError> {
        let (log, view) = self.reading(Some(leader_epoch), true)?;
        let bound = if view.leads { log.end() } else { view.high_watermark };
        if to > bound {
            return Err(FetchError::NotAvailable);
        }
        let compacted_to = log.compacted_to();
        let run = log.read(from, to, bytes_max, Residency::MayBlock).map_err(fetch_error)?;
        if log.compacted_to() != compacted_to {
            return Err(FetchError::NotAvailable);
        }
        Ok(Range { batches: run.bytes, next_offset: run.next_offset, compacted_to })
    }
}
