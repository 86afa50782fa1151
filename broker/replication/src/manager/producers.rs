//! Admits, counts and expires the producers of this broker's replicas.

use super::Replicas;
use crate::{ProduceError, ProduceRequest};
use cairn_base::{
    ages::Ages,
    budget::{Charge, OverBudget},
    ids::Offset,
};
use cairn_record::BatchHeader;

impl Replicas {
    /// Calls `admit` if the batch is its producer's first in the partition. Call it before passing on any later batch.
    ///
    /// # Errors
    /// `admit` failed. The caller must reject the batch.
    pub fn admit_producer(
        &self,
        request: &ProduceRequest,
        admit: impl FnOnce() -> Result<Charge, OverBudget>,
    ) -> Result<Option<Charge>, ProduceError> {
        let Ok(header) = BatchHeader::parse(&request.batch) else { return Ok(None) };
        if header.producer_id < 0 || header.base_sequence != 0 {
            return Ok(None);
        }
        let Some(partition) = self.inner.table.get(request.partition) else { return Ok(None) };
        // A retry and a new epoch also have sequence 0.
        if partition.log.as_ref().is_none_or(|log| log.knows_producer(header.producer_id).unwrap_or(false)) {
            return Ok(None);
        }
        admit().map(Some).map_err(|error| {
            let error = ProduceError::OverBudget(error);
            // Otherwise the producer's second batch could be appended without its first.
            partition.record_rejection(&header, &error);
            // A former leader must send the client to its successor.
            partition.admit(request.leader_epoch, request.acks).err().unwrap_or(error)
        })
    }

    /// Returns the sum of all replicas' producers. With `ages`, it first expires the idle ones. Blocking.
    pub fn sweep_producers(&self, ages: Option<&Ages>) -> usize {
        let logs = self
            .inner
            .table
            .filter_map(|partition| partition.log.as_ref().filter(|log| log.end() > Offset::ZERO).cloned());
        let mut count = 0;
        for log in logs {
            if let Some(ages) = ages {
                log.expire_producers(ages);
            }
            count += log.producer_count();
        }
        count
    }
}
