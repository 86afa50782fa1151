//! DescribeLogDirs: returns a broker's log directories and the size of each replica in them.

use super::{error_code::ErrorCode, table::message};

message! {
    /// Partitions to describe.
    pub struct DescribeLogDirsRequest {
        /// The partitions, or null for all.
        topics: Option<Vec<DescribableLogDirTopic>>,
    }

    /// Partitions of one topic.
    pub struct DescribableLogDirTopic {
        /// The topic name.
        topic: String,
        /// The partitions.
        partitions: Vec<i32>,
    }

    /// The directories.
    pub struct DescribeLogDirsResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode [3+],
        /// One result per item.
        results: Vec<DescribeLogDirsResult>,
    }

    /// One directory.
    pub struct DescribeLogDirsResult {
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// The directory.
        log_dir: String,
        /// The topics.
        topics: Vec<DescribeLogDirsTopic>,
        /// Size of the volume, or -1 if unknown.
        total_bytes: i64 [4+] = -1,
        /// Free space on the volume in bytes, or -1 if unknown.
        usable_bytes: i64 [4+] = -1,
        /// Whether an operator has closed the directory to new replicas.
        is_cordoned: bool [5+],
    }

    /// Replicas of one topic.
    pub struct DescribeLogDirsTopic {
        /// The topic name.
        name: String,
        /// The partitions.
        partitions: Vec<DescribeLogDirsPartition>,
    }

    /// One replica.
    pub struct DescribeLogDirsPartition {
        /// The partition index.
        partition_index: i32,
        /// Bytes of the replica's segments.
        partition_size: i64,
        /// Lag in offsets behind the leader, or behind the replica that this one will replace.
        offset_lag: i64,
        /// Whether this is a future replica, which will replace the current one.
        is_future_key: bool,
    }
}
