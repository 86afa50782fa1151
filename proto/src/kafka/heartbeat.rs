//! Heartbeat: keeps a member's session alive and notifies the member of a rebalance.

use super::{error_code::ErrorCode, table::message};

message! {
    /// Identifies the member and its generation.
    pub struct HeartbeatRequest {
        /// The group id.
        group_id: String,
        /// The generation, or -1 if there is none.
        generation_id: i32,
        /// The member id. Empty if none has been assigned yet.
        member_id: String,
        /// The instance id of a static member, or null for a dynamic member.
        group_instance_id: Option<String> [3+, else refuse],
    }

    /// Reports whether the member's generation is still current.
    pub struct HeartbeatResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32 [1+],
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
    }
}
