//! Calls every gRPC method and HTTP route, without a login and with and without each permission that it needs. One without a
//! rule here fails the test.

use super::{Needs, PASSWORD, Secured, TOPIC, USER, basic};
use anyhow::Result;
use bytes::{Buf as _, BufMut as _, Bytes};
use cairn_client::{
    Channel, NewTopic, Operation, Operation::*, Pattern, PatternType, ResourceType, Security,
};
use cairn_proto::{record::BatchOptions, v1};
use prost::Message;
use std::collections::BTreeSet;
use tonic::{
    Code, Request, Status,
    client::Grpc,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};

const GROUP: &str = "readers";

/// Builds a message whose other fields have their defaults. Each value is converted with `into`.
macro_rules! m {
    ($name:ident { $($field:ident: $value:expr),* }) => {{
        let mut message = v1::$name::default();
        $(message.$field = $value.into();)*
        message
    }};
}

// After the macro, which it uses.
pub(super) mod audit;

/// Passes messages through as bytes.
#[derive(Clone, Copy)]
struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(message);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

/// Sends one message to a method of any kind, and returns the first response as text.
async fn call(channel: &Channel, method: &str, message: Bytes) -> Result<Result<String, Status>> {
    let mut client = Grpc::new(channel.clone());
    client.ready().await?;
    let response = client.server_streaming(Request::new(message), format!("/{method}").parse()?, Raw).await;
    let first = async { response?.into_inner().message().await }.await;
    Ok(first.map(|bytes| String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned()))
}

type Rule = (String, Bytes, Needs);

fn rule<const N: usize>(method: &str, request: impl Message, needs: [(Operation, &Pattern); N]) -> Rule {
    (
        format!("cairn.v1.{method}"),
        request.encode_to_vec().into(),
        needs.map(|(operation, pattern)| (operation, pattern.clone())).into(),
    )
}

fn topic_rules(id: &Bytes) -> Result<Vec<Rule>> {
    let topic = &Pattern::topic(TOPIC);
    let cluster = &Pattern::cluster();
    let batch = cairn_tests::wire::batch(BatchOptions::default(), &[b"value"])?;
    let subscribe = m!(Subscribe { topic_id: id.clone(), leader_epoch: -1, last_epoch: -1 });
    let query =
        m!(OffsetQuery { topic_id: id.clone(), leader_epoch: -1, at: v1::offset_query::At::Latest(true) });
    let retention = [("retention.ms".to_owned(), "86400000".to_owned())];
    Ok(vec![
        rule(
            "Log/Produce",
            cairn_tests::wire::produce_request(1, id.clone(), batch.into()),
            [(Write, topic)],
        ),
        rule(
            "Log/Fetch",
            m!(FetchRequest { subscribe: [subscribe], add_credit_bytes: 1000_u64 }),
            [(Read, topic)],
        ),
        rule("Log/ListOffsets", m!(ListOffsetsRequest { queries: [query] }), [(Describe, topic)]),
        rule(
            "Log/InitProducerId",
            m!(InitProducerIdRequest { producer_id: -1, producer_epoch: -1 }),
            [(Write, topic)],
        ),
        rule(
            "Records/Send",
            m!(SendRecordsRequest { topic: TOPIC, records: [Default::default()] }),
            [(Write, topic)],
        ),
        rule(
            "Appends/Append",
            m!(AppendRequest {
                topic: TOPIC,
                records: [Default::default()],
                expected_offset: Some(0_i64),
                append_id: "a"
            }),
            [(Write, topic)],
        ),
        rule("Records/Read", m!(ReadRecordsRequest { topic: TOPIC }), [(Read, topic)]),
        rule(
            "Records/Find",
            m!(FindRecordsRequest { topic: TOPIC, key: v1::find_records_request::Key::KeyText("k".into()) }),
            [(Read, topic)],
        ),
        rule("Cluster/Watch", m!(WatchRequest { topics: [TOPIC.to_owned()] }), [(Describe, topic)]),
        rule("Admin/CreateTopic", m!(CreateTopicRequest { name: "created" }), [(Create, cluster)]),
        rule(
            "Admin/DeleteTopic",
            m!(DeleteTopicRequest { name: "doomed" }),
            [(Delete, &Pattern::topic("doomed"))],
        ),
        rule(
            "Admin/AlterTopic",
            m!(AlterTopicRequest { name: TOPIC, partitions: 2, set: retention }),
            [(Alter, topic), (AlterConfigs, topic)],
        ),
        rule("Configuration/DescribeThrottles", (), [(DescribeConfigs, cluster)]),
        rule("Admin/DescribeTopic", m!(DescribeTopicRequest { name: TOPIC }), [(Describe, topic)]),
        rule("Lineage/GetLineage", m!(LineageRequest { topic: TOPIC }), [(Describe, topic)]),
        rule("Admin/DeleteRecords", m!(DeleteRecordsRequest { name: TOPIC }), [(Delete, topic)]),
        rule("Erasures/StartErasure", m!(StartErasureRequest { topic: TOPIC }), [(Delete, topic)]),
        rule("Erasures/DescribeErasure", m!(DescribeErasureRequest { topic: TOPIC }), [(Describe, topic)]),
        // `permissions` checks that the list is filtered.
        rule("Admin/ListTopics", (), []),
    ])
}

