//! The table of the Kafka APIs that were added after the first release. Its enums are `#[non_exhaustive]`; those of `api.rs`
//! are not, so they cannot grow.

use super::{
    acls, alter_replica_log_dirs,
    api_table::{NEVER, api_table},
    by_topic_id, client_quotas, consumer_group, describe_transactions, list_config_resources, sasl,
    scram_credentials, share_fetch, share_group, share_offsets, transactions, update_features,
};

/// The bodies of the rows that continue an API of the first release.
mod later {
    pub(super) use crate::kafka::{
        api_versions::ApiVersionsResponse,
        delete_groups::DeleteGroupsRequest,
        describe_groups::DescribeGroupsRequest,
        describe_log_dirs::DescribeLogDirsRequest,
        later_versions::{
            AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ApiVersionsRequest,
            DeleteGroupsResponse, DescribeClusterRequest, DescribeClusterResponse, DescribeGroupsResponse,
            DescribeLogDirsResponse, ListOffsetsRequest, MetadataResponse, OffsetFetchRequest,
        },
        list_offsets::ListOffsetsResponse,
        metadata::MetadataRequest,
        offset_fetch::OffsetFetchResponse,
    };
}

api_table! {
    /// A Kafka API that is not in [`ApiKey`](super::ApiKey), or later versions of one that is.
    #[non_exhaustive]
    ExtendedApi,
    /// The body of any request of an [`ExtendedApi`].
    #[non_exhaustive]
    ExtendedRequest,
    /// The body of any response of an [`ExtendedApi`].
    #[non_exhaustive]
    ExtendedResponse;
    Produce = 0, 13-13, 0, by_topic_id::{ProduceRequest, ProduceResponse};
    ListOffsets = 2, 10-11, 0, later::{ListOffsetsRequest, ListOffsetsResponse};
    Metadata = 3, 13-13, 0, later::{MetadataRequest, MetadataResponse};
    OffsetCommit = 8, 10-10, 0, by_topic_id::{OffsetCommitRequest, OffsetCommitResponse};
    OffsetFetch = 9, 9-9, 0, later::{OffsetFetchRequest, OffsetFetchResponse};
    OffsetFetchById = 1009 continues OffsetFetch, 10-10, 0,
        by_topic_id::{OffsetFetchRequest, OffsetFetchResponse};
    DescribeGroups = 15, 6-6, 0, later::{DescribeGroupsRequest, DescribeGroupsResponse};
    SaslHandshake = 17, 0-1, NEVER, sasl::{SaslHandshakeRequest, SaslHandshakeResponse};
    ApiVersions = 18, 5-5, 0, later::{ApiVersionsRequest, ApiVersionsResponse};
    AddPartitionsToTxn = 24, 0-3, 3, transactions::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
    AddOffsetsToTxn = 25, 0-4, 3, transactions::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
    EndTxn = 26, 0-5, 3, transactions::{EndTxnRequest, EndTxnResponse};
    TxnOffsetCommit = 28, 0-5, 3, transactions::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};
    TxnOffsetCommitById = 1028 continues TxnOffsetCommit, 6-6, 0,
        by_topic_id::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};
    DescribeAcls = 29, 1-3, 2, acls::{DescribeAclsRequest, DescribeAclsResponse};
    CreateAcls = 30, 1-3, 2, acls::{CreateAclsRequest, CreateAclsResponse};
    DeleteAcls = 31, 1-3, 2, acls::{DeleteAclsRequest, DeleteAclsResponse};
    AlterReplicaLogDirs = 34, 1-2, 2,
        alter_replica_log_dirs::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse};
    DescribeLogDirs = 35, 5-5, 0, later::{DescribeLogDirsRequest, DescribeLogDirsResponse};
    SaslAuthenticate = 36, 0-2, 2, sasl::{SaslAuthenticateRequest, SaslAuthenticateResponse};
    DeleteGroups = 42, 3-3, 0, later::{DeleteGroupsRequest, DeleteGroupsResponse};
    AlterPartitionReassignments = 45, 1-1, 0,
        later::{AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse};
    DescribeClientQuotas = 48, 0-1, 1, client_quotas::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};
    AlterClientQuotas = 49, 0-1, 1, client_quotas::{AlterClientQuotasRequest, AlterClientQuotasResponse};
    DescribeUserScramCredentials = 50, 0-0, 0,
        scram_credentials::{DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse};
    AlterUserScramCredentials = 51, 0-0, 0,
        scram_credentials::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};
    UpdateFeatures = 57, 0-2, 0, update_features::{UpdateFeaturesRequest, UpdateFeaturesResponse};
    DescribeCluster = 60, 2-2, 0, later::{DescribeClusterRequest, DescribeClusterResponse};
    DescribeTransactions = 65, 0-0, 0,
        describe_transactions::{DescribeTransactionsRequest, DescribeTransactionsResponse};
    ListTransactions = 66, 0-2, 0, describe_transactions::{ListTransactionsRequest, ListTransactionsResponse};
    ConsumerGroupHeartbeat = 68, 0-1, 0,
        consumer_group::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
    ConsumerGroupDescribe = 69, 0-1, 0, consumer_group::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse};
    ListConfigResources = 74, 0-1, 0,
        list_config_resources::{ListConfigResourcesRequest, ListConfigResourcesResponse};
    ShareGroupHeartbeat = 76, 1-1, 0, share_group::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
    ShareGroupDescribe = 77, 1-1, 0, share_group::{ShareGroupDescribeRequest, ShareGroupDescribeResponse};
    ShareFetch = 78, 1-2, 0, share_fetch::{ShareFetchRequest, ShareFetchResponse};
    ShareAcknowledge = 79, 1-2, 0, share_fetch::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};
    DescribeShareGroupOffsets = 90, 0-1, 0,
        share_offsets::{DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse};
    AlterShareGroupOffsets = 91, 0-0, 0,
        share_offsets::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};
    DeleteShareGroupOffsets = 92, 0-0, 0,
        share_offsets::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse};
}
