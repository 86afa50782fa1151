//! ShareGroupHeartbeat and ShareGroupDescribe: the membership of groups that read topics as queues (KIP-932).

use super::{
    consumer_group::{Assignment, DescribedAssignment},
    error_code::ErrorCode,
    table::message,
};

message! {
    /// A member's heartbeat. A null field has not changed since the previous one.
    pub struct ShareGroupHeartbeatRequest {
        /// The group id.
        group_id: String,
        /// The member id, which the client chooses.
        member_id: String,
        /// The member epoch: 0 to join, -1 to leave.
        member_epoch: i32,
        /// The member's rack.
        rack_id: Option<String>,
        /// The subscribed topics.
        subscribed_topic_names: Option<Vec<String>>,
    }

    /// The member's epoch and assignment.
    pub struct ShareGroupHeartbeatResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String>,
        /// The member id.
        member_id: Option<String>,
        /// The member epoch.
        member_epoch: i32,
        /// When to send the next heartbeat, in milliseconds.
        heartbeat_interval_ms: i32,
        /// The member's full assignment, or null if it is unchanged.
        assignment: Option<Assignment>,
    }

    /// Share groups to describe.
    pub struct ShareGroupDescribeRequest {
        /// The group ids.
        group_ids: Vec<String>,
        /// Whether to return the client's authorized operations on each group.
        include_authorized_operations: bool,
    }

    /// The share groups.
    pub struct ShareGroupDescribeResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The groups.
        groups: Vec<DescribedShareGroup>,
    }

    /// One share group.
    pub struct DescribedShareGroup {
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String>,
        /// The group id.
        group_id: String,
        /// The group's state, such as `Stable`.
        group_state: String,
        /// The group epoch.
        group_epoch: i32,
        /// The group epoch for which the assignment was computed.
        assignment_epoch: i32,
        /// The assignor in use.
        assignor_name: String,
        /// The members.
        members: Vec<DescribedShareMember>,
        /// A bit set of the client's authorized operations, or `i32::MIN` if not requested.
        authorized_operations: i32 = i32::MIN,
    }

    /// One member.
    pub struct DescribedShareMember {
        /// The member id.
        member_id: String,
        /// The member's rack, if it has one.
        rack_id: Option<String>,
        /// The member epoch.
        member_epoch: i32,
        /// The member's `client.id`.
        client_id: String,
        /// The address that the client connected from.
        client_host: String,
        /// The subscribed topics.
        subscribed_topic_names: Vec<String>,
        /// The partitions that the member reads.
        assignment: DescribedAssignment,
    }
}
