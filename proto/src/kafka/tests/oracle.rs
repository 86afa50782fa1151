//! Differential tests with the `kafka-protocol` crate as the oracle. It must decode our output and re-encode it to the
//! same bytes, and we must decode its output to the original value. Covers every served version that the crate has,
//! with samples generated from the tables.

use super::{Random, content, earlier::is_removed, every_version};
use crate::kafka::{
    ApiKey, ErrorCode, Reader, RequestBody, RequestHeader, ResponseBody, ResponseHeader, form::Form,
    sink::Sink, table::message,
};
use anyhow::{Context, ensure};
use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::{
    error::ResponseError,
    messages,
    protocol::{Decodable, Encodable, HeaderVersion},
};

const SAMPLES_PER_VERSION: usize = 40;

#[derive(Clone, Copy, PartialEq, Debug)]
enum Direction {
    Request,
    Response,
}

/// Decodes a header and body with the oracle, checks that no bytes remain, and re-encodes them.
fn header_and_body<H, B>(frame: &Bytes, version: i16) -> anyhow::Result<Bytes>
where
    H: Encodable + Decodable,
    B: Encodable + Decodable + HeaderVersion,
{
    let mut rest = frame.clone();
    let header_version = B::header_version(version);
    let header = H::decode(&mut rest, header_version).context("header")?;
    let body = B::decode(&mut rest, version).context("body")?;
    ensure!(rest.is_empty(), "{} bytes are left", rest.len());
    let mut again = BytesMut::new();
    header.encode(&mut again, header_version)?;
    body.encode(&mut again, version)?;
    Ok(again.freeze())
}

macro_rules! oracle {
    ($($name:ident $request:ident $response:ident;)*) => {
        fn through_oracle(direction: Direction, api: ApiKey, version: i16, frame: &Bytes) -> anyhow::Result<Bytes> {
            match (direction, api) {
                $(
                    (Direction::Request, ApiKey::$name) =>
                        header_and_body::<messages::RequestHeader, messages::$request>(frame, version),
                    (Direction::Response, ApiKey::$name) =>
                        header_and_body::<messages::ResponseHeader, messages::$response>(frame, version),
                )*
            }
        }
    };
}

