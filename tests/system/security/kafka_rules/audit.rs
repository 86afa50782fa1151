//! The audit lines of every Kafka API that changes something.

use super::*;
use crate::security::audit::Audited;

/// Besides the APIs with `Describe` or `List` in their names. The last two only confirm what is already the case.
const READS: &str =
    "ApiVersions FindCoordinator OffsetFetch OffsetForLeaderEpoch AlterReplicaLogDirs UpdateFeatures";
const DATA_TRAFFIC: &str =
    "Fetch JoinGroup SyncGroup Heartbeat LeaveGroup ConsumerGroupHeartbeat ShareGroupHeartbeat ShareFetch
    ShareAcknowledge InitProducerId AddPartitionsToTxn AddOffsetsToTxn EndTxn SaslHandshake SaslAuthenticate";

type Step = (Call, &'static str);

fn step(version: i16, request: impl Into<RequestBody>, expected: &'static str) -> Step {
    (Call(request.into(), version), expected)
}

fn latest_step(request: impl Into<RequestBody>, expected: &'static str) -> Step {
    (Call::latest(request), expected)
}

fn topic_steps() -> Result<Vec<Step>> {
    let new = ["a", "b"].map(|name| {
        m!(create_topics::CreatableTopic { name: name, num_partitions: 11, replication_factor: 1_i16 })
    });
    let grow = m!(create_partitions::CreatePartitionsTopic { name: "a", count: 12 });
    let partitions = Vec::from_iter(
        (0..11_i32).map(|index| m!(delete_records::DeleteRecordsPartition { partition_index: index })),
    );
    let emptied = ["a", "b", "c; d"]
        .map(|name| m!(delete_records::DeleteRecordsTopic { name: name, partitions: partitions.clone() }));
    let setting = m!(alter_configs::AlterableConfig { name: "retention.ms", value: "7000".to_owned() });
    let replaced = m!(alter_configs::AlterConfigsResource {
        resource_type: 2_i8,
        resource_name: "a",
        configs: [setting]
    });
    let setting = m!(incremental_alter_configs::AlterableConfig {
        name: "leader.replication.throttled.rate",
        value: "8000000".to_owned()
    });
    let altered = m!(incremental_alter_configs::AlterConfigsResource {
        resource_type: 4_i8,
        resource_name: "1",
        configs: [setting]
    });
    let moved = m!(alter_partition_reassignments::ReassignablePartition { replicas: vec![1] });
    let moved = m!(alter_partition_reassignments::ReassignableTopic { name: "a", partitions: [moved] });
    let elected = m!(elect_leaders::TopicPartitions { topic: "a", partitions: [0] });
    let mut deletion = cairn_proto::record::BatchBuilder::new(BatchOptions::default());
    deletion.append(0, Some(b"copy".as_slice()), None, &[])?;
    let pool = "cairn-functions-shop";
    Ok(vec![
        step(12, metadata_request("implicit", true), "create_topic topic:implicit succeeded"),
        step(
            9,
            produce_request(pool, -1, deletion.finish()?),
            "delete_function function:shop/copy succeeded",
        ),
        step(
            7,
            m!(create_topics::CreateTopicsRequest { topics: new }),
            "create_topic topic:a succeeded & create_topic topic:b succeeded",
        ),
        step(
            3,
            m!(create_partitions::CreatePartitionsRequest { topics: [grow], timeout_ms: 30_000 }),
            "alter_topic topic:a succeeded {partitions:12}",
        ),
        step(
            2,
            m!(delete_records::DeleteRecordsRequest { topics: emptied, timeout_ms: 30_000 }),
            "delete_records cluster partial *a/10 before 0; & b/10 before 0; & \"c; d\"/10 before 0 (error)",
        ),
        step(
            2,
            m!(alter_configs::AlterConfigsRequest { resources: [replaced] }),
            "alter_topic topic:a succeeded *retention.ms:7000",
        ),
        step(
            1,
            m!(incremental_alter_configs::IncrementalAlterConfigsRequest { resources: [altered] }),
            "alter_throttle broker:1 succeeded *rate:8000000",
        ),
        step(
            0,
            m!(alter_partition_reassignments::AlterPartitionReassignmentsRequest { topics: [moved] }),
            "reassign_partitions cluster * a/0 to [1]",
        ),
        step(
            2,
            m!(elect_leaders::ElectLeadersRequest { topic_partitions: vec![elected] }),
            "elect_preferred_leaders cluster * a/0",
        ),
        step(
            5,
            m!(delete_topics::DeleteTopicsRequest {
                topic_names: ["a", "b"].map(String::from),
                timeout_ms: 30_000
            }),
            "delete_topic topic:a succeeded & delete_topic topic:b succeeded",
        ),
    ])
}

fn commit(offset: i64, expected: &'static str) -> Step {
    let offset = m!(offset_commit::OffsetCommitRequestPartition { committed_offset: offset });
    let topic = m!(offset_commit::OffsetCommitRequestTopic { name: TOPIC, partitions: [offset] });
    step(7, m!(offset_commit::OffsetCommitRequest { group_id: "g", topics: [topic] }), expected)
}

fn group_steps() -> Vec<Step> {
    let deleted =
        m!(offset_delete::OffsetDeleteRequestTopic { name: TOPIC, partitions: [Default::default()] });
    let start = m!(share_offsets::NewTopicOffsets { topic_name: TOPIC, partitions: [Default::default()] });
    let unread = m!(share_offsets::TopicToDelete { topic_name: TOPIC });
    let pending =
        m!(transactions::TxnOffsetCommitRequestTopic { name: TOPIC, partitions: [Default::default()] });
    vec![
        commit(1, "set_group_offsets group:g succeeded present/0 to 1"),
        commit(1, ""),
        commit(2, "present/0 to 2"),
        commit(3, "present/0 to 3"),
        // From here on the connection counts as a consumer.
        commit(4, ""),
        commit(0, "set_group_offsets group:g succeeded present/0 to 0"),
        commit(1, ""),
        step(
            0,
            m!(offset_delete::OffsetDeleteRequest { group_id: "g", topics: [deleted] }),
            "delete_group_offsets group:g succeeded present/0",
        ),
        step(
            2,
            m!(delete_groups::DeleteGroupsRequest { groups_names: [GROUP.to_owned()] }),
            "delete_group group:readers succeeded",
        ),
        latest_step(
            m!(share_offsets::AlterShareGroupOffsetsRequest { group_id: "q", topics: [start] }),
            "set_group_offsets group:q succeeded present/0 to 0",
        ),
        latest_step(
            m!(share_offsets::DeleteShareGroupOffsetsRequest { group_id: "q", topics: [unread] }),
            "delete_group_offsets group:q succeeded present",
        ),
        step(
            5,
            m!(transactions::TxnOffsetCommitRequest {
                transactional_id: "x",
                group_id: "t",
                topics: [pending]
            }),
            "set_group_offsets group:t * present/0 to 0",
        ),
    ]
}

fn security_steps() -> Vec<Step> {
    let acl = m!(acls::AclCreation {
        resource_type: 2_i8,
        resource_name: TOPIC,
        principal: "User:old",
        host: "*",
        operation: 3_i8,
        permission_type: 3_i8
    });
    let filter =
        m!(acls::DescribeAclsRequest { resource_type: 2_i8, operation: 1_i8, permission_type: 1_i8 });
    let entity = m!(client_quotas::EntityData { entity_type: "user", entity_name: "old".to_owned() });
    let removal = m!(client_quotas::OpData { key: "producer_byte_rate", remove: true });
    let quota = m!(client_quotas::AlteredEntry { entity: [entity], ops: [removal] });
    let deletion = m!(scram_credentials::ScramCredentialDeletion { name: "old", mechanism: 1_i8 });
    vec![
        latest_step(
            m!(acls::CreateAclsRequest { creations: [acl] }),
            "create_acls cluster succeeded *present",
        ),
        latest_step(
            m!(acls::DeleteAclsRequest { filters: [filter] }),
            "delete_acls cluster succeeded *present",
        ),
        latest_step(
            m!(client_quotas::AlterClientQuotasRequest { entries: [quota] }),
            "alter_quotas cluster succeeded *old*producer_byte_rate=none",
        ),
        latest_step(
            m!(scram_credentials::AlterUserScramCredentialsRequest { deletions: [deletion] }),
            "delete_credentials cluster succeeded user \"old\"",
        ),
    ]
}

fn api_name(number: i16) -> String {
    ApiKey::from_number(number).map_or_else(|| number.to_string(), |api| api.name().into())
}

fn is_changing(name: &str) -> bool {
    let mut listed = READS.split(' ').chain(DATA_TRAFFIC.split_whitespace());
    !(name.contains("Describe") || name.starts_with("List") || listed.any(|api| api == name))
}

pub(in crate::security) async fn problems() -> Result<Vec<String>> {
    let mut audited = Audited::start(&[]).await?;
    let admin = &audited.secured.admin;
    admin.create_user("old", crate::security::PASSWORD).await?;
    admin.create_topic(NewTopic::named("cairn-functions-shop")).await?;
    admin.set_group_offsets(GROUP, [(TOPIC.to_owned(), 0, 0)]).await?;
    let mut connection = audited.secured.user_kafka().await?;
    for (call, expected) in [topic_steps()?, group_steps(), security_steps()].into_iter().flatten() {
        let error = call.send(&mut connection).await?.first_error();
        audited.check(call.api().name(), error, expected).await?;
    }
    let advertised = connection.call(0, &k::api_versions::ApiVersionsRequest::default()).await?.api_keys;
    Ok(audited.finish(advertised.iter().map(|api| api_name(api.api_key)).filter(|name| is_changing(name))))
}
