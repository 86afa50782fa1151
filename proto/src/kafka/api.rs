//! The table of supported Kafka APIs: their keys, the versions that the broker serves and the versions that it
//! advertises. The table includes the versions that Kafka 4.0 removed (KIP-896), except those of the old record formats.

use super::{
    api_table::{NEVER, api_table, decode_in, encode_in},
    error::{DecodeError, EncodeError},
    primitives::Wire,
    reader::Reader,
    sink::Sink,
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

api_table! {
    // Old librdkafka versions disable compression unless a Produce version below 3 is advertised.
    Produce = 0, 3-13 advertised 0, 9, produce::{ProduceRequest, ProduceResponse};
    // Versions 17 and 18 add only tagged fields for Kafka's controllers, which the decoder skips.
    Fetch = 1, 4-18, 12, fetch::{FetchRequest, FetchResponse};
    ListOffsets = 2, 0-11, 6, list_offsets::{ListOffsetsRequest, ListOffsetsResponse};
    Metadata = 3, 0-13, 9, metadata::{MetadataRequest, MetadataResponse};
    OffsetCommit = 8, 0-10, 8, offset_commit::{OffsetCommitRequest, OffsetCommitResponse};
    OffsetFetch = 9, 0-10, 6, offset_fetch::{OffsetFetchRequest, OffsetFetchResponse};
    FindCoordinator = 10, 0-6, 3, find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse};
    JoinGroup = 11, 0-9, 6, join_group::{JoinGroupRequest, JoinGroupResponse};
    Heartbeat = 12, 0-4, 4, heartbeat::{HeartbeatRequest, HeartbeatResponse};
    LeaveGroup = 13, 0-5, 4, leave_group::{LeaveGroupRequest, LeaveGroupResponse};
    SyncGroup = 14, 0-5, 4, sync_group::{SyncGroupRequest, SyncGroupResponse};
    DescribeGroups = 15, 0-6, 5, describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse};
    ListGroups = 16, 0-5, 3, list_groups::{ListGroupsRequest, ListGroupsResponse};
    SaslHandshake = 17, 0-1, NEVER, sasl::{SaslHandshakeRequest, SaslHandshakeResponse};
    ApiVersions = 18, 0-5, 3, api_versions::{ApiVersionsRequest, ApiVersionsResponse};
    CreateTopics = 19, 0-7, 5, create_topics::{CreateTopicsRequest, CreateTopicsResponse};
    DeleteTopics = 20, 0-6, 4, delete_topics::{DeleteTopicsRequest, DeleteTopicsResponse};
    DeleteRecords = 21, 0-2, 2, delete_records::{DeleteRecordsRequest, DeleteRecordsResponse};
    InitProducerId = 22, 0-5, 2, init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
    OffsetForLeaderEpoch = 23, 0-4, 4,
        offset_for_leader_epoch::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
    AddPartitionsToTxn = 24, 0-3, 3, transactions::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
    AddOffsetsToTxn = 25, 0-4, 3, transactions::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
    EndTxn = 26, 0-5, 3, transactions::{EndTxnRequest, EndTxnResponse};
    TxnOffsetCommit = 28, 0-6, 3, transactions::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};
    DescribeAcls = 29, 0-3, 2, acls::{DescribeAclsRequest, DescribeAclsResponse};
    CreateAcls = 30, 0-3, 2, acls::{CreateAclsRequest, CreateAclsResponse};
    DeleteAcls = 31, 0-3, 2, acls::{DeleteAclsRequest, DeleteAclsResponse};
    DescribeConfigs = 32, 0-4, 4, describe_configs::{DescribeConfigsRequest, DescribeConfigsResponse};
    AlterConfigs = 33, 0-2, 2, alter_configs::{AlterConfigsRequest, AlterConfigsResponse};
    AlterReplicaLogDirs = 34, 0-2, 2, alter_replica_log_dirs::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse};
    DescribeLogDirs = 35, 0-5, 2, describe_log_dirs::{DescribeLogDirsRequest, DescribeLogDirsResponse};
    SaslAuthenticate = 36, 0-2, 2, sasl::{SaslAuthenticateRequest, SaslAuthenticateResponse};
    CreatePartitions = 37, 0-3, 2, create_partitions::{CreatePartitionsRequest, CreatePartitionsResponse};
    DeleteGroups = 42, 0-3, 2, delete_groups::{DeleteGroupsRequest, DeleteGroupsResponse};
    ElectLeaders = 43, 0-2, 2, elect_leaders::{ElectLeadersRequest, ElectLeadersResponse};
    IncrementalAlterConfigs = 44, 0-1, 1,
        incremental_alter_configs::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};
    AlterPartitionReassignments = 45, 0-1, 0,
        alter_partition_reassignments::{AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse};
    ListPartitionReassignments = 46, 0-0, 0,
        list_partition_reassignments::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse};
    OffsetDelete = 47, 0-0, NEVER, offset_delete::{OffsetDeleteRequest, OffsetDeleteResponse};
    DescribeClientQuotas = 48, 0-1, 1, client_quotas::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};
    AlterClientQuotas = 49, 0-1, 1, client_quotas::{AlterClientQuotasRequest, AlterClientQuotasResponse};
    DescribeUserScramCredentials = 50, 0-0, 0,
        scram_credentials::{DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse};
    AlterUserScramCredentials = 51, 0-0, 0,
        scram_credentials::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};
    DescribeQuorum = 55, 0-2, 0, describe_quorum::{DescribeQuorumRequest, DescribeQuorumResponse};
    UpdateFeatures = 57, 0-2, 0, update_features::{UpdateFeaturesRequest, UpdateFeaturesResponse};
    DescribeCluster = 60, 0-2, 0, describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
    DescribeProducers = 61, 0-0, 0, describe_producers::{DescribeProducersRequest, DescribeProducersResponse};
    DescribeTransactions = 65, 0-0, 0,
        describe_transactions::{DescribeTransactionsRequest, DescribeTransactionsResponse};
    ListTransactions = 66, 0-2, 0, describe_transactions::{ListTransactionsRequest, ListTransactionsResponse};
    ConsumerGroupHeartbeat = 68, 0-1, 0,
        consumer_group::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
    ConsumerGroupDescribe = 69, 0-1, 0, consumer_group::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse};
    ListConfigResources = 74, 0-1, 0, list_config_resources::{ListConfigResourcesRequest, ListConfigResourcesResponse};
    DescribeTopicPartitions = 75, 0-0, 0,
        describe_topic_partitions::{DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse};
    ShareGroupHeartbeat = 76, 1-1, 0, share_group::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
    ShareGroupDescribe = 77, 1-1, 0, share_group::{ShareGroupDescribeRequest, ShareGroupDescribeResponse};
    ShareFetch = 78, 1-2, 0, share_fetch::{ShareFetchRequest, ShareFetchResponse};
    ShareAcknowledge = 79, 1-2, 0, share_fetch::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};
    DescribeShareGroupOffsets = 90, 0-1, 0,
        share_offsets::{DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse};
    AlterShareGroupOffsets = 91, 0-0, 0, share_offsets::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};
    DeleteShareGroupOffsets = 92, 0-0, 0,
        share_offsets::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse};
}
