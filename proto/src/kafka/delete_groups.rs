//! DeleteGroups: deletes empty groups and their offsets.

use super::{error_code::ErrorCode, table::message};

message! {
    /// Groups to delete.
    pub struct DeleteGroupsRequest {
        /// The groups.
        groups_names: Vec<String>,
    }

    /// The result for each item in the request.
    pub struct DeleteGroupsResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// One result per item.
        results: Vec<DeletableGroupResult>,
    }

    /// The result for one group.
    pub struct DeletableGroupResult {
        /// The group id.
        group_id: String,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String> [3+],
    }
}
