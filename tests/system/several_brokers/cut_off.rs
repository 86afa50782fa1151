//! A broker that reaches no other cannot know whether it was replaced. It gives no response from memory that a client
//! would act on, and fails requests instead of holding them.

use super::{TIMEOUT, cairn, create_replicated, eventually, fixture, kafka::connect};
use anyhow::{Result, bail, ensure};
use cairn_proto::kafka::{
    ErrorCode, Request, RequestBody, ResponseBody,
    consumer_group::ConsumerGroupHeartbeatRequest,
    delete_groups::DeleteGroupsRequest,
    delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic},
    describe_transactions::DescribeTransactionsRequest,
    find_coordinator::FindCoordinatorRequest,
    heartbeat::HeartbeatRequest,
    init_producer_id::InitProducerIdRequest,
    join_group::JoinGroupRequest,
    list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic},
    offset_delete::OffsetDeleteRequest,
    offset_fetch::OffsetFetchRequest,
    offset_for_leader_epoch::{OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic},
    sync_group::SyncGroupRequest,
};
use cairn_proto::v1::{self, groups_client::GroupsClient};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    fixture::Fixture,
    http::Http,
    kafka::{Fetch, metadata_request},
};
use std::time::{Duration, Instant};

/// Starts brokers whose internal topics have one partition.
pub(super) fn start(fixture: &Fixture, brokers: u8) -> Result<Cluster> {
    let options = ClusterOptions::of(brokers).expecting_warnings();
    Cluster::start(fixture, &options.argument("--offsets-topic-partitions", "1"))
}

/// Repeats a `cairn` command until it succeeds.
pub(super) async fn run(cluster: &Cluster, command: &str) -> Result<()> {
    let cairn = cairn(cluster, 1)?;
    eventually(command, async || cairn.run(command.split(' '))?.expect_code(0).map(|_| Some(()))).await
}

/// Sends a request to broker 1 on a new connection.
async fn call<R: Request>(cluster: &Cluster, version: i16, request: R) -> Result<R::Response> {
    connect(cluster, 1).await?.call(version, &request).await
}

/// Sends requests that need no write, all at once. Returns the error codes of the leader and of the coordinator.
async fn responses_from_memory(cluster: &Cluster) -> Result<([ErrorCode; 4], [ErrorCode; 2])> {
    let partitions = vec![ListOffsetsPartition {
        timestamp: -1,
        current_leader_epoch: -1,
        partition_index: 0,
        ..Default::default()
    }];
    let topics = vec![ListOffsetsTopic { name: "t".into(), partitions }];
    let latest = ListOffsetsRequest { replica_id: -1, isolation_level: 0, topics, ..Default::default() };
    let partitions =
        vec![OffsetForLeaderPartition { partition: 0, current_leader_epoch: -1, leader_epoch: 0 }];
    let topics = vec![OffsetForLeaderTopic { topic: "t".into(), partitions }];
    let epoch_end = OffsetForLeaderEpochRequest { replica_id: -1, topics };
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: -1 }];
    let topics = vec![DeleteRecordsTopic { name: "t".into(), partitions }];
    let topic_id = uuid::Uuid::nil();
    let past_end = Fetch { topic: "t", topic_id, offset: 9, min_bytes: 0, max_wait_ms: 0, max_bytes: 1000 };
    let (latest, epoch_end, deleted, past_end, offsets, heartbeat) = tokio::try_join!(
        call(cluster, 5, latest),
        call(cluster, 3, epoch_end),
        call(cluster, 1, DeleteRecordsRequest { topics, timeout_ms: 20_000 }),
        call(cluster, 11, past_end.request()),
        call(cluster, 5, OffsetFetchRequest { group_id: "g".into(), topics: None, ..Default::default() }),
        call(
            cluster,
            3,
            HeartbeatRequest { group_id: "g".into(), member_id: "m".into(), ..Default::default() }
        ),
    )?;
    let leader = [
        latest.topics[0].partitions[0].error_code,
        epoch_end.topics[0].partitions[0].error_code,
        deleted.topics[0].partitions[0].error_code,
        past_end.responses[0].partitions[0].error_code,
    ];
    Ok((leader, [offsets.error_code, heartbeat.error_code]))
}