oracle! {
    Produce ProduceRequest ProduceResponse;
    Fetch FetchRequest FetchResponse;
    ListOffsets ListOffsetsRequest ListOffsetsResponse;
    Metadata MetadataRequest MetadataResponse;
    OffsetCommit OffsetCommitRequest OffsetCommitResponse;
    OffsetFetch OffsetFetchRequest OffsetFetchResponse;
    FindCoordinator FindCoordinatorRequest FindCoordinatorResponse;
    JoinGroup JoinGroupRequest JoinGroupResponse;
    Heartbeat HeartbeatRequest HeartbeatResponse;
    LeaveGroup LeaveGroupRequest LeaveGroupResponse;
    SyncGroup SyncGroupRequest SyncGroupResponse;
    DescribeGroups DescribeGroupsRequest DescribeGroupsResponse;
    ListGroups ListGroupsRequest ListGroupsResponse;
    ApiVersions ApiVersionsRequest ApiVersionsResponse;
    CreateTopics CreateTopicsRequest CreateTopicsResponse;
    DeleteTopics DeleteTopicsRequest DeleteTopicsResponse;
    DeleteRecords DeleteRecordsRequest DeleteRecordsResponse;
    InitProducerId InitProducerIdRequest InitProducerIdResponse;
    OffsetForLeaderEpoch OffsetForLeaderEpochRequest OffsetForLeaderEpochResponse;
    DescribeConfigs DescribeConfigsRequest DescribeConfigsResponse;
    AlterConfigs AlterConfigsRequest AlterConfigsResponse;
    DescribeLogDirs DescribeLogDirsRequest DescribeLogDirsResponse;
    CreatePartitions CreatePartitionsRequest CreatePartitionsResponse;
    DeleteGroups DeleteGroupsRequest DeleteGroupsResponse;
    IncrementalAlterConfigs IncrementalAlterConfigsRequest IncrementalAlterConfigsResponse;
    OffsetDelete OffsetDeleteRequest OffsetDeleteResponse;
    DescribeCluster DescribeClusterRequest DescribeClusterResponse;
    DescribeProducers DescribeProducersRequest DescribeProducersResponse;
    ElectLeaders ElectLeadersRequest ElectLeadersResponse;
    AlterPartitionReassignments AlterPartitionReassignmentsRequest AlterPartitionReassignmentsResponse;
    ListPartitionReassignments ListPartitionReassignmentsRequest ListPartitionReassignmentsResponse;
    DescribeQuorum DescribeQuorumRequest DescribeQuorumResponse;
    DescribeTopicPartitions DescribeTopicPartitionsRequest DescribeTopicPartitionsResponse;
    AlterReplicaLogDirs AlterReplicaLogDirsRequest AlterReplicaLogDirsResponse;
    UpdateFeatures UpdateFeaturesRequest UpdateFeaturesResponse;
    ListConfigResources ListConfigResourcesRequest ListConfigResourcesResponse;
    AddPartitionsToTxn AddPartitionsToTxnRequest AddPartitionsToTxnResponse;
    AddOffsetsToTxn AddOffsetsToTxnRequest AddOffsetsToTxnResponse;
    EndTxn EndTxnRequest EndTxnResponse;
    TxnOffsetCommit TxnOffsetCommitRequest TxnOffsetCommitResponse;
    DescribeTransactions DescribeTransactionsRequest DescribeTransactionsResponse;
    ListTransactions ListTransactionsRequest ListTransactionsResponse;
    ConsumerGroupHeartbeat ConsumerGroupHeartbeatRequest ConsumerGroupHeartbeatResponse;
    ConsumerGroupDescribe ConsumerGroupDescribeRequest ConsumerGroupDescribeResponse;
    SaslHandshake SaslHandshakeRequest SaslHandshakeResponse;
    DescribeAcls DescribeAclsRequest DescribeAclsResponse;
    CreateAcls CreateAclsRequest CreateAclsResponse;
    DeleteAcls DeleteAclsRequest DeleteAclsResponse;
    SaslAuthenticate SaslAuthenticateRequest SaslAuthenticateResponse;
    DescribeClientQuotas DescribeClientQuotasRequest DescribeClientQuotasResponse;
    AlterClientQuotas AlterClientQuotasRequest AlterClientQuotasResponse;
    DescribeUserScramCredentials DescribeUserScramCredentialsRequest DescribeUserScramCredentialsResponse;
    AlterUserScramCredentials AlterUserScramCredentialsRequest AlterUserScramCredentialsResponse;
    ShareGroupHeartbeat ShareGroupHeartbeatRequest ShareGroupHeartbeatResponse;
    ShareGroupDescribe ShareGroupDescribeRequest ShareGroupDescribeResponse;
    ShareFetch ShareFetchRequest ShareFetchResponse;
    ShareAcknowledge ShareAcknowledgeRequest ShareAcknowledgeResponse;
    DescribeShareGroupOffsets DescribeShareGroupOffsetsRequest DescribeShareGroupOffsetsResponse;
    AlterShareGroupOffsets AlterShareGroupOffsetsRequest AlterShareGroupOffsetsResponse;
    DeleteShareGroupOffsets DeleteShareGroupOffsetsRequest DeleteShareGroupOffsetsResponse;
}

/// Every served version that the oracle has. The `kafka_oracle` test sends the newer ones to Apache Kafka.
fn versions_of_the_oracle() -> impl Iterator<Item = (ApiKey, i16)> {
    let too_new = [
        (ApiKey::ApiVersions, 5),
        (ApiKey::DeleteGroups, 3),
        (ApiKey::DescribeLogDirs, 5),
        (ApiKey::DescribeShareGroupOffsets, 1),
        (ApiKey::ListOffsets, 11),
        (ApiKey::OffsetCommit, 10),
        (ApiKey::OffsetFetch, 10),
        (ApiKey::ShareAcknowledge, 2),
        (ApiKey::ShareFetch, 2),
        (ApiKey::TxnOffsetCommit, 6),
    ];
    every_version().filter(move |served| !too_new.contains(served) && !is_removed(served.0, served.1))
}

#[test]
fn every_request_in_every_version() {
    let mut random = Random::new();
    for (api, version) in versions_of_the_oracle() {
        for _ in 0..SAMPLES_PER_VERSION {
            let body = RequestBody::sample(api, version, &random.entropy()).unwrap();
            let client_id = [None, Some(""), Some("kliënt")][random.below(3)];
            let ours = content(body.frame(77, client_id, version).unwrap());
            let from_oracle = through_oracle(Direction::Request, api, version, &ours);
            let from_oracle =
                from_oracle.unwrap_or_else(|error| panic!("{api} {version}: {error:#}\n{body:#?}"));
            assert_eq!(from_oracle, ours, "{api} {version}: {body:#?}");

            let mut reader = Reader::new(from_oracle, usize::MAX);
            let header = RequestHeader::decode(&mut reader).unwrap();
            assert_eq!((header.api(), header.api_version, header.correlation_id), (Some(api), version, 77));
            assert_eq!(header.client_id.as_deref(), client_id);
            assert_eq!(RequestBody::decode(api, version, &mut reader), Ok(body), "{api} {version}");
        }
    }
}

