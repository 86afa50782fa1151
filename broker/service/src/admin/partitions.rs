//! Partition administration: adding partitions, deleting records, and describing sizes and producers.

use crate::{Access, Admin, AdmissionError, Context, DirectoryUsage, TopicChange, TopicError};
use cairn_access::Operation;
use cairn_base::ids::{PartitionIndex, TopicPartition};
use cairn_metadata::{BrokerSet, ClusterState};
use cairn_replication::{FetchError, ProducerInfo};
use std::{collections::BTreeMap, path::PathBuf};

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

impl Admin {
    /// Adds partitions to a topic.
    ///
    /// # Errors
    /// The total is not above the current count or exceeds a limit, or another [`TopicError`] occurred.
    pub async fn add_partitions(&self, context: &Context, request: NewPartitions) -> Result<(), TopicError> {
        self.base.admission.admit(context, Access::topic(Operation::Alter, &request.name))?;
        let NewPartitions { name, total, assignment, validate_only } = request;
        let topic = self.topics.await_user_topic(&name).await?;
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
        let consent = crate::Consent::Withheld;
        let change =
            TopicChange { name, partitions: Some(total), assignment, set, reset, consent, validate_only };
        self.alter_topic(context, change).await.map(drop)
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
        self.base.admission.admit(context, Access::Authenticated)?;
        self.base.admission.check_item_count(partitions.len())?;
        let admin = self.clone();
        let task = tokio::task::spawn_blocking(move || {
            let describe = |partition| {
                let producers = admin.replicas.producers(partition);
                producers.map_err(|error| admin.partitions.map_not_leader(partition, error))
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
        self.base.admission.admit(context, Access::cluster(Operation::Describe))?;
        let admin = self.clone();
        tokio::task::spawn_blocking(move || admin.directory_sizes_blocking(filter))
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
        let replicas = &self.replicas;
        let image: &ClusterState = &self.base.image();
        let size = |DirectoryUsage { directory, failure, .. }| DirectorySize {
            // This only looks up the working directory's path.
            path: std::path::absolute(&directory.path).unwrap_or_else(|_| directory.path.clone()),
            problem: failure,
            total_bytes: directory.total_bytes(),
            free_bytes: directory.free_bytes(),
            partitions: BTreeMap::new(),
        };
        let mut sizes: Vec<_> = self.directories.usage(replicas).into_iter().map(size).collect();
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
