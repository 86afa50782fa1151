//! The table of the Kafka APIs that were added after the first release. Its enums are `#[non_exhaustive]`; those of `api.rs`
//! are not, so they cannot grow.

use super::{
    acls,
    api_table::{NEVER, api_table},
    client_quotas, consumer_group, describe_transactions, sasl, scram_credentials, transactions,
};

/// The bodies of the rows that continue an API of the first release.
mod later {
    pub(super) use crate::kafka::{
        api_versions::ApiVersionsResponse,
        describe_groups::DescribeGroupsRequest,
        later_versions::{ApiVersionsRequest, DescribeGroupsResponse, OffsetFetchRequest},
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
    OffsetFetch = 9, 9-9, 0, later::{OffsetFetchRequest, OffsetFetchResponse};
    DescribeGroups = 15, 6-6, 0, later::{DescribeGroupsRequest, DescribeGroupsResponse};
    SaslHandshake = 17, 0-1, NEVER, sasl::{SaslHandshakeRequest, SaslHandshakeResponse};
    ApiVersions = 18, 5-5, 0, later::{ApiVersionsRequest, ApiVersionsResponse};
    AddPartitionsToTxn = 24, 0-3, 3, transactions::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
    AddOffsetsToTxn = 25, 0-4, 3, transactions::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
    EndTxn = 26, 0-5, 3, transactions::{EndTxnRequest, EndTxnResponse};
    TxnOffsetCommit = 28, 0-5, 3, transactions::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};
    DescribeAcls = 29, 1-3, 2, acls::{DescribeAclsRequest, DescribeAclsResponse};
    CreateAcls = 30, 1-3, 2, acls::{CreateAclsRequest, CreateAclsResponse};
    DeleteAcls = 31, 1-3, 2, acls::{DeleteAclsRequest, DeleteAclsResponse};
    SaslAuthenticate = 36, 0-2, 2, sasl::{SaslAuthenticateRequest, SaslAuthenticateResponse};
    DescribeClientQuotas = 48, 0-1, 1, client_quotas::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};
    AlterClientQuotas = 49, 0-1, 1, client_quotas::{AlterClientQuotasRequest, AlterClientQuotasResponse};
    DescribeUserScramCredentials = 50, 0-0, 0,
        scram_credentials::{DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse};
    AlterUserScramCredentials = 51, 0-0, 0,
        scram_credentials::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};
    DescribeTransactions = 65, 0-0, 0,
        describe_transactions::{DescribeTransactionsRequest, DescribeTransactionsResponse};
    ListTransactions = 66, 0-2, 0, describe_transactions::{ListTransactionsRequest, ListTransactionsResponse};
    ConsumerGroupHeartbeat = 68, 0-1, 0,
        consumer_group::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
    ConsumerGroupDescribe = 69, 0-1, 0, consumer_group::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse};
}
