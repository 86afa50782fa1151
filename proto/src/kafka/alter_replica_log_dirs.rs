//! AlterReplicaLogDirs: assigns a broker's replicas to its data directories.

use super::{error_code::ErrorCode, table::message};

message! {
    /// The wanted directories.
    pub struct AlterReplicaLogDirsRequest {
        /// The directories.
        dirs: Vec<LogDir>,
    }

    /// One directory and the replicas that it should hold.
    pub struct LogDir {
        /// The absolute path.
        path: String,
        /// The replicas.
        topics: Vec<LogDirTopic>,
    }

    /// Replicas of one topic.
    pub struct LogDirTopic {
        /// The topic name.
        name: String,
        /// The partition indexes.
        partitions: Vec<i32>,
    }

    /// The result for each replica.
    pub struct AlterReplicaLogDirsResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The topics.
        results: Vec<TopicResult>,
    }

    /// The results of one topic.
    pub struct TopicResult {
        /// The topic name.
        topic_name: String,
        /// The partitions.
        partitions: Vec<PartitionResult>,
    }

    /// The result for one replica.
    pub struct PartitionResult {
        /// The partition index.
        partition_index: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
    }
}
