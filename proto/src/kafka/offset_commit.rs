//! OffsetCommit: stores a group's offsets.

use super::{error_code::ErrorCode, table::message};
use uuid::Uuid;

message! {
    /// Offsets to store.
    pub struct OffsetCommitRequest {
        /// The group id.
        group_id: String,
        /// The member's generation, or -1 if the client is not a member.
        generation_id_or_member_epoch: i32 [1+, else refuse] = -1,
        /// The member id. Empty if none has been assigned yet.
        member_id: String [1+, else refuse],
        /// The instance id of a static member, or null for a dynamic member.
        group_instance_id: Option<String> [7+, else refuse],
        /// How long to keep the offsets, in milliseconds, or -1 for the broker's default.
        retention_time_ms: i64 [2-4] = -1,
        /// The topics.
        topics: Vec<OffsetCommitRequestTopic>,
    }

    /// Offsets in one topic.
    pub struct OffsetCommitRequestTopic {
        /// The topic name.
        name: String [0-9],
        /// The topic id.
        topic_id: Uuid [10+],
        /// The partitions.
        partitions: Vec<OffsetCommitRequestPartition>,
    }

    /// The offset in one partition.
    pub struct OffsetCommitRequestPartition {
        /// The partition index.
        partition_index: i32,
        /// The offset of the next record to read.
        committed_offset: i64,
        /// The epoch of the last record that was read, or -1 if there is none.
        committed_leader_epoch: i32 [6+] = -1,
        /// The time of the commit in milliseconds since 1970, or -1 for the broker's time.
        commit_timestamp: i64 [1-1] = -1,
        /// Metadata to store with the offset.
        committed_metadata: Option<String>,
    }

    /// The result for each item in the request.
    pub struct OffsetCommitResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32 [3+],
        /// The topics.
        topics: Vec<OffsetCommitResponseTopic>,
    }

    /// Results of one topic.
    pub struct OffsetCommitResponseTopic {
        /// The topic name.
        name: String [0-9],
        /// The topic id.
        topic_id: Uuid [10+],
        /// The partitions.
        partitions: Vec<OffsetCommitResponsePartition>,
    }

    /// Result of one partition.
    pub struct OffsetCommitResponsePartition {
        /// The partition index.
        partition_index: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
    }
}
