//! Calls every Kafka API that the broker advertises, with and without each permission that it needs. An API without a rule
//! here fails the test.

use super::{Needs, Secured, TOPIC};
use anyhow::{Result, ensure};
use bytes::Bytes;
use cairn_client::{NewTopic, Operation::*, Pattern, PatternType, ResourceType};
use cairn_proto::{
    kafka::{self as k, ApiKey, ErrorCode, Frame, RequestBody},
    record::BatchOptions,
};
use cairn_tests::{
    kafka::{Fetch, KafkaConnection, metadata_request, produce_request},
    wire,
};
use std::{collections::BTreeSet, time::Duration};

const GROUP: &str = "readers";

/// Builds a message whose other fields have their defaults. Each value is converted with `into`.
macro_rules! m {
    ($module:ident::$name:ident {}) => {
        k::$module::$name::default()
    };
    ($module:ident::$name:ident { $($field:ident: $value:expr),+ }) => {{
        let mut message = k::$module::$name::default();
        $(message.$field = $value.into();)*
        message
    }};
}

// After the macro, which they use.
pub(super) mod audit;
mod cluster;
mod share_groups;
mod topic_ids;

/// A request and its version.
struct Call(RequestBody, i16);

struct Rule(Call, Needs);

fn rule<const N: usize>(
    version: i16,
    request: impl Into<RequestBody>,
    needs: [(cairn_client::Operation, &Pattern); N],
) -> Rule {
    Rule(Call(request.into(), version), needs.map(|(operation, pattern)| (operation, pattern.clone())).into())
}

impl Call {
    fn latest(request: impl Into<RequestBody>) -> Self {
        let request = request.into();
        let version = *request.api().served().end();
        Self(request, version)
    }

    fn api(&self) -> ApiKey {
        self.0.api()
    }

    /// Returns the response, encoded again.
    async fn send(&self, connection: &mut KafkaConnection) -> Result<Frame> {
        let Self(body, version) = self;
        Ok(connection.call_any(*version, body.clone()).await?.frame(0, *version)?)
    }
}

fn record_rules(name: &str) -> Result<Vec<Rule>> {
    let topic = &Pattern::topic(name);
    let cluster = &Pattern::cluster();
    let transaction = &Pattern::new(ResourceType::TransactionalId, "x", PatternType::Literal);
    let produce = produce_request(name, -1, wire::batch(BatchOptions::default(), &[b"value"])?.into());
    let fetch = Fetch {
        topic: name,
        topic_id: uuid::Uuid::nil(),
        offset: 0,
        min_bytes: 0,
        max_wait_ms: 0,
        max_bytes: 1000,
    }
    .request();
    let offsets = m!(list_offsets::ListOffsetsTopic {
        name: name,
        partitions: [m!(list_offsets::ListOffsetsPartition { timestamp: -1 })]
    });
    let epochs =
        m!(offset_for_leader_epoch::OffsetForLeaderTopic { topic: name, partitions: [Default::default()] });
    let producers = m!(describe_producers::TopicRequest { name: name, partition_indexes: [0] });
    let deletion = m!(delete_records::DeleteRecordsTopic { name: name, partitions: [Default::default()] });
    Ok(vec![
        rule(
            9,
            k::produce::ProduceRequest { transactional_id: Some("x".into()), ..produce.clone() },
            [(Write, transaction), (Write, topic)],
        ),
        rule(9, produce, [(Write, topic)]),
        // A replica id grants nothing.
        rule(12, k::fetch::FetchRequest { replica_id: 1, ..fetch }, [(Read, topic)]),
        rule(7, m!(list_offsets::ListOffsetsRequest { topics: [offsets] }), [(Describe, topic)]),
        rule(
            4,
            m!(offset_for_leader_epoch::OffsetForLeaderEpochRequest { topics: [epochs] }),
            [(Describe, topic)],
        ),
        rule(0, m!(describe_producers::DescribeProducersRequest { topics: [producers] }), [(Read, topic)]),
        rule(2, m!(delete_records::DeleteRecordsRequest { topics: [deletion] }), [(Delete, topic)]),
        rule(4, m!(init_producer_id::InitProducerIdRequest {}), [(IdempotentWrite, cluster)]),
        rule(4, m!(init_producer_id::InitProducerIdRequest {}), [(Write, topic)]),
        rule(
            4,
            m!(init_producer_id::InitProducerIdRequest {
                transactional_id: "x".to_owned(),
                transaction_timeout_ms: 1000
            }),
            [(Write, transaction)],
        ),
        rule(
            3,
            m!(find_coordinator::FindCoordinatorRequest { key: "x", key_type: 1_i8 }),
            [(Describe, transaction)],
        ),
    ])
}

