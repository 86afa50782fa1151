//! LeaveGroup: removes members from a group, one before version 3 and any number from then on.

use super::{error_code::ErrorCode, table::message};

message! {
    /// The members to remove.
    pub struct LeaveGroupRequest {
        /// The group id.
        group_id: String,
        /// The member id. Empty if none has been assigned yet.
        member_id: String [0-2, else refuse],
        /// The members.
        members: Vec<MemberIdentity> [3+, else refuse],
    }

    /// A member that leaves.
    pub struct MemberIdentity {
        /// The member id. Empty if none has been assigned yet.
        member_id: String,
        /// The instance id of a static member, or null for a dynamic member.
        group_instance_id: Option<String>,
        /// A human-readable reason for leaving.
        reason: Option<String> [5+],
    }

    /// The result of the request.
    pub struct LeaveGroupResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32 [1+],
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// The members.
        members: Vec<MemberResponse> [3+, else refuse],
    }

    /// The result for one member.
    pub struct MemberResponse {
        /// The member id. Empty if none has been assigned yet.
        member_id: String,
        /// The instance id of a static member, or null for a dynamic member.
        group_instance_id: Option<String>,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
    }
}
