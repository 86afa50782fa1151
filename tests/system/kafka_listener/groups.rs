//! Consumer groups: assignment, member failure, commits and rejoining, including across a broker crash.

use super::{TestServer, batch};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use cairn_proto::kafka::{
    ApiKey, ErrorCode,
    api_versions::ApiVersionsRequest,
    create_topics::{CreatableTopic, CreateTopicsRequest},
    delete_groups::DeleteGroupsRequest,
    delete_topics::{DeleteTopicState, DeleteTopicsRequest},
    describe_groups::{DescribeGroupsRequest, DescribedGroup},
    find_coordinator::FindCoordinatorRequest,
    heartbeat::HeartbeatRequest,
    join_group::{JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse},
    leave_group::{LeaveGroupRequest, MemberIdentity},
    list_groups::ListGroupsRequest,
    offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    offset_delete::{OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic},
    offset_fetch::{
        OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
    },
    sync_group::{SyncGroupRequest, SyncGroupRequestAssignment},
};
use cairn_tests::{
    fixture::{Fixture, stop_cleanly},
    kafka::{KafkaConnection, common_versions, expect_code, metadata_request},
    process::BrokerProcess,
};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

const GROUP: &str = "readers";
const TOPIC: &str = "read";
const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// Short timeouts, so that sessions expire within a test.
const SHORT_TIMEOUTS: [&str; 6] = [
    "--group-initial-rebalance-delay-ms",
    "300",
    "--group-session-timeout-min-ms",
    "100",
    "--offsets-topic-partitions",
    "3",
];
const SESSION_TIMEOUT_MS: i32 = 2000;
const TIMEOUT: Duration = Duration::from_secs(20);

/// Clamps `version` to the common versions of an API.
fn clamp_version(api: ApiKey, version: i16) -> i16 {
    version.clamp(*common_versions(api).start(), *common_versions(api).end())
}

fn join_request(version: i16, member_id: &str) -> JoinGroupRequest {
    let protocol = JoinGroupRequestProtocol { name: "range".into(), metadata: subscription() };
    JoinGroupRequest {
        group_id: GROUP.into(),
        session_timeout_ms: SESSION_TIMEOUT_MS,
        // librdkafka's default. Version 0 has no such field.
        rebalance_timeout_ms: if version == 0 { -1 } else { 300_000 },
        member_id: member_id.into(),
        protocol_type: "consumer".into(),
        protocols: vec![protocol],
        ..Default::default()
    }
}

/// A subscription to one topic, without user data.
fn subscription() -> Bytes {
    Bytes::from(&b"\0\0\0\0\0\x01\0\x04read\xff\xff\xff\xff"[..])
}

/// One consumer with a connection of its own.
struct Member {
    kafka: KafkaConnection,
    version: i16,
    id: String,
    generation: i32,
    is_leader: bool,
    assignment: Bytes,
}

impl Member {
    async fn open(address: &str, version: i16) -> Result<Self> {
        let mut kafka = KafkaConnection::open(address).await?;
        let find = clamp_version(ApiKey::FindCoordinator, version);
        let request = match find {
            4.. => FindCoordinatorRequest { coordinator_keys: vec![GROUP.into()], ..Default::default() },
            _ => FindCoordinatorRequest { key: GROUP.into(), ..Default::default() },
        };
        let response = kafka.call(find, &request).await?;
        let (code, host, port) = match response.coordinators.first() {
            Some(found) => (found.error_code, &found.host, found.port),
            None => (response.error_code, &response.host, response.port),
        };
        expect_code(code, ErrorCode::NONE, "FindCoordinator")?;
        ensure!(format!("{host}:{port}") == address, "{response:?}");
        Ok(Self {
            kafka,
            version,
            id: String::new(),
            generation: -1,
            is_leader: false,
            assignment: Bytes::new(),
        })
    }

    async fn join(&mut self) -> Result<JoinGroupResponse> {
        let version = clamp_version(ApiKey::JoinGroup, self.version);
        let mut response = self.kafka.call(version, &join_request(version, &self.id)).await?;
        if version >= 4 && self.id.is_empty() {
            expect_code(response.error_code, ErrorCode::MEMBER_ID_REQUIRED, "the first JoinGroup")?;
            ensure!(response.member_id.starts_with("raw-"), "{response:?}");
            response = self.kafka.call(version, &join_request(version, &response.member_id)).await?;
        }
        expect_code(response.error_code, ErrorCode::NONE, "JoinGroup")?;
        self.id = response.member_id.clone();
        self.generation = response.generation_id;
        self.is_leader = response.leader == response.member_id;
        Ok(response)
    }