fn topic_rules(name: &str) -> Vec<Rule> {
    let topic = &Pattern::topic(name);
    let cluster = &Pattern::cluster();
    let create =
        m!(create_topics::CreatableTopic { name: name, num_partitions: 1, replication_factor: 1_i16 });
    let create = m!(create_topics::CreateTopicsRequest { topics: [create] });
    let grow = m!(create_partitions::CreatePartitionsTopic { name: name, count: 2 });
    let described = m!(describe_topic_partitions::TopicRequest { name: name });
    let mut rules = vec![
        rule(12, metadata_request(name, false), [(Describe, topic)]),
        rule(
            12,
            metadata_request("created", true),
            [(Describe, &Pattern::topic("created")), (Create, cluster)],
        ),
        rule(
            0,
            m!(describe_topic_partitions::DescribeTopicPartitionsRequest { topics: [described] }),
            [(Describe, topic)],
        ),
        rule(7, create.clone(), [(Create, topic)]),
        rule(7, create, [(Create, cluster)]),
        rule(3, m!(create_partitions::CreatePartitionsRequest { topics: [grow] }), [(Alter, topic)]),
        rule(
            5,
            m!(delete_topics::DeleteTopicsRequest { topic_names: ["doomed".to_owned()] }),
            [(Delete, &Pattern::topic("doomed"))],
        ),
    ];
    for (kind, name, pattern) in [(2_i8, name, topic), (4, "1", cluster), (4, "", cluster)] {
        let described =
            m!(describe_configs::DescribeConfigsResource { resource_type: kind, resource_name: name });
        let replaced = m!(alter_configs::AlterConfigsResource { resource_type: kind, resource_name: name });
        let altered =
            m!(incremental_alter_configs::AlterConfigsResource { resource_type: kind, resource_name: name });
        rules.extend([
            rule(
                4,
                m!(describe_configs::DescribeConfigsRequest { resources: [described] }),
                [(DescribeConfigs, pattern)],
            ),
            rule(
                2,
                m!(alter_configs::AlterConfigsRequest { resources: [replaced] }),
                [(AlterConfigs, pattern)],
            ),
            rule(
                1,
                m!(incremental_alter_configs::IncrementalAlterConfigsRequest { resources: [altered] }),
                [(AlterConfigs, pattern)],
            ),
        ]);
    }
    rules
}

