//! Serves the ranges that other replicas request for their repairs.

use super::{Partition, read::fetch_error};
use crate::FetchError;
use bytes::Bytes;
use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_storage::Residency;

/// Everything that a replica has from the first requested offset up to `next_offset`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Range {
    /// Whole batches.
    pub batches: Bytes,
    /// The first offset of the next request.
    pub next_offset: Offset,
    /// How far the replica's log was compacted when it was read.
    pub compacted_to: Offset,
}

impl Partition {
    /// Reads the batches at these offsets. A leader serves its whole log, and a follower only what it knows to be
    /// committed. Blocking.
    pub(crate) fn read_range(
        &self,
        leader_epoch: LeaderEpoch,
        from: Offset,
        to: Offset,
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
