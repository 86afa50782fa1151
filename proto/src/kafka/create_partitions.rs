//! CreatePartitions: adds partitions to topics.

use super::{error_code::ErrorCode, table::message};

message! {
    /// The topics to grow, with their new partition counts.
    pub struct CreatePartitionsRequest {
        /// The topics.
        topics: Vec<CreatePartitionsTopic>,
        /// How long the broker may take, in milliseconds.
        timeout_ms: i32,
        /// Whether to validate the request without applying it.
        validate_only: bool,
    }

    /// One topic.
    pub struct CreatePartitionsTopic {
        /// The topic name.
        name: String,
        /// The new total number of partitions.
        count: i32,
        /// The replicas of each new partition. Null lets the broker choose.
        assignments: Option<Vec<CreatePartitionsAssignment>>,
    }

    /// The replicas of one new partition.
    pub struct CreatePartitionsAssignment {
        /// The brokers, the preferred leader first.
        broker_ids: Vec<i32>,
    }

    /// The result for each topic.
    pub struct CreatePartitionsResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// One result per item.
        results: Vec<CreatePartitionsTopicResult>,
    }

    /// The result for one topic.
    pub struct CreatePartitionsTopicResult {
        /// The topic name.
        name: String,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String>,
    }
}