async fn wait_until_broker_1_serves(cluster: &Cluster) -> Result<()> {
    let none = ErrorCode::NONE;
    let served = ([none, none, none, ErrorCode::OFFSET_OUT_OF_RANGE], [none, ErrorCode::UNKNOWN_MEMBER_ID]);
    eventually("responses from broker 1", async || {
        run(cluster, "topic elect-leaders").await?;
        let codes = responses_from_memory(cluster).await?;
        ensure!(codes == served, "{codes:?}");
        Ok(Some(()))
    })
    .await
}

async fn pause_other_brokers(cluster: &Cluster) -> Result<()> {
    [2, 3].into_iter().try_for_each(|id| cluster.pause(id, true))?;
    // A process does not stop at the instant of the signal.
    tokio::time::sleep(Duration::from_millis(300)).await;
    Ok(())
}

/// Broker 1 fails an append, a conditional append and a queue's receive long before the request timeout of 30 s.
async fn expect_prompt_http_failures(cluster: &Cluster) -> Result<()> {
    let http = Http::new(cluster.broker(1)?.http_address(), None);
    let plain = r#"{"records": [{"value": {"text": "a"}}]}"#;
    let conditional = r#"{"expected_offset": 0, "append_id": "a", "records": [{"value": {"text": "a"}}]}"#;
    let started = Instant::now();
    let errors = tokio::try_join!(
        http.error("POST topics/t/records", plain),
        http.error("POST topics/t/records", conditional),
        http.error("POST queues/q/receive", r#"{"topics": ["t"]}"#),
    )?;
    ensure!(started.elapsed() < Duration::from_secs(15), "{errors:?} after {:?}", started.elapsed());
    ensure!([&errors.0, &errors.1, &errors.2].iter().all(|error| error.starts_with("503")), "{errors:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cut_off_broker_sends_clients_away_and_serves_again_afterwards() -> Result<()> {
    let fixture = fixture()?;
    let cluster = start(&fixture, 3)?;
    let client = cluster.client().await?;
    create_replicated(&client, "t", 1).await?;
    client.close().await;
    call(&cluster, 3, FindCoordinatorRequest { key: "g".into(), ..Default::default() }).await?;
    run(&cluster, "topic reassign t --replicas 1,2,3").await?;
    run(&cluster, "topic reassign __consumer_offsets --replicas 1,2,3").await?;
    wait_until_broker_1_serves(&cluster).await?;

    let mut old_connection = connect(&cluster, 1).await?;
    pause_other_brokers(&cluster).await?;
    let codes = responses_from_memory(&cluster).await?;
    ensure!(codes == ([ErrorCode::NOT_LEADER_OR_FOLLOWER; 4], [ErrorCode::NOT_COORDINATOR; 2]), "{codes:?}");

    let started = Instant::now();
    let metadata = metadata_request("t", false);
    while old_connection.call(9, &metadata).await.is_ok() {
        ensure!(started.elapsed() < TIMEOUT, "the broker keeps serving old metadata");
    }
    ensure!(call(&cluster, 9, metadata).await?.brokers.len() == 3, "a new client learns the other brokers");
    let init = call(&cluster, 1, InitProducerIdRequest { transactional_id: None, ..Default::default() });
    // A proposal would wait for ten seconds.
    let init = tokio::time::timeout(Duration::from_secs(5), init).await??;
    ensure!(init.error_code == ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, "{init:?}");
    Box::pin(expect_prompt_http_failures(&cluster)).await?;

    [2, 3].into_iter().try_for_each(|id| cluster.pause(id, false))?;
    wait_until_broker_1_serves(&cluster).await
}

async fn call_any(cluster: &Cluster, request: impl Into<RequestBody>) -> Result<ErrorCode> {
    match connect(cluster, 1).await?.call_any(0, request).await? {
        ResponseBody::ConsumerGroupHeartbeat(response) => Ok(response.error_code),
        ResponseBody::DescribeTransactions(response) => Ok(response.transaction_states[0].error_code),
        other => bail!("unexpected response: {other:?}"),
    }
}

/// Sends requests about an unknown group, member and transactional id, all at once. Returns for each whether broker 1
/// responded that it is not the coordinator.
async fn redirected_requests(cluster: &Cluster) -> Result<[(&'static str, bool); 9]> {
    let groups = GroupsClient::connect(format!("http://{}", cluster.broker(1)?.grpc_address())).await?;
    let join = JoinGroupRequest { group_id: "g".into(), member_id: "m".into(), ..Default::default() };
    let sync = SyncGroupRequest { group_id: "g".into(), member_id: "m".into(), ..Default::default() };
    let heartbeat = ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        member_epoch: 1,
        ..Default::default()
    };
    let native = v1::GroupHeartbeatRequest {
        group: "g".into(),
        member_id: "m".into(),
        member_epoch: 1,
        known_epoch: 1,
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        topics: vec!["t".into()],
        ..Default::default()
    };
    let reset = v1::CommitOffsetsRequest { group: "g".into(), ..Default::default() };
    let commit = v1::CommitOffsetsRequest {
        member_id: "m".into(),
        member_epoch: 1,
        commit_number: 1,
        ..reset.clone()
    };
    let (join, sync, heartbeat, delete, delete_offsets, describe, native, commit, reset) = tokio::try_join!(
        call(cluster, 5, join),
        call(cluster, 3, sync),
        call_any(cluster, heartbeat),
        call(cluster, 1, DeleteGroupsRequest { groups_names: vec!["g".into()] }),
        call(cluster, 0, OffsetDeleteRequest { group_id: "g".into(), topics: Vec::new() }),
        call_any(cluster, DescribeTransactionsRequest { transactional_ids: vec!["x".into()] }),
        async { anyhow::Ok(groups.clone().heartbeat(native).await?.into_inner().error()) },
        async { anyhow::Ok(groups.clone().commit_offsets(commit).await?.into_inner().error()) },
        async { anyhow::Ok(groups.clone().commit_offsets(reset).await?.into_inner().error()) },
    )?;
    let kafka = ErrorCode::NOT_COORDINATOR;
    let grpc = v1::ErrorCode::NotCoordinator;
    Ok([
        ("join", join.error_code == kafka),
        ("sync", sync.error_code == kafka),
        ("consumer heartbeat", heartbeat == kafka),
        ("group deletion", delete.results[0].error_code == kafka),
        ("offset deletion", delete_offsets.error_code == kafka),
        ("transaction description", describe == kafka),
        ("native heartbeat", native == grpc),
        ("commit", commit == grpc),
        ("reset", reset == grpc),
    ])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cut_off_coordinator_redirects_requests_that_need_no_write() -> Result<()> {
    let fixture = fixture()?;
    let cluster = start(&fixture, 3)?;
    for (key_type, topic) in [(0, "__consumer_offsets"), (1, "__transaction_state")] {
        call(&cluster, 3, FindCoordinatorRequest { key: "g".into(), key_type, ..Default::default() }).await?;
        run(&cluster, &format!("topic reassign {topic} --replicas 1,2,3")).await?;
    }
    eventually("broker 1 is the coordinator", async || {
        run(&cluster, "topic elect-leaders").await?;
        let requests = redirected_requests(&cluster).await?;
        ensure!(requests.iter().all(|(_, is_redirected)| !is_redirected), "{requests:?}");
        Ok(Some(()))
    })
    .await?;

    pause_other_brokers(&cluster).await?;
    let requests = redirected_requests(&cluster).await?;
    ensure!(requests.iter().all(|(_, is_redirected)| *is_redirected), "{requests:?}");
    [2, 3].into_iter().try_for_each(|id| cluster.pause(id, false))
}
