//! The requests that the client sends, and the versions in which it can send each. Every range includes a version of Kafka 2.8
//! and one of Kafka 4.4, except for the APIs of newer kinds of group. No range has a version that changes a message's shape.

use cairn_proto::kafka::{
    ApiKey, DecodeError, EncodeError, Frame, Message, Reader, Request, ResponseHeader, acls, api_versions,
    client_quotas, consumer_group, describe_configs, describe_groups, describe_log_dirs, describe_producers,
    fetch, find_coordinator, init_producer_id, list_groups, list_offsets, metadata, offset_commit,
    offset_fetch, offset_for_leader_epoch, produce, request_frame, sasl, scram_credentials, share_group,
};
use std::ops::RangeInclusive;

/// The last version of Fetch that names topics. Later ones have only their ids.
const FETCH_BY_NAME_MAX: i16 = 12;

/// The last version of Fetch in which a leader cannot send the client to another replica (KIP-392).
const FETCH_AT_LEADER: i16 = 10;

/// A request that the client can send.
pub(crate) trait Call: Sync {
    type Response: Send;

    /// The API's name.
    const NAME: &'static str;

    /// The API's key.
    fn key() -> i16;

    fn versions(&self) -> RangeInclusive<i16>;

    fn encode(&self, correlation_id: i32, client_id: &str, version: i16) -> Result<Frame, EncodeError>;

    /// Decodes a response frame without its length prefix. Returns `None` if it responds to another request.
    fn decode(
        reader: &mut Reader,
        correlation_id: i32,
        version: i16,
    ) -> Result<Option<Self::Response>, DecodeError>;
}

/// Implements [`Call`] for each request.
macro_rules! calls {
    ($($api:ident, $request:ty, $versions:expr;)*) => {$(
        impl Call for $request {
            type Response = <Self as Request>::Response;

            const NAME: &'static str = stringify!($api);

            fn key() -> i16 {
                ApiKey::$api.number()
            }

            fn versions(&self) -> RangeInclusive<i16> {
                let versions: fn(&Self) -> RangeInclusive<i16> = $versions;
                versions(self)
            }

            fn encode(&self, correlation_id: i32, client_id: &str, version: i16) -> Result<Frame, EncodeError> {
                request_frame(correlation_id, Some(client_id), version, self)
            }

            fn decode(
                reader: &mut Reader,
                correlation_id: i32,
                version: i16,
            ) -> Result<Option<<Self as Call>::Response>, DecodeError> {
                if ResponseHeader::decode(reader, ApiKey::$api, version)?.correlation_id != correlation_id {
                    return Ok(None);
                }
                <<Self as Request>::Response as Message>::decode_body(reader, version).map(Some)
            }
        }
    )*};
}

/// Version 7 adds leader epochs, and version 10 topic ids. Only versions 8 to 10 report the operations on the cluster.
fn metadata_versions(request: &metadata::MetadataRequest) -> RangeInclusive<i16> {
    if request.include_cluster_authorized_operations { 7..=10 } else { 7..=12 }
}

calls! {
    // Every broker serves version 0, and the client needs no later field.
    ApiVersions, api_versions::ApiVersionsRequest, |_| 0..=0;
    Metadata, metadata::MetadataRequest, metadata_versions;
    // Version 10 of Fetch and version 7 of Produce allow zstd.
    Fetch, fetch::FetchRequest, fetch_versions;
    Produce, produce::ProduceRequest, |_| 7..=11;
    ListOffsets, list_offsets::ListOffsetsRequest, |_| 4..=9;
    OffsetForLeaderEpoch, offset_for_leader_epoch::OffsetForLeaderEpochRequest, |_| 3..=4;
    InitProducerId, init_producer_id::InitProducerIdRequest, |_| 1..=4;
    DescribeProducers, describe_producers::DescribeProducersRequest, |_| 0..=0;
    FindCoordinator, find_coordinator::FindCoordinatorRequest, |_| 1..=3;
    // Version 4 adds the state, and version 5 the kind.
    ListGroups, list_groups::ListGroupsRequest, |_| 4..=5;
    DescribeGroups, describe_groups::DescribeGroupsRequest, |_| 3..=5;
    // Version 7 adds `require_stable`.
    OffsetFetch, offset_fetch::OffsetFetchRequest, |_| 7..=7;
    OffsetCommit, offset_commit::OffsetCommitRequest, |_| 6..=9;
    DescribeConfigs, describe_configs::DescribeConfigsRequest, |_| 1..=4;
    DescribeLogDirs, describe_log_dirs::DescribeLogDirsRequest, |_| 1..=4;
    // After version 0, SASL messages would have no Kafka header.
    SaslHandshake, sasl::SaslHandshakeRequest, |_| 1..=1;
    SaslAuthenticate, sasl::SaslAuthenticateRequest, |_| 1..=2;
    DescribeAcls, acls::DescribeAclsRequest, |_| 1..=3;
    CreateAcls, acls::CreateAclsRequest, |_| 1..=3;
    DeleteAcls, acls::DeleteAclsRequest, |_| 1..=3;
    DescribeClientQuotas, client_quotas::DescribeClientQuotasRequest, |_| 0..=1;
    DescribeUserScramCredentials, scram_credentials::DescribeUserScramCredentialsRequest, |_| 0..=0;
    ConsumerGroupDescribe, consumer_group::ConsumerGroupDescribeRequest, |_| 0..=1;
    ShareGroupDescribe, share_group::ShareGroupDescribeRequest, |_| 1..=1;
}

/// A fetch that the leader must serve itself.
pub(crate) struct LeaderFetch(pub(crate) fetch::FetchRequest);

impl Call for LeaderFetch {
    type Response = fetch::FetchResponse;

    const NAME: &'static str = "Fetch";

    fn key() -> i16 {
        ApiKey::Fetch.number()
    }

    fn versions(&self) -> RangeInclusive<i16> {
        FETCH_AT_LEADER..=FETCH_AT_LEADER
    }

    fn encode(&self, correlation_id: i32, client_id: &str, version: i16) -> Result<Frame, EncodeError> {
        request_frame(correlation_id, Some(client_id), version, &self.0)
    }

    fn decode(
        reader: &mut Reader,
        correlation_id: i32,
        version: i16,
    ) -> Result<Option<Self::Response>, DecodeError> {
        <fetch::FetchRequest as Call>::decode(reader, correlation_id, version)
    }
}

fn fetch_versions(request: &fetch::FetchRequest) -> RangeInclusive<i16> {
    if request.topics.iter().any(|topic| topic.topic_id.is_nil()) { 10..=FETCH_BY_NAME_MAX } else { 10..=16 }
}

/// Returns the highest version in both ranges.
pub(crate) fn negotiate(own: &RangeInclusive<i16>, served: &RangeInclusive<i16>) -> Option<i16> {
    Some(*own.end().min(served.end())).filter(|version| own.contains(version) && served.contains(version))
}
