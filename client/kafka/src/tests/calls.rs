//! Versions, routing, retries and limits.

use super::{
    broker::{Broker, KAFKA_2_8, KAFKA_4_4, Reply, TOPIC_ID, metadata, metadata_response, reply},
    fetching::batch,
};
use crate::{
    Client, CommittedOffset, Error, ErrorCode, GroupKind, OffsetAt, TopicPartition, groups::subscribed_topics,
};
use cairn_access::{Acl, Operation, Pattern};
use cairn_proto::{
    kafka::{
        RequestBody,
        acls::{
            AclCreationResult, AclDescription, CreateAclsResponse, DeleteAclsFilterResult,
            DeleteAclsResponse, DescribeAclsResource, DescribeAclsResponse,
        },
        client_quotas::DescribeClientQuotasResponse,
        consumer_group::{ConsumerGroupDescribeResponse, DescribedConsumerGroup},
        describe_configs::{DescribeConfigsResponse, DescribeConfigsResult},
        describe_groups::{DescribeGroupsResponse, DescribedGroup},
        describe_log_dirs::DescribeLogDirsResponse,
        describe_producers::{DescribeProducersResponse, PartitionResponse, ProducerState, TopicResponse},
        find_coordinator::FindCoordinatorResponse,
        init_producer_id::InitProducerIdResponse,
        list_groups::{ListGroupsResponse, ListedGroup},
        list_offsets::{ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse},
        offset_commit::{OffsetCommitResponse, OffsetCommitResponsePartition, OffsetCommitResponseTopic},
        offset_fetch::{OffsetFetchResponse, OffsetFetchResponsePartition, OffsetFetchResponseTopic},
        offset_for_leader_epoch::{EpochEndOffset, OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult},
        produce::{PartitionProduceResponse, ProduceResponse, TopicProduceResponse},
        scram_credentials::DescribeUserScramCredentialsResponse,
        share_group::{DescribedShareGroup, ShareGroupDescribeResponse},
    },
    record::Batch,
};
use std::time::Duration;

fn orders() -> [TopicPartition; 1] {
    [TopicPartition::new("orders", 0)]
}

fn fence() -> Acl {
    Acl::deny("User:*", Operation::Write, Pattern::topic("orders"))
}

fn offset(error_code: ErrorCode, offset: i64) -> Reply {
    let partitions = vec![ListOffsetsPartitionResponse { error_code, offset, ..Default::default() }];
    reply(ListOffsetsResponse {
        topics: vec![ListOffsetsTopicResponse { name: "orders".into(), partitions }],
        ..Default::default()
    })
}

/// A cluster of one broker, with the topic `orders` and a streams group `app`.
fn cluster(port: u16, request: RequestBody) -> Reply {
    respond(port, &request)
}

