//! Fails the requests that wait for an append worker, once this broker can no longer complete them. The worker may be blocked on
//! a disk, and a Kafka connection responds in order, so one such request would keep its client from all new leaders.

use super::{Replicas, append_workers::WorkerJob, produce::Job};
use crate::{
    DeleteRecordsError, ProduceError,
    partition::{
        Partition,
        waiters::{SharedCallback, respond_once},
    },
};
use std::sync::Arc;

/// A batch that an append worker is processing. The first thread that takes the callback responds.
pub(crate) struct RunningBatch {
    partition: Arc<Partition>,
    /// A coordinator names its epoch, and reloads its state once its writes have failed. The batch must not arrive after that in
    /// the same epoch, so a stall alone does not abandon it.
    names_epoch: bool,
    done: Arc<SharedCallback>,
}

impl RunningBatch {
    /// Responds without waiting for the worker, which may still append the batch.
    fn abandon(self) {
        let done = self.done.lock().take();
        if let Some(done) = done {
            done(Err(ProduceError::OutcomeUnknown("the broker stopped leading the partition".into())));
        }
    }
}

impl WorkerJob for Job {
    type Running = RunningBatch;

    fn start(&mut self) -> Option<RunningBatch> {
        let Self::Produce(job) = self else { return None };
        let shared: Arc<SharedCallback> = Arc::default();
        let running = RunningBatch {
            partition: Arc::clone(&job.partition),
            names_epoch: job.request.leader_epoch.is_some(),
            done: Arc::clone(&shared),
        };
        *running.done.lock() = Some(std::mem::replace(&mut job.done, respond_once(shared)));
        Some(running)
    }
}

impl Replicas {
    /// Fails the clients' jobs for partitions that this broker does not lead, or for all if it has stalled. Does not wait for a disk.
    pub(super) fn fail_backlog(&self) {
        let Some(workers) = &self.inner.workers else { return };
        let is_stalled = self.inner.shared.reconciling.is_stalled();
        let is_deposed = |partition: &Partition| is_stalled || partition.is_follower_or_idle();
        let is_from_client =
            |job: &Job| matches!(job, Job::Produce(_) | Job::Import(_) | Job::DeleteRecords { .. });
        let (queued, running) = workers.withdraw(
            |job| is_from_client(job) && is_deposed(job.replica()),
            |batch| (is_stalled && !batch.names_epoch) || batch.partition.is_follower_or_idle(),
        );
        running.into_iter().for_each(RunningBatch::abandon);
        for job in queued {
            job.dequeue(|job| match job {
                Job::Produce(job) => job.reject(ProduceError::NotLeader),
                Job::Import(job) => (job.done)(Err(ProduceError::NotLeader)),
                Job::DeleteRecords { done, .. } => done(Err(DeleteRecordsError::NotLeader)),
                Job::RecheckSchemas { .. } | Job::Transaction { .. } => {
                    unreachable!("only clients' jobs are withdrawn")
                }
            });
        }
    }
}
