//! A link's imports on the partition's leader. An import that moves the log start appends no batches, and the link repeats it,
//! so that no request memory waits for a deletion.

use super::{Partitions, deletions::DeleteError, leadership::NotLeader};
use crate::{Access, AdmissionError, Context, TopicAccessError};
use cairn_access::Operation;
use cairn_base::{
    clock::Monotonic,
    ids::{Offset, TopicPartition},
};
use cairn_replication::{DeleteRecordsError, ImportRequest, Imported, ProduceError};
use std::time::Duration;
use tokio::sync::oneshot;

/// The longest time that an import reserves before the client's deadline, so that the other partitions' results arrive.
const RESPONSE_MARGIN_MAX: Duration = Duration::from_secs(1);

/// Why an import failed. The link continues at the log end, wherever that is.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ImportError {
    /// Admission control rejected the import.
    #[error(transparent)]
    Rejected(#[from] AdmissionError),
    /// The topic is unknown, or the caller lacks a permission.
    #[error(transparent)]
    Access(#[from] TopicAccessError),
    /// The partition rejected the import, or did not commit it.
    #[error(transparent)]
    Partition(#[from] ProduceError),
    /// The records before the source's log start are not deleted yet.
    #[error("cannot apply the source's log start yet: {0}")]
    Start(#[from] DeleteError),
    /// The deadline passed before the import was committed.
    #[error("the import was not committed in time: retry")]
    TimedOut,
}

impl NotLeader for ImportError {
    fn is_not_leader(&self) -> bool {
        matches!(self, Self::Partition(error) if error.is_not_leader())
    }
}

/// An import that its partition has received. Dropping this does not withdraw it.
#[must_use = "only `finish` applies the source's log start"]
pub struct PendingImport {
    partitions: Partitions,
    partition: TopicPartition,
    link: String,
    expected_end: Offset,
    log_start: Offset,
    deadline: Monotonic,
    result: oneshot::Receiver<Result<Imported, ProduceError>>,
}

impl Partitions {
    /// Waits for memory, and passes an import to its partition. Needs `Write` and `Alter` on the topic.
    ///
    /// # Errors
    /// The import was not admitted; nothing was appended.
    pub async fn begin_import(
        &self,
        context: &Context,
        mut request: ImportRequest,
    ) -> Result<PendingImport, ImportError> {
        let timeout = self.base.admission.admit(context, Access::Authenticated)?;
        let timeout = timeout.saturating_sub((timeout / 10).min(RESPONSE_MARGIN_MAX));
        let deadline = Monotonic(self.base.clock.now().0.saturating_add(timeout));
        let partition = request.partition;
        for operation in [Operation::Write, Operation::Alter] {
            self.base.authorize_topic(context, operation, partition.topic)?;
        }
        let source = &mut request.source;
        context.tracker.count_produced(partition.topic, source.batches.len(), self.base.clock.now());
        let bytes = source.batches.len() + size_of_val(source.aborted.as_slice());
        let memory = self.base.admission.request_memory(bytes).await?;
        source.batches = memory.attach(std::mem::take(&mut source.batches));
        let link = request.link.clone();
        let expected_end = request.expected_end;
        let log_start = request.log_start;
        let (sender, result) = oneshot::channel();
        let maintenance = self.topics.maintenance.clone();
        let done = move |outcome: Result<Imported, ProduceError>| {
            maintenance.wake();
            // The send fails if the caller has given up.
            let _ = sender.send(outcome);
        };
        self.replicas.import(request, Box::new(done));
        Ok(PendingImport {
            partitions: self.clone(),
            partition,
            link,
            expected_end,
            log_start,
            deadline,
            result,
        })
    }
}

impl PendingImport {
    /// Waits until the import is committed. If it [is deferred](Imported::is_deferred), the log start has moved when this
    /// returns, and the caller repeats the import at the returned end.
    ///
    /// # Errors
    /// See [`ImportError`].
    pub async fn finish(self) -> Result<Imported, ImportError> {
        let base = self.partitions.base.clone();
        let timeout = self.deadline.since(base.clock.now());
        base.with_timeout(timeout, self.complete()).await.unwrap_or(Err(ImportError::TimedOut))
    }

    async fn complete(mut self) -> Result<Imported, ImportError> {
        let stopped = |_| Err(ProduceError::OutcomeUnknown("the broker stopped".into()));
        let imported = match (&mut self.result).await.unwrap_or_else(stopped) {
            Ok(imported) => imported,
            Err(error) => {
                if let Some(start) = start_after_rejection(&error, self.log_start, self.expected_end) {
                    // The link repeats the import, whatever this deletion achieves.
                    let _ = Box::pin(self.move_start(start)).await;
                }
                return Err(error.into());
            }
        };
        if imported.is_deferred {
            Box::pin(self.move_start(self.log_start)).await?;
        }
        Ok(imported)
    }

    async fn move_start(&self, start: Offset) -> Result<(), DeleteError> {
        let mut result = self.delete(start).await;
        if let Err(DeleteRecordsError::Tiered { command, .. }) = result {
            self.partitions.topics.commit(*command).await?;
            result = self.delete(start).await;
        }
        self.partitions.topics.maintenance.wake();
        result?;
        Ok(())
    }

    async fn delete(&self, start: Offset) -> Result<Offset, DeleteRecordsError> {
        let (sender, receiver) = oneshot::channel();
        let done = move |outcome: Result<Offset, DeleteRecordsError>| drop(sender.send(outcome));
        self.partitions.replicas.apply_source_start(self.partition, &self.link, start, Box::new(done));
        receiver.await.unwrap_or(Err(DeleteRecordsError::ShuttingDown))
    }
}

/// Returns the log start to apply although the import was rejected. Full disks on the leader or its followers reject every
/// import, and the source's start may be all that ever deletes this topic's records.
fn start_after_rejection(error: &ProduceError, log_start: Offset, expected_end: Offset) -> Option<Offset> {
    let may_be_full = matches!(error, ProduceError::StorageFull(_) | ProduceError::NotEnoughReplicas { .. });
    Some(log_start.min(expected_end)).filter(|start| may_be_full && *start > Offset::ZERO)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_disks_do_not_keep_what_the_source_has_deleted() {
        let full = ProduceError::StorageFull(String::new());
        let followers_full = ProduceError::NotEnoughReplicas { in_sync: 1, min_isr: 2 };
        for error in [full, followers_full] {
            let start = |log_start, end| start_after_rejection(&error, Offset(log_start), Offset(end));
            assert_eq!(start(30, 50), Some(Offset(30)));
            assert_eq!(start(80, 50), Some(Offset(50)), "the fillers up to 80 need space");
            assert_eq!(start(0, 50), None);
            assert_eq!(start(30, -1), None, "a query of the log end deletes nothing");
        }
        let conflict = ProduceError::OffsetConflict { expected: Offset(50), end: Offset(60) };
        assert_eq!(start_after_rejection(&conflict, Offset(30), Offset(50)), None);
    }
}
