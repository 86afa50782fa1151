//! Deletes the records before an offset, on each partition's leader.

use super::Partitions;
use crate::{
    Access, AdmissionError, Context, TopicError,
    audit::{Audit, text},
};
use cairn_access::Operation;
use cairn_base::{
    clock::Monotonic,
    ids::{Offset, PartitionIndex, TopicPartition},
};
use cairn_metadata::Command;
use cairn_pacing::Backoff;
use cairn_replication::DeleteRecordsError;
use std::time::Duration;
use tokio::sync::oneshot;

/// How long a deletion waits for transaction markers, or for a new leader's high watermark. A commit is acknowledged
/// before its markers are written.
const DELETION_WAIT_MAX: Duration = Duration::from_secs(5);
/// The first delay before such a deletion is tried again. It doubles each time.
const DELETION_RETRY_AFTER: Duration = Duration::from_millis(2);
/// The most tiered partitions whose starts one command raises.
const STARTS_PER_COMMAND: usize = 1_000;

/// Records to be deleted from one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deletion {
    /// The topic.
    pub topic: String,
    /// The partition to delete from.
    pub partition: PartitionIndex,
    /// The first offset to keep; `None` is the high watermark.
    pub before: Option<Offset>,
}

impl Deletion {
    /// Returns the request to repeat if `error` usually ends within moments. It keeps the high watermark of the first
    /// attempt, so that later transactions neither delay it nor lose records.
    fn retry_after(&self, error: &DeleteError) -> Option<Self> {
        match error {
            DeleteError::Partition(DeleteRecordsError::OpenTransaction { offset, .. }) => {
                Some(Self { before: Some(*offset), ..self.clone() })
            }
            DeleteError::Partition(DeleteRecordsError::NewLeader) => Some(self.clone()),
            DeleteError::Partition(DeleteRecordsError::Tiered { before, .. }) => {
                Some(Self { before: *before, ..self.clone() })
            }
            _ => None,
        }
    }
}

