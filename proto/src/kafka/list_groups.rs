//! ListGroups: returns the groups that a broker coordinates.

use super::{error_code::ErrorCode, table::message};

message! {
    /// Which groups to list.
    pub struct ListGroupsRequest {
        /// The states to list, or empty for all.
        states_filter: Vec<String> [4+, else refuse],
        /// The types to list, or empty for all.
        types_filter: Vec<String> [5+, else refuse],
    }

    /// The groups.
    pub struct ListGroupsResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32 [1+],
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// The groups.
        groups: Vec<ListedGroup>,
    }

    /// One group.
    pub struct ListedGroup {
        /// The group id.
        group_id: String,
        /// The group's protocol type, such as `consumer`.
        protocol_type: String,
        /// The group's state, such as `Stable`.
        group_state: String [4+],
        /// The group's type, such as `classic`.
        group_type: String [5+],
    }
}
