//! The calls of [`Replicas`] for transactions. None of them blocks, except with inline append workers.

use super::{Replicas, produce::Job};
use crate::{
    Mark, MarkerWatcher, OnProduced, OpenTransactions, PeerCall, PeerResult, ProduceError, ProduceRequest,
    RequestGrant,
    partition::{Accepted, Partition, transactions::open_transactions},
};
use cairn_base::ids::{ProducerId, TopicPartition};
use cairn_record::Batch;
use cairn_storage::OpenTransaction;
use std::sync::{Arc, atomic::Ordering};

/// Transaction work for an append worker.
pub(crate) enum TransactionJob {
    Grant { producer_id: i64, ticket: u64, result: PeerResult },
    Mark { producer_id: i64, marks: Vec<Mark>, done: OnProduced },
    AbortHanging(OpenTransaction),
    Decide { request: ProduceRequest, done: OnProduced },
}

impl TransactionJob {
    pub(crate) fn run(self, partition: &Arc<Partition>) {
        match self {
            Self::Grant { producer_id, ticket, result } => {
                partition.lock_appends().on_result(partition, producer_id, ticket, result)
            }
            Self::Mark { producer_id, marks, done } => {
                partition.lock_appends().mark(partition, producer_id, &marks, done)
            }
            Self::AbortHanging(open) => partition.lock_appends().abort_hanging(partition, &open),
            Self::Decide { request: ProduceRequest { batch, leader_epoch: sent, acks, .. }, done } => {
                match Batch::parse(batch) {
                    Ok(batch) => partition.append(Accepted {
                        batch,
                        sent,
                        acks,
                        is_decision: true,
                        observer: None,
                        done,
                    }),
                    Err(error) => done(Err(ProduceError::Corrupt(error))),
                }
            }
        }
    }

    /// Ends the job without appending, because the append workers have stopped.
    pub(crate) fn reject(self, partition: &Arc<Partition>) {
        match self {
            Self::Grant { producer_id, ticket, .. } => {
                partition.lock_appends().on_result(partition, producer_id, ticket, PeerResult::Unavailable);
            }
            Self::Mark { done, .. } | Self::Decide { done, .. } => done(Err(ProduceError::ShuttingDown)),
            Self::AbortHanging(_) => {}
        }
    }
}

impl Replicas {
    /// Sets how partitions request grants. Until then they reject transactional batches. Only the first call has an effect.
    pub fn request_grants_with(&self, request_grant: RequestGrant) {
        let _ = self.inner.shared.request_grant.set(request_grant);
    }

    /// Passes the result of a grant call to its partition.
    pub fn on_grant(&self, call: &PeerCall, ticket: u64, result: PeerResult) {
        let producer_id = call.producer_id.get();
        self.submit_transaction_job(call.partition, TransactionJob::Grant { producer_id, ticket, result });
    }

    /// Like [`Replicas::produce`] and in order with it, for a coordinator's batch that ends a transaction. Retention
    /// waits for that, so the batch may use the reserve on a full disk.
    pub fn produce_decision(&self, request: ProduceRequest, done: OnProduced) {
        if self.inner.stopping.load(Ordering::Acquire) {
            return done(Err(ProduceError::ShuttingDown));
        }
        self.submit_transaction_job(request.partition, TransactionJob::Decide { request, done });
    }

    /// Appends the markers that the partition lacks, and calls `done` once all of them are committed.
    pub fn mark(
        &self,
        partition: TopicPartition,
        producer_id: ProducerId,
        marks: Vec<Mark>,
        done: OnProduced,
    ) {
        self.submit_transaction_job(
            partition,
            TransactionJob::Mark { producer_id: producer_id.get(), marks, done },
        );
    }

    /// Aborts a transaction that no coordinator will end, unless it has changed since `open`.
    pub fn abort_hanging(&self, partition: TopicPartition, open: OpenTransaction) {
        self.submit_transaction_job(partition, TransactionJob::AbortHanging(open));
    }

    fn submit_transaction_job(&self, partition: TopicPartition, job: TransactionJob) {
        match (self.inner.table.get(partition), job) {
            (Some(partition), job) => self.submit(&partition.clone(), Job::Transaction { partition, job }),
            (None, TransactionJob::Mark { done, .. } | TransactionJob::Decide { done, .. }) => {
                done(Err(ProduceError::UnknownPartition))
            }
            (None, _) => {}
        }
    }

    /// Replaces the partition's marker watcher. Returns `false` if the partition has no replica here.
    pub fn watch_markers(&self, partition: TopicPartition, watcher: MarkerWatcher) -> bool {
        self.inner.table.get(partition).map(|partition| partition.marker_watch.replace(watcher)).is_some()
    }

    /// Returns the open transactions of the partitions that this broker leads.
    pub fn open_transactions(&self) -> Vec<OpenTransactions> {
        self.inner.table.filter_map(open_transactions)
    }
}
