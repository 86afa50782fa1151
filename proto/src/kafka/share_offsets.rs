//! DescribeShareGroupOffsets, AlterShareGroupOffsets and DeleteShareGroupOffsets: read and change the start offsets of a
//! share group (KIP-932).

use super::{error_code::ErrorCode, table::message};
use uuid::Uuid;

message! {
    /// The groups whose start offsets to return.
    pub struct DescribeShareGroupOffsetsRequest {
        /// The groups.
        groups: Vec<RequestedGroup>,
    }

    /// One group.
    pub struct RequestedGroup {
        /// The group id.
        group_id: String,
        /// The topics, or null for all that the group has start offsets in.
        topics: Option<Vec<RequestedTopic>>,
    }

    /// Partitions of one topic.
    pub struct RequestedTopic {
        /// The topic name.
        topic_name: String,
        /// The partition indexes.
        partitions: Vec<i32>,
    }

    /// The start offsets.
    pub struct DescribeShareGroupOffsetsResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The groups.
        groups: Vec<GroupOffsets>,
    }

    /// The start offsets of one group.
    pub struct GroupOffsets {
        /// The group id.
        group_id: String,
        /// The topics.
        topics: Vec<TopicOffsets>,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String>,
    }

    /// The start offsets in one topic.
    pub struct TopicOffsets {
        /// The topic name.
        topic_name: String,
        /// The topic id.
        topic_id: Uuid,
        /// The partitions.
        partitions: Vec<PartitionOffset>,
    }

    /// The start offset in one partition.
    pub struct PartitionOffset {
        /// The partition index.
        partition_index: i32,
        /// The first offset that the group has not finished, or -1 if there is none.
        start_offset: i64,
        /// The partition's leader epoch.
        leader_epoch: i32,
        /// The number of offsets that the group has not finished, or -1 if unknown (KIP-1226).
        lag: i64 [1+] = -1,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String>,
    }

    /// New start offsets for a group without members.
    pub struct AlterShareGroupOffsetsRequest {
        /// The group id.
        group_id: String,
        /// The topics.
        topics: Vec<NewTopicOffsets>,
    }

    /// The new start offsets in one topic.
    pub struct NewTopicOffsets {
        /// The topic name.
        topic_name: String,
        /// The partitions.
        partitions: Vec<NewStartOffset>,
    }

    /// The new start offset in one partition.
    pub struct NewStartOffset {
        /// The partition index.
        partition_index: i32,
        /// The first offset to deliver.
        start_offset: i64,
    }

    /// The result for each partition.
    pub struct AlterShareGroupOffsetsResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String>,
        /// The topics.
        responses: Vec<AlteredTopic>,
    }

    /// The results for one topic.
    pub struct AlteredTopic {
        /// The topic name.
        topic_name: String,
        /// The topic id.
        topic_id: Uuid,
        /// The partitions.
        partitions: Vec<AlteredPartition>,
    }

    /// The result for one partition.
    pub struct AlteredPartition {
        /// The partition index.
        partition_index: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String>,
    }

    /// Topics whose state to remove from a group without members.
    pub struct DeleteShareGroupOffsetsRequest {
        /// The group id.
        group_id: String,
        /// The topics.
        topics: Vec<TopicToDelete>,
    }

    /// One topic.
    pub struct TopicToDelete {
        /// The topic name.
        topic_name: String,
    }

    /// The result for each topic.
    pub struct DeleteShareGroupOffsetsResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String>,
        /// The topics.
        responses: Vec<DeletedTopic>,
    }

    /// The result for one topic.
    pub struct DeletedTopic {
        /// The topic name.
        topic_name: String,
        /// The topic id.
        topic_id: Uuid,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String>,
    }
}
