//! Versions of released APIs that add a field. A released struct cannot grow, because callers may list all of its fields.
//! [`ExtendedApi`](super::ExtendedApi) gives the versions of each message.

use super::{
    alter_partition_reassignments::{ReassignableTopic, ReassignableTopicResponse},
    describe_groups::DescribedGroupMember,
    describe_log_dirs::DescribeLogDirsTopic,
    error_code::ErrorCode,
    list_offsets::ListOffsetsTopic,
    metadata::{MetadataResponseBroker, MetadataResponseTopic},
    offset_fetch::OffsetFetchRequestTopics,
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

    /// Times to look up.
    #[non_exhaustive]
    pub struct ListOffsetsRequest {
        /// The requesting broker's id, or -1 for a consumer.
        replica_id: i32,
        /// The isolation level: 0 for read uncommitted, 1 for read committed.
        isolation_level: i8,
        /// The topics.
        topics: Vec<ListOffsetsTopic>,
        /// How long to wait for remote storage, in milliseconds.
        timeout_ms: i32,
    }

    /// The responding broker's view of the cluster.
    #[non_exhaustive]
    pub struct MetadataResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The live brokers.
        brokers: Vec<MetadataResponseBroker>,
        /// The cluster's id.
        cluster_id: Option<String>,
        /// The broker to send administrative requests to, or -1 if there is none.
        controller_id: i32 = -1,
        /// The topics.
        topics: Vec<MetadataResponseTopic>,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
    }

    /// The directories.
    #[non_exhaustive]
    pub struct DescribeLogDirsResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// One result per item.
        results: Vec<DescribeLogDirsResult>,
    }

    /// One directory.
    #[non_exhaustive]
    pub struct DescribeLogDirsResult {
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// The directory.
        log_dir: String,
        /// The topics.
        topics: Vec<DescribeLogDirsTopic>,
        /// Size of the volume, or -1 if unknown.
        total_bytes: i64 = -1,
        /// Free space on the volume in bytes, or -1 if unknown.
        usable_bytes: i64 = -1,
        /// Whether an operator has closed the directory to new replicas.
        is_cordoned: bool,
    }

    /// The result for each item in the request.
    #[non_exhaustive]
    pub struct DeleteGroupsResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// One result per item.
        results: Vec<DeletableGroupResult>,
    }

    /// The result for one group.
    #[non_exhaustive]
    pub struct DeletableGroupResult {
        /// The group id.
        group_id: String,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String>,
    }

    /// The partitions to reassign, with their target replicas.
    #[non_exhaustive]
    pub struct AlterPartitionReassignmentsRequest {
        /// How long the broker may take, in milliseconds.
        timeout_ms: i32 = 60_000,
        /// Whether a reassignment may change a partition's number of replicas.
        allow_replication_factor_change: bool = true,
        /// The topics.
        topics: Vec<ReassignableTopic>,
    }

    /// The results, by topic and partition.
    #[non_exhaustive]
    pub struct AlterPartitionReassignmentsResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// Whether a reassignment may change a partition's number of replicas.
        allow_replication_factor_change: bool = true,
        /// The error code for the whole request, or `NONE`.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String>,
        /// The topics.
        responses: Vec<ReassignableTopicResponse>,
    }

    /// A request for the cluster's description.
    #[non_exhaustive]
    pub struct DescribeClusterRequest {
        /// Whether to return the client's authorized operations on the cluster.
        include_cluster_authorized_operations: bool,
        /// The endpoints to list: 1 for brokers, 2 for controllers.
        endpoint_type: i8 = 1,
        /// Whether to list fenced brokers too.
        include_fenced_brokers: bool,
    }

    /// The cluster.
    #[non_exhaustive]
    pub struct DescribeClusterResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String>,
        /// 1 lists brokers, 2 controllers.
        endpoint_type: i8 = 1,
        /// The cluster's id.
        cluster_id: String,
        /// The broker to send administrative requests to, or -1 if there is none.
        controller_id: i32 = -1,
        /// The live brokers.
        brokers: Vec<DescribeClusterBroker>,
        /// A bit set of the client's authorized operations, or `i32::MIN` if not requested.
        cluster_authorized_operations: i32 = i32::MIN,
    }

    /// A live broker.
    #[non_exhaustive]
    pub struct DescribeClusterBroker {
        /// The broker's id.
        broker_id: i32,
        /// The host name or IP address.
        host: String,
        /// The TCP port.
        port: i32,
        /// The broker's rack, if any.
        rack: Option<String>,
        /// Whether the broker is fenced.
        is_fenced: bool,
    }
}
