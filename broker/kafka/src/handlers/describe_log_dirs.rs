//! `DescribeLogDirs`: returns each data directory's capacity and the size of each partition in it.

use super::Call;
use crate::error_code::ToErrorCode as _;
use cairn_base::ids::PartitionIndex;
use cairn_proto::kafka::{
    ErrorCode,
    describe_log_dirs::{
        DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeLogDirsResult,
        DescribeLogDirsTopic,
    },
};
use cairn_service::{AdmissionError, DirectorySize};
use std::collections::{BTreeMap, BTreeSet};

pub(super) async fn handle(
    call: &Call,
    request: DescribeLogDirsRequest,
) -> Result<DescribeLogDirsResponse, AdmissionError> {
    let requested = request.topics.map(|topics| {
        let mut requested: BTreeMap<String, BTreeSet<u32>> = BTreeMap::new();
        for topic in topics {
            let partitions = topic.partitions.into_iter().filter_map(|index| u32::try_from(index).ok());
            requested.entry(topic.topic).or_default().extend(partitions);
        }
        requested
    });
    let is_requested = move |topic: &str, partition: PartitionIndex| match &requested {
        None => true,
        Some(requested) => {
            requested.get(topic).is_some_and(|partitions| partitions.contains(&partition.get()))
        }
    };
    let directories = match call.shared.broker.admin().directory_sizes(&call.context, is_requested).await {
        Err(AdmissionError::Denied(denial)) => {
            return Ok(DescribeLogDirsResponse { error_code: denial.code(), ..Default::default() });
        }
        directories => directories?,
    };
    Ok(DescribeLogDirsResponse {
        results: directories.into_iter().map(result).collect(),
        ..Default::default()
    })
}

fn result(directory: DirectorySize) -> DescribeLogDirsResult {
    let mut topics: Vec<DescribeLogDirsTopic> = Vec::new();
    for ((name, partition), bytes) in directory.partitions {
        let entry = DescribeLogDirsPartition {
            partition_index: i32::try_from(partition.get()).unwrap_or(i32::MAX),
            partition_size: signed(bytes),
            // The lag is always reported as 0.
            offset_lag: 0,
            is_future_key: false,
        };
        match topics.last_mut() {
            Some(topic) if topic.name == name => topic.partitions.push(entry),
            _ => topics.push(DescribeLogDirsTopic { name, partitions: vec![entry] }),
        }
    }
    let unknown_or = |bytes: Option<u64>| bytes.map_or(-1, signed);
    DescribeLogDirsResult {
        error_code: directory.problem.map_or(ErrorCode::NONE, |_| ErrorCode::KAFKA_STORAGE_ERROR),
        log_dir: directory.path.display().to_string(),
        topics,
        total_bytes: unknown_or(directory.total_bytes),
        usable_bytes: unknown_or(directory.free_bytes),
        is_cordoned: false,
    }
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}
