//! Checks requests to keep a replica in a given data directory. Nothing here moves a replica.
//!
//! A safe move would need a switch that is atomic across two journals. Deleting the replica and copying it again would
//! leave acknowledged records with one replica less.

use crate::{Access, Admin, AdmissionError, Context};
use cairn_access::Operation;
use cairn_base::ids::{PartitionIndex, TopicPartition};
use std::{path::Path, sync::Arc};

/// Why a replica is not in the requested directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogDirError {
    /// The path is not one of this broker's data directories.
    UnknownDirectory,
    /// The directory has failed or is offline.
    FailedDirectory,
    /// The cluster has no such partition.
    UnknownPartition,
    /// This broker has no replica of the partition, at least not yet.
    NoReplica,
    /// The replica is in another directory, and stays there.
    NeedsMove,
}

impl Admin {
    /// Checks that each replica, given by topic and partition, is in the directory at its path. Returns the results in
    /// request order.
    pub async fn check_log_dirs(
        &self,
        context: &Context,
        wanted: Vec<(Arc<str>, i32, Arc<Path>)>,
    ) -> Result<Vec<Result<(), LogDirError>>, AdmissionError> {
        self.base.admission.admit(context, Access::cluster(Operation::Alter))?;
        self.base.admission.check_item_count(wanted.len())?;
        let admin = self.clone();
        let checked = tokio::task::spawn_blocking(move || admin.check_log_dirs_blocking(&wanted)).await;
        checked.map_err(|_cancelled| AdmissionError::ShuttingDown)
    }

    fn check_log_dirs_blocking(&self, wanted: &[(Arc<str>, i32, Arc<Path>)]) -> Vec<Result<(), LogDirError>> {
        let directories = self.directory_sizes_blocking(|_, _| false);
        let image = self.base.image();
        let check = |name: &str, index: i32, path: &Path| {
            let found = directories.iter().enumerate().find(|(_, directory)| directory.path == path);
            let (position, directory) = found.ok_or(LogDirError::UnknownDirectory)?;
            if directory.problem.is_some() {
                return Err(LogDirError::FailedDirectory);
            }
            let named = image.topic_by_name(name).zip(u32::try_from(index).ok());
            let id = named
                .map(|(topic, index)| TopicPartition { topic: topic.id, partition: PartitionIndex(index) });
            let id = id.filter(|id| image.partition(*id).is_some()).ok_or(LogDirError::UnknownPartition)?;
            match self.replicas.directory_of(id) {
                None => Err(LogDirError::NoReplica),
                Some(current) if current == position => Ok(()),
                Some(_) => Err(LogDirError::NeedsMove),
            }
        };
        let results: Vec<_> = wanted.iter().map(|(name, index, path)| check(name, *index, path)).collect();
        // Kafka's response has no field for a message.
        if let Some(((name, index, _), _)) =
            wanted.iter().zip(&results).find(|(_, result)| **result == Err(LogDirError::NeedsMove))
        {
            tracing::warn!(
                "rejected a request to move {name}/{index} to another data directory: Cairn moves replicas only between brokers, so use \"any\" in log_dirs"
            );
        }
        results
    }
}
