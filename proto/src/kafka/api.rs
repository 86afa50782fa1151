//! The table of supported Kafka APIs: their keys, the versions that the broker serves and the versions that it
//! advertises.

use super::{
    alter_configs, alter_partition_reassignments,
    api_table::{NEVER, api_table, decode_in, encode_in},
    api_versions, create_partitions, create_topics, delete_groups, delete_records, delete_topics,
    describe_cluster, describe_configs, describe_groups, describe_log_dirs, describe_producers,
    describe_quorum, describe_topic_partitions, elect_leaders,
    error::{DecodeError, EncodeError},
    fetch, find_coordinator, heartbeat, incremental_alter_configs, init_producer_id, join_group, leave_group,
    list_groups, list_offsets, list_partition_reassignments, metadata, offset_commit, offset_delete,
    offset_fetch, offset_for_leader_epoch,
    primitives::Wire,
    produce,
    reader::Reader,
    sink::Sink,
    sync_group,
};

/// A request or response body of one API.
pub trait Message: Wire + Default + Clone + PartialEq + std::fmt::Debug {
    /// The API that the message belongs to.
    const API: ApiKey;

    /// Decodes the body that follows the header. The body must extend to the end of the frame.
    ///
    /// # Errors
    /// The version is not served, or the bytes are malformed. See [`DecodeProblem`](super::DecodeProblem).
    fn decode_body(reader: &mut Reader, version: i16) -> Result<Self, DecodeError> {
        decode_in(reader, version, Self::API.form(version))
    }
}

/// Encodes a body after its header.
pub(super) fn encode_body<M: Message>(body: &M, version: i16, sink: &mut Sink) -> Result<(), EncodeError> {
    encode_in(body, M::API.name(), version, M::API.form(version), sink)
}

/// A body that a client sends.
pub trait Request: Message {
    /// The response to this request.
    type Response: Response;
}

/// A body that a broker sends.
pub trait Response: Message {}

/// Defines the APIs of the first release. Each body also implements [`Message`].
macro_rules! apis {
    ($(
        $name:ident = $number:literal, $min:literal - $max:literal $(advertised $advertised:literal)?,
        $flexible:expr, $module:ident::{$request:ident, $response:ident};
    )*) => {
        api_table! {
            /// A Kafka API of the first release. Later ones are in [`ExtendedApi`](super::ExtendedApi).
            ApiKey,
            /// The body of any request of an [`ApiKey`].
            RequestBody,
            /// The body of any response of an [`ApiKey`].
            ResponseBody;
            $($name = $number, $min - $max $(advertised $advertised)?, $flexible, $module::{$request, $response};)*
        }

        $(
            impl Message for $module::$request {
                const API: ApiKey = ApiKey::$name;
            }

            impl Request for $module::$request {
                type Response = $module::$response;
            }

            impl Message for $module::$response {
                const API: ApiKey = ApiKey::$name;
            }

            impl Response for $module::$response {}
        )*
    };
}

apis! {
    // Old librdkafka versions disable compression unless a Produce version below 3 is advertised.
    Produce = 0, 3-12 advertised 0, 9, produce::{ProduceRequest, ProduceResponse};
    // Versions 17 and 18 add only tagged fields for Kafka's controllers, which the decoder skips.
    Fetch = 1, 4-18, 12, fetch::{FetchRequest, FetchResponse};
    ListOffsets = 2, 1-9, 6, list_offsets::{ListOffsetsRequest, ListOffsetsResponse};
    Metadata = 3, 0-12, 9, metadata::{MetadataRequest, MetadataResponse};
    OffsetCommit = 8, 2-9, 8, offset_commit::{OffsetCommitRequest, OffsetCommitResponse};
    OffsetFetch = 9, 1-8, 6, offset_fetch::{OffsetFetchRequest, OffsetFetchResponse};
    FindCoordinator = 10, 0-6, 3, find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse};
    JoinGroup = 11, 0-9, 6, join_group::{JoinGroupRequest, JoinGroupResponse};
    Heartbeat = 12, 0-4, 4, heartbeat::{HeartbeatRequest, HeartbeatResponse};
    LeaveGroup = 13, 0-5, 4, leave_group::{LeaveGroupRequest, LeaveGroupResponse};
    SyncGroup = 14, 0-5, 4, sync_group::{SyncGroupRequest, SyncGroupResponse};
    DescribeGroups = 15, 0-5, 5, describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse};
    ListGroups = 16, 0-5, 3, list_groups::{ListGroupsRequest, ListGroupsResponse};
    ApiVersions = 18, 0-4, 3, api_versions::{ApiVersionsRequest, ApiVersionsResponse};
    CreateTopics = 19, 2-7, 5, create_topics::{CreateTopicsRequest, CreateTopicsResponse};
    DeleteTopics = 20, 1-6, 4, delete_topics::{DeleteTopicsRequest, DeleteTopicsResponse};
    DeleteRecords = 21, 0-2, 2, delete_records::{DeleteRecordsRequest, DeleteRecordsResponse};
    InitProducerId = 22, 0-5, 2, init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
    OffsetForLeaderEpoch = 23, 2-4, 4,
        offset_for_leader_epoch::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
    DescribeConfigs = 32, 1-4, 4, describe_configs::{DescribeConfigsRequest, DescribeConfigsResponse};
    AlterConfigs = 33, 0-2, 2, alter_configs::{AlterConfigsRequest, AlterConfigsResponse};
    DescribeLogDirs = 35, 1-4, 2, describe_log_dirs::{DescribeLogDirsRequest, DescribeLogDirsResponse};
    CreatePartitions = 37, 0-3, 2, create_partitions::{CreatePartitionsRequest, CreatePartitionsResponse};
    DeleteGroups = 42, 0-2, 2, delete_groups::{DeleteGroupsRequest, DeleteGroupsResponse};
    ElectLeaders = 43, 0-2, 2, elect_leaders::{ElectLeadersRequest, ElectLeadersResponse};
    IncrementalAlterConfigs = 44, 0-1, 1,
        incremental_alter_configs::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};
    AlterPartitionReassignments = 45, 0-0, 0,
        alter_partition_reassignments::{AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse};
    ListPartitionReassignments = 46, 0-0, 0,
        list_partition_reassignments::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse};
    OffsetDelete = 47, 0-0, NEVER, offset_delete::{OffsetDeleteRequest, OffsetDeleteResponse};
    DescribeQuorum = 55, 0-2, 0, describe_quorum::{DescribeQuorumRequest, DescribeQuorumResponse};
    DescribeCluster = 60, 0-1, 0, describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
    DescribeProducers = 61, 0-0, 0, describe_producers::{DescribeProducersRequest, DescribeProducersResponse};
    DescribeTopicPartitions = 75, 0-0, 0,
        describe_topic_partitions::{DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse};
}