fn respond(port: u16, request: &RequestBody) -> Reply {
    let name = "orders".to_owned();
    match request {
        RequestBody::Metadata(request) if !request.allow_auto_topic_creation => {
            metadata(&[port], &[0], TOPIC_ID)
        }
        RequestBody::ListOffsets(request) => offset(ErrorCode::NONE, 10 - i64::from(request.isolation_level)),
        RequestBody::OffsetForLeaderEpoch(request) => {
            let leader_epoch = request.topics[0].partitions[0].leader_epoch;
            let partitions = vec![EpochEndOffset { leader_epoch, end_offset: 8, ..Default::default() }];
            let topics = vec![OffsetForLeaderTopicResult { topic: name, partitions }];
            reply(OffsetForLeaderEpochResponse { topics, ..Default::default() })
        }
        RequestBody::DescribeProducers(_) => {
            let producers = [-1, 9].map(|current_txn_start_offset| ProducerState {
                current_txn_start_offset,
                ..Default::default()
            });
            let partitions =
                vec![PartitionResponse { active_producers: producers.to_vec(), ..Default::default() }];
            reply(DescribeProducersResponse {
                topics: vec![TopicResponse { name, partitions }],
                ..Default::default()
            })
        }
        RequestBody::InitProducerId(_) => {
            reply(InitProducerIdResponse { producer_id: 3, ..Default::default() })
        }
        RequestBody::Produce(request) if request.acks == -1 => {
            let partition_responses =
                vec![PartitionProduceResponse { base_offset: 10, ..Default::default() }];
            reply(ProduceResponse {
                responses: vec![TopicProduceResponse { name, partition_responses, ..Default::default() }],
                ..Default::default()
            })
        }
        RequestBody::DescribeConfigs(request) => {
            let resource_name = request.resources[0].resource_name.clone();
            let results = vec![DescribeConfigsResult { resource_name, ..Default::default() }];
            reply(DescribeConfigsResponse { results, ..Default::default() })
        }
        RequestBody::DescribeLogDirs(_) => reply(DescribeLogDirsResponse::default()),
        RequestBody::FindCoordinator(_) => reply(FindCoordinatorResponse {
            host: "127.0.0.1".into(),
            port: port.into(),
            ..Default::default()
        }),
        RequestBody::OffsetFetch(_) => {
            let partitions = [4, -1].map(|committed_offset| OffsetFetchResponsePartition {
                committed_offset,
                ..Default::default()
            });
            let topics = vec![OffsetFetchResponseTopic { name, partitions: partitions.to_vec() }];
            reply(OffsetFetchResponse { topics, ..Default::default() })
        }
        RequestBody::OffsetCommit(_) => {
            let topics = vec![OffsetCommitResponseTopic {
                name,
                partitions: vec![OffsetCommitResponsePartition::default()],
                ..Default::default()
            }];
            reply(OffsetCommitResponse { topics, ..Default::default() })
        }
        RequestBody::DescribeGroups(_) => {
            let groups = vec![DescribedGroup { group_state: "Dead".into(), ..Default::default() }];
            reply(DescribeGroupsResponse { groups, ..Default::default() })
        }
        RequestBody::ListGroups(_) => {
            let group = ListedGroup {
                group_id: "app".into(),
                protocol_type: "streams".into(),
                group_state: "Stable".into(),
                group_type: "streams".into(),
            };
            reply(ListGroupsResponse { groups: vec![group], ..Default::default() })
        }
        other => respond_to_admin(other),
    }
}

/// Responds to the APIs for newer kinds of group, ACLs, quotas and users.
fn respond_to_admin(request: &RequestBody) -> Reply {
    let error_code = ErrorCode::GROUP_ID_NOT_FOUND;
    match request {
        RequestBody::ConsumerGroupDescribe(_) => {
            let groups = vec![DescribedConsumerGroup { error_code, ..Default::default() }];
            reply(ConsumerGroupDescribeResponse { groups, ..Default::default() })
        }
        RequestBody::ShareGroupDescribe(_) => {
            let groups = vec![DescribedShareGroup { error_code, ..Default::default() }];
            reply(ShareGroupDescribeResponse { groups, ..Default::default() })
        }
        RequestBody::DescribeAcls(_) => {
            let entry = |operation| AclDescription {
                principal: "User:*".into(),
                host: "*".into(),
                operation,
                permission_type: 2,
            };
            let acls = vec![entry(4), entry(99)];
            let resource = DescribeAclsResource {
                resource_type: 2,
                resource_name: "orders".into(),
                pattern_type: 3,
                acls,
            };
            reply(DescribeAclsResponse { resources: vec![resource], ..Default::default() })
        }
        RequestBody::CreateAcls(_) => {
            reply(CreateAclsResponse { results: vec![AclCreationResult::default()], ..Default::default() })
        }
        RequestBody::DeleteAcls(request) if request.filters[0].principal.as_deref() == Some("User:*") => {
            reply(DeleteAclsResponse {
                filter_results: vec![DeleteAclsFilterResult::default()],
                ..Default::default()
            })
        }
        RequestBody::DescribeClientQuotas(_) => reply(DescribeClientQuotasResponse::default()),
        RequestBody::DescribeUserScramCredentials(_) => {
            reply(DescribeUserScramCredentialsResponse::default())
        }
        other => panic!("{other:?}"),
    }
}

/// Callers run the client's futures in tasks.
fn sendable<F: Future + Send>(future: F) -> std::pin::Pin<Box<F>> {
    Box::pin(future)
}

