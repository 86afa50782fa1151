//! ListPartitionReassignments: returns the reassignments in progress.

use super::{error_code::ErrorCode, table::message};

message! {
    /// The partitions whose reassignments to list.
    pub struct ListPartitionReassignmentsRequest {
        /// How long the broker may take, in milliseconds.
        timeout_ms: i32 = 60_000,
        /// The topics, or null for all.
        topics: Option<Vec<ListPartitionReassignmentsTopics>>,
    }

    /// Partitions of one topic.
    pub struct ListPartitionReassignmentsTopics {
        /// The topic name.
        name: String,
        /// The partition indexes.
        partition_indexes: Vec<i32>,
    }

    /// The reassignments in progress among the requested partitions.
    pub struct ListPartitionReassignmentsResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String>,
        /// The topics.
        topics: Vec<OngoingTopicReassignment>,
    }

    /// Partitions of one topic.
    pub struct OngoingTopicReassignment {
        /// The topic name.
        name: String,
        /// The partitions.
        partitions: Vec<OngoingPartitionReassignment>,
    }

    /// One reassignment in progress.
    pub struct OngoingPartitionReassignment {
        /// The partition index.
        partition_index: i32,
        /// All current replicas.
        replicas: Vec<i32>,
        /// Replicas that are being added.
        adding_replicas: Vec<i32>,
        /// Replicas that will be removed once the new ones have caught up.
        removing_replicas: Vec<i32>,
    }
}
