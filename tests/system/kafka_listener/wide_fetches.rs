//! Fetches of many partitions: a session misses no change of an idle partition, and no backlog starves a partition.

use super::{TestServer, batch};
use anyhow::{Result, ensure};
use cairn_client::Client;
use cairn_proto::kafka::{
    ErrorCode,
    fetch::{FetchPartition, FetchRequest, FetchResponse},
};
use cairn_tests::{
    kafka::{Fetch, KafkaConnection, expect_code, produce_request},
    waiting::eventually,
};
use std::time::Duration;

const TOPIC: &str = "wide";
const FETCH: i16 = 16;

/// Creates the topic, and returns a sessionless request for all its partitions.
async fn create(kafka: &mut KafkaConnection, partitions: i32) -> Result<FetchRequest> {
    let topic_id = kafka.create_topic(TOPIC, partitions).await?;
    let mut request =
        Fetch { topic: TOPIC, topic_id, offset: 0, min_bytes: 1, max_wait_ms: 0, max_bytes: 16 << 20 }
            .request();
    let template = request.topics[0].partitions[0].clone();
    request.topics[0].partitions =
        (0..partitions).map(|partition| FetchPartition { partition, ..template.clone() }).collect();
    Ok(request)
}

async fn produce(kafka: &mut KafkaConnection, partition: i32) -> Result<()> {
    produce_bytes(kafka, partition, 800).await
}

async fn produce_bytes(kafka: &mut KafkaConnection, partition: i32, bytes: usize) -> Result<()> {
    let mut request = produce_request(TOPIC, -1, batch(&[&vec![0; bytes]])?);
    request.topic_data[0].partition_data[0].index = partition;
    let response = kafka.call(11, &request).await?;
    expect_code(response.responses[0].partition_responses[0].error_code, ErrorCode::NONE, "produce")
}

fn with_records(response: &FetchResponse) -> Vec<i32> {
    let all = response.responses.iter().flat_map(|topic| &topic.partitions);
    all.filter(|data| data.records.as_ref().is_some_and(|records| !records.is_empty()))
        .map(|data| data.partition_index)
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_partitions_of_a_session_report_records_and_errors() -> Result<()> {
    let mut server = TestServer::start().await?;
    let mut consumer = server.connect().await?;
    let mut request = create(&mut server.kafka, 40).await?;
    request.session_epoch = 0;
    request.session_id = consumer.call(FETCH, &request).await?.session_id;
    let template = std::mem::take(&mut request.topics[0].partitions).remove(0);
    request.session_epoch = 1;
    consumer.call(FETCH, &request).await?;

    request.max_wait_ms = 20_000;
    for (partition, is_waiting) in [(3, true), (5, false), (1, true)] {
        request.session_epoch += 1;
        if is_waiting {
            consumer.send(FETCH, &request).await?;
            tokio::time::sleep(Duration::from_millis(50)).await;
            produce(&mut server.kafka, partition).await?;
        } else {
            produce(&mut server.kafka, partition).await?;
            consumer.send(FETCH, &request).await?;
        }
        let (_, response) = consumer.receive::<FetchRequest>(FETCH).await?;
        ensure!(with_records(&response) == [partition], "{response:?}");
        request.topics[0].partitions =
            vec![FetchPartition { partition, fetch_offset: 1, ..template.clone() }];
    }

    Client::connect(server.broker.grpc_address()).await?.admin().delete_topic(TOPIC).await?;
    request.session_epoch += 1;
    let response = consumer.call(FETCH, &request).await?;
    let failed = response.responses[0].partitions.iter().filter(|data| !data.error_code.is_none());
    ensure!(failed.count() == 40, "{response:?}");
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessionless_fetch_continues_where_the_brokers_limit_ended_the_last() -> Result<()> {
    let mut server =
        TestServer::start_with(&["--fetch-response-bytes=1024", "--fetch-response-bytes-max=1024"]).await?;
    let mut request = create(&mut server.kafka, 3).await?;
    for partition in 0..3 {
        produce(&mut server.kafka, partition).await?;
    }
    // Within its own limit, the client chooses the order.
    for (max_bytes, expected) in [(1024, [0, 0, 0, 0]), (16 << 20, [0, 1, 2, 0])] {
        request.max_bytes = max_bytes;
        for partition in expected {
            let response = server.kafka.call(FETCH, &request).await?;
            ensure!(with_records(&response) == [partition], "{max_bytes} bytes: {response:?}");
        }
    }
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_with_a_backlog_share_the_brokers_limit() -> Result<()> {
    let mut server = TestServer::start_with(&["--fetch-response-bytes-max=3MiB"]).await?;
    let mut request = create(&mut server.kafka, 8).await?;
    for requested in &mut request.topics[0].partitions {
        requested.partition_max_bytes = 1 << 20;
        for _ in 0..12 {
            produce_bytes(&mut server.kafka, requested.partition, 100_000).await?;
        }
    }
    // A slow disk can end a response early. Each attempt is the first fetch of its connection.
    let response = eventually("records of every partition in one response", async || {
        let response = server.connect().await?.call(FETCH, &request).await?;
        Ok((with_records(&response).len() == 8).then_some(response))
    })
    .await?;
    let bytes: usize = response.responses[0]
        .partitions
        .iter()
        .flat_map(|data| &data.records)
        .map(|records| records.len())
        .sum();
    ensure!(bytes <= 3 << 20, "the response has {bytes} bytes");
    server.stop().await
}
