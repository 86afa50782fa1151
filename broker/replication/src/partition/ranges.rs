//! Serves the ranges that other replicas request for their repairs.

use super::{Partition, Role, read::fetch_error};
use crate::FetchError;
use bytes::Bytes;
use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_storage::{Log, Residency};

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
        let (log, bound) = self.range_view(leader_epoch)?;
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

    /// Returns the log and the end of what it may serve. A follower need not be in sync: outside the ISR, it gets requests only
    /// from a leader that has compared their logs in this epoch.
    fn range_view(&self, leader_epoch: LeaderEpoch) -> Result<(&Log, Offset), FetchError> {
        if let (Some(log), Role::Follower(followed)) = (&self.log, &self.state.lock().role)
            && followed.state.leader_epoch == leader_epoch
        {
            return Ok((log, followed.state.high_watermark));
        }
        let (log, _) = self.read_view(Some(leader_epoch), false)?;
        Ok((log, log.end()))
    }
}
