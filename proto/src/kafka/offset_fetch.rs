//! OffsetFetch: returns committed offsets, of one group before version 8 and any number from then on.

use super::{error_code::ErrorCode, table::message};
use uuid::Uuid;

message! {
    /// Groups and partitions to look up.
    pub struct OffsetFetchRequest {
        /// The group id.
        group_id: String [0-7, else refuse],
        /// The partitions, or null for all that have an offset.
        topics: Option<Vec<OffsetFetchRequestTopic>> [0-7, nullable 2+, else refuse],
        /// The groups.
        groups: Vec<OffsetFetchRequestGroup> [8+, else refuse],
        /// Whether offsets of undecided transactions are an error.
        require_stable: bool [7+, else refuse],
    }

    /// Partitions of one topic.
    pub struct OffsetFetchRequestTopic {
        /// The topic name.
        name: String,
        /// The partition indexes.
        partition_indexes: Vec<i32>,
    }

    /// One group to look up.
    pub struct OffsetFetchRequestGroup {
        /// The group id.
        group_id: String,
        /// The member id, or null if the client is not a member.
        member_id: Option<String> [9+],
        /// The member epoch, or -1 if the client is not a member.
        member_epoch: i32 [9+] = -1,
        /// The partitions, or null for all that have an offset.
        topics: Option<Vec<OffsetFetchRequestTopics>>,
    }

    /// Partitions of one topic.
    pub struct OffsetFetchRequestTopics {
        /// The topic name.
        name: String [0-9],
        /// The topic id.
        topic_id: Uuid [10+],
        /// The partition indexes.
        partition_indexes: Vec<i32>,
    }

    /// Stored offsets.
    pub struct OffsetFetchResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32 [3+],
        /// The topics.
        topics: Vec<OffsetFetchResponseTopic> [0-7, else refuse],
        /// The error code, or `NONE` on success.
        error_code: ErrorCode [2-7],
        /// The groups.
        groups: Vec<OffsetFetchResponseGroup> [8+, else refuse],
    }

    /// Offsets in one topic.
    pub struct OffsetFetchResponseTopic {
        /// The topic name.
        name: String,
        /// The partitions.
        partitions: Vec<OffsetFetchResponsePartition>,
    }

    /// The offset in one partition.
    pub struct OffsetFetchResponsePartition {
        /// The partition index.
        partition_index: i32,
        /// The offset of the next record to read, or -1 if there is none.
        committed_offset: i64,
        /// The epoch of the last record that was read, or -1 if there is none.
        committed_leader_epoch: i32 [5+] = -1,
        /// The metadata that was stored with the offset.
        metadata: Option<String>,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
    }

    /// Offsets of one group.
    pub struct OffsetFetchResponseGroup {
        /// The group id.
        group_id: String,
        /// The topics.
        topics: Vec<OffsetFetchResponseTopics>,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
    }

    /// Offsets in one topic.
    pub struct OffsetFetchResponseTopics {
        /// The topic name.
        name: String [0-9],
        /// The topic id.
        topic_id: Uuid [10+],
        /// The partitions.
        partitions: Vec<OffsetFetchResponsePartitions>,
    }

    /// The offset in one partition.
    pub struct OffsetFetchResponsePartitions {
        /// The partition index.
        partition_index: i32,
        /// The offset of the next record to read, or -1 if there is none.
        committed_offset: i64,
        /// The epoch of the last record that was read, or -1 if there is none.
        committed_leader_epoch: i32 = -1,
        /// The metadata that was stored with the offset.
        metadata: Option<String>,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
    }
}