async fn call_partitions(client: &Client) {
    assert_eq!(client.metadata(None).await.unwrap().topic("orders").unwrap().id, Some(TOPIC_ID));
    assert_eq!(client.list_offsets(&orders(), OffsetAt::HighWatermark).await, [Ok(10)]);
    assert_eq!(client.list_offsets(&orders(), OffsetAt::LastStable).await, [Ok(9)]);
    let [partition] = orders();
    let end = client.epoch_ends(&[(partition.clone(), 3)]).await.remove(0).unwrap();
    assert_eq!((end.epoch, end.end_offset, end.leader_epoch), (3, 8, 5));
    let open = client.open_transactions(&orders()).await.remove(0).unwrap();
    assert_eq!((open.len(), open[0].first_offset), (1, 9));
    assert_eq!(client.init_producer().await.unwrap().id, 3);
    assert_eq!(client.produce(&partition, &Batch::parse(batch(0).into()).unwrap()).await, Ok(10));
    assert!(client.fetch(&[], &crate::FetchOptions::default()).await.is_empty());
}

async fn call_cluster(client: &Client) {
    assert!(client.topic_configs(&["orders"]).await[0].is_ok());
    assert!(client.broker_configs(0).await.unwrap().is_empty());
    assert!(client.replica_sizes(0).await.unwrap().is_empty());
    assert!(client.quotas().await.unwrap().is_empty());
    assert!(client.scram_users().await.unwrap().is_empty());
    assert_eq!(client.may_use_topic("orders", Operation::Write).await, Ok(None));
    assert_eq!(client.may_use_cluster(Operation::Alter).await, Ok(None));
    let listing = client.acls().await.unwrap().unwrap();
    assert_eq!((Vec::from_iter(listing.acls), listing.unknown.len()), (vec![fence()], 1));
    client.create_acls(&[fence()]).await.unwrap();
    assert!(client.acl_presence(&fence()).await.unwrap()[&0]);
    client.delete_acls(&[fence()]).await.unwrap();
}

async fn call_groups(client: &Client) {
    let [partition] = orders();
    let committed = [CommittedOffset { partition, offset: 4, leader_epoch: None, metadata: String::new() }];
    assert_eq!(client.group_offsets("app", true).await.unwrap(), committed);
    client.commit_offsets("app", &committed).await.unwrap();
    assert_eq!(client.list_groups().await.unwrap()[0].id, "app");
    assert_eq!(client.describe_group("other").await, Ok(None));
    assert!(client.describe_group("app").await.unwrap().unwrap().may_read("orders"));
}

#[tokio::test]
async fn every_call_has_a_version_in_the_oldest_and_the_newest_kafka() {
    for versions in [KAFKA_2_8, KAFKA_4_4] {
        let broker = Broker::start(versions, cluster).await;
        let client = broker.client();
        sendable(call_partitions(&client)).await;
        sendable(call_cluster(&client)).await;
        sendable(call_groups(&client)).await;
    }
}

#[tokio::test]
async fn streams_group_is_found_in_the_listing() {
    let broker = Broker::start(KAFKA_4_4, cluster).await;
    let group = broker.client().describe_group("app").await.unwrap().unwrap();
    assert!(group.kind == GroupKind::Streams && group.has_members());
}

#[test]
fn subscription_is_unknown_unless_it_is_complete() {
    let subscription = b"\0\x01\0\0\0\x02\0\x01a\0\x02bc\xff\xff\xff\xff";
    assert_eq!(Vec::from_iter(subscribed_topics(subscription).unwrap()), ["a", "bc"]);
    for length in 0..13 {
        assert_eq!(subscribed_topics(&subscription[..length]), None);
    }
}

#[tokio::test]
async fn call_follows_the_leader_to_another_broker() {
    let new = Broker::start(KAFKA_4_4, cluster).await;
    let new_port = new.port;
    let mut leader = 0;
    let old = Broker::start(KAFKA_4_4, move |port, request| match request {
        RequestBody::Metadata(_) => metadata(&[port, new_port], &[leader], TOPIC_ID),
        _ => {
            leader = 1;
            offset(ErrorCode::NOT_LEADER_OR_FOLLOWER, -1)
        }
    })
    .await;
    assert_eq!(old.retrying_client().list_offsets(&orders(), OffsetAt::HighWatermark).await, [Ok(10)]);
}