fn group_rules(name: &str) -> Vec<Rule> {
    let topic = &Pattern::topic(name);
    let group = &Pattern::group(GROUP);
    let offset = m!(offset_commit::OffsetCommitRequestPartition { committed_offset: 7 });
    let commit = m!(offset_commit::OffsetCommitRequestTopic { name: name, partitions: [offset] });
    let fetch = m!(offset_fetch::OffsetFetchRequestTopic { name: name, partition_indexes: [0] });
    let deleted = m!(offset_delete::OffsetDeleteRequestPartition { partition_index: 1 });
    let delete = m!(offset_delete::OffsetDeleteRequestTopic { name: name, partitions: [deleted] });
    vec![
        rule(3, m!(find_coordinator::FindCoordinatorRequest { key: GROUP }), [(Describe, group)]),
        rule(5, m!(join_group::JoinGroupRequest { group_id: GROUP }), [(Read, group)]),
        rule(3, m!(sync_group::SyncGroupRequest { group_id: GROUP }), [(Read, group)]),
        rule(3, m!(heartbeat::HeartbeatRequest { group_id: GROUP }), [(Read, group)]),
        rule(2, m!(leave_group::LeaveGroupRequest { group_id: GROUP }), [(Read, group)]),
        rule(
            7,
            m!(offset_commit::OffsetCommitRequest { group_id: GROUP, topics: [commit] }),
            [(Read, group), (Read, topic)],
        ),
        rule(
            7,
            m!(offset_fetch::OffsetFetchRequest { group_id: GROUP, topics: vec![fetch] }),
            [(Describe, group), (Describe, topic)],
        ),
        rule(
            0,
            m!(offset_delete::OffsetDeleteRequest { group_id: GROUP, topics: [delete] }),
            [(Delete, group), (Read, topic)],
        ),
        rule(
            5,
            m!(describe_groups::DescribeGroupsRequest { groups: [GROUP.to_owned()] }),
            [(Describe, group)],
        ),
        rule(
            2,
            m!(delete_groups::DeleteGroupsRequest { groups_names: ["other".to_owned()] }),
            [(Delete, &Pattern::group("other"))],
        ),
        // `permissions` checks that the list is filtered.
        rule(4, m!(list_groups::ListGroupsRequest {}), []),
    ]
}

/// Like `rule`, in the latest version.
fn latest<const N: usize>(
    request: impl Into<RequestBody>,
    needs: [(cairn_client::Operation, &Pattern); N],
) -> Rule {
    Rule(Call::latest(request), needs.map(|(operation, pattern)| (operation, pattern.clone())).into())
}

fn transaction_rules(name: &str) -> Vec<Rule> {
    let topic = &Pattern::topic(name);
    let group = &Pattern::group(GROUP);
    let id = &Pattern::new(ResourceType::TransactionalId, "x", PatternType::Literal);
    let added = m!(transactions::TransactionTopic { name: name, partitions: [0] });
    let offsets =
        m!(transactions::TxnOffsetCommitRequestTopic { name: name, partitions: [Default::default()] });
    vec![
        latest(
            m!(transactions::AddPartitionsToTxnRequest { transactional_id: "x", topics: [added] }),
            [(Write, id), (Write, topic)],
        ),
        latest(
            m!(transactions::AddOffsetsToTxnRequest { transactional_id: "x", group_id: GROUP }),
            [(Write, id), (Read, group)],
        ),
        rule(
            5,
            m!(transactions::TxnOffsetCommitRequest {
                transactional_id: "x",
                group_id: GROUP,
                topics: [offsets]
            }),
            [(Write, id), (Read, group), (Read, topic)],
        ),
        latest(m!(transactions::EndTxnRequest { transactional_id: "x" }), [(Write, id)]),
        latest(
            m!(describe_transactions::DescribeTransactionsRequest { transactional_ids: ["x".to_owned()] }),
            [(Describe, id)],
        ),
        // `permissions` checks that the list is filtered.
        latest(m!(describe_transactions::ListTransactionsRequest {}), []),
    ]
}

fn consumer_group_rules(name: &str) -> Vec<Rule> {
    let topic = &Pattern::topic(name);
    let group = &Pattern::group("modern");
    let heartbeat = m!(consumer_group::ConsumerGroupHeartbeatRequest {
        group_id: "modern",
        member_id: "m",
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: vec![name.to_owned()],
        topic_partitions: Vec::new()
    });
    let groups = || ["modern".to_owned()];
    let fetch = m!(offset_fetch::OffsetFetchRequestGroup { group_id: "modern" });
    vec![
        latest(m!(consumer_group::ConsumerGroupDescribeRequest { group_ids: groups() }), [(Describe, group)]),
        latest(m!(describe_groups::DescribeGroupsRequest { groups: groups() }), [(Describe, group)]),
        rule(9, m!(offset_fetch::OffsetFetchRequest { groups: [fetch] }), [(Describe, group)]),
        latest(heartbeat, [(Read, group), (Describe, topic)]),
    ]
}

