//! Versions of released APIs that add a field. A released struct cannot grow, because callers may list all of its fields.

use super::{
    describe_groups::DescribedGroupMember, error_code::ErrorCode, offset_fetch::OffsetFetchRequestTopics,
    table::message,
};

message! {
    /// A request for the served APIs, from version 5 on. It names both the cluster and the broker, or neither (KIP-1242).
    #[non_exhaustive]
    pub struct ApiVersionsRequest {
        /// Name of the client's library.
        client_software_name: String,
        /// Version of the client's library.
        client_software_version: String,
        /// The cluster that the client expects at this address, or null.
        cluster_id: Option<String>,
        /// The broker that the client expects at this address, or -1.
        node_id: i32 = -1,
    }

    /// Groups and partitions to look up, from version 9 on.
    pub struct OffsetFetchRequest {
        /// The groups.
        groups: Vec<OffsetFetchRequestGroup>,
        /// Whether offsets of undecided transactions are an error.
        require_stable: bool,
    }

    /// One group to look up.
    pub struct OffsetFetchRequestGroup {
        /// The group id.
        group_id: String,
        /// The member id, or null if the client is not a member.
        member_id: Option<String>,
        /// The member epoch, or -1 if the client is not a member.
        member_epoch: i32 = -1,
        /// The partitions, or null for all that have an offset.
        topics: Option<Vec<OffsetFetchRequestTopics>>,
    }

    /// The groups, from version 6 on.
    pub struct DescribeGroupsResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The groups.
        groups: Vec<DescribedGroup>,
    }

    /// One group.
    pub struct DescribedGroup {
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String>,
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
        authorized_operations: i32 = i32::MIN,
    }
}
