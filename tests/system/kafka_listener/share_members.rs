//! Members of a share group: what a join stores and assigns, and sessions that several connections use.

use super::{TestServer, batch};
use anyhow::{Context as _, Result, bail};
use cairn_proto::kafka::{ErrorCode, RequestBody, ResponseBody, share_fetch::ShareFetchRequest};
use cairn_tests::{
    kafka::{KafkaConnection, expect_code},
    kafka_share::{ACCEPT, RELEASE, ShareMember, acquired, configure_group, describe_offsets},
    waiting::eventually,
};

const TOPIC: &str = "jobs";
const GROUP: &str = "workers";

/// Returns the first error code of a version 1 response.
async fn code(kafka: &mut KafkaConnection, request: impl Into<RequestBody>) -> Result<ErrorCode> {
    Ok(kafka.call_any(1, request).await?.frame(0, 1)?.first_error().unwrap_or(ErrorCode::NONE))
}

/// Returns the acquired offsets with their delivery counts.
async fn fetch(kafka: &mut KafkaConnection, request: ShareFetchRequest) -> Result<Vec<(i64, i16)>> {
    let response = kafka.call_any(2, request).await?;
    let ResponseBody::ShareFetch(response) = response else { bail!("{response:?}") };
    expect_code(response.error_code, ErrorCode::NONE, "a fetch")?;
    Ok(acquired(&response))
}

/// Joins, which fails until the coordinator has stored the group's start. Returns the member's partitions.
async fn join(server: &TestServer, member: &ShareMember) -> Result<Vec<i32>> {
    eventually("the member joins", async || {
        let response = server.connect().await?.call_any(1, member.heartbeat(0, &[TOPIC])).await?;
        let ResponseBody::ShareGroupHeartbeat(response) = response else { bail!("{response:?}") };
        expect_code(response.error_code, ErrorCode::NONE, "a join")?;
        let topics = response.assignment.context("an assignment")?.topic_partitions;
        Ok(Some(topics.into_iter().flat_map(|topic| topic.partitions).collect()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn join_stores_the_start_and_members_divide_the_partitions() -> Result<()> {
    let mut server = TestServer::start_with(&["--offsets-topic-partitions", "1"]).await?;
    // No member becomes absent during the test.
    let settings = [("share.heartbeat.interval.ms", "30000"), ("share.auto.offset.reset", "latest")];
    configure_group(&mut server.kafka, GROUP, &settings).await?;
    let topic_id = server.kafka.create_topic(TOPIC, 2).await?;
    server.kafka.produce(9, TOPIC, batch(&[b"before"])?).await?;
    let mut a = ShareMember::new(GROUP, "a", topic_id);
    let b = ShareMember::new(GROUP, "b", topic_id);
    assert_eq!(join(&server, &a).await?, [0, 1]);
    server.kafka.produce(9, TOPIC, batch(&[b"after"])?).await?;

    let response = server.kafka.call_any(1, describe_offsets(GROUP)).await?;
    let ResponseBody::DescribeShareGroupOffsets(response) = response else { bail!("{response:?}") };
    let partitions = response.groups[0].topics.iter().flat_map(|topic| &topic.partitions);
    assert_eq!(partitions.map(|partition| partition.start_offset).collect::<Vec<_>>(), [1, 0]);
    assert_eq!(fetch(&mut server.kafka, a.fetch(5, &[])).await?, [(1, 1)]);

    assert_eq!(join(&server, &b).await?, [1]);
    assert_eq!(join(&server, &a).await?, [0]);
    assert_eq!(code(&mut server.kafka, a.close(&[(1, 1, &[ACCEPT])])).await?, ErrorCode::NONE);
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn session_works_on_any_connection_and_ends_with_its_own() -> Result<()> {
    let mut server = TestServer::start_with(&["--offsets-topic-partitions", "1"]).await?;
    let settings = [("share.redelivery.backoff.ms", "0"), ("share.record.lock.duration.ms", "600000")];
    configure_group(&mut server.kafka, GROUP, &settings).await?;
    let topic_id = server.kafka.create_topic(TOPIC, 1).await?;
    server.kafka.produce(9, TOPIC, batch(&[b"a", b"b", b"c"])?).await?;
    let mut a = ShareMember::new(GROUP, "a", topic_id);
    let mut own = server.connect().await?;
    assert_eq!(fetch(&mut own, a.fetch(5, &[])).await?, [(0, 1), (1, 1), (2, 1)]);
    let mut other = server.connect().await?;
    assert_eq!(code(&mut other, a.acknowledge(&[(0, 0, &[ACCEPT])])).await?, ErrorCode::NONE);
    drop(other);

    // The release has the right epoch only once the fetch has arrived, and the fetch waits for that record.
    let waiting = a.fetch(5, &[]);
    let release = a.acknowledge(&[(1, 1, &[RELEASE])]);
    let released = eventually("the release succeeds", async || {
        Ok(code(&mut server.connect().await?, release.clone()).await?.is_none().then_some(()))
    });
    let (fetched, released) = tokio::join!(fetch(&mut own, waiting), released);
    released?;
    assert_eq!(fetched?, [(1, 2)]);
    assert_eq!(code(&mut own, a.acknowledge(&[(1, 1, &[ACCEPT])])).await?, ErrorCode::NONE);

    drop(own);
    let mut b = ShareMember::new(GROUP, "b", topic_id);
    let mut first = server.connect().await?;
    assert_eq!(fetch(&mut first, b.fetch(1, &[])).await?, [(2, 2)]);
    assert_eq!(code(&mut server.kafka, a.acknowledge(&[])).await?, ErrorCode::SHARE_SESSION_NOT_FOUND);

    // A reopened session belongs to its new connection.
    b.epoch = 0;
    assert_eq!(fetch(&mut server.kafka, b.fetch(1, &[])).await?, [(2, 3)]);
    drop(first);
    assert_eq!(code(&mut server.kafka, b.close(&[(2, 2, &[ACCEPT])])).await?, ErrorCode::NONE);
    server.stop().await
}
