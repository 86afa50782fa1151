//! Small appends on the thread that received them. Waking another thread costs several times as much as such an append.
//!
//! Invariants:
//! * Nothing here waits for the disk. Whatever might, and every rejection, is left to the appending threads.
//! * A batch does not overtake an earlier job or push of its partition.

use super::{Replicas, receiver::ReplicaReceiver};
use crate::{OnProduced, ProduceRequest, partition::Effects, protocol::messages::Push};
use cairn_base::ids::TopicPartition;
use cairn_storage::STAGED_APPEND_BYTES_MAX;
use std::sync::atomic::Ordering;

impl Replicas {
    /// Like [`Replicas::produce`], but appends on this thread. `done` and the callbacks of the partition's earlier batches may run
    /// before this returns.
    ///
    /// # Errors
    /// Nothing has changed. The caller must pass the request to [`Replicas::produce`] before any later one.
    pub fn try_produce(&self, request: &ProduceRequest, done: OnProduced) -> Result<(), OnProduced> {
        let inner = &*self.inner;
        if request.batch.len() > STAGED_APPEND_BYTES_MAX
            || inner.stopping.load(Ordering::Acquire)
            || inner.shared.reconciling.is_stalled()
        {
            return Err(done);
        }
        let Some(partition) = inner.table.get(request.partition) else { return Err(done) };
        if partition.queued_jobs.load(Ordering::Acquire) > 0 || partition.is_follower_behind() {
            return Err(done);
        }
        let Some(batch) = inner.runner.validate_plain(&partition, request) else { return Err(done) };
        partition.try_append_now(&batch, request, done)?;
        inner.table.track_retention(&partition);
        Ok(())
    }
}

impl ReplicaReceiver {
    /// Applies and removes the first pushes, as far as they only add a few records. Does not block. `is_idle` returns whether
    /// all earlier pushes of a partition are applied. Must not run concurrently with [`ReplicaReceiver::report`].
    pub fn try_receive(&self, pushes: &mut Vec<Push>, is_idle: impl Fn(TopicPartition) -> bool) {
        let inner = &*self.replicas.inner;
        let mut effects = Effects::default();
        let apply = |push: &&Push| {
            let Push::Records(pushed) = push else { return false };
            let id = pushed.stream_id.partition;
            if pushed.batches.len() > STAGED_APPEND_BYTES_MAX || !is_idle(id) {
                return false;
            }
            let Some(partition) = inner.table.get(id) else { return false };
            let is_applied = partition.try_apply_records(pushed, &mut effects);
            if is_applied {
                self.queue.record_consumed(pushed.batches.len());
                inner.table.track_retention(&partition);
            }
            is_applied
        };
        let apply_first = || pushes.iter().take_while(apply).count();
        let applied = if pushes.len() > 1 { inner.stores.in_one_round(apply_first) } else { apply_first() };
        effects.run();
        if applied > 0 {
            pushes.drain(..applied);
            inner.table.request_maintenance();
        }
    }
}
