//! The traps of consumer groups: old versions (4), the first JoinGroup (9), offsets (16).

use super::{TIMEOUT, TOPIC, TestServer, batch};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use cairn_proto::kafka::{
    ApiKey, ErrorCode,
    find_coordinator::FindCoordinatorRequest,
    heartbeat::HeartbeatRequest,
    join_group::{JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse},
    leave_group::LeaveGroupRequest,
    metadata::{MetadataRequest, MetadataRequestTopic},
    offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    offset_fetch::{
        OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
    },
    sync_group::{SyncGroupRequest, SyncGroupRequestAssignment},
};
use cairn_tests::kafka::{KafkaConnection, common_versions, expect_code};
use std::time::{Duration, Instant};

const GROUP: &str = "trapped-readers";
const DELAY: Duration = Duration::from_millis(400);
/// Short times, so that a test need not wait.
pub(super) const SHORT_TIMEOUTS: [&str; 4] =
    ["--group-initial-rebalance-delay-ms", "400", "--offsets-topic-partitions", "2"];

fn join(group: &str, member_id: &str) -> JoinGroupRequest {
    let metadata = Bytes::from(&b"\0\0\0\0\0\x01\0\x07trapped\xff\xff\xff\xff"[..]);
    JoinGroupRequest {
        group_id: group.into(),
        session_timeout_ms: 10_000,
        member_id: member_id.into(),
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".into(), metadata }],
        ..Default::default()
    }
}

