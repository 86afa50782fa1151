//! Partition administration: adding partitions, deleting records, and describing sizes and producers.

use super::audit::Audit;
use crate::{Access, AdmissionError, Broker, Context, DirectoryUsage, TopicChange, TopicError, with_timeout};
use cairn_access::Operation;
use cairn_base::{
    clock::Monotonic,
    ids::{Offset, PartitionIndex, TopicPartition},
};
use cairn_metadata::{BrokerSet, ClusterState, Command};
use cairn_replication::{DeleteRecordsError, FetchError, ProducerInfo};
use std::{collections::BTreeMap, path::PathBuf, time::Duration};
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

/// A data directory and what it holds.
#[derive(Clone, Debug)]
pub struct DirectorySize {
    /// The directory's path.
    pub path: PathBuf,
    /// Why the directory rejects appends, if it does.
    pub problem: Option<String>,
    /// The size of the file system, if known.
    pub total_bytes: Option<u64>,
    /// The free space on the file system, if known.
    pub free_bytes: Option<u64>,
    /// The size in bytes of each local replica, by topic and partition.
    pub partitions: BTreeMap<(String, PartitionIndex), u64>,
}

/// A request to add partitions to a topic.
#[derive(Clone, Debug)]
pub struct NewPartitions {
    /// The topic's name.
    pub name: String,
    /// The new total number of partitions.
    pub total: i64,
    /// The replicas of each new partition, preferred leader first. If empty, the cluster chooses them.
    pub assignment: Vec<BrokerSet>,
    /// Validates the request without applying it.
    pub validate_only: bool,
}

