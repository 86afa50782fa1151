//! SyncGroup: the leader submits a generation's assignment, and each member receives its own part.

use super::{error_code::ErrorCode, table::message};
use bytes::Bytes;

message! {
    /// Identifies the member. The leader's request also carries the assignment.
    pub struct SyncGroupRequest {
        /// The group id.
        group_id: String,
        /// The generation, or -1 if there is none.
        generation_id: i32,
        /// The member id. Empty if none has been assigned yet.
        member_id: String,
        /// The instance id of a static member, or null for a dynamic member.
        group_instance_id: Option<String> [3+, else refuse],
        /// The group's protocol type, such as `consumer`.
        protocol_type: Option<String> [5+],
        /// The chosen assignor.
        protocol_name: Option<String> [5+],
        /// Each member's assignment. Empty unless the sender is the leader.
        assignments: Vec<SyncGroupRequestAssignment>,
    }

    /// One member's assignment.
    pub struct SyncGroupRequestAssignment {
        /// The member id. Empty if none has been assigned yet.
        member_id: String,
        /// The member's partitions, opaque to the broker.
        assignment: Bytes,
    }

    /// The member's assignment.
    pub struct SyncGroupResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32 [1+],
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// The group's protocol type, such as `consumer`.
        protocol_type: Option<String> [5+],
        /// The chosen assignor.
        protocol_name: Option<String> [5+],
        /// The member's partitions, opaque to the broker.
        assignment: Bytes,
    }
}
