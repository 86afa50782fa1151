//! The audit lines of every gRPC method that changes something.

use super::*;
use crate::security::audit::{Audited, SECRET};

/// A method whose name starts with one of these verbs only reads.
const READS: &str =
    "Check Compare Describe Fetch Find Get Inspect List Plan Read Report Status Validate Verify Watch";
/// The steps of `security::audit` also cover the records and transactions that hold definitions.
const DATA_TRAFFIC: &str = "Log/Produce Log/InitProducerId Records/Send Appends/Append Imports/Import Groups/Heartbeat Groups/Leave
    Queues/Heartbeat Queues/Receive Queues/Take Queues/Acknowledge Transactions/InitProducer Transactions/EndTransaction
    PrivateTexts/EncryptTexts PrivateTexts/DecryptTexts";

type Step = (String, Bytes, &'static str);

fn step(method: &str, request: impl Message, expected: &'static str) -> Step {
    (format!("cairn.v1.{method}"), request.encode_to_vec().into(), expected)
}

fn setting(name: &str, value: &str) -> [(String, String); 1] {
    [(name.to_owned(), value.to_owned())]
}

fn topic_steps(id: uuid::Uuid) -> Vec<Step> {
    let retention = |ms| setting("retention.ms", ms);
    let change = v1::change_settings_request::Change::Topic(m!(AlterTopicRequest {
        name: "a",
        set: retention("8000")
    }));
    let link = m!(ChangeLinkRequest { link: "old", topic: TOPIC, topic_id: id.as_bytes().to_vec() });
    let new = |name: &str| m!(CreateTopicRequest { name: name, partitions: 1, replication_factor: 1 });
    let creations = ["c", "d", "a"].map(|name| {
        let creation = v1::proposed_change::Kind::CreateTopic(new(name));
        m!(GroupOrOtherChange { other: m!(ProposedChange { kind: creation }) })
    });
    vec![
        step("Admin/CreateTopic", new("a"), "create_topic topic:a succeeded {partitions:1}"),
        step(
            "Batches/MakeChanges",
            m!(MakeChangesRequest { changes: creations }),
            "create_topic topic:c succeeded & create_topic topic:d succeeded & create_topic topic:a error",
        ),
        step(
            "Admin/AlterTopic",
            m!(AlterTopicRequest { name: "a", partitions: 2, set: retention("7000") }),
            "alter_topic topic:a succeeded {partitions:2,retention.ms:7000}",
        ),
        step(
            "Settings/ChangeSettings",
            m!(ChangeSettingsRequest { change: change }),
            "alter_topic topic:a succeeded {retention.ms:8000}",
        ),
        step(
            "TopicDefaults/AlterTopicDefaults",
            m!(AlterTopicDefaultsRequest { set: retention("9000000") }),
            "alter_topic_defaults cluster succeeded {retention.ms:9000000}",
        ),
        step(
            "Admin/DeleteRecords",
            m!(DeleteRecordsRequest { name: "a" }),
            "delete_records cluster succeeded a/0",
        ),
        step("Erasures/StartErasure", m!(StartErasureRequest { topic: "a" }), "erase topic:a error"),
        step("Admin/DeleteTopic", m!(DeleteTopicRequest { name: "a" }), "delete_topic topic:a succeeded"),
        step(
            "Links/CreateLinkedTopic",
            m!(CreateLinkedTopicRequest { link: "old", topic: new("b") }),
            "create_topic topic:b succeeded link=old",
        ),
        step("Links/LinkTopic", link.clone(), "link_topic topic:present succeeded link=old"),
        step("Links/PromoteTopic", link, "promote_topic topic:present succeeded link=old"),
    ]
}

fn group_steps() -> Vec<Step> {
    let offsets = || [m!(OffsetToCommit { topic: TOPIC, offset: 1 })];
    let commit = |group: &str| m!(CommitOffsetsRequest { group: group, offsets: offsets() });
    let partitions = [m!(TopicPartitions { topic: TOPIC, partitions: [0] })];
    let start =
        |group: &str| m!(ResetQueueRequest { group: group, offsets: [m!(QueueOffset { topic: TOPIC })] });
    let producer = v1::ProducerIdentity::default();
    vec![
        step("Groups/CommitOffsets", commit("g"), "set_group_offsets group:g succeeded present/0 to 1"),
        step(
            "Groups/DeleteOffsets",
            m!(DeleteOffsetsRequest { group: "g", topics: partitions }),
            "delete_group_offsets group:g succeeded present/0",
        ),
        step("Groups/CommitOffsets", commit("h\"}\n{"), "set_group_offsets group:h\"}\n{ "),
        step("Queues/ResetQueue", start("q"), "set_group_offsets group:q succeeded present/0 to 0"),
        step("QueueStarts/StartQueue", start("r"), "set_group_offsets group:r succeeded present"),
        step(
            "Queues/AlterQueueSettings",
            m!(AlterQueueSettingsRequest { group: "q", set: setting("share.delivery.count.limit", "3") }),
            "alter_group group:q succeeded {share.delivery.count.limit:3}",
        ),
        step(
            "Queues/RedriveDeadJobs",
            m!(DeadJobsRequest { group: "q" }),
            "redrive_dead_jobs group:q succeeded",
        ),
        step(
            "Queues/DiscardDeadJobs",
            m!(DeadJobsRequest { group: "q" }),
            "discard_dead_jobs group:q succeeded",
        ),
        step("Groups/DeleteGroup", m!(DeleteGroupRequest { group: "q" }), "delete_group group:q succeeded"),
        step(
            "Transactions/Abort",
            m!(TransactionalIdRequest { transactional_id: "x" }),
            "abort_transaction cluster * x",
        ),
        step(
            "Transactions/CommitOffsets",
            m!(CommitTransactionOffsetsRequest {
                transactional_id: "x",
                producer: producer,
                group: "t",
                offsets: offsets()
            }),
            "set_group_offsets group:t * present/0 to 1",
        ),
    ]
}

/// A link advances a group's offsets again and again.
fn repeated_commit_steps() -> Vec<Step> {
    let commit = |partition: u32, offset: i64, expected| {
        let offsets = [m!(OffsetToCommit { topic: "busy", partition: partition, offset: offset })];
        step("Groups/CommitOffsets", m!(CommitOffsetsRequest { group: "copied", offsets: offsets }), expected)
    };
    let topic = m!(CreateTopicRequest { name: "busy", partitions: 2, replication_factor: 1 });
    vec![
        step("Admin/CreateTopic", topic, "create_topic topic:busy succeeded"),
        commit(0, 1, "succeeded busy/0 to 1"),
        commit(0, 2, "succeeded busy/0 to 2"),
        commit(0, 3, "succeeded busy/0 to 3"),
        commit(0, 4, "set_group_offsets group:copied succeeded further advances"),
        commit(0, 5, ""),
        commit(1, 4, "succeeded busy/1 to 4"),
        commit(0, 0, "succeeded busy/0 to 0"),
    ]
}

/// One broker must reject most of these.
fn cluster_steps(cluster_id: &str) -> Vec<Step> {
    let broker = m!(RemoveBrokerRequest { broker_id: 9_u32 });
    let reassignment = m!(Reassignment { topic: TOPIC, replicas: [1_u32] });
    let partition = m!(PartitionElection { topic: TOPIC, replica: 1_u32 });
    let elect = |election: v1::Election| {
        m!(ElectLeadersRequest { election: election, partitions: [partition.clone()] })
    };
    vec![
        step(
            "Admin/AlterReassignments",
            m!(AlterReassignmentsRequest { reassignments: [reassignment] }),
            "reassign_partitions cluster * present/0 to [1]",
        ),
        step(
            "Admin/ElectLeaders",
            elect(v1::Election::Preferred),
            "elect_preferred_leaders cluster * present/0",
        ),
        step(
            "Admin/ElectLeaders",
            elect(v1::Election::Unclean),
            "elect_unclean_leader topic:present * partition 0",
        ),
        // These requests have the same first field.
        step("Admin/DrainBroker", broker, "drain_broker broker:9"),
        step("Admin/DemoteBroker", broker, "demote_broker broker:9"),
        step("Admin/RemoveBroker", broker, "remove_broker broker:9"),
        step("Admin/AddVoter", broker, "add_voter broker:9"),
        step("Admin/RemoveVoter", broker, "remove_voter broker:9"),
        step("Balancer/DecommissionBroker", broker, "decommission_broker broker:9"),
        step(
            "Balancer/AlterBalancer",
            m!(AlterBalancerRequest { continuous: false }),
            "alter_balancer cluster succeeded {continuous:false}",
        ),
        step("Balancer/Rebalance", (), "rebalance cluster succeeded"),
        step(
            "Backups/RestoreCluster",
            m!(RestoreClusterRequest { cluster_id: cluster_id }),
            "restore_cluster cluster * from=",
        ),
        step("Backups/AdoptStore", (), "adopt_store cluster"),
        step(
            "Telemetry/SetLogLevel",
            m!(SetLogLevelRequest { level: "info" }),
            "set_log_level broker:1 succeeded info",
        ),
    ]
}

fn security_steps() -> Vec<Step> {
    let acl = m!(Acl {
        principal: "User:new",
        host: "*",
        resource_type: "topic",
        name: TOPIC,
        pattern_type: "literal",
        operation: "read",
        permission: "allow"
    });
    let entity = [m!(QuotaEntityPart { entity_type: "user", name: "new".to_owned() })];
    vec![
        step(
            "Security/SetPassword",
            m!(SetPasswordRequest { name: "new", password: SECRET, is_new: true }),
            "set_credentials cluster succeeded user \"new\"",
        ),
        step(
            "Security/CreateAcls",
            m!(CreateAclsRequest { acls: [acl] }),
            "create_acls cluster succeeded *present",
        ),
        step(
            "Security/DeleteAcls",
            m!(AclFilter { name: TOPIC.to_owned() }),
            "delete_acls cluster succeeded *present",
        ),
        step(
            "Security/SetAclMode",
            m!(SetAclModeRequest { mode: "enforce" }),
            "set_acl_mode cluster succeeded enforce",
        ),
        step(
            "Security/AlterQuotas",
            m!(AlterQuotasRequest { entity: entity, set: [("producer_byte_rate".to_owned(), 5.0)] }),
            "alter_quotas cluster succeeded *new*producer_byte_rate=5",
        ),
        step(
            "Security/DeleteUser",
            m!(DeleteUserRequest { name: "new" }),
            "delete_credentials cluster succeeded user \"new\"",
        ),
    ]
}

/// The second version of `Schemas` accepts the first version's requests.
fn schema_steps(version: &str) -> Vec<Step> {
    let subject = "present-value";
    let schema = m!(Schema { text: r#""long""# });
    let settings = m!(SchemaSettings { compatibility: "NONE".to_owned() });
    let steps = [
        step(
            "Schemas/RegisterSchema",
            m!(RegisterSchemaRequest { subject: subject, schema: schema }),
            "register_schema topic:present succeeded subject present-value",
        ),
        step(
            "Schemas/AlterSchemaSettings",
            m!(AlterSchemaSettingsRequest { set: settings }),
            "alter_schema_settings cluster succeeded compatibility NONE",
        ),
        step(
            "Schemas/DeleteSchemaVersions",
            m!(DeleteSchemaVersionsRequest { subject: subject }),
            "delete_schema topic:present succeeded subject present-value",
        ),
        step("Schemas/AdoptSchemas", (), "adopt_schemas topic:_schemas"),
        step("Schemas/RepairSchemas", (), "repair_schemas topic:_schemas"),
    ];
    steps.map(|(method, request, expected)| (method.replace("v1", version), request, expected)).into()
}

/// Reads all responses, because a stream reports its progress before its result.
async fn call_to_end(channel: &Channel, method: &str, message: Bytes) -> Result<Vec<Bytes>> {
    let mut client = Grpc::new(channel.clone());
    client.ready().await?;
    let mut stream = client
        .server_streaming(Request::new(message), format!("/{method}").parse()?, Raw)
        .await?
        .into_inner();
    let mut responses = Vec::new();
    while let Some(response) = stream.message().await? {
        responses.push(response);
    }
    Ok(responses)
}

fn is_changing(method: &str) -> bool {
    // `Checkpoint` does not start with the verb `Check`.
    let has_verb = |verb: &str| {
        method.split_once(&format!("/{verb}")).is_some_and(|(_, rest)| !rest.starts_with(char::is_lowercase))
    };
    !READS.split(' ').any(has_verb)
        && !DATA_TRAFFIC.split_whitespace().any(|listed| method.ends_with(&format!(".{listed}")))
}

pub(in crate::security) async fn problems() -> Result<Vec<String>> {
    let bucket = crate::fixture()?;
    let mut audited =
        Audited::start(&[&format!("--remote-store=file://{}", bucket.path().display())]).await?;
    let secured = &audited.secured;
    let channel = secured.files.login(USER, PASSWORD)?.channel(secured.broker.grpc_address(), "test")?;
    secured.admin.set_group_offsets(GROUP, [(TOPIC.to_owned(), 0, 0)]).await?;
    let steps = [
        topic_steps(secured.admin.describe_topic(TOPIC).await?.summary.topic_id.parse()?),
        group_steps(),
        repeated_commit_steps(),
        cluster_steps(&secured.admin.tier_status().await?.cluster_id),
        security_steps(),
        schema_steps("v1"),
        schema_steps("v2"),
    ];
    let declared = declared_methods()?;
    for (method, request, expected) in steps.concat() {
        if declared.contains(&method) {
            audited.check(&method, call_to_end(&channel, &method, request).await, expected).await?;
        }
    }
    Ok(audited.finish(declared.into_iter().filter(|method| is_changing(method))))
}
