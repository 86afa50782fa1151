//! JoinGroup: joins a group, or rejoins it for the next generation. The response waits for the other members.

use super::{error_code::ErrorCode, table::message};
use bytes::Bytes;

message! {
    /// The joining member and the assignors that it supports.
    pub struct JoinGroupRequest {
        /// The group id.
        group_id: String,
        /// How long the member may go without a heartbeat, in milliseconds.
        session_timeout_ms: i32,
        /// How long the member may take to rejoin, in milliseconds, or -1 to use the session timeout.
        rebalance_timeout_ms: i32 [1+] = -1,
        /// The member id. Empty if none has been assigned yet.
        member_id: String,
        /// The instance id of a static member, or null for a dynamic member.
        group_instance_id: Option<String> [5+, else refuse],
        /// The group's protocol type, such as `consumer`.
        protocol_type: String,
        /// The assignors, the preferred one first.
        protocols: Vec<JoinGroupRequestProtocol>,
        /// A human-readable reason for joining.
        reason: Option<String> [8+],
    }

    /// An assignor that the member supports.
    pub struct JoinGroupRequestProtocol {
        /// The assignor name.
        name: String,
        /// The member's metadata for the assignor, opaque to the broker.
        metadata: Bytes,
    }

    /// The new generation. Only the leader's response lists the members.
    pub struct JoinGroupResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32 [2+],
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// The generation, or -1 if there is none.
        generation_id: i32 = -1,
        /// The group's protocol type, such as `consumer`.
        protocol_type: Option<String> [7+],
        /// The chosen assignor.
        protocol_name: Option<String> [0+, nullable 7+] = Some(String::new()),
        /// Member id of the group leader, which computes the assignment.
        leader: String,
        /// Whether the leader must keep the existing assignment.
        skip_assignment: bool [9+, else refuse],
        /// The member id. Empty if none has been assigned yet.
        member_id: String,
        /// The members.
        members: Vec<JoinGroupResponseMember>,
    }

    /// A member as listed for the group leader.
    pub struct JoinGroupResponseMember {
        /// The member id. Empty if none has been assigned yet.
        member_id: String,
        /// The instance id of a static member, or null for a dynamic member.
        group_instance_id: Option<String> [5+],
        /// The member's metadata for the assignor, opaque to the broker.
        metadata: Bytes,
    }
}