fn link_rules(id: &Bytes) -> Vec<Rule> {
    let topic = &Pattern::topic(TOPIC);
    // With another id, the permitted calls leave the topic writable.
    let change = m!(ChangeLinkRequest { link: "old", topic: TOPIC, topic_id: vec![0_u8; 16] });
    let creation = m!(CreateTopicRequest { name: "linked" });
    vec![
        rule(
            "Links/CreateLinkedTopic",
            m!(CreateLinkedTopicRequest { link: "old", topic: creation }),
            [(Create, &Pattern::cluster())],
        ),
        rule("Links/LinkTopic", change.clone(), [(Alter, topic), (Delete, topic)]),
        rule("Links/PromoteTopic", change, [(Alter, topic)]),
        // The service's tests check that the list is filtered.
        rule("Links/ListLinkedTopics", (), []),
        rule(
            "Imports/Import",
            m!(ImportRequest { link: "old", topic_id: id.clone(), leader_epoch: -1 }),
            [(Write, topic), (Alter, topic)],
        ),
    ]
}

fn setting_rules() -> Vec<Rule> {
    let topic = &Pattern::topic(TOPIC);
    let reset = m!(AlterTopicRequest { name: TOPIC, reset: ["segment.ms".to_owned()] });
    let settings = v1::change_settings_request::Change::Topic(reset);
    let deletion = v1::proposed_change::Kind::DeleteTopic(m!(DeleteTopicRequest { name: TOPIC }));
    let group_change = m!(GroupOrOtherChange { group: m!(AlterQueueSettingsRequest { group: GROUP }) });
    vec![
        rule(
            "Configuration/ValidateChanges",
            m!(ValidateChangesRequest { changes: [m!(ProposedChange { kind: deletion })] }),
            [(Delete, topic)],
        ),
        rule(
            "GroupSettings/ValidateWithGroupSettings",
            m!(ValidateWithGroupSettingsRequest { changes: [group_change] }),
            [(AlterConfigs, &Pattern::group(GROUP))],
        ),
        // The list is filtered.
        rule("GroupSettings/ListGroupSettings", (), []),
        // The service's tests check that the result is filtered.
        rule("PrivateTexts/DecryptTexts", (), []),
        rule("PrivateTexts/EncryptTexts", (), []),
        rule("Writers/CompareWriters", (), []),
        rule(
            "Settings/ChangeSettings",
            m!(ChangeSettingsRequest { change: settings, dry_run: true }),
            [(AlterConfigs, topic)],
        ),
    ]
}

