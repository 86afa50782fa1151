//! Partition administration: adding partitions, deleting records, and describing sizes and producers.

use crate::service::{Broker, Context, Refusal, TopicChange, TopicError, within};
use cairn_base::{
    clock::Monotonic,
    ids::{Offset, PartitionIndex, TopicPartition},
};
use cairn_metadata::{BrokerSet, ClusterState};
use cairn_replication::{DeleteRecordsError, FetchError, ProducerFacts};
use std::{collections::BTreeMap, path::PathBuf};
use tokio::sync::oneshot;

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
pub struct MorePartitions {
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
    pub async fn add_partitions(&self, context: &Context, more: MorePartitions) -> Result<(), TopicError> {
        self.admission().admit(context)?;
        let MorePartitions { name, total, assignment, validate_only } = more;
        let topic = self.topic_of_clients_soon(&name).await?;
        let present = topic.partitions.len();
        let more = usize::try_from(total).is_ok_and(|total| total > present);
        let total = match u32::try_from(total) {
            Ok(total) if more => total,
            _ => {
                let allowed = format!("the topic has {present} already, and partitions can only be added");
                return Err(TopicError::Partitions { given: total, allowed });
            }
        };
        let (set, reset) = (BTreeMap::new(), Vec::new());
        let change = TopicChange { name, partitions: Some(total), assignment, set, reset, validate_only };
        self.alter_topic(context, change).await
    }

    /// Advances each partition's log start offset to the given offset or the high watermark. Returns the results in
    /// request order once the deletions are durable.
    ///
    /// # Errors
    /// The broker is shutting down. A single deletion fails for an unknown partition, an out-of-range offset or a
    /// storage error.
    pub async fn delete_records(
        &self,
        context: &Context,
        deletions: Vec<Deletion>,
    ) -> Result<Vec<Result<Offset, DeleteError>>, Refusal> {
        let patience = self.admission().admit(context)?;
        self.check_places(deletions.len())?;
        let end = Monotonic(self.clock().now().0.saturating_add(patience));
        // Start all deletions before waiting for the first.
        let begun: Vec<_> = deletions.into_iter().map(|deletion| self.begin_deletion(&deletion)).collect();
        let mut outcomes = Vec::with_capacity(begun.len());
        for deletion in begun {
            outcomes.push(match deletion {
                Err(error) => Err(error.into()),
                Ok(answered) => match within(end.since(self.clock().now()), answered).await {
                    Some(Ok(outcome)) => outcome.map_err(DeleteError::Partition),
                    Some(Err(_dropped)) => Err(TopicError::Refused(Refusal::ShuttingDown).into()),
                    None => Err(TopicError::TimedOut.into()),
                },
            });
        }
        self.maintenance().wake();
        Ok(outcomes)
    }

    fn begin_deletion(
        &self,
        deletion: &Deletion,
    ) -> Result<oneshot::Receiver<Result<Offset, DeleteRecordsError>>, TopicError> {
        let topic = self.topic_of_clients(&deletion.topic)?;
        let partition = TopicPartition { topic: topic.id, partition: deletion.partition };
        let is_known = topic.partition(deletion.partition).is_some();
        let (answer, answered) = oneshot::channel();
        let done = Box::new(move |outcome| {
            // The partition exists in the cluster but not on this broker, so another broker leads it.
            let outcome = match outcome {
                Err(DeleteRecordsError::UnknownPartition) if is_known => Err(DeleteRecordsError::NotLeader),
                outcome => outcome,
            };
            // The send fails if the caller has timed out.
            let _ = answer.send(outcome);
        });
        self.replicas().delete_records(partition, deletion.before, done);
        Ok(answered)
    }

    /// Returns the producer state of each partition, in request order.
    ///
    /// # Errors
    /// Too many partitions, or the broker is shutting down. A partition's error is returned in its own result.
    pub async fn describe_producers(
        &self,
        context: &Context,
        partitions: Vec<TopicPartition>,
    ) -> Result<Vec<Result<Vec<ProducerFacts>, FetchError>>, Refusal> {
        self.admission().admit(context)?;
        self.check_places(partitions.len())?;
        let broker = self.clone();
        let asked = tokio::task::spawn_blocking(move || {
            let one = |partition| {
                let producers = broker.replicas().producers(partition);
                producers.map_err(|error| broker.led_elsewhere(partition, error))
            };
            partitions.into_iter().map(one).collect()
        });
        // The task is cancelled only when the process exits.
        asked.await.map_err(|_cancelled| Refusal::ShuttingDown)
    }

    /// Describes this broker's data directory, with the sizes of the partitions that `wanted` selects.
    ///
    /// # Errors
    /// The broker is shutting down.
    pub async fn directory_size(
        &self,
        context: &Context,
        wanted: impl Fn(&str, PartitionIndex) -> bool + Send + 'static,
    ) -> Result<DirectorySize, Refusal> {
        self.admission().admit(context)?;
        let broker = self.clone();
        tokio::task::spawn_blocking(move || broker.directory_size_blocking(wanted))
            .await
            .map_err(|_cancelled| Refusal::ShuttingDown)
    }

    fn directory_size_blocking(&self, wanted: impl Fn(&str, PartitionIndex) -> bool) -> DirectorySize {
        let directory = self.directory();
        let image: &ClusterState = &self.image();
        let mut partitions = BTreeMap::new();
        for (id, topic) in &image.topics {
            for (partition, _) in topic.numbered().filter(|(partition, _)| wanted(&topic.name, *partition)) {
                if let Some(status) = self.replicas().describe(TopicPartition { topic: *id, partition }) {
                    partitions.insert((topic.name.clone(), partition), status.size_bytes);
                }
            }
        }
        DirectorySize {
            // This only looks up the working directory's path.
            path: std::path::absolute(&directory.path).unwrap_or_else(|_| directory.path.clone()),
            problem: self.replicas().status().failure,
            total_bytes: directory.disk.total_bytes(&directory.path).ok(),
            free_bytes: directory.disk.free_bytes(&directory.path).ok(),
            partitions,
        }
    }
}
