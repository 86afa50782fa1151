//! ListOffsets: looks up offsets by timestamp, and the start and end offsets of partitions.

use super::{error_code::ErrorCode, table::message};

message! {
    /// Times to look up.
    pub struct ListOffsetsRequest {
        /// The requesting broker's id, or -1 for a consumer.
        replica_id: i32,
        /// The isolation level: 0 for read uncommitted, 1 for read committed.
        isolation_level: i8 [2+, else refuse],
        /// The topics.
        topics: Vec<ListOffsetsTopic>,
        /// How long to wait for remote storage, in milliseconds.
        timeout_ms: i32 [10+],
    }

    /// Partitions of one topic.
    pub struct ListOffsetsTopic {
        /// The topic name.
        name: String,
        /// The partitions.
        partitions: Vec<ListOffsetsPartition>,
    }

    /// A time to look up in one partition.
    pub struct ListOffsetsPartition {
        /// The partition index.
        partition_index: i32,
        /// The leader epoch that the client knows, or -1 if there is none.
        current_leader_epoch: i32 [4+] = -1,
        /// The timestamp to look up, in milliseconds since 1970. Special values: -1 for the end offset, -2 for the
        /// start offset, -3 for the record with the largest timestamp.
        timestamp: i64,
        /// The maximum number of offsets to return.
        max_num_offsets: i32 [0-0] = 1,
    }

    /// Offsets found.
    pub struct ListOffsetsResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32 [2+],
        /// The topics.
        topics: Vec<ListOffsetsTopicResponse>,
    }

    /// Results of one topic.
    pub struct ListOffsetsTopicResponse {
        /// The topic name.
        name: String,
        /// The partitions.
        partitions: Vec<ListOffsetsPartitionResponse>,
    }

    /// Result of one partition.
    pub struct ListOffsetsPartitionResponse {
        /// The partition index.
        partition_index: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// Offsets before which all records are older than the requested time, in descending order.
        old_style_offsets: Vec<i64> [0-0],
        /// The time of the record found, or -1 if there is none.
        timestamp: i64 [1+] = -1,
        /// The offset found, or -1 if there is none.
        offset: i64 [1+] = -1,
        /// The leader's epoch, or -1 if unknown.
        leader_epoch: i32 [4+] = -1,
    }
}
