//! Offset commits that a client sends without waiting for their responses.

use super::TestServer;
use anyhow::{Context as _, Result, ensure};
use bytes::{BufMut as _, BytesMut};
use cairn_proto::kafka::{
    ErrorCode,
    offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    offset_fetch::OffsetFetchRequest,
    request_frame,
};
use cairn_tests::{http::Http, kafka::expect_code, waiting::eventually};

const GROUP: &str = "readers";
const TOPIC: &str = "read";
const VERSION: i16 = 7;
const COMMITS: i32 = 300;

fn commit(generation_id_or_member_epoch: i32, offset: i32) -> OffsetCommitRequest {
    let partitions =
        vec![OffsetCommitRequestPartition { committed_offset: offset.into(), ..Default::default() }];
    let topics = vec![OffsetCommitRequestTopic { name: TOPIC.into(), partitions, ..Default::default() }];
    OffsetCommitRequest {
        group_id: GROUP.into(),
        generation_id_or_member_epoch,
        topics,
        ..Default::default()
    }
}

async fn sync_count(server: &TestServer) -> Result<i32> {
    let response = Http::new(server.broker.http_address(), None).raw("GET /metrics", "\r\n").await?;
    let metrics = String::from_utf8(response.bytes().await?)?;
    let count = metrics.lines().find_map(|line| line.strip_prefix("cairn_fsync_duration_seconds_count "));
    Ok(count.context("the number of syncs")?.parse()?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pipelined_commits_share_syncs_and_apply_in_order() -> Result<()> {
    let mut server = TestServer::start_with(&["--offsets-topic-partitions=1"]).await?;
    server.kafka.create_topic(TOPIC, 1).await?;
    eventually("a loaded coordinator", async || {
        let response = server.connect().await?.call(VERSION, &commit(-1, 0)).await?;
        Ok(response.topics[0].partitions[0].error_code.is_none().then_some(()))
    })
    .await?;
    let syncs_before = sync_count(&server).await?;

    // The offsets descend, so that the highest one cannot pass for the last. Two commits are rejected without a write.
    let is_rejected = |number| number == 10 || number == COMMITS;
    let mut requests = BytesMut::new();
    for number in 1..=COMMITS {
        let request = commit(if is_rejected(number) { 5 } else { -1 }, COMMITS - number);
        requests.put(request_frame(number, None, VERSION, &request)?);
    }
    let fetch = OffsetFetchRequest { group_id: GROUP.into(), topics: None, ..Default::default() };
    requests.put(request_frame(0, None, VERSION, &fetch)?);
    server.kafka.send_bytes(&requests).await?;

    for number in 1..=COMMITS {
        let (id, response) = server.kafka.receive::<OffsetCommitRequest>(VERSION).await?;
        ensure!(id == number, "response {id} came in place of {number}");
        let code = response.topics[0].partitions[0].error_code;
        ensure!(code.is_none() != is_rejected(number), "commit {number}: {code}");
    }
    let (_, fetched) = server.kafka.receive::<OffsetFetchRequest>(VERSION).await?;
    expect_code(fetched.error_code, ErrorCode::NONE, "OffsetFetch")?;
    ensure!(fetched.topics[0].partitions[0].committed_offset == 1, "{fetched:?}");
    let syncs = sync_count(&server).await? - syncs_before;
    println!("{COMMITS} commits took {syncs} syncs");
    ensure!(syncs < COMMITS * 2 / 3, "{COMMITS} commits took {syncs} syncs");
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn audit_log_has_the_rewind_of_a_commit_in_flight() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let file = directory.path().join("audit.jsonl");
    let flag = format!("--audit-log={}", file.display());
    let mut server = TestServer::start_with(&["--offsets-topic-partitions=1", &flag]).await?;
    server.kafka.create_topic(TOPIC, 1).await?;
    eventually("a loaded coordinator", async || {
        let response = server.connect().await?.call(VERSION, &commit(-1, 10)).await?;
        Ok(response.topics[0].partitions[0].error_code.is_none().then_some(()))
    })
    .await?;

    let mut requests = BytesMut::new();
    for (number, offset) in (1..).zip([500, 10]) {
        requests.put(request_frame(number, None, VERSION, &commit(-1, offset))?);
    }
    server.kafka.send_bytes(&requests).await?;
    eventually("the rewind is in the audit log", async || {
        let lines = std::fs::read_to_string(&file)?;
        Ok(lines.split_once("read/0 to 500").filter(|parts| parts.1.contains("read/0 to 10")).map(drop))
    })
    .await?;
    server.stop().await
}