fn rules(topic: &str) -> Result<Vec<Rule>> {
    let groups = [
        group_rules(topic),
        transaction_rules(topic),
        consumer_group_rules(topic),
        share_groups::rules(topic),
    ];
    Ok([record_rules(topic)?, topic_rules(topic), cluster::rules(topic)]
        .into_iter()
        .chain(groups)
        .flatten()
        .collect())
}

fn denial_code(pattern: &Pattern) -> ErrorCode {
    match pattern.resource_type {
        ResourceType::Topic => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
        ResourceType::Group => ErrorCode::GROUP_AUTHORIZATION_FAILED,
        ResourceType::TransactionalId => ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
        _ => ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
    }
}

#[tokio::test]
async fn every_api_needs_exactly_its_permissions() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    secured.admin.create_topic(NewTopic::named("doomed")).await?;
    secured.admin.set_group_offsets(GROUP, [(TOPIC.to_owned(), 0, 0)]).await?;
    let mut connection = secured.user_kafka().await?;
    let advertised = connection.call(0, &k::api_versions::ApiVersionsRequest::default()).await?.api_keys;
    let logins = [ApiKey::SaslHandshake.number(), ApiKey::SaslAuthenticate.number()];
    let covered: BTreeSet<i16> =
        rules(TOPIC)?.iter().map(|Rule(call, _)| call.api().number()).chain(logins).collect();
    assert_eq!(advertised.iter().map(|api| api.api_key).collect::<BTreeSet<_>>(), covered);
    let id: uuid::Uuid = secured.admin.describe_topic(TOPIC).await?.summary.topic_id.parse()?;
    for Rule(call, needs) in
        rules(TOPIC)?.into_iter().chain(topic_ids::rules(id)).chain([share_groups::fetch_rule(id)])
    {
        let either = [Pattern::topic(""), Pattern::cluster()];
        let codes: Vec<_> =
            needs.iter().map(|(_, pattern)| pattern).chain(&either).map(denial_code).collect();
        let is_denied = async || {
            Ok(call.send(&mut connection).await?.first_error().is_some_and(|code| codes.contains(&code)))
        };
        secured.check_rule(call.api().name(), &needs, is_denied).await?;
    }
    Ok(())
}

#[tokio::test]
async fn denial_does_not_reveal_whether_a_topic_exists() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let mut connection = secured.user_kafka().await?;
    let text =
        |frame: Frame| frame.chunks().cloned().collect::<Vec<Bytes>>().concat().escape_ascii().to_string();
    for (Rule(present, _), Rule(missing, _)) in rules(TOPIC)?.into_iter().zip(rules("missing")?) {
        let responses =
            (text(present.send(&mut connection).await?), text(missing.send(&mut connection).await?));
        assert_eq!(responses.0.replace(TOPIC, "missing"), responses.1, "{:?}", present.api());
    }
    Ok(())
}

#[tokio::test]
async fn only_api_versions_works_before_the_login() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    for Rule(call, _) in rules(TOPIC)? {
        let mut connection = secured.kafka().await?;
        let is_served = call.send(&mut connection).await.is_ok();
        ensure!(is_served == (call.api() == ApiKey::ApiVersions), "{:?}", call.api());
        ensure!(is_served || connection.wait_for_close(Duration::from_secs(5)).await?.1.is_empty());
    }
    assert_eq!(secured.admin.describe_topic(TOPIC).await?.partitions[0].high_watermark, Some(0));
    Ok(())
}
