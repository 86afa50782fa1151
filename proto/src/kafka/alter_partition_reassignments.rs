//! AlterPartitionReassignments: starts or cancels partition reassignments.

use super::{error_code::ErrorCode, table::message};

message! {
    /// The partitions to reassign, with their target replicas.
    pub struct AlterPartitionReassignmentsRequest {
        /// How long the broker may take, in milliseconds.
        timeout_ms: i32 = 60_000,
        /// Whether a reassignment may change a partition's number of replicas.
        allow_replication_factor_change: bool [1+, else refuse] = true,
        /// The topics.
        topics: Vec<ReassignableTopic>,
    }

    /// Partitions of one topic.
    pub struct ReassignableTopic {
        /// The topic name.
        name: String,
        /// The partitions.
        partitions: Vec<ReassignablePartition>,
    }

    /// One partition.
    pub struct ReassignablePartition {
        /// The partition index.
        partition_index: i32,
        /// The target replicas, preferred leader first. Null cancels the reassignment in progress.
        replicas: Option<Vec<i32>>,
    }

    /// The results, by topic and partition.
    pub struct AlterPartitionReassignmentsResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// Whether a reassignment may change a partition's number of replicas.
        allow_replication_factor_change: bool [1+] = true,
        /// The error code for the whole request, or `NONE`.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String>,
        /// The topics.
        responses: Vec<ReassignableTopicResponse>,
    }

    /// Results of one topic.
    pub struct ReassignableTopicResponse {
        /// The topic name.
        name: String,
        /// The partitions.
        partitions: Vec<ReassignablePartitionResponse>,
    }

    /// Result of one partition.
    pub struct ReassignablePartitionResponse {
        /// The partition index.
        partition_index: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String>,
    }
}
