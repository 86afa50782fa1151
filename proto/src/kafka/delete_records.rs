//! DeleteRecords: deletes the records before an offset.

use super::{error_code::ErrorCode, table::message};

message! {
    /// The offsets to delete up to.
    pub struct DeleteRecordsRequest {
        /// The topics.
        topics: Vec<DeleteRecordsTopic>,
        /// How long the broker may take, in milliseconds.
        timeout_ms: i32,
    }

    /// Partitions of one topic.
    pub struct DeleteRecordsTopic {
        /// The topic name.
        name: String,
        /// The partitions.
        partitions: Vec<DeleteRecordsPartition>,
    }

    /// The offset to delete up to in one partition.
    pub struct DeleteRecordsPartition {
        /// The partition index.
        partition_index: i32,
        /// The first offset to keep, or -1 for the high watermark.
        offset: i64,
    }

    /// The partitions' new log start offsets.
    pub struct DeleteRecordsResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The topics.
        topics: Vec<DeleteRecordsTopicResult>,
    }

    /// Results of one topic.
    pub struct DeleteRecordsTopicResult {
        /// The topic name.
        name: String,
        /// The partitions.
        partitions: Vec<DeleteRecordsPartitionResult>,
    }

    /// Result of one partition.
    pub struct DeleteRecordsPartitionResult {
        /// The partition index.
        partition_index: i32,
        /// The new log start offset.
        low_watermark: i64,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
    }
}
