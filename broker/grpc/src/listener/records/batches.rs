//! Assigns the records of a request to partitions and encodes one batch for each partition. Does no I/O.

use super::{Failure, unknown_partition};
use bytes::Bytes;
use cairn_proto::{
    partitioning::partition_for_key,
    record::{BatchBuilder, BatchOptions},
    v1::{self, ErrorCode},
};
use std::collections::BTreeMap;

/// The values for the fields that a record leaves out.
#[derive(Clone, Copy, Debug)]
pub(super) struct Defaults {
    /// The topic's partition count, for hashing keys.
    pub(super) partitions: u32,
    /// The partition for records without a key.
    pub(super) keyless_partition: u32,
    pub(super) timestamp_ms: i64,
}

/// The records of one partition.
#[derive(Debug)]
pub(super) struct PartitionBatch {
    pub(super) partition: u32,
    pub(super) batch: Bytes,
    /// Each record's index in the request and its timestamp, in batch order.
    pub(super) records: Vec<(usize, i64)>,
}

/// Returns the batches in partition order. One invalid record rejects the whole request.
pub(super) fn encode(records: &[v1::NewRecord], defaults: Defaults) -> Result<Vec<PartitionBatch>, Failure> {
    let mut builders = BTreeMap::new();
    for (index, record) in records.iter().enumerate() {
        let fail = |code, reason: &str| Failure::new(code, format!("records[{index}]: {reason}"));
        let partition = match (record.partition, &record.key) {
            (Some(partition), _) => partition,
            (None, Some(key)) => partition_for_key(key, defaults.partitions),
            (None, None) => defaults.keyless_partition,
        };
        if partition >= defaults.partitions {
            let Failure { code, message } = unknown_partition(partition, defaults.partitions);
            return Err(fail(code, &message));
        }
        if record.headers.iter().any(|header| !header.raw_key.is_empty()) {
            return Err(fail(ErrorCode::InvalidRecord, "a header sets raw_key: use `key`"));
        }
        let (builder, members) = builders
            .entry(partition)
            .or_insert_with(|| (BatchBuilder::new(BatchOptions::default()), Vec::new()));
        let timestamp_ms = record.timestamp_ms.unwrap_or(defaults.timestamp_ms);
        let headers = record.headers.iter().map(|header| (header.key.as_str(), header.value.as_deref()));
        builder
            .append_with(timestamp_ms, record.key.as_deref(), record.value.as_deref(), headers)
            .map_err(|error| fail(ErrorCode::InvalidRecord, &error.to_string()))?;
        members.push((index, timestamp_ms));
    }
    let finish = |(partition, (builder, records)): (u32, (BatchBuilder, _))| match builder.finish() {
        Ok(batch) => Ok(PartitionBatch { partition, batch, records }),
        Err(error) => Err(Failure::new(ErrorCode::BatchTooLarge, error.to_string())),
    };
    builders.into_iter().map(finish).collect()
}
