//! Clients that stop sending a request or reading a response hold bounded memory, and lose it when others wait.

use super::{
    TOPIC, TestServer,
    connections::{call_headers, client_preface},
};
use anyhow::{Context as _, Result, ensure};
use bytes::{Buf as _, Bytes};
use cairn_proto::{
    kafka::{
        fetch::{FetchPartition, FetchRequest, FetchTopic},
        request_frame,
    },
    record::BatchOptions,
    v1::ReadRecordsRequest,
};
use cairn_tests::{
    http::Http,
    kafka::{KafkaConnection, produce_request},
    waiting::eventually,
    wire,
};
use prost::Message as _;
use std::time::Duration;
use tokio::{io::AsyncWriteExt as _, net::TcpStream, time::sleep};

fn large_batch() -> Result<Bytes> {
    Ok(wire::batch(BatchOptions::default(), &[&vec![b'x'; 900_000]])?.into())
}

/// Starts a broker with more records than it has response memory.
async fn start_with_records() -> Result<TestServer> {
    let server =
        TestServer::start_with(&["--connection-memory-bytes-max=16MiB", "--handshake-timeout-ms=2m"]).await?;
    for _ in 0..4 {
        wire::produce(&server.channel, wire::produce_request(1, server.topic_id.clone(), large_batch()?))
            .await?;
    }
    Ok(server)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_kafka_request_loses_its_memory_only_when_another_waits() -> Result<()> {
    const WARNING: &str = "its request has stopped arriving";
    // One large request fits, and it does not time out.
    let mut server = TestServer::start_with(&[
        "--request-memory-bytes-max=1MiB",
        "--kafka-request-bytes-max=1MiB",
        "--request-timeout-ms=5m",
    ])
    .await?;
    server.broker.expect_warning(WARNING);
    let request = produce_request(TOPIC, -1, large_batch()?);
    let mut frame = request_frame(1, None, 11, &request)?;
    let head = frame.copy_to_bytes(50_000);
    let rest = frame.copy_to_bytes(frame.remaining());
    let mut stalled = KafkaConnection::open(server.broker.kafka_address()).await?;
    stalled.send_bytes(&head).await?;
    sleep(Duration::from_secs(3)).await;
    stalled.send_bytes(&rest).await?;
    stalled.receive_bytes().await?;

    stalled.send_bytes(&head).await?;
    let mut producer = KafkaConnection::open(server.broker.kafka_address()).await?;
    let produce = async {
        while !server.broker.output().contains(WARNING) {
            let response = producer.call(11, &request).await?;
            ensure!(response.responses[0].partition_responses[0].error_code.is_none(), "{response:?}");
        }
        Ok(())
    };
    tokio::try_join!(produce, stalled.wait_for_close(Duration::from_secs(60)))?;
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kernel_buffers_little_of_an_unread_fetch_response() -> Result<()> {
    let server = start_with_records().await?;
    let partitions =
        vec![FetchPartition { partition_max_bytes: 4 << 20, current_leader_epoch: -1, ..Default::default() }];
    let topics = vec![FetchTopic { topic: TOPIC.into(), partitions, ..Default::default() }];
    let request = FetchRequest { topics, replica_id: -1, max_bytes: 4 << 20, ..Default::default() };
    let mut stalled = TcpStream::connect(server.broker.kafka_address()).await?;
    stalled.write_all_buf(&mut request_frame(1, None, 11, &request)?).await?;
    let [broker, client] =
        [stalled.peer_addr()?, stalled.local_addr()?].map(|end| format!(":{:04X}", end.port()));
    let queued = eventually("a closed receive window", async || {
        let sockets = std::fs::read_to_string("/proc/net/tcp")?;
        let mut rows = sockets.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
        let row =
            rows.find(|row| row[1].ends_with(&broker) && row[2].ends_with(&client)).context("the socket")?;
        // Timer 4 sends zero-window probes.
        Ok(row[5].starts_with("04").then_some(u32::from_str_radix(&row[4][..8], 16)?))
    })
    .await?;
    ensure!(queued < 256 << 10, "the kernel holds {queued} bytes");
    drop(stalled);
    server.stop().await
}

/// Sends `request` and never reads. Another client reads until the broker has closed that connection for it.
async fn expect_eviction(mut server: TestServer, mut stalled: TcpStream, request: &[u8]) -> Result<()> {
    const WARNING: &str = "it has stopped reading a response";
    server.broker.expect_warning(WARNING);
    stalled.write_all(request).await?;
    let http = Http::new(server.broker.http_address(), None);
    eventually("the warning", async || {
        let page = http.ok(&format!("GET topics/{TOPIC}/records?limit=1"), "").await?;
        ensure!(page["records"][0]["offset"] == 0, "the first record is missing");
        Ok(server.broker.output().find(WARNING))
    })
    .await?;
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_grpc_response_loses_its_memory_to_a_waiting_read() -> Result<()> {
    let server = start_with_records().await?;
    let message =
        ReadRecordsRequest { topic: TOPIC.into(), max_bytes: 4 << 20, ..Default::default() }.encode_to_vec();
    let length = u8::try_from(message.len())?;
    let last_data_frame = vec![0, 0, length + 5, 0, 1, 0, 0, 0, 1, 0, 0, 0, 0, length];
    let request =
        [client_preface(), call_headers("/cairn.v1.Records/Read")?, last_data_frame, message].concat();
    let stalled = TcpStream::connect(server.address()).await?;
    expect_eviction(server, stalled, &request).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_http_response_loses_its_memory_to_a_waiting_read() -> Result<()> {
    let server = start_with_records().await?;
    let request =
        format!("GET /api/v1/topics/{TOPIC}/records?partitions=0 HTTP/1.1\r\nHost: localhost\r\n\r\n");
    let stalled = TcpStream::connect(server.broker.http_address()).await?;
    expect_eviction(server, stalled, request.as_bytes()).await
}