#[tokio::test]
async fn deposed_leader_that_still_lists_itself_is_not_read() {
    let new = Broker::start(KAFKA_4_4, |port, request| match request {
        RequestBody::Metadata(_) => {
            let mut response = metadata_response(&[port], &[0], TOPIC_ID);
            response.topics[0].partitions[0].leader_epoch = 6;
            reply(response)
        }
        _ => offset(ErrorCode::NONE, 10),
    })
    .await;
    let new_port = new.port;
    let deposed = Broker::start(KAFKA_4_4, move |port, request| match request {
        RequestBody::Metadata(_) => metadata(&[port, new_port], &[0], TOPIC_ID),
        _ => offset(ErrorCode::NONE, 4),
    })
    .await;
    assert_eq!(deposed.client().list_offsets(&orders(), OffsetAt::HighWatermark).await, [Ok(10)]);
}

#[tokio::test]
async fn confirming_client_reads_no_leader_while_a_live_replica_is_unreachable() {
    let unreachable = Broker::start(KAFKA_4_4, |_, _| Reply::Raw(b"")).await;
    let other_port = unreachable.port;
    for (replicas, is_confirmed) in [(vec![0], true), (vec![0, 1], false)] {
        let leader = Broker::start(KAFKA_4_4, move |port, request| match request {
            RequestBody::Metadata(_) => {
                let mut response = metadata_response(&[port, other_port], &[0], TOPIC_ID);
                response.topics[0].partitions[0].replica_nodes.clone_from(&replicas);
                reply(response)
            }
            _ => offset(ErrorCode::NONE, 4),
        })
        .await;
        let client = leader.client();
        assert_eq!(client.list_offsets(&orders(), OffsetAt::HighWatermark).await, [Ok(4)]);
        let end =
            client.confirming_leaders().list_offsets(&orders(), OffsetAt::HighWatermark).await.remove(0);
        let expected = if is_confirmed { Ok(4) } else { Err(true) };
        assert_eq!(end.map_err(|error| error.is_retriable()), expected);
    }
}

#[tokio::test]
async fn address_that_belongs_to_another_cluster_is_not_used() {
    let other = Broker::start(KAFKA_4_4, |port, _| {
        let mut response = metadata_response(&[port], &[0], TOPIC_ID);
        response.cluster_id = Some("target".into());
        reply(response)
    })
    .await;
    let other_port = other.port;
    let source = Broker::start(KAFKA_4_4, move |port, _| {
        let mut response = metadata_response(&[port, other_port], &[1], TOPIC_ID);
        response.cluster_id = Some("source".into());
        reply(response)
    })
    .await;
    let error = source.client().list_offsets(&orders(), OffsetAt::Start).await.remove(0).unwrap_err();
    assert!(error.to_string().contains("belongs to the cluster target"), "{error}");
}

#[tokio::test]
async fn broker_without_a_usable_version_is_reported() {
    let broker = Broker::start(&[[18, 0, 1], [3, 0, 5]], cluster).await;
    assert!(matches!(broker.client().metadata(None).await, Err(Error::Unsupported { api: "Metadata", .. })));
}

#[tokio::test]
async fn invalid_responses_are_errors() {
    let responses: [(&'static [u8], &str); 4] = [
        (b"\x7f\xff\xff\xff", "announces 2147483647 bytes"),
        (b"\0\0\0\x05\0\0\0\x63\0", "another request"),
        // A header, a throttle time, and a count of 2^28 brokers.
        (b"\0\0\0\x0e\0\0\0\x02\0\0\0\0\0\x80\x80\x80\x80\x01", "array declares"),
        (b"\0\0\0\x09\0\0", "closed the connection"),
    ];
    for (bytes, expected) in responses {
        let broker = Broker::start(KAFKA_4_4, move |_, _| Reply::Raw(bytes)).await;
        let message = broker.client().metadata(None).await.unwrap_err().to_string();
        assert!(message.contains(expected), "{message}");
    }
}

#[tokio::test]
async fn silent_broker_times_out() {
    let broker = Broker::start(KAFKA_4_4, |_, _| Reply::Silence).await;
    let mut config = broker.config("", None);
    config.request_timeout = Duration::from_millis(100);
    let error = Client::new(config).metadata(None).await.unwrap_err();
    assert!(error.is_retriable() && error.to_string().contains("timed out"), "{error}");
}