impl Broker {
    /// Adds partitions to a topic.
    ///
    /// # Errors
    /// The total is not above the current count or exceeds a limit, or another [`TopicError`] occurred.
    pub async fn add_partitions(&self, context: &Context, request: NewPartitions) -> Result<(), TopicError> {
        self.admission().admit(context, Access::topic(Operation::Alter, &request.name))?;
        let NewPartitions { name, total, assignment, validate_only } = request;
        let topic = self.await_user_topic(&name).await?;
        let current = topic.partitions.len();
        let is_increase = usize::try_from(total).is_ok_and(|total| total > current);
        let total = match u32::try_from(total) {
            Ok(total) if is_increase => total,
            _ => {
                let allowed = format!("the topic has {current} already, and partitions can only be added");
                return Err(TopicError::Partitions { given: total, allowed });
            }
        };
        let set = BTreeMap::new();
        let reset = Vec::new();
        let consent = crate::Consent::Explicit;
        let change =
            TopicChange { name, partitions: Some(total), assignment, set, reset, consent, validate_only };
        self.alter_topic(context, change).await.map(drop)
    }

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
        let timeout = self.admission().admit(context, Access::Authenticated)?;
        self.check_item_count(deletions.len())?;
        let end = Monotonic(self.clock().now().0.saturating_add(timeout));
        let audit = Audit::begin("delete_records").items(deletions.iter().map(|deletion| {
            let before = deletion.before.map_or("the high watermark".into(), |offset| offset.to_string());
            format!("{}/{} before {before}", deletion.topic, deletion.partition)
        }));
        let retry_until = Monotonic(self.clock().now().0 + DELETION_WAIT_MAX.min(timeout / 2));
        let mut outcomes = self.try_deletions(context, &deletions, end).await;
        let mut delay = DELETION_RETRY_AFTER;
        while self.clock().now() < retry_until {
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
            tokio::time::sleep(delay.min(retry_until.since(self.clock().now()))).await;
            delay = delay.saturating_mul(2);
            let retried = self.try_deletions(context, &retries, end).await;
            for (slot, outcome) in slots.into_iter().zip(retried) {
                *slot = outcome;
            }
        }
        audit.finish_items(&outcomes);
        self.maintenance().wake();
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
            let commit = self.commit(Command::RaiseTierStarts { broker: self.id(), starts });
            let committed = with_timeout(end.since(self.clock().now()), commit).await;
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
                Ok(receiver) => match with_timeout(end.since(self.clock().now()), receiver).await {
                    Some(Ok(outcome)) => outcome.map_err(DeleteError::Partition),
                    Some(Err(_dropped)) => Err(TopicError::Rejected(AdmissionError::ShuttingDown).into()),
                    None => Err(TopicError::TimedOut.into()),
                },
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
        self.admission().admit(context, Access::topic(Operation::Delete, &deletion.topic))?;
        let topic = self.user_topic(&deletion.topic)?;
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
        let proof = self.replicas().prove_leadership(partition, None);
        self.replicas().delete_records(partition, deletion.before, done);
        Ok(async move {
            let outcome: Result<Offset, DeleteRecordsError> = receiver.await?;
            // Both depend on the high watermark, which a successor may have advanced.
            let needs_proof = matches!(outcome, Ok(_) | Err(DeleteRecordsError::OutOfRange { .. }));
            Ok(if needs_proof && proof.await.is_err() { Err(DeleteRecordsError::NotLeader) } else { outcome })
        })
    }

    /// Returns the producer state of each partition, in request order.
    ///
    /// # Errors
    /// Too many partitions, or the broker is shutting down. A partition's error is returned in its own result.
    pub async fn describe_producers(
        &self,
        context: &Context,
        partitions: Vec<TopicPartition>,
    ) -> Result<Vec<Result<Vec<ProducerInfo>, FetchError>>, AdmissionError> {
        self.admission().admit(context, Access::Authenticated)?;
        self.check_item_count(partitions.len())?;
        let broker = self.clone();
        let task = tokio::task::spawn_blocking(move || {
            let describe = |partition| {
                let producers = broker.replicas().producers(partition);
                producers.map_err(|error| broker.map_not_leader(partition, error))
            };
            partitions.into_iter().map(describe).collect()
        });
        // The task is cancelled only when the process exits.
        task.await.map_err(|_cancelled| AdmissionError::ShuttingDown)
    }

    /// Describes this broker's data directories, with the sizes of the partitions that `filter` selects.
    ///
    /// # Errors
    /// The broker is shutting down.
    pub async fn directory_sizes(
        &self,
        context: &Context,
        filter: impl Fn(&str, PartitionIndex) -> bool + Send + 'static,
    ) -> Result<Vec<DirectorySize>, AdmissionError> {
        self.admission().admit(context, Access::cluster(Operation::Describe))?;
        let broker = self.clone();
        tokio::task::spawn_blocking(move || broker.directory_sizes_blocking(filter))
            .await
            .map_err(|_cancelled| AdmissionError::ShuttingDown)
    }

    /// Like [`Self::directory_sizes`], for the first directory.
    ///
    /// # Errors
    /// The broker is shutting down.
    pub async fn directory_size(
        &self,
        context: &Context,
        filter: impl Fn(&str, PartitionIndex) -> bool + Send + 'static,
    ) -> Result<DirectorySize, AdmissionError> {
        self.directory_sizes(context, filter).await?.into_iter().next().ok_or(AdmissionError::ShuttingDown)
    }

    pub(super) fn directory_sizes_blocking(
        &self,
        filter: impl Fn(&str, PartitionIndex) -> bool,
    ) -> Vec<DirectorySize> {
        let replicas = self.replicas();
        let image: &ClusterState = &self.image();
        let size = |DirectoryUsage { directory, failure, .. }| DirectorySize {
            // This only looks up the working directory's path.
            path: std::path::absolute(&directory.path).unwrap_or_else(|_| directory.path.clone()),
            problem: failure,
            total_bytes: directory.total_bytes(),
            free_bytes: directory.free_bytes(),
            partitions: BTreeMap::new(),
        };
        let mut sizes: Vec<_> = self.directories().usage(replicas).into_iter().map(size).collect();
        for (id, topic) in &image.topics {
            for (partition, _) in topic.numbered().filter(|(partition, _)| filter(&topic.name, *partition)) {
                let id = TopicPartition { topic: *id, partition };
                let directory = replicas.directory_of(id).and_then(|position| sizes.get_mut(position));
                if let Some((directory, status)) = directory.zip(replicas.describe(id)) {
                    directory.partitions.insert((topic.name.clone(), partition), status.size_bytes);
                }
            }
        }
        sizes
    }
}