/// Why records were not deleted.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DeleteError {
    /// The topic lookup failed, or the call was rejected or timed out.
    #[error(transparent)]
    Topic(#[from] TopicError),
    /// The partition could not delete the records.
    #[error(transparent)]
    Partition(#[from] DeleteRecordsError),
}

impl DeleteError {
    /// Whether the same request may succeed later.
    pub fn retryable(&self) -> bool {
        match self {
            Self::Topic(error) => error.retryable(),
            Self::Partition(error) => error.retryable(),
        }
    }
}

impl Partitions {
    /// Advances each partition's log start offset to the given offset or the high watermark. Returns the results in
    /// request order once the deletions are durable.
    ///
    /// # Errors
    /// The broker is shutting down. A single deletion fails for an unknown partition, an out-of-range offset, a
    /// transaction that stays open, or a storage error.
    pub async fn delete_records(
        &self,
        context: &Context,
        deletions: Vec<Deletion>,
    ) -> Result<Vec<Result<Offset, DeleteError>>, AdmissionError> {
        let timeout = self.base.admission.admit(context, Access::Authenticated)?;
        self.base.admission.check_item_count(deletions.len())?;
        let end = Monotonic(self.base.clock.now().0.saturating_add(timeout));
        let audit = Audit::begin("delete_records").items(deletions.iter().map(|deletion| {
            let before = deletion.before.map_or("the high watermark".into(), |offset| offset.to_string());
            format!("{}/{} before {before}", text::name(&deletion.topic), deletion.partition)
        }));
        let audit = {
            let permissions = self.base.security().permissions(&context.principal);
            audit.only_allowed(
                deletions
                    .iter()
                    .map(|deletion| permissions.allows(Access::topic(Operation::Delete, &deletion.topic))),
            )
        };
        let retry_until = Monotonic(self.base.clock.now().0 + DELETION_WAIT_MAX.min(timeout / 2));
        let mut outcomes = self.try_deletions(context, &deletions, end).await;
        let mut backoff = Backoff::new(DELETION_RETRY_AFTER, DELETION_WAIT_MAX);
        while self.base.clock.now() < retry_until {
            self.raise_tier_starts(&mut outcomes, end).await;
            let (retries, slots): (Vec<_>, Vec<_>) = deletions
                .iter()
                .zip(&mut outcomes)
                .filter_map(|(deletion, outcome)| {
                    Some((deletion.retry_after(outcome.as_ref().err()?)?, outcome))
                })
                .unzip();
            if retries.is_empty() {
                break;
            }
            self.base.sleep(backoff.next_delay().min(retry_until.since(self.base.clock.now()))).await;
            let retried = self.try_deletions(context, &retries, end).await;
            for (slot, outcome) in slots.into_iter().zip(retried) {
                *slot = outcome;
            }
        }
        audit.finish_items(&outcomes);
        self.topics.maintenance.wake();
        Ok(outcomes)
    }

    /// Records the new starts that tiered partitions have requested, so that a retry can delete their local records. A
    /// failure replaces their outcomes.
    async fn raise_tier_starts(&self, outcomes: &mut [Result<Offset, DeleteError>], end: Monotonic) {
        for outcomes in outcomes.chunks_mut(STARTS_PER_COMMAND) {
            let mut starts = Vec::new();
            let mut waiting = Vec::new();
            for outcome in outcomes {
                if let Err(DeleteError::Partition(DeleteRecordsError::Tiered { command, .. })) = &*outcome
                    && let Command::RaiseTierStarts { starts: requested, .. } = &**command
                {
                    starts.extend_from_slice(requested);
                    waiting.push(outcome);
                }
            }
            if starts.is_empty() {
                continue;
            }
            let commit = self.topics.commit(Command::RaiseTierStarts { broker: self.base.id, starts });
            let committed = self.base.with_timeout(end.since(self.base.clock.now()), commit).await;
            if let Err(error) = committed.unwrap_or(Err(TopicError::TimedOut)) {
                waiting.into_iter().for_each(|outcome| *outcome = Err(error.clone().into()));
            }
        }
    }

    async fn try_deletions(
        &self,
        context: &Context,
        deletions: &[Deletion],
        end: Monotonic,
    ) -> Vec<Result<Offset, DeleteError>> {
        // Start all deletions before waiting for the first.
        let pending: Vec<_> =
            deletions.iter().map(|deletion| self.begin_deletion(context, deletion)).collect();
        let mut outcomes = Vec::with_capacity(pending.len());
        for deletion in pending {
            outcomes.push(match deletion {
                Err(error) => Err(error.into()),
                Ok(receiver) => {
                    match self.base.with_timeout(end.since(self.base.clock.now()), receiver).await {
                        Some(Ok(outcome)) => outcome.map_err(DeleteError::Partition),
                        Some(Err(_dropped)) => Err(TopicError::Rejected(AdmissionError::ShuttingDown).into()),
                        None => Err(TopicError::TimedOut.into()),
                    }
                }
            });
        }
        outcomes
    }

    fn begin_deletion(
        &self,
        context: &Context,
        deletion: &Deletion,
    ) -> Result<
        impl Future<Output = Result<Result<Offset, DeleteRecordsError>, oneshot::error::RecvError>> + use<>,
        TopicError,
    > {
        self.base.admission.admit(context, Access::topic(Operation::Delete, &deletion.topic))?;
        let topic = self.topics.user_topic(&deletion.topic)?;
        let partition = TopicPartition { topic: topic.id, partition: deletion.partition };
        let is_known = topic.partition(deletion.partition).is_some();
        let (sender, receiver) = oneshot::channel();
        let done = Box::new(move |outcome| {
            // The partition exists in the cluster but not on this broker, so another broker leads it.
            let outcome = match outcome {
                Err(DeleteRecordsError::UnknownPartition) if is_known => Err(DeleteRecordsError::NotLeader),
                outcome => outcome,
            };
            // The send fails if the caller has timed out.
            let _ = sender.send(outcome);
        });
        let proof = self.replicas.prove_leadership(partition, None);
        self.replicas.delete_records(partition, deletion.before, done);
        Ok(async move {
            let outcome: Result<Offset, DeleteRecordsError> = receiver.await?;
            // Both depend on the high watermark, which a successor may have advanced.
            let needs_proof = matches!(outcome, Ok(_) | Err(DeleteRecordsError::OutOfRange { .. }));
            Ok(if needs_proof && proof.await.is_err() { Err(DeleteRecordsError::NotLeader) } else { outcome })
        })
    }
}
