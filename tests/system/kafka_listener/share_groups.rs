//! Share groups over the wire: sessions, locks and administration, across a crash and a failover.

use super::{TestServer, batch};
use anyhow::{Context as _, Result, bail, ensure};
use cairn_client::Client;
use cairn_proto::kafka::{
    ApiKey, ErrorCode, RequestBody, ResponseBody,
    api_versions::{ApiVersionsRequest, ApiVersionsResponse},
    create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic},
    list_groups::ListGroupsRequest,
    share_fetch::{FetchedPartition, ShareFetchRequest},
};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    doctor::Doctor,
    kafka::{KafkaConnection, expect_code, metadata_request, produce_request},
    kafka_share::{
        ACCEPT, Acks, REJECT, RELEASE, RENEW, ShareMember, acquired, configure_group, delete_offsets,
        describe_offsets, reset_offset,
    },
    waiting::eventually,
};
use uuid::Uuid;

const TOPIC: &str = "jobs";
const GROUP: &str = "workers";
const LOCK_DURATION: &str = "share.record.lock.duration.ms";
/// No lock expires during a test, and a released record is available at once.
const SETTINGS: [(&str, &str); 2] = [("share.redelivery.backoff.ms", "0"), (LOCK_DURATION, "600000")];
const SIX_VALUES: [&[u8]; 6] = [b"job"; 6];

/// Sends a request in its newest version, and checks the first error code of the response.
async fn expect(
    kafka: &mut KafkaConnection,
    request: impl Into<RequestBody>,
    code: ErrorCode,
) -> Result<ResponseBody> {
    let request = request.into();
    let version = *request.api().served().end();
    let response = kafka.call_any(version, request).await?;
    let found = response.frame(0, version)?.first_error().unwrap_or(ErrorCode::NONE);
    ensure!(found == code, "expected {code}: {response:?}");
    Ok(response)
}

/// A member with its own connection.
struct Worker {
    kafka: KafkaConnection,
    member: ShareMember,
}

impl Worker {
    async fn connect(address: &str, id: &str, topic_id: Uuid) -> Result<Self> {
        Ok(Self {
            kafka: KafkaConnection::open(address).await?,
            member: ShareMember::new(GROUP, id, topic_id),
        })
    }

    /// Returns the acquired offsets with their delivery counts.
    async fn fetch(&mut self, records: i32, acks: Acks<'_>) -> Result<Vec<(i64, i16)>> {
        let request = self.member.fetch(records, acks);
        self.send(request).await
    }

    async fn send(&mut self, request: ShareFetchRequest) -> Result<Vec<(i64, i16)>> {
        let response = expect(&mut self.kafka, request, ErrorCode::NONE).await?;
        let ResponseBody::ShareFetch(response) = response else { bail!("{response:?}") };
        Ok(acquired(&response))
    }

    /// Returns the partition's result, which may be an error.
    async fn try_fetch(&mut self) -> Result<FetchedPartition> {
        let response = self.kafka.call_any(2, self.member.fetch(10, &[])).await?;
        let ResponseBody::ShareFetch(mut response) = response else { bail!("{response:?}") };
        response.responses.pop().and_then(|mut topic| topic.partitions.pop()).context("a partition")
    }

    async fn acknowledge(&mut self, acks: Acks<'_>, code: ErrorCode) -> Result<()> {
        expect(&mut self.kafka, self.member.acknowledge(acks), code).await.map(drop)
    }
}

async fn start(arguments: &[&str]) -> Result<(TestServer, Uuid)> {
    let mut server =
        TestServer::start_with(&[arguments, &["--offsets-topic-partitions", "1"]].concat()).await?;
    let topic_id = server.kafka.create_topic(TOPIC, 1).await?;
    server.kafka.produce(9, TOPIC, batch(&SIX_VALUES)?).await?;
    Ok((server, topic_id))
}

/// Returns the start offset and the lag of each partition that the group has read.
async fn offsets(kafka: &mut KafkaConnection) -> Result<Vec<(i64, i64)>> {
    let response = expect(kafka, describe_offsets(GROUP), ErrorCode::NONE).await?;
    let ResponseBody::DescribeShareGroupOffsets(response) = response else { bail!("{response:?}") };
    let partitions = response.groups[0].topics.iter().flat_map(|topic| &topic.partitions);
    Ok(partitions.map(|partition| (partition.start_offset, partition.lag)).collect())
}