    async fn sync(&mut self, assignments: Vec<SyncGroupRequestAssignment>) -> Result<Bytes> {
        let version = clamp_version(ApiKey::SyncGroup, self.version);
        let named = |name: &str| (version >= 5).then(|| name.to_owned());
        let request = SyncGroupRequest {
            group_id: GROUP.into(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            protocol_type: named("consumer"),
            protocol_name: named("range"),
            assignments,
            ..Default::default()
        };
        let response = self.kafka.call(version, &request).await?;
        expect_code(response.error_code, ErrorCode::NONE, "SyncGroup")?;
        Ok(response.assignment)
    }

    /// Joins and syncs. The leader assigns each member its own id.
    async fn join_and_sync(mut self) -> Result<Self> {
        let joined = self.join().await?;
        let assignment = |id: &String| SyncGroupRequestAssignment {
            member_id: id.clone(),
            assignment: Bytes::from(id.clone()),
        };
        let assignments = joined.members.iter().map(|member| assignment(&member.member_id)).collect();
        self.assignment = self.sync(assignments).await?;
        ensure!(self.assignment == self.id.as_bytes(), "{} got {:?}", self.id, self.assignment);
        Ok(self)
    }

    async fn heartbeat(&mut self) -> Result<ErrorCode> {
        let request = HeartbeatRequest {
            group_id: GROUP.into(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            ..Default::default()
        };
        Ok(self.kafka.call(clamp_version(ApiKey::Heartbeat, self.version), &request).await?.error_code)
    }

    /// Commits one offset with metadata for partitions 0 to 2. Returns each partition's error code.
    async fn commit(&mut self, generation: i32, offset: i64) -> Result<Vec<ErrorCode>> {
        let entry = |partition_index| OffsetCommitRequestPartition {
            partition_index,
            committed_offset: offset,
            committed_metadata: Some(format!("note {offset}")),
            ..Default::default()
        };
        let partitions = (0..3).map(entry).collect();
        let request = OffsetCommitRequest {
            group_id: GROUP.into(),
            generation_id_or_member_epoch: generation,
            member_id: self.id.clone(),
            topics: vec![OffsetCommitRequestTopic { name: TOPIC.into(), partitions, ..Default::default() }],
            ..Default::default()
        };
        let response = self.kafka.call(clamp_version(ApiKey::OffsetCommit, self.version), &request).await?;
        let topic = response.topics.first().context("a topic")?;
        Ok(topic.partitions.iter().map(|partition| partition.error_code).collect())
    }

    async fn leave(&mut self) -> Result<()> {
        let version = clamp_version(ApiKey::LeaveGroup, self.version);
        let identity = MemberIdentity { member_id: self.id.clone(), ..Default::default() };
        let request = match version {
            3.. => {
                LeaveGroupRequest { group_id: GROUP.into(), members: vec![identity], ..Default::default() }
            }
            _ => {
                LeaveGroupRequest { group_id: GROUP.into(), member_id: self.id.clone(), ..Default::default() }
            }
        };
        let response = self.kafka.call(version, &request).await?;
        let member_code = response.members.first().map_or(ErrorCode::NONE, |member| member.error_code);
        expect_code(response.error_code, ErrorCode::NONE, "LeaveGroup")?;
        expect_code(member_code, ErrorCode::NONE, "LeaveGroup of a member")
    }
}

/// Runs one rebalance with all members.
async fn rebalance(members: Vec<Member>) -> Result<Vec<Member>> {
    let mut tasks = JoinSet::new();
    for member in members {
        tasks.spawn(member.join_and_sync());
    }
    let mut members = Vec::new();
    while let Some(member) = tasks.join_next().await {
        members.push(member??);
    }
    let generations: Vec<_> = members.iter().map(|member| member.generation).collect();
    ensure!(generations.windows(2).all(|pair| pair[0] == pair[1]), "generations {generations:?}");
    ensure!(members.iter().filter(|member| member.is_leader).count() == 1, "expected exactly one leader");
    Ok(members)
}

/// Returns the offset, metadata and error code of partitions 0 to 2, and the top-level error code.
async fn fetch_offsets(
    kafka: &mut KafkaConnection,
    version: i16,
    group: &str,
    all: bool,
) -> Result<(Vec<(i64, Option<String>, ErrorCode)>, ErrorCode)> {
    let name = TOPIC.to_owned();
    let partition_indexes = vec![0, 1, 2];
    let request = match version {
        8.. => {
            let topic = OffsetFetchRequestTopics { name, partition_indexes, ..Default::default() };
            let topics = (!all).then(|| vec![topic]);
            let groups =
                vec![OffsetFetchRequestGroup { group_id: group.into(), topics, ..Default::default() }];
            OffsetFetchRequest { groups, ..Default::default() }
        }
        _ => {
            let topic = OffsetFetchRequestTopic { name, partition_indexes };
            let topics = (!all).then(|| vec![topic]);
            OffsetFetchRequest { group_id: group.into(), topics, ..Default::default() }
        }
    };
    let response = kafka.call(version, &request).await?;
    if version >= 8 {
        let group = response.groups.into_iter().next().context("a group")?;
        let partitions = group.topics.into_iter().flat_map(|topic| topic.partitions);
        let offsets = partitions.map(|entry| (entry.committed_offset, entry.metadata, entry.error_code));
        return Ok((offsets.collect(), group.error_code));
    }
    let partitions = response.topics.into_iter().flat_map(|topic| topic.partitions);
    let offsets = partitions.map(|entry| (entry.committed_offset, entry.metadata, entry.error_code));
    Ok((offsets.collect(), response.error_code))
}

fn committed(offset: i64) -> Vec<(i64, Option<String>, ErrorCode)> {
    vec![(offset, Some(format!("note {offset}")), ErrorCode::NONE); 3]
}

async fn describe_group(kafka: &mut KafkaConnection, version: i16, group: &str) -> Result<DescribedGroup> {
    let request = DescribeGroupsRequest { groups: vec![group.into()], ..Default::default() };
    let response = kafka.call(version, &request).await?;
    response.groups.into_iter().next().context("a group")
}

async fn delete_group(kafka: &mut KafkaConnection, version: i16, group: &str) -> Result<ErrorCode> {
    let request = DeleteGroupsRequest { groups_names: vec![group.into()] };
    let response = kafka.call(version, &request).await?;
    Ok(response.results.first().context("a result")?.error_code)
}

fn start_broker(fixture: &Fixture) -> Result<BrokerProcess> {
    let command =
        SHORT_TIMEOUTS.iter().fold(fixture.small_broker(), |command, argument| command.argument(*argument));
    tokio::task::block_in_place(|| command.start())
}

/// Sends heartbeats until every member receives `REBALANCE_IN_PROGRESS`.
async fn wait_for_rebalance(members: &mut [Member]) -> Result<()> {
    let started = Instant::now();
    loop {
        let mut notified = 0;
        for member in members.iter_mut() {
            match member.heartbeat().await? {
                ErrorCode::NONE => {}
                code => {
                    expect_code(code, ErrorCode::REBALANCE_IN_PROGRESS, "Heartbeat")?;
                    notified += 1;
                }
            }
        }
        if notified == members.len() {
            return Ok(());
        }
        ensure!(started.elapsed() < TIMEOUT, "no rebalance started");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_survives_member_failure_and_broker_crash() -> Result<()> {
    let mut server = TestServer::start_with(&SHORT_TIMEOUTS).await?;
    server.kafka.create_topic(TOPIC, 3).await?;
    let address = server.broker.kafka_address().to_owned();
    let mut members = Vec::new();
    for version in [9, 0, 5] {
        members.push(Member::open(&address, version).await?);
    }
    let mut members = rebalance(members).await?;
    let first = members[0].generation;
    ensure!(members[0].commit(first, 3).await? == [ErrorCode::NONE; 3], "a member may commit");
    // One member disconnects without leaving the group.
    drop(members.pop());
    wait_for_rebalance(&mut members).await?;
    let mut members = rebalance(members).await?;
    let second = members[0].generation;
    ensure!(second > first, "generation {second} after {first}");
    ensure!(members[0].commit(first, 4).await? == [ErrorCode::ILLEGAL_GENERATION; 3], "a fenced commit");
    ensure!(members[1].commit(second, 5).await? == [ErrorCode::NONE; 3], "a member may commit");

    let TestServer { fixture, broker, kafka } = server;
    drop(kafka);
    tokio::task::block_in_place(|| broker.kill())?;
    let broker = start_broker(&fixture)?;
    for member in &mut members {
        let found = Member::open(broker.kafka_address(), member.version).await?;
        member.kafka = found.kafka;
        expect_code(member.heartbeat().await?, ErrorCode::NONE, "after the restart")?;
        ensure!(member.sync(Vec::new()).await? == member.assignment, "the member must keep its assignment");
        let found = fetch_offsets(&mut member.kafka, 8, GROUP, true).await?;
        ensure!(found == (committed(5), ErrorCode::NONE), "after the restart: {found:?}");
    }
    let mut kafka = KafkaConnection::open(broker.kafka_address()).await?;
    let group = describe_group(&mut kafka, 5, GROUP).await?;
    ensure!((group.group_state.as_str(), group.members.len()) == ("Stable", 2), "{group:?}");
    expect_code(delete_group(&mut kafka, 2, GROUP).await?, ErrorCode::NON_EMPTY_GROUP, "with members")?;
    for member in &mut members {
        member.leave().await?;
    }
    expect_code(delete_group(&mut kafka, 2, GROUP).await?, ErrorCode::NONE, "without members")?;
    let found = fetch_offsets(&mut kafka, 8, GROUP, true).await?;
    ensure!(found == (Vec::new(), ErrorCode::NONE), "after the deletion: {found:?}");
    tokio::task::block_in_place(|| broker.kill())?;
    let broker = start_broker(&fixture)?;
    let kafka = Member::open(broker.kafka_address(), 9).await?.kafka;
    let mut server = TestServer { fixture, broker, kafka };
    let group = describe_group(&mut server.kafka, 5, GROUP).await?;
    ensure!(group.group_state == "Dead", "the group must stay deleted: {group:?}");
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_apis_are_advertised() -> Result<()> {
    let mut server = TestServer::start().await?;
    let request = ApiVersionsRequest {
        client_software_name: "raw".into(),
        client_software_version: "1.0".into(),
        ..Default::default()
    };
    let response = server.kafka.call(3, &request).await?;
    for (api, last) in [
        (ApiKey::FindCoordinator, 6),
        (ApiKey::JoinGroup, 9),
        (ApiKey::SyncGroup, 5),
        (ApiKey::Heartbeat, 4),
        (ApiKey::LeaveGroup, 5),
        (ApiKey::OffsetCommit, 10),
        (ApiKey::OffsetFetch, 10),
        (ApiKey::DescribeGroups, 6),
        (ApiKey::ListGroups, 5),
        (ApiKey::DeleteGroups, 3),
        (ApiKey::OffsetDelete, 0),
    ] {
        let row = response.api_keys.iter().find(|row| row.api_key == api.number()).context(api)?;
        ensure!((row.min_version, row.max_version) == (0, last), "{api}: {row:?}");
    }
    server.stop().await
}

/// Traps 4, 9 and 16.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn groups_are_served_in_every_version() -> Result<()> {
    let mut server = TestServer::start_with(&SHORT_TIMEOUTS).await?;
    server.kafka.create_topic(TOPIC, 3).await?;
    let address = server.broker.kafka_address().to_owned();
    for version in 0..=9 {
        let started = Instant::now();
        let mut member = Member::open(&address, version).await?.join_and_sync().await?;
        ensure!(started.elapsed() < TIMEOUT, "version {version}: joined after {:?}", started.elapsed());
        expect_code(member.heartbeat().await?, ErrorCode::NONE, "Heartbeat")?;
        let offset = i64::from(version);
        let codes = member.commit(member.generation, offset).await?;
        ensure!(codes == [ErrorCode::NONE; 3], "version {version}: {codes:?}");
        let fetch = clamp_version(ApiKey::OffsetFetch, version);
        for all in [false, true].into_iter().filter(|all| fetch > 1 || !all) {
            let found = fetch_offsets(&mut member.kafka, fetch, GROUP, all).await?;
            ensure!(found == (committed(offset), ErrorCode::NONE), "version {version}: {found:?}");
        }
        let unknown = vec![(-1, Some(String::new()), ErrorCode::NONE); 3];
        let found = fetch_offsets(&mut member.kafka, fetch, "nobody", false).await?;
        ensure!(found == (unknown, ErrorCode::NONE), "version {version}: {found:?}");
        let (found, code) = fetch_offsets(&mut member.kafka, fetch, "", false).await?;
        let none = vec![(-1, Some(String::new()), ErrorCode::NONE); 3];
        ensure!(found == none && code.is_none(), "{found:?} {code}");

        let describe = clamp_version(ApiKey::DescribeGroups, version);
        let group = describe_group(&mut member.kafka, describe, GROUP).await?;
        ensure!(
            (group.group_state.as_str(), group.protocol_data.as_str()) == ("Stable", "range"),
            "{group:?}"
        );
        let only = group.members.first().context("a member")?;
        ensure!(only.member_id == member.id && only.client_id == "raw", "{group:?}");
        ensure!(only.client_host == "/127.0.0.1" && only.member_assignment == member.assignment, "{group:?}");
        let group = describe_group(&mut member.kafka, describe, "nobody").await?;
        ensure!(group.group_state == "Dead" && group.error_code.is_none(), "{group:?}");

        let list = clamp_version(ApiKey::ListGroups, version);
        let response = member.kafka.call(list, &ListGroupsRequest::default()).await?;
        let names: Vec<_> = response.groups.iter().map(|group| group.group_id.as_str()).collect();
        ensure!(names == [GROUP], "version {version}: {response:?}");
        if list >= 4 {
            let empty = ListGroupsRequest { states_filter: vec!["empty".into()], ..Default::default() };
            ensure!(
                member.kafka.call(list, &empty).await?.groups.is_empty(),
                "the group must not be listed as empty"
            );
        }
        expect_code(
            delete_offsets(&mut member.kafka).await?,
            ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC,
            "in use",
        )?;
        member.leave().await?;
        expect_code(delete_offsets(&mut member.kafka).await?, ErrorCode::NONE, "not in use")?;
        let found = fetch_offsets(&mut member.kafka, fetch, GROUP, false).await?.0;
        ensure!(found.iter().map(|entry| entry.0).eq([-1, offset, offset]), "one was deleted: {found:?}");
        let delete = clamp_version(ApiKey::DeleteGroups, version);
        for expected in [ErrorCode::NONE, ErrorCode::GROUP_ID_NOT_FOUND] {
            expect_code(delete_group(&mut member.kafka, delete, GROUP).await?, expected, "DeleteGroups")?;
        }
        let rejected = member.heartbeat().await?;
        expect_code(rejected, ErrorCode::UNKNOWN_MEMBER_ID, "a member of no group")?;
    }
    server.stop().await
}

/// Deletes the committed offset of partition 0.
async fn delete_offsets(kafka: &mut KafkaConnection) -> Result<ErrorCode> {
    let partitions = vec![OffsetDeleteRequestPartition { partition_index: 0 }];
    let topics = vec![OffsetDeleteRequestTopic { name: TOPIC.into(), partitions }];
    let response = kafka.call(0, &OffsetDeleteRequest { group_id: GROUP.into(), topics }).await?;
    expect_code(response.error_code, ErrorCode::NONE, "OffsetDelete")?;
    Ok(response.topics[0].partitions[0].error_code)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_that_dies_during_a_rebalance_expires() -> Result<()> {
    let server = TestServer::start_with(&SHORT_TIMEOUTS).await?;
    let address = server.broker.kafka_address().to_owned();
    let mut members = rebalance(vec![Member::open(&address, 9).await?]).await?;
    let mut dying = Member::open(&address, 3).await?;
    dying.kafka.send(3, &join_request(3, "")).await?;
    wait_for_rebalance(&mut members).await?;
    drop(dying);
    // The rebalance includes the dead member, and ends when its session expires.
    let mut member = members.pop().context("the member")?;
    ensure!(member.join().await?.members.len() == 2, "the dead member must be in the rebalance");
    let started = Instant::now();
    while member.heartbeat().await? == ErrorCode::NONE {
        ensure!(started.elapsed() < TIMEOUT, "the dead member did not expire");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    ensure!(member.join_and_sync().await?.is_leader, "the remaining member must lead");
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_member_does_not_delay_shutdown() -> Result<()> {
    let server = TestServer::start_with(&SHORT_TIMEOUTS).await?;
    let address = server.broker.kafka_address().to_owned();
    let mut members = rebalance(vec![Member::open(&address, 9).await?]).await?;
    let mut waiting = Member::open(&address, 3).await?;
    waiting.kafka.send(3, &join_request(3, "")).await?;
    wait_for_rebalance(&mut members).await?;
    let TestServer { fixture, broker, kafka } = server;
    drop(kafka);
    let started = Instant::now();
    tokio::task::block_in_place(|| stop_cleanly(broker))?;
    ensure!(started.elapsed() < Duration::from_secs(5), "stopped after {:?}", started.elapsed());
    let (_, response) = waiting.kafka.receive::<JoinGroupRequest>(3).await?;
    expect_code(response.error_code, ErrorCode::NOT_COORDINATOR, "a JoinGroup during shutdown")?;
    tokio::task::block_in_place(|| fixture.verify_clean())
}

/// The journal ring wraps and frees space even when no client produces.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commits_alone_never_fill_the_journal() -> Result<()> {
    const PARTITIONS: i32 = 100;
    let mut server = TestServer::start_with(&SHORT_TIMEOUTS).await?;
    server.kafka.create_topic(TOPIC, PARTITIONS).await?;
    let mut kafka = Member::open(server.broker.kafka_address(), 8).await?.kafka;
    // Writes twice the size of this broker's journal ring.
    for round in 0..40 {
        let entry = |partition_index| OffsetCommitRequestPartition {
            partition_index,
            committed_offset: round,
            committed_metadata: Some("x".repeat(4096)),
            ..Default::default()
        };
        let partitions = (0..PARTITIONS).map(entry).collect();
        let topics = vec![OffsetCommitRequestTopic { name: TOPIC.into(), partitions, ..Default::default() }];
        let request = OffsetCommitRequest { group_id: GROUP.into(), topics, ..Default::default() };
        let response = kafka.call(8, &request).await?;
        for partition in &response.topics.first().context("a topic")?.partitions {
            expect_code(partition.error_code, ErrorCode::NONE, &format!("round {round}"))?;
        }
    }
    let found = fetch_offsets(&mut kafka, 8, GROUP, false).await?.0;
    ensure!(found.iter().all(|entry| entry.0 == 39), "{found:?}");
    server.stop().await
}

/// A committed offset belongs to a topic id, not to a topic name.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recreated_topic_has_no_committed_offsets() -> Result<()> {
    let mut server = TestServer::start_with(&SHORT_TIMEOUTS).await?;
    server.kafka.create_topic(TOPIC, 3).await?;
    let mut member = Member::open(server.broker.kafka_address(), 8).await?;
    ensure!(member.commit(-1, 7).await? == [ErrorCode::NONE; 3], "an empty group must accept any commit");
    let request = DeleteTopicsRequest { topic_names: vec![TOPIC.into()], ..Default::default() };
    expect_code(server.kafka.call(5, &request).await?.responses[0].error_code, ErrorCode::NONE, "deleted")?;
    let rejected = member.commit(-1, 7).await?;
    ensure!(rejected == [ErrorCode::UNKNOWN_TOPIC_OR_PARTITION; 3], "{rejected:?}");
    // The deleted topic's offset can be deleted once.
    for expected in [ErrorCode::NONE, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION] {
        expect_code(delete_offsets(&mut server.kafka).await?, expected, "OffsetDelete")?;
    }
    server.kafka.create_topic(TOPIC, 3).await?;
    let found = fetch_offsets(&mut server.kafka, 8, GROUP, false).await?.0;
    ensure!(found.iter().all(|entry| entry.0 == -1), "{found:?}");
    ensure!(member.commit(-1, 8).await? == [ErrorCode::NONE; 3], "the new topic must accept commits");
    let found = fetch_offsets(&mut server.kafka, 8, GROUP, true).await?.0;
    ensure!(found == committed(8), "{found:?}");
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_cannot_create_write_or_delete_the_offsets_topic() -> Result<()> {
    let mut server = TestServer::start_with(&SHORT_TIMEOUTS).await?;
    let offsets_topic = CreatableTopic {
        name: OFFSETS_TOPIC.into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![offsets_topic], ..Default::default() };
    let rejected = server.kafka.call(7, &request).await?.topics[0].error_code;
    expect_code(rejected, ErrorCode::INVALID_TOPIC_EXCEPTION, "created by a client")?;
    Member::open(server.broker.kafka_address(), 9).await?;
    let metadata = server.kafka.call(12, &metadata_request(OFFSETS_TOPIC, false)).await?;
    let topic = metadata.topics.first().context("the topic")?;
    ensure!(topic.is_internal && topic.partitions.len() == 3, "{topic:?}");
    for acks in [-1, 1] {
        let request = cairn_tests::kafka::produce_request(OFFSETS_TOPIC, acks, batch(&[b"forged"])?);
        let response = server.kafka.call(11, &request).await?;
        let rejected = response.responses[0].partition_responses[0].error_code;
        expect_code(rejected, ErrorCode::INVALID_TOPIC_EXCEPTION, "written by a client")?;
    }
    for state in [
        DeleteTopicState { name: Some(OFFSETS_TOPIC.into()), ..Default::default() },
        DeleteTopicState { name: None, topic_id: topic.topic_id },
    ] {
        let request = DeleteTopicsRequest { topics: vec![state], ..Default::default() };
        let rejected = server.kafka.call(6, &request).await?.responses[0].error_code;
        expect_code(rejected, ErrorCode::INVALID_TOPIC_EXCEPTION, "deleted by a client")?;
    }
    server.stop().await
}

/// The waiting requests together exceed the request memory limit.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_members_do_not_block_other_requests() -> Result<()> {
    let long_delay =
        ["--group-initial-rebalance-delay-ms", "600000", "--group-session-timeout-min-ms", "100"];
    let server = TestServer::start_with(&long_delay).await?;
    let mut waiting = Vec::new();
    for number in 0..12 {
        let mut request = join_request(3, "");
        request.group_id = format!("group-{number}");
        request.protocols[0].metadata = vec![0; 3 << 20].into();
        let mut kafka = server.connect().await?;
        kafka.send(3, &request).await?;
        waiting.push(kafka);
    }
    let mut another = server.connect().await?;
    let all_wait = async {
        while another.call(5, &ListGroupsRequest::default()).await?.groups.len() < waiting.len() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        anyhow::Ok(())
    };
    tokio::time::timeout(TIMEOUT, all_wait).await.context("other requests are blocked")??;
    server.stop().await
}

/// The deletion needs more tombstones than fit in one batch.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_with_very_many_offsets_can_be_deleted() -> Result<()> {
    let mut server = TestServer::start_with(&SHORT_TIMEOUTS).await?;
    let topic = "t".repeat(249);
    let partitions = 4000;
    server.kafka.create_topic(&topic, partitions).await?;
    let group = "g".repeat(249);
    let mut member = Member::open(server.broker.kafka_address(), 8).await?;
    for from in (0..partitions).step_by(1000) {
        let entry = |partition_index| OffsetCommitRequestPartition { partition_index, ..Default::default() };
        let partitions = (from..from + 1000).map(entry).collect();
        let request = OffsetCommitRequest {
            group_id: group.clone(),
            generation_id_or_member_epoch: -1,
            topics: vec![OffsetCommitRequestTopic { name: topic.clone(), partitions, ..Default::default() }],
            ..Default::default()
        };
        let response = member.kafka.call(8, &request).await?;
        expect_code(response.topics[0].partitions[0].error_code, ErrorCode::NONE, "OffsetCommit")?;
    }
    expect_code(delete_group(&mut member.kafka, 2, &group).await?, ErrorCode::NONE, "DeleteGroups")?;
    let groups = vec![OffsetFetchRequestGroup { group_id: group, topics: None, ..Default::default() }];
    let left = member.kafka.call(8, &OffsetFetchRequest { groups, ..Default::default() }).await?;
    ensure!(left.groups[0].topics.is_empty(), "offsets are left: {:?}", left.groups[0].topics.len());
    let listed = member.kafka.call(5, &ListGroupsRequest::default()).await?;
    ensure!(listed.groups.is_empty(), "{listed:?}");
    server.stop().await
}
