//! DescribeGroups: returns classic groups and their members.

use super::{error_code::ErrorCode, table::message};
use bytes::Bytes;

message! {
    /// Groups to describe.
    pub struct DescribeGroupsRequest {
        /// The groups.
        groups: Vec<String>,
        /// Whether to return the client's authorized operations on each group.
        include_authorized_operations: bool [3+],
    }

    /// The groups.
    pub struct DescribeGroupsResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32 [1+],
        /// The groups.
        groups: Vec<DescribedGroup>,
    }

    /// One group.
    pub struct DescribedGroup {
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String> [6+],
        /// The group id.
        group_id: String,
        /// The group's state, such as `Stable`.
        group_state: String,
        /// The group's protocol type, such as `consumer`.
        protocol_type: String,
        /// The chosen assignor.
        protocol_data: String,
        /// The members.
        members: Vec<DescribedGroupMember>,
        /// A bit set of the client's authorized operations, or `i32::MIN` if not requested.
        authorized_operations: i32 [3+] = i32::MIN,
    }

    /// One member.
    pub struct DescribedGroupMember {
        /// The member id. Empty if none has been assigned yet.
        member_id: String,
        /// The instance id of a static member, or null for a dynamic member.
        group_instance_id: Option<String> [4+],
        /// The member's `client.id`.
        client_id: String,
        /// The address that the client connected from.
        client_host: String,
        /// The member's metadata for the chosen assignor.
        member_metadata: Bytes,
        /// The member's assignment.
        member_assignment: Bytes,
    }
}