/// Waits for a coordinator. The first lookup creates the offsets topic, and the tests must not measure that time.
async fn wait_for_coordinator(kafka: &mut KafkaConnection) -> Result<()> {
    let started = Instant::now();
    loop {
        let found =
            kafka.call(0, &FindCoordinatorRequest { key: GROUP.into(), ..Default::default() }).await?;
        if found.error_code.is_none() {
            return Ok(());
        }
        ensure!(started.elapsed() < TIMEOUT, "{found:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// kafka-go and kafkajs send these versions regardless of what is advertised. Runs a consumer's whole lifecycle with
/// them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trap_04_group_works_with_the_oldest_versions() -> Result<()> {
    let mut server = TestServer::start_with(&SHORT_TIMEOUTS).await?;
    server.kafka.create_topic(TOPIC, 1).await?;
    server.kafka.produce(3, TOPIC, batch(&[b"a", b"b"])?).await?;
    let kafka = &mut server.kafka;
    let topic = MetadataRequestTopic { name: Some(TOPIC.into()), ..Default::default() };
    let metadata =
        kafka.call(1, &MetadataRequest { topics: Some(vec![topic]), ..Default::default() }).await?;
    ensure!(metadata.topics[0].partitions.len() == 1, "{metadata:?}");
    wait_for_coordinator(kafka).await?;
    let joined = kafka.call(0, &join(GROUP, "")).await?;
    expect_code(joined.error_code, ErrorCode::NONE, "JoinGroup 0")?;
    let member_id = joined.member_id.clone();
    let generation_id = joined.generation_id;
    ensure!(joined.leader == member_id && joined.members.len() == 1 && generation_id > 0, "{joined:?}");
    let assignment = SyncGroupRequestAssignment {
        member_id: member_id.clone(),
        assignment: Bytes::from_static(b"everything"),
    };
    let sync = SyncGroupRequest {
        group_id: GROUP.into(),
        generation_id,
        member_id: member_id.clone(),
        assignments: vec![assignment],
        ..Default::default()
    };
    let synced = kafka.call(0, &sync).await?;
    expect_code(synced.error_code, ErrorCode::NONE, "SyncGroup 0")?;
    ensure!(synced.assignment.as_ref() == b"everything", "{synced:?}");
    let heartbeat = HeartbeatRequest {
        group_id: GROUP.into(),
        generation_id,
        member_id: member_id.clone(),
        ..Default::default()
    };
    expect_code(kafka.call(0, &heartbeat).await?.error_code, ErrorCode::NONE, "Heartbeat 0")?;
    let committed = commit(kafka, 2, GROUP, generation_id, &member_id, &[(0, 2, "noted")]).await?;
    ensure!(committed == [ErrorCode::NONE], "{committed:?}");
    let found = fetch_offsets(kafka, 1, GROUP, &[0]).await?;
    ensure!(found == [(0, 2, Some("noted".into()), ErrorCode::NONE)], "{found:?}");
    let leave = LeaveGroupRequest { group_id: GROUP.into(), member_id, ..Default::default() };
    expect_code(kafka.call(0, &leave).await?.error_code, ErrorCode::NONE, "LeaveGroup 0")?;
    let gone = kafka.call(0, &heartbeat).await?;
    expect_code(gone.error_code, ErrorCode::UNKNOWN_MEMBER_ID, "a heartbeat after leaving")?;
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trap_09_the_first_join_ends_with_the_initial_delay() -> Result<()> {
    let mut server = TestServer::start_with(&SHORT_TIMEOUTS).await?;
    server.kafka.create_topic(TOPIC, 1).await?;
    wait_for_coordinator(&mut server.kafka).await?;
    for version in ApiKey::JoinGroup.served() {
        let group = format!("{GROUP}-{version}");
        let kafka = &mut server.kafka;
        // librdkafka's default of five minutes.
        let rebalance_timeout_ms = if version == 0 { -1 } else { 300_000 };
        let mut request = JoinGroupRequest { rebalance_timeout_ms, ..join(&group, "") };
        if version >= 4 {
            let response = kafka.call(version, &request).await?;
            expect_code(response.error_code, ErrorCode::MEMBER_ID_REQUIRED, &format!("version {version}"))?;
            ensure!(!response.member_id.is_empty(), "{response:?}");
            request.member_id = response.member_id;
        }
        let started = Instant::now();
        let joined = kafka.call(version, &request).await?;
        let waited = started.elapsed();
        expect_code(joined.error_code, ErrorCode::NONE, &format!("version {version}"))?;
        ensure!(waited >= DELAY - Duration::from_millis(20), "version {version}: after {waited:?}");
        ensure!(waited < TIMEOUT, "version {version}: after {waited:?}");
        if version >= 5 {
            check_static_member(kafka, version).await?;
        }
    }
    server.stop().await
}

/// A static member needs no member id and rejoins without a rebalance. Its previous incarnation is fenced.
async fn check_static_member(kafka: &mut KafkaConnection, version: i16) -> Result<()> {
    let group = format!("{GROUP}-static-{version}");
    let instance = Some("the-one".to_owned());
    let request = JoinGroupRequest {
        rebalance_timeout_ms: 300_000,
        group_instance_id: instance.clone(),
        ..join(&group, "")
    };
    let first: JoinGroupResponse = kafka.call(version, &request).await?;
    expect_code(first.error_code, ErrorCode::NONE, &format!("a static member, version {version}"))?;
    let sync = SyncGroupRequest {
        group_id: group.clone(),
        generation_id: first.generation_id,
        member_id: first.member_id.clone(),
        group_instance_id: instance.clone(),
        protocol_type: Some("consumer".into()),
        protocol_name: Some("range".into()),
        assignments: vec![SyncGroupRequestAssignment {
            member_id: first.member_id.clone(),
            assignment: Bytes::from_static(b"mine"),
        }],
    };
    let synced = kafka.call(5, &sync).await?;
    expect_code(synced.error_code, ErrorCode::NONE, "SyncGroup")?;
    let again: JoinGroupResponse = kafka.call(version, &request).await?;
    expect_code(again.error_code, ErrorCode::NONE, "the static member again")?;
    ensure!(again.generation_id == first.generation_id, "unexpected rebalance: {again:?}");
    ensure!(again.member_id != first.member_id, "{again:?}");
    let former = HeartbeatRequest {
        group_id: group,
        generation_id: first.generation_id,
        member_id: first.member_id,
        group_instance_id: instance,
    };
    expect_code(
        kafka.call(4, &former).await?.error_code,
        ErrorCode::FENCED_INSTANCE_ID,
        "the previous incarnation",
    )
}

/// Commits (partition, offset, metadata) tuples for the topic. Returns each partition's error code.
async fn commit(
    kafka: &mut KafkaConnection,
    version: i16,
    group: &str,
    generation: i32,
    member: &str,
    offsets: &[(i32, i64, &str)],
) -> Result<Vec<ErrorCode>> {
    let entry = |(partition_index, offset, metadata): &(i32, i64, &str)| OffsetCommitRequestPartition {
        partition_index: *partition_index,
        committed_offset: *offset,
        committed_metadata: Some((*metadata).to_owned()),
        ..Default::default()
    };
    let partitions = offsets.iter().map(entry).collect();
    let request = OffsetCommitRequest {
        group_id: group.into(),
        generation_id_or_member_epoch: generation,
        member_id: member.into(),
        topics: vec![OffsetCommitRequestTopic { name: TOPIC.into(), partitions, ..Default::default() }],
        ..Default::default()
    };
    let response = kafka.call(version, &request).await?;
    let topic = response.topics.first().context("a topic")?;
    Ok(topic.partitions.iter().map(|partition| partition.error_code).collect())
}

type FetchedOffset = (i32, i64, Option<String>, ErrorCode);

/// Returns the index, offset, metadata and error code of each partition.
async fn fetch_offsets(
    kafka: &mut KafkaConnection,
    version: i16,
    group: &str,
    indexes: &[i32],
) -> Result<Vec<FetchedOffset>> {
    let name = TOPIC.to_owned();
    let partition_indexes = indexes.to_vec();
    if version >= 8 {
        let topics = Some(vec![OffsetFetchRequestTopics { name, partition_indexes, ..Default::default() }]);
        let groups = vec![OffsetFetchRequestGroup { group_id: group.into(), topics, ..Default::default() }];
        let response = kafka.call(version, &OffsetFetchRequest { groups, ..Default::default() }).await?;
        let topics = response.groups.into_iter().next().context("a group")?.topics;
        let partitions = topics.into_iter().flat_map(|topic| topic.partitions);
        return Ok(partitions
            .map(|entry| (entry.partition_index, entry.committed_offset, entry.metadata, entry.error_code))
            .collect());
    }
    let topics = Some(vec![OffsetFetchRequestTopic { name, partition_indexes }]);
    let request = OffsetFetchRequest { group_id: group.into(), topics, ..Default::default() };
    let response = kafka.call(version, &request).await?;
    let partitions = response.topics.into_iter().flat_map(|topic| topic.partitions);
    Ok(partitions
        .map(|entry| (entry.partition_index, entry.committed_offset, entry.metadata, entry.error_code))
        .collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trap_16_offsets_are_never_an_empty_list() -> Result<()> {
    let mut server = TestServer::start_with(&SHORT_TIMEOUTS).await?;
    server.kafka.create_topic(TOPIC, 4).await?;
    let kafka = &mut server.kafka;
    wait_for_coordinator(kafka).await?;
    // Commit metadata is returned unchanged, even when empty.
    let commits = [(0, 7, ""), (1, 8, "état: 水, \"quoted\"\n\0"), (2, 9, " ")];
    for version in common_versions(ApiKey::OffsetCommit) {
        let group = format!("{GROUP}-{version}");
        let codes = commit(kafka, version, &group, -1, "", &commits).await?;
        ensure!(codes == [ErrorCode::NONE; 3], "version {version}: {codes:?}");
        for fetch in common_versions(ApiKey::OffsetFetch) {
            let found = fetch_offsets(kafka, fetch, &group, &[0, 1, 2, 3, 99]).await?;
            let known = commits.iter().map(|(index, offset, metadata)| {
                (*index, *offset, Some((*metadata).to_owned()), ErrorCode::NONE)
            });
            // A partition without a commit returns offset -1 and no error.
            let unknown = [3, 99].map(|index| (index, -1, Some(String::new()), ErrorCode::NONE));
            let expected: Vec<_> = known.chain(unknown).collect();
            ensure!(found == expected, "versions {version} and {fetch}: {found:?}");
        }
    }
    for fetch in common_versions(ApiKey::OffsetFetch) {
        for group in ["nobody", ""] {
            let found = fetch_offsets(kafka, fetch, group, &[0, 1]).await?;
            let expected = [0, 1].map(|index| (index, -1, Some(String::new()), ErrorCode::NONE));
            ensure!(found == expected, "version {fetch}, {group:?}: {found:?}");
        }
    }
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_and_longest_group_ids_keep_offsets_across_a_restart() -> Result<()> {
    let mut server = TestServer::start_with(&SHORT_TIMEOUTS).await?;
    server.kafka.create_topic(TOPIC, 1).await?;
    wait_for_coordinator(&mut server.kafka).await?;
    let groups = [String::new(), "g".repeat(32_767)];
    for group in &groups {
        let codes = commit(&mut server.kafka, 2, group, -1, "", &[(0, 7, "")]).await?;
        ensure!(codes == [ErrorCode::NONE], "{} bytes: {codes:?}", group.len());
    }
    let joined = server.kafka.call(5, &join("", "")).await?;
    expect_code(joined.error_code, ErrorCode::INVALID_GROUP_ID, "a member of the empty group")?;
    server.broker.kill()?;
    server.broker = server.fixture.small_broker().start()?;
    server.kafka = server.connect().await?;
    for key in groups {
        let request = FindCoordinatorRequest { key, ..Default::default() };
        expect_code(server.kafka.call(0, &request).await?.error_code, ErrorCode::NONE, "FindCoordinator")?;
        let found = fetch_offsets(&mut server.kafka, 1, &request.key, &[0]).await?;
        ensure!(found == [(0, 7, Some(String::new()), ErrorCode::NONE)], "{found:?}");
    }
    server.stop().await
}
