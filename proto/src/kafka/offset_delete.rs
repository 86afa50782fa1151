//! OffsetDelete: deletes a group's committed offsets for topics that it no longer subscribes to.

use super::{error_code::ErrorCode, table::message};

message! {
    /// Offsets to delete.
    pub struct OffsetDeleteRequest {
        /// The group id.
        group_id: String,
        /// The topics.
        topics: Vec<OffsetDeleteRequestTopic>,
    }

    /// Offsets in one topic.
    pub struct OffsetDeleteRequestTopic {
        /// The topic name.
        name: String,
        /// The partitions.
        partitions: Vec<OffsetDeleteRequestPartition>,
    }

    /// One partition.
    pub struct OffsetDeleteRequestPartition {
        /// The partition index.
        partition_index: i32,
    }

    /// The result for each item in the request.
    pub struct OffsetDeleteResponse {
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The topics.
        topics: Vec<OffsetDeleteResponseTopic>,
    }

    /// Results of one topic.
    pub struct OffsetDeleteResponseTopic {
        /// The topic name.
        name: String,
        /// The partitions.
        partitions: Vec<OffsetDeleteResponsePartition>,
    }

    /// Result of one partition.
    pub struct OffsetDeleteResponsePartition {
        /// The partition index.
        partition_index: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
    }
}