fn batch_rules() -> Vec<Rule> {
    let topic = &Pattern::topic(TOPIC);
    let creation = v1::proposed_change::Kind::CreateTopic(m!(CreateTopicRequest { name: "batched" }));
    let change = m!(GroupOrOtherChange { other: m!(ProposedChange { kind: creation }) });
    let names = [TOPIC.to_owned()];
    vec![
        rule(
            "Batches/MakeChanges",
            m!(MakeChangesRequest { changes: [change] }),
            [(Create, &Pattern::cluster())],
        ),
        rule(
            "Batches/DescribeTopics",
            m!(DescribeTopicsRequest { names: names.clone() }),
            [(Describe, topic)],
        ),
        rule(
            "Batches/DescribeTopics",
            m!(DescribeTopicsRequest { names: names, detail: v1::TopicDetail::OwnSettings }),
            [(Describe, topic), (DescribeConfigs, topic)],
        ),
    ]
}

fn group_rules() -> Vec<Rule> {
    let topic = &Pattern::topic(TOPIC);
    let group = &Pattern::group(GROUP);
    let partitions = [m!(TopicPartitions { topic: TOPIC, partitions: [1] })];
    let offset = m!(OffsetToCommit { topic: TOPIC, offset: 1 });
    let heartbeat = m!(GroupHeartbeatRequest { group: GROUP, member_id: "m", topics: [TOPIC.to_owned()] });
    vec![
        rule("Groups/FindCoordinator", m!(FindCoordinatorRequest { group: GROUP }), [(Describe, group)]),
        rule("Groups/Heartbeat", heartbeat, [(Read, group), (Describe, topic)]),
        rule("Groups/Leave", m!(LeaveGroupRequest { group: GROUP, member_id: "m" }), [(Read, group)]),
        rule(
            "Groups/CommitOffsets",
            m!(CommitOffsetsRequest { group: GROUP, offsets: [offset] }),
            [(Read, group), (Read, topic)],
        ),
        rule(
            "Groups/FetchOffsets",
            m!(FetchOffsetsRequest { group: GROUP, topics: partitions.clone() }),
            [(Describe, group), (Describe, topic)],
        ),
        rule(
            "Groups/DeleteOffsets",
            m!(DeleteOffsetsRequest { group: GROUP, topics: partitions }),
            [(Delete, group), (Read, topic)],
        ),
        rule("Groups/DescribeGroup", m!(DescribeGroupRequest { group: GROUP }), [(Describe, group)]),
        rule(
            "Groups/DeleteGroup",
            m!(DeleteGroupRequest { group: "other" }),
            [(Delete, &Pattern::group("other"))],
        ),
        rule("Groups/ListGroups", (), []),
    ]
}

