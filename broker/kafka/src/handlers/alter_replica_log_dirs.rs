//! `AlterReplicaLogDirs`: succeeds for a replica that is already in the requested directory, and rejects a move.

use super::Call;
use crate::error_code::ToErrorCode as _;
use cairn_proto::kafka::{
    ErrorCode,
    alter_replica_log_dirs::{
        AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, PartitionResult, TopicResult,
    },
};
use cairn_service::{AdmissionError, LogDirError};
use std::{collections::BTreeMap, path::Path, sync::Arc};

pub(super) async fn handle(
    call: &Call,
    request: AlterReplicaLogDirsRequest,
) -> Result<AlterReplicaLogDirsResponse, AdmissionError> {
    let count =
        request.dirs.iter().flat_map(|directory| &directory.topics).map(|topic| topic.partitions.len()).sum();
    call.shared.broker.admission().check_subscription_count(count)?;
    // As in Kafka, the last directory counts for a replica that is named twice.
    let mut topics: BTreeMap<Arc<str>, BTreeMap<i32, Arc<Path>>> = BTreeMap::new();
    for directory in request.dirs {
        let path: Arc<Path> = Path::new(&directory.path).into();
        for topic in directory.topics {
            let paths = topic.partitions.into_iter().map(|index| (index, Arc::clone(&path)));
            topics.entry(topic.name.into()).or_default().extend(paths);
        }
    }
    let mut wanted = Vec::new();
    for (name, paths) in &topics {
        wanted.extend(paths.iter().map(|(index, path)| (Arc::clone(name), *index, Arc::clone(path))));
    }
    let (mut checked, fallback) = match call.shared.broker.admin().check_log_dirs(&call.context, wanted).await
    {
        Ok(checked) => (checked.into_iter(), ErrorCode::UNKNOWN_SERVER_ERROR),
        Err(rejection) => (Vec::new().into_iter(), rejection.code()),
    };
    let mut encode = |partition_index| PartitionResult {
        partition_index,
        error_code: checked.next().map_or(fallback, code),
    };
    let results = topics.into_iter().map(|(name, paths)| TopicResult {
        topic_name: name.to_string(),
        partitions: paths.into_keys().map(&mut encode).collect(),
    });
    Ok(AlterReplicaLogDirsResponse { results: results.collect(), ..Default::default() })
}

fn code(result: Result<(), LogDirError>) -> ErrorCode {
    match result {
        Ok(()) => ErrorCode::NONE,
        Err(LogDirError::UnknownDirectory) => ErrorCode::LOG_DIR_NOT_FOUND,
        Err(LogDirError::FailedDirectory) => ErrorCode::KAFKA_STORAGE_ERROR,
        Err(LogDirError::UnknownPartition) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        // Kafka's tool retries this code until a reassignment has created the replica.
        Err(LogDirError::NoReplica) => ErrorCode::REPLICA_NOT_AVAILABLE,
        Err(LogDirError::NeedsMove) => ErrorCode::POLICY_VIOLATION,
    }
}
