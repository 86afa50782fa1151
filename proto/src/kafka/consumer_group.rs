//! ConsumerGroupHeartbeat and ConsumerGroupDescribe: groups whose coordinator assigns the partitions (KIP-848).

use super::{error_code::ErrorCode, primitives::nullable_struct, table::message};
use uuid::Uuid;

message! {
    /// A member's heartbeat. A null field has not changed since the previous one.
    pub struct ConsumerGroupHeartbeatRequest {
        /// The group id.
        group_id: String,
        /// The member id. In version 0 it may be empty when joining, and the coordinator then assigns one.
        member_id: String,
        /// The member epoch: 0 to join, -1 to leave, -2 for a static member that will return.
        member_epoch: i32,
        /// The instance id of a static member.
        instance_id: Option<String>,
        /// The member's rack.
        rack_id: Option<String>,
        /// How long the member may take to release partitions, in milliseconds, or -1 if unchanged.
        rebalance_timeout_ms: i32 = -1,
        /// The subscribed topics.
        subscribed_topic_names: Option<Vec<String>>,
        /// A regular expression for further topics. Empty for none.
        subscribed_topic_regex: Option<String> [1+, else refuse],
        /// The preferred assignor.
        server_assignor: Option<String>,
        /// The partitions that the member owns.
        topic_partitions: Option<Vec<TopicPartitions>>,
    }

    /// Partitions of one topic.
    pub struct TopicPartitions {
        /// The topic id.
        topic_id: Uuid,
        /// The partition indexes.
        partitions: Vec<i32>,
    }

    /// The member's epoch and assignment.
    pub struct ConsumerGroupHeartbeatResponse {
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

    /// A member's assignment.
    pub struct Assignment {
        /// The topics.
        topic_partitions: Vec<TopicPartitions>,
    }

    /// Groups to describe.
    pub struct ConsumerGroupDescribeRequest {
        /// The group ids.
        group_ids: Vec<String>,
        /// Whether to return the client's authorized operations on each group.
        include_authorized_operations: bool,
    }

    /// The groups.
    pub struct ConsumerGroupDescribeResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The groups.
        groups: Vec<DescribedConsumerGroup>,
    }

    /// One group.
    pub struct DescribedConsumerGroup {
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
        /// The group epoch for which the target assignment was computed.
        assignment_epoch: i32,
        /// The assignor in use.
        assignor_name: String,
        /// The members.
        members: Vec<DescribedConsumer>,
        /// A bit set of the client's authorized operations, or `i32::MIN` if not requested.
        authorized_operations: i32 = i32::MIN,
    }

    /// One member.
    pub struct DescribedConsumer {
        /// The member id.
        member_id: String,
        /// The instance id of a static member, or null for a dynamic member.
        instance_id: Option<String>,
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
        /// The regular expression for further topics, if there is one.
        subscribed_topic_regex: Option<String>,
        /// The partitions that are assigned to the member now.
        assignment: DescribedAssignment,
        /// The partitions that it will have when the group is stable.
        target_assignment: DescribedAssignment,
        /// 0 for a member that uses the classic protocol, 1 for any other, -1 if unknown.
        member_type: i8 [1+] = -1,
    }

    /// A member's partitions.
    pub struct DescribedAssignment {
        /// The topics.
        topic_partitions: Vec<NamedTopicPartitions>,
    }

    /// Partitions of one topic.
    pub struct NamedTopicPartitions {
        /// The topic id.
        topic_id: Uuid,
        /// The topic name.
        topic_name: String,
        /// The partition indexes.
        partitions: Vec<i32>,
    }
}

nullable_struct!(Assignment);