fn queue_rules() -> Vec<Rule> {
    const QUEUE: &str = "workers";
    let topic = &Pattern::topic(TOPIC);
    let group = &Pattern::group(QUEUE);
    let topics = [TOPIC.to_owned()];
    let read = [(Read, group), (Read, topic)];
    let add = [m!(TopicPartitions { topic: TOPIC, partitions: [0] })];
    let accept = v1::AcknowledgementType::Accept;
    let acknowledgements = [m!(Acknowledgement { receipt: m!(Receipt { topic: TOPIC }), r#type: accept })];
    let dead_letters = [("errors.deadletterqueue.topic.name".to_owned(), TOPIC.to_owned())];
    vec![
        rule(
            "Queues/ResetQueue",
            m!(ResetQueueRequest { group: QUEUE, offsets: [m!(QueueOffset { topic: TOPIC })] }),
            read,
        ),
        rule(
            "QueueStarts/StartQueue",
            m!(ResetQueueRequest { group: QUEUE, offsets: [m!(QueueOffset { topic: TOPIC })] }),
            read,
        ),
        rule(
            "Queues/Heartbeat",
            m!(QueueHeartbeatRequest { group: QUEUE, member_id: "m", topics: topics.clone() }),
            [(Read, group), (Describe, topic)],
        ),
        rule("Queues/Receive", m!(ReceiveRequest { group: QUEUE, add: add, clear_credit: true }), read),
        rule("Queues/Take", m!(TakeRequest { group: QUEUE, topics: topics }), read),
        rule(
            "Queues/Acknowledge",
            m!(AcknowledgeRequest { group: QUEUE, acknowledgements: acknowledgements }),
            read,
        ),
        rule("Queues/ListQueues", (), []),
        rule("Queues/DescribeQueue", m!(DescribeQueueRequest { group: QUEUE }), [(Describe, group)]),
        rule("Queues/ListDeadJobs", m!(ListDeadJobsRequest { group: QUEUE }), [(Describe, group)]),
        rule("Queues/RedriveDeadJobs", m!(DeadJobsRequest { group: QUEUE, topic: TOPIC }), read),
        rule(
            "Queues/DiscardDeadJobs",
            m!(DeadJobsRequest { group: QUEUE, topic: TOPIC }),
            [(Delete, group), (Read, topic)],
        ),
        rule(
            "Queues/DescribeQueueSettings",
            m!(DescribeQueueSettingsRequest { group: QUEUE }),
            [(DescribeConfigs, group)],
        ),
        rule(
            "Queues/AlterQueueSettings",
            m!(AlterQueueSettingsRequest { group: QUEUE, set: dead_letters }),
            [(AlterConfigs, group), (Write, topic)],
        ),
    ]
}

fn transaction_rules() -> Vec<Rule> {
    let topic = &Pattern::topic(TOPIC);
    let group = &Pattern::group(GROUP);
    let id = &Pattern::new(ResourceType::TransactionalId, "x", PatternType::Literal);
    let named = m!(TransactionalIdRequest { transactional_id: "x" });
    let producer = v1::ProducerIdentity::default();
    let offsets = [m!(OffsetToCommit { topic: TOPIC, offset: 1 })];
    let partitions = [m!(TopicPartitions { topic: TOPIC, partitions: [0] })];
    vec![
        rule("Transactions/FindCoordinator", named.clone(), [(Describe, id)]),
        rule(
            "Transactions/InitProducer",
            m!(InitProducerRequest { transactional_id: "x", timeout_ms: 1000_u32 }),
            [(Write, id)],
        ),
        rule(
            "Transactions/EndTransaction",
            m!(EndTransactionRequest { transactional_id: "x", producer: producer }),
            [(Write, id)],
        ),
        rule(
            "Transactions/CommitOffsets",
            m!(CommitTransactionOffsetsRequest {
                transactional_id: "x",
                producer: producer,
                group: GROUP,
                offsets: offsets
            }),
            [(Write, id), (Read, group), (Read, topic)],
        ),
        rule(
            "Transactions/FetchStableOffsets",
            m!(FetchOffsetsRequest { group: GROUP, topics: partitions }),
            [(Describe, group), (Describe, topic)],
        ),
        rule("Transactions/Describe", named.clone(), [(Describe, id)]),
        rule("Transactions/Abort", named, [(Write, id)]),
        // `permissions` checks that the lists are filtered.
        rule("Transactions/List", (), []),
        rule("Transactions/ListOpen", (), []),
    ]
}

fn cluster_rules() -> Vec<Rule> {
    let cluster = &Pattern::cluster();
    let with_empty_requests: [(Operation, &[&str]); 4] = [
        (
            Describe,
            &[
                "Cluster/Status",
                "Admin/ListReassignments",
                "Admin/DescribeQuorum",
                "BackupHealth/GetBackupCondition",
                "BackupHealth/GetBackupReport",
                "Backups/ListBackups",
                "Balancer/DescribeBalancer",
                "Balancer/PlanRebalance",
                "Clients/ListClients",
                "Disks/GetDiskActivity",
                "ObservedHealth/GetHealth",
                "PeerProbes/GetProbes",
                "PeerProbes/GetReport",
                "Security/ListUsers",
                "Security/ListAcls",
            ],
        ),
        (
            Alter,
            &[
                "Admin/AlterReassignments",
                "Admin/DrainBroker",
                "Admin/DemoteBroker",
                "Admin/RemoveBroker",
                "Admin/ElectLeaders",
                "Admin/AddVoter",
                "Admin/RemoveVoter",
                "Backups/AdoptStore",
                "Backups/VerifyStore",
                "Balancer/AlterBalancer",
                "Balancer/DecommissionBroker",
                "Security/SetPassword",
                "Security/DeleteUser",
                "Security/CreateAcls",
                "Security/DeleteAcls",
            ],
        ),
        (
            DescribeConfigs,
            &["TopicDefaults/DescribeTopicDefaults", "Telemetry/GetLogLevel", "Security/ListQuotas"],
        ),
        (AlterConfigs, &["TopicDefaults/AlterTopicDefaults", "Telemetry/SetLogLevel"]),
    ];
    let unclean = m!(ElectLeadersRequest {
        election: v1::Election::Unclean,
        partitions: [m!(PartitionElection { topic: TOPIC })]
    });
    let mut rules = vec![
        rule("Diagnostics/ReadClock", (), []),
        rule("ObservedHealth/GetAvailability", (), []),
        // Past events would quote earlier denials.
        rule("Telemetry/ListEvents", m!(ListEventsRequest { since_ms: 1_i64 << 50 }), [(Describe, cluster)]),
        rule("Backups/RestoreCluster", (), [(Alter, cluster), (AlterConfigs, cluster)]),
        rule("Admin/ElectLeaders", unclean, [(Alter, cluster)]),
        // The end of a started rebalance would change the metadata during a later check.
        rule("Balancer/Rebalance", m!(RebalanceRequest { cancel: true }), [(Alter, cluster)]),
        rule("Security/SetAclMode", m!(SetAclModeRequest { mode: "enforce" }), [(Alter, cluster)]),
        rule(
            "Security/AlterQuotas",
            m!(AlterQuotasRequest { entity: [m!(QuotaEntityPart { entity_type: "ip" })] }),
            [(AlterConfigs, cluster)],
        ),
    ];
    for (operation, methods) in with_empty_requests {
        rules.extend(methods.iter().map(|method| rule(method, (), [(operation, cluster)])));
    }
    rules
}

fn schema_rules() -> Vec<Rule> {
    let topic = &Pattern::topic(TOPIC);
    let cluster = &Pattern::cluster();
    let subject = &format!("{TOPIC}-value");
    let schema = m!(Schema { text: r#""long""# });
    let filter = v1::list_schema_versions_request::Filter::Subject(subject.clone());
    let version = m!(GetSchemaVersionRequest { subject: subject });
    let deletion = m!(DeleteSchemaVersionsRequest { subject: subject });
    let import = m!(SchemaSettings { mode: "IMPORT".to_owned() });
    vec![
        rule(
            "Schemas/RegisterSchema",
            m!(RegisterSchemaRequest { subject: subject, schema: schema }),
            [(Write, topic)],
        ),
        rule("Schemas/FindSchema", m!(FindSchemaRequest { subject: subject }), [(Describe, topic)]),
        rule("Schemas/CheckSchema", m!(CheckSchemaRequest { subject: subject }), [(Describe, topic)]),
        rule("Schemas/GetSchema", m!(GetSchemaRequest { id: 1 }), [(Describe, topic)]),
        rule("Schemas/GetSchemaVersion", version, [(Describe, topic)]),
        // `schemas::access` checks that the lists are filtered.
        rule("Schemas/ListSubjects", (), []),
        rule(
            "Schemas/ListSchemaVersions",
            m!(ListSchemaVersionsRequest { filter: filter }),
            [(Describe, topic)],
        ),
        rule("Schemas/DeleteSchemaVersions", deletion, [(Delete, topic)]),
        rule("Schemas/GetSchemaSettings", (), []),
        rule(
            "Schemas/GetSchemaSettings",
            m!(GetSchemaSettingsRequest { subject: subject.clone() }),
            [(Describe, topic)],
        ),
        rule("Schemas/AlterSchemaSettings", (), [(AlterConfigs, cluster)]),
        rule(
            "Schemas/AlterSchemaSettings",
            m!(AlterSchemaSettingsRequest { subject: subject.clone() }),
            [(AlterConfigs, topic)],
        ),
        rule(
            "Schemas/AlterSchemaSettings",
            m!(AlterSchemaSettingsRequest { subject: subject.clone(), set: import }),
            [(AlterConfigs, topic), (AlterConfigs, cluster)],
        ),
        rule("Schemas/AdoptSchemas", (), [(Alter, cluster)]),
        rule("Schemas/RepairSchemas", (), [(Alter, cluster)]),
    ]
}

/// The second version of `Schemas` accepts the first version's requests, and needs the same permissions.
fn with_second_version(rules: Vec<Rule>, declared: &BTreeSet<String>) -> Vec<Rule> {
    let additions = [
        rule("Schemas/ListSchemaSettings", (), []),
        rule("Schemas/InspectSchemas", (), [(Alter, &Pattern::cluster())]),
    ];
    let both = rules.into_iter().chain(additions).flat_map(|(method, request, needs)| {
        let second = (method.replace("cairn.v1.", "cairn.v2."), request.clone(), needs.clone());
        [(method, request, needs), second]
    });
    both.filter(|(method, ..)| declared.contains(method)).collect()
}

fn declared_methods() -> Result<BTreeSet<String>> {
    let files = prost_types::FileDescriptorSet::decode(cairn_proto::FILE_DESCRIPTOR_SET)?.file;
    let services = files.iter().flat_map(|file| file.service.iter().map(|service| (file.package(), service)));
    Ok(services
        .flat_map(|(package, service)| {
            service.method.iter().map(move |method| format!("{package}.{}/{}", service.name(), method.name()))
        })
        .collect())
}

#[tokio::test]
async fn every_method_needs_a_login_and_exactly_its_permissions() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    secured.admin.create_topic(NewTopic::named("doomed")).await?;
    secured.admin.set_group_offsets(GROUP, [(TOPIC.to_owned(), 0, 0)]).await?;
    let id: uuid::Uuid = secured.admin.describe_topic(TOPIC).await?.summary.topic_id.parse()?;
    let id = Bytes::copy_from_slice(id.as_bytes());
    let rules = [
        topic_rules(&id)?,
        link_rules(&id),
        setting_rules(),
        batch_rules(),
        group_rules(),
        queue_rules(),
        transaction_rules(),
        cluster_rules(),
        with_second_version(schema_rules(), &declared_methods()?),
    ]
    .concat();
    assert_eq!(rules.iter().map(|(method, ..)| method.clone()).collect::<BTreeSet<_>>(), declared_methods()?);
    let anonymous =
        Security::default().tls(secured.files.tls()?).channel(secured.broker.grpc_address(), "test")?;
    let reflection = ["v1", "v1alpha"]
        .map(|version| format!("grpc.reflection.{version}.ServerReflection/ServerReflectionInfo"));
    for method in rules.iter().map(|(method, ..)| method).chain(&reflection) {
        assert_eq!(
            call(&anonymous, method, Bytes::new()).await?.map_err(|status| status.code()),
            Err(Code::Unauthenticated),
            "{method}"
        );
    }
    call(&anonymous, "grpc.health.v1.Health/Check", Bytes::new()).await??;
    let channel = secured.files.login(USER, PASSWORD)?.channel(secured.broker.grpc_address(), "test")?;
    for (method, message, needs) in rules {
        let is_denied = async || {
            Ok(call(&channel, &method, message.clone())
                .await?
                .unwrap_or_else(|status| status.message().into())
                .contains("not authorized: "))
        };
        secured.check_rule(&method, &needs, is_denied).await?;
    }
    Ok(())
}

#[tokio::test]
async fn every_http_route_but_the_probes_needs_describe() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let source = include_str!("../../../broker/src/http/mod.rs");
    let routes: BTreeSet<_> =
        source.split(".route(\"").skip(1).filter_map(|rest| rest.split('"').next()).collect();
    assert_eq!(routes, ["/livez", "/metrics", "/readyz", "/safe-to-stop"].into());
    for route in routes {
        secured.grant(&[]).await?;
        let mut statuses = Vec::new();
        for authorization in [String::new(), basic(USER, "wrong"), basic(USER, PASSWORD)] {
            statuses.push(secured.get(route, &authorization).await?.0);
        }
        assert_eq!(statuses, if route.ends_with('z') { [200; 3] } else { [401, 401, 403] }, "{route}");
        secured.grant(&[(Describe, Pattern::cluster())]).await?;
        assert!([200, 503].contains(&secured.get(route, &basic(USER, PASSWORD)).await?.0), "{route}");
    }
    Ok(())
}
