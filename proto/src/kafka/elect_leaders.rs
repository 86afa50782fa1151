//! ElectLeaders: runs preferred leader elections, or unclean ones where no complete replica is left.

use super::{error_code::ErrorCode, table::message};

message! {
    /// Partitions to elect leaders for.
    pub struct ElectLeadersRequest {
        /// 0 for a preferred election, 1 for an unclean one, which may lose acknowledged records.
        election_type: i8 [1+, else refuse],
        /// The partitions, or null for all.
        topic_partitions: Option<Vec<TopicPartitions>>,
        /// How long the broker may take, in milliseconds.
        timeout_ms: i32 = 60_000,
    }

    /// Partitions of one topic.
    pub struct TopicPartitions {
        /// The topic name.
        topic: String,
        /// The partition indexes.
        partitions: Vec<i32>,
    }

    /// The results of the elections.
    pub struct ElectLeadersResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The error code for the whole request, or `NONE`.
        error_code: ErrorCode [1+],
        /// The topics.
        replica_election_results: Vec<ReplicaElectionResult>,
    }

    /// Elections of one topic.
    pub struct ReplicaElectionResult {
        /// The topic name.
        topic: String,
        /// The partitions.
        partition_result: Vec<PartitionResult>,
    }

    /// One election.
    pub struct PartitionResult {
        /// The partition index.
        partition_id: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String>,
    }
}