/// Returns whether the broker advertises `ShareFetch`, and its finalized `share.version`.
async fn advertised(kafka: &mut KafkaConnection) -> Result<(bool, Option<i16>)> {
    let request = ApiVersionsRequest {
        client_software_name: "raw".into(),
        client_software_version: "1".into(),
        ..Default::default()
    };
    let ApiVersionsResponse { api_keys, finalized_features, .. } = kafka.call(4, &request).await?;
    let feature = finalized_features.iter().find(|feature| feature.name == "share.version");
    let has_api = api_keys.iter().any(|api| api.api_key == ApiKey::ShareFetch.number());
    Ok((has_api, feature.map(|feature| feature.max_version_level)))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_belong_to_sessions_and_acknowledgements_survive_a_crash() -> Result<()> {
    let (mut server, topic_id) = start(&[]).await?;
    assert_eq!(advertised(&mut server.kafka).await?, (true, Some(2)));
    configure_group(&mut server.kafka, GROUP, &SETTINGS).await?;
    let connect = |id| Worker::connect(server.broker.kafka_address(), id, topic_id);
    let mut a = connect("a").await?;
    let mut b = connect("b").await?;
    assert_eq!(a.fetch(3, &[]).await?, [(0, 1), (1, 1), (2, 1)]);
    assert_eq!(b.fetch(2, &[]).await?, [(3, 1), (4, 1)]);

    // Neither failure applies its first acknowledgement.
    a.acknowledge(&[(0, 0, &[ACCEPT]), (3, 3, &[ACCEPT])], ErrorCode::INVALID_RECORD_STATE).await?;
    a.acknowledge(&[(0, 0, &[ACCEPT]), (1, i64::MAX, &[ACCEPT])], ErrorCode::INVALID_REQUEST).await?;
    a.acknowledge(&[(0, 2, &[RELEASE, ACCEPT, REJECT])], ErrorCode::NONE).await?;
    assert_eq!(b.fetch(1, &[(3, 3, &[ACCEPT])]).await?, [(0, 2)]);
    assert_eq!(offsets(&mut server.kafka).await?, [(0, 3)]);
    assert_eq!(a.fetch(5, &[]).await?, [(5, 1)]);
    drop(b);
    assert_eq!(a.fetch(5, &[]).await?, [(0, 3)], "a closed connection releases its locks");
    assert_eq!(a.fetch(5, &[(0, 0, &[ACCEPT])]).await?, [(4, 2)]);

    configure_group(&mut server.kafka, GROUP, &[(LOCK_DURATION, "1000")]).await?;
    assert_eq!(a.fetch(5, &[(5, 5, &[RENEW])]).await?, [], "a renewal does not wait for records");
    configure_group(&mut server.kafka, GROUP, &SETTINGS).await?;
    assert_eq!(a.fetch(5, &[]).await?, [(5, 2)], "the renewed lock has the new duration");
    let (fetched, produced) =
        tokio::join!(a.fetch(5, &[(4, 4, &[ACCEPT])]), server.kafka.produce(9, TOPIC, batch(&[b"new"])?));
    assert_eq!((fetched?, produced?.base_offset), (vec![(6, 1)], 6));

    let TestServer { fixture, broker, .. } = server;
    let broker = tokio::task::block_in_place(|| broker.kill().and_then(|_| fixture.small_broker().start()))?;
    a.kafka = KafkaConnection::open(broker.kafka_address()).await?;
    a.acknowledge(&[(6, 6, &[ACCEPT])], ErrorCode::SHARE_SESSION_NOT_FOUND).await?;
    a.member.epoch = 0;
    assert_eq!(a.fetch(5, &[]).await?, [(5, 2), (6, 1)], "a crash forgets only the attempts in progress");
    expect(&mut a.kafka, a.member.close(&[(5, 6, &[ACCEPT])]), ErrorCode::NONE).await?;
    assert_eq!(offsets(&mut a.kafka).await?, [(7, 0)]);
    TestServer { fixture, broker, kafka: a.kafka }.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_that_crashes_its_workers_dies_alone_and_is_reported() -> Result<()> {
    const BAD: i64 = 2;
    let (mut server, topic_id) = start(&[]).await?;
    configure_group(&mut server.kafka, GROUP, &SETTINGS).await?;
    // The fetches of each worker, as first offset, last offset and delivery count. It crashes after the last one.
    let workers: [&[(i64, i64, i16)]; 5] = [
        &[(0, 5, 1)],
        &[(0, 5, 2)],
        &[(0, 0, 3), (1, 1, 3), (BAD, BAD, 3)],
        &[(3, 3, 3), (4, 4, 3), (5, 5, 3), (BAD, BAD, 4)],
        &[(BAD, BAD, 5)],
    ];
    for (number, fetches) in workers.into_iter().enumerate() {
        let mut worker =
            Worker::connect(server.broker.kafka_address(), &number.to_string(), topic_id).await?;
        for &(first, last, count) in fetches {
            let expected: Vec<_> = (first..=last).map(|offset| (offset, count)).collect();
            assert_eq!(worker.fetch(10, &[]).await?, expected);
            if count == 3 {
                assert_eq!(worker.fetch(10, &[]).await?, [], "the worker holds an exclusive record");
            }
            if first == last && first != BAD {
                worker.acknowledge(&[(first, last, &[ACCEPT])], ErrorCode::NONE).await?;
            }
        }
    }
    let client = Client::connect(server.broker.grpc_address()).await?;
    let event = eventually("the dead record has an event", async || {
        Ok(client
            .admin()
            .events(0)
            .await?
            .events
            .into_iter()
            .find(|event| event.kind == "queue_records_dead"))
    })
    .await?;
    let fields = ["group", "at_delivery_limit", "examples"].map(|name| event.fields[name].as_str());
    assert_eq!(fields, [GROUP, "1", "jobs/0:2"]);
    assert_eq!(offsets(&mut server.kafka).await?, [(6, 0)]);
    let doctor = Doctor::new(server.fixture.cairn(&server.broker));
    doctor.finds("dead-letters-growing", "1 record").await?;
    drop(client);
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_change_only_without_members_and_sessions_have_limits() -> Result<()> {
    let (mut server, topic_id) = start(&[]).await?;
    configure_group(&mut server.kafka, GROUP, &SETTINGS).await?;
    let mut a = Worker::connect(server.broker.kafka_address(), "a", topic_id).await?;
    expect(&mut a.kafka, reset_offset(GROUP, TOPIC, 0, -5), ErrorCode::INVALID_REQUEST).await?;
    expect(&mut a.kafka, a.member.heartbeat(0, &[TOPIC]), ErrorCode::NONE).await?;
    for (kind, count) in [("share", 1), ("consumer", 0)] {
        let request = ListGroupsRequest { types_filter: vec![kind.into()], ..Default::default() };
        assert_eq!(a.kafka.call(5, &request).await?.groups.len(), count, "{kind}");
    }
    assert_eq!(a.fetch(6, &[]).await?.len(), 6);
    expect(&mut a.kafka, a.member.close(&[(0, 5, &[ACCEPT])]), ErrorCode::NONE).await?;
    expect(&mut a.kafka, reset_offset(GROUP, TOPIC, 0, 4), ErrorCode::NON_EMPTY_GROUP).await?;
    expect(&mut a.kafka, delete_offsets(GROUP, TOPIC), ErrorCode::NON_EMPTY_GROUP).await?;
    expect(&mut a.kafka, a.member.heartbeat(-1, &[]), ErrorCode::NONE).await?;
    expect(&mut a.kafka, reset_offset(GROUP, TOPIC, 0, 4), ErrorCode::NONE).await?;
    assert_eq!(offsets(&mut a.kafka).await?, [(4, 2)]);
    assert_eq!(a.fetch(6, &[]).await?, [(4, 1), (5, 1)]);
    expect(&mut a.kafka, a.member.close(&[(4, 5, &[ACCEPT])]), ErrorCode::NONE).await?;
    expect(&mut a.kafka, delete_offsets(GROUP, TOPIC), ErrorCode::NONE).await?;
    assert_eq!(offsets(&mut a.kafka).await?, []);

    // A client adds a partition once, perhaps before this broker knows of it.
    let mut early = a.member.fetch(1, &[]);
    early.topics[0].partitions[0].partition_index = 1;
    expect(&mut a.kafka, early, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION).await?;
    let topics = vec![CreatePartitionsTopic { name: TOPIC.into(), count: 2, assignments: None }];
    server
        .kafka
        .call(3, &CreatePartitionsRequest { topics, timeout_ms: 30_000, validate_only: false })
        .await?;
    let mut produce = produce_request(TOPIC, -1, batch(&[b"late"])?);
    produce.topic_data[0].partition_data[0].index = 1;
    server.kafka.call(9, &produce).await?;
    let mut unchanged = a.member.fetch(1, &[]);
    unchanged.topics.clear();
    assert_eq!(a.send(unchanged).await?, [(0, 1)]);

    let mut oversized = a.member.clone().fetch(1, &[]);
    oversized.topics[0].partitions = vec![Default::default(); 100_001];
    expect(&mut a.kafka, oversized, ErrorCode::INVALID_REQUEST).await?;
    for number in 2..=17 {
        let code = if number <= 16 { ErrorCode::NONE } else { ErrorCode::SHARE_SESSION_LIMIT_REACHED };
        expect(&mut a.kafka, ShareMember::new(GROUP, &number.to_string(), topic_id).fetch(0, &[]), code)
            .await?;
    }
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_names_the_leader_and_a_failover_keeps_acknowledgements() -> Result<()> {
    let fixture = crate::fixture()?;
    let options = ClusterOptions::of(3).argument("--offsets-topic-partitions", "1").expecting_warnings();
    let mut cluster = tokio::task::block_in_place(|| Cluster::start(&fixture, &options))?;
    let addresses = cluster.kafka_addresses();
    let address = |id: i32| anyhow::Ok(addresses.get(usize::try_from(id - 1)?).context("a broker")?.as_str());
    // Brokers apply changes in order, so one that has the topic has the settings.
    let configured = eventually("the group takes its settings", async || {
        let mut admin = KafkaConnection::open(address(1)?).await?;
        configure_group(&mut admin, GROUP, &SETTINGS).await?;
        Ok(Some(admin))
    });
    let mut admin = configured.await?;
    let topic_id = admin.create_topic(TOPIC, 1).await?;
    let leader = admin.call(12, &metadata_request(TOPIC, false)).await?.topics[0].partitions[0].leader_id;
    let follower = address(leader % 3 + 1)?;
    let redirect = eventually("the follower names the leader", async || {
        let result = Worker::connect(follower, "a", topic_id).await?.try_fetch().await?;
        Ok((result.current_leader.leader_id == leader).then_some(result.error_code))
    });
    expect_code(redirect.await?, ErrorCode::NOT_LEADER_OR_FOLLOWER, "a follower")?;

    eventually("the leader accepts records", async || {
        let produced =
            KafkaConnection::open(address(leader)?).await?.produce(9, TOPIC, batch(&SIX_VALUES)?).await?;
        Ok(produced.error_code.is_none().then_some(()))
    })
    .await?;
    let delivery = eventually("the leader delivers", async || {
        let mut a = Worker::connect(address(leader)?, "a", topic_id).await?;
        let result = a.try_fetch().await?;
        ensure!(!result.acquired_records.is_empty(), "{result:?}");
        Ok(Some((a, result.acquired_records)))
    });
    let (mut a, first) = delivery.await?;
    ensure!(first.len() == 1 && (first[0].first_offset, first[0].last_offset) == (0, 5), "{first:?}");
    a.acknowledge(&[(0, 4, &[ACCEPT, RELEASE, ACCEPT, REJECT, ACCEPT])], ErrorCode::NONE).await?;
    tokio::task::block_in_place(|| cluster.kill(u8::try_from(leader)?))?;

    let ranges = eventually("a new leader delivers", async || {
        let mut result = Worker::connect(follower, "a", topic_id).await?.try_fetch().await?;
        if !result.error_code.is_none() {
            result = Worker::connect(address(result.current_leader.leader_id)?, "a", topic_id)
                .await?
                .try_fetch()
                .await?;
        }
        Ok((!result.acquired_records.is_empty()).then_some(result.acquired_records))
    });
    let ranges: Vec<_> = ranges
        .await?
        .iter()
        .map(|range| (range.first_offset, range.last_offset, range.delivery_count))
        .collect();
    assert_eq!(ranges, [(1, 1, 2), (5, 5, 1)]);
    Ok(())
}
