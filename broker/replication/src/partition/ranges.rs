//! Serves the ranges that other replicas request for their repairs.

use super::{Partition, read::fetch_error};
use crate::{FetchError, manager::repair::Range};
use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_storage::Residency;

impl Partition {
    /// Reads the batches at these offsets. A leader serves its whole log, and a follower only what it knows to be
    /// committed. Blocking.
    pub(crate) fn read_range(
        &self,
        leader_epoch: LeaderEpoch,
        (from, to): (Offset, Offset),
        bytes_max: usize,
    ) -> Result<Range, FetchError> {
        let (log, view) = self.read_view(Some(leader_epoch), true)?;
        let bound = if view.is_leader { log.end() } else { view.high_watermark };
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