#[test]
fn every_response_in_every_version() {
    let mut random = Random::new();
    for (api, version) in versions_of_the_oracle() {
        for _ in 0..SAMPLES_PER_VERSION {
            let body = ResponseBody::sample(api, version, &random.entropy()).unwrap();
            let ours = content(body.frame(-5, version).unwrap());
            let from_oracle = through_oracle(Direction::Response, api, version, &ours);
            let from_oracle =
                from_oracle.unwrap_or_else(|error| panic!("{api} {version}: {error:#}\n{body:#?}"));
            assert_eq!(from_oracle, ours, "{api} {version}: {body:#?}");

            let mut reader = Reader::new(from_oracle, usize::MAX);
            let header = ResponseHeader::decode(&mut reader, api, version).unwrap();
            assert_eq!(header.correlation_id, -5);
            assert_eq!(ResponseBody::decode(api, version, &mut reader), Ok(body), "{api} {version}");
        }
    }
}

#[expect(unreachable_pub, reason = "structs of tables are public")]
mod planted {
    //! Tables with a planted bug: one field's first version is off by one.

    use super::message;

    message! {
        /// One version too late: `group_instance_id` was added in version 3.
        pub struct Late {
            group_id: String,
            generation_id: i32,
            member_id: String,
            group_instance_id: Option<String> [4+],
        }

        /// One version too early.
        pub struct Early {
            group_id: String,
            generation_id: i32,
            member_id: String,
            group_instance_id: Option<String> [2+],
        }

        /// The correct table.
        pub struct Right {
            group_id: String,
            generation_id: i32,
            member_id: String,
            group_instance_id: Option<String> [3+],
        }
    }
}

/// Whether a table matches the oracle's HeartbeatRequest, for many samples in every version.
fn decodes_as_heartbeat<T: crate::kafka::primitives::Wire>(random: &mut Random) -> bool {
    ApiKey::Heartbeat.served().all(|version| {
        (0..SAMPLES_PER_VERSION).all(|_| {
            let form = Form { version, flexible: version >= 4, nullable: false };
            let entropy = random.entropy();
            let body = T::sample(&mut crate::kafka::sample::Entropy::new(&entropy), form);
            let mut sink = Sink::for_frame();
            body.encode(&mut sink, form).unwrap();
            let ours = content(sink.into_frame().unwrap());
            let mut rest = ours.clone();
            let Ok(from_oracle) = messages::HeartbeatRequest::decode(&mut rest, version) else {
                return false;
            };
            let mut again = BytesMut::new();
            from_oracle.encode(&mut again, version).unwrap();
            !rest.has_remaining() && again == ours
        })
    })
}

#[test]
fn oracle_detects_a_field_that_is_off_by_one_version() {
    let mut random = Random::new();
    assert!(decodes_as_heartbeat::<planted::Right>(&mut random));
    assert!(!decodes_as_heartbeat::<planted::Late>(&mut random));
    assert!(!decodes_as_heartbeat::<planted::Early>(&mut random));
}

#[test]
fn every_error_code() {
    for code in ErrorCode::ALL {
        let Some(known) = ResponseError::try_from_code(code.number()) else {
            assert_eq!(*code, ErrorCode::NONE);
            continue;
        };
        let name = code.name().unwrap().replace('_', "");
        assert_eq!(format!("{known:?}").to_lowercase(), name.to_lowercase());
        // Kafka's Java client (4.3) retries CONCURRENT_TRANSACTIONS, but the oracle does not mark it retriable.
        let retriable = known.is_retriable() || *code == ErrorCode::CONCURRENT_TRANSACTIONS;
        assert_eq!(code.retriable(), retriable, "{code}");
    }
    assert!(
        ErrorCode::ALL.is_sorted_by(|previous, next| previous.number() + 1 == next.number()),
        "the codes are consecutive"
    );
    assert_eq!(ErrorCode::from_number(3).to_string(), "UNKNOWN_TOPIC_OR_PARTITION (3)");
    assert_eq!(ErrorCode::from_number(999).to_string(), "unknown error 999");
    assert!(!ErrorCode::from_number(999).retriable());
}
