//! Input that violates the protocol. The broker must close the connection promptly, use no extra memory, and not affect
//! a well-behaved client.

use super::{TestServer, batch};
use anyhow::{Result, ensure};
use bytes::Buf as _;
use cairn_client::Client;
use cairn_proto::kafka::{ApiKey, ErrorCode, RequestBody, metadata::MetadataRequest};
use cairn_sim::seed;
use cairn_tests::{
    canary::Canary,
    kafka::{KafkaConnection, expect_code, produce_request},
    process_status::anonymous_bytes,
};
use rand::{Rng as _, RngExt as _};
use std::time::{Duration, Instant};

const TOPIC: &str = "target";
/// The guaranteed time to close a connection. `TIMEOUT` allows for delays on a busy machine.
const CLOSED_WITHIN: Duration = Duration::from_millis(10);
const TIMEOUT: Duration = Duration::from_secs(20);
/// Upper bound on the memory that one request may use while in flight.
const EXTRA_BYTES_MAX: u64 = 64 << 20;

fn frame(bytes: &[u8]) -> Vec<u8> {
    let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
    [&length.to_be_bytes(), bytes].concat()
}

/// Checks that `bytes` closes the connection in time. Takes the fastest of several attempts, to exclude machine load.
pub(super) async fn expect_closed(address: &str, label: &str, bytes: &[u8]) -> Result<()> {
    let mut shortest = TIMEOUT;
    let first_attempt = Instant::now();
    while first_attempt.elapsed() < TIMEOUT {
        let mut connection = KafkaConnection::open(address).await?;
        let started = Instant::now();
        // The broker may close the connection during the write.
        let _ = connection.send_bytes(bytes).await;
        let (_, rest) = connection.wait_for_close(TIMEOUT).await?;
        ensure!(rest.is_empty(), "{label}: answered with {rest:?}");
        shortest = shortest.min(started.elapsed());
        if shortest <= CLOSED_WITHIN {
            return Ok(());
        }
        tokio::time::sleep(CLOSED_WITHIN).await;
    }
    anyhow::bail!("{label}: closed after {shortest:?} at best, not within {CLOSED_WITHIN:?}")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_protocol_bytes_close_the_connection() -> Result<()> {
    let mut server = TestServer::start().await?;
    server.kafka.create_topic(TOPIC, 1).await?;
    let witness = Canary::start(server.broker.grpc_address(), server.broker.id()).await?;
    let before = anonymous_bytes(server.broker.id())?;
    let api_not_served = frame(b"\x03\xe7\0\0\0\0\0\x01\xff\xff");
    let delegation_token = frame(b"\0\x29\0\x01\0\0\0\x01\xff\xff\xff\xff\xff\xff");
    let group = frame(b"\0\x0b\0\x05\0\0\0\x01\xff\xff");
    let old_produce = frame(b"\0\0\0\x02\0\0\0\x01\xff\xff\xff\xff\0\0\0\0\0\0\0\0");
    let future_metadata = frame(b"\0\x03\0\x63\0\0\0\x01\xff\xff");
    let count = frame(b"\0\x03\0\x01\0\0\0\x01\xff\xff\x7f\xff\xff\xff");
    let client_id = frame(b"\0\x03\0\x01\0\0\0\x01\0\x09short");
    let not_utf8 = frame(b"\0\x03\0\x01\0\0\0\x01\0\x02\xff\xfe\xff\xff\xff\xff");
    let large_call = [&(5_u32 << 20).to_be_bytes()[..], b"\0\x03\0\x01\0\0\0\x01"].concat();
    let rows: [(&str, &[u8]); 15] = [
        ("HTTP", b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"),
        ("TLS", b"\x16\x03\x01\x02\0\x01\0\x01\xfc\x03\x03"),
        ("HTTP/2", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"),
        ("zeros", &[0; 64]),
        ("a negative length", b"\xff\xff\xff\xff"),
        ("two gigabytes", b"\x7f\xff\xff\xff\0\0\0\x0b"),
        ("too short for a header", b"\0\0\0\x07\0\x12\0\0\0\0\0"),
        ("an unknown API", &api_not_served),
        ("an API that is not served", &delegation_token),
        ("an API without a handler", &group),
        ("a version that is only advertised", &old_produce),
        ("a future version", &future_metadata),
        ("a count beyond the end", &count),
        ("a string beyond the end", &client_id),
        ("a client id that is not UTF-8", &not_utf8),
    ];
    for (label, bytes) in rows {
        expect_closed(server.broker.kafka_address(), label, bytes).await?;
    }
    expect_closed(server.broker.kafka_address(), "a call of five megabytes", &large_call).await?;
    let extra = anonymous_bytes(server.broker.id())?.saturating_sub(before);
    ensure!(extra < EXTRA_BYTES_MAX, "{extra} bytes are held");
    // The existing connection still works.
    server.kafka.call(12, &MetadataRequest::default()).await?;
    println!("the witness: {:?}", witness.finish().await?);
    server.stop().await
}

/// Sends intact and corrupted requests of every API and version. Each must get a response or a closed connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_requests_get_a_response_or_close_the_connection() -> Result<()> {
    let mut server = TestServer::start_with(&["--partitions-max", "1000"]).await?;
    server.kafka.create_topic(TOPIC, 1).await?;
    let witness = Canary::start(server.broker.grpc_address(), server.broker.id()).await?;
    let mut random = seed::random();
    let apis = server.kafka.call(0, &cairn_proto::kafka::api_versions::ApiVersionsRequest::default()).await?;
    for row in apis.api_keys {
        let api = ApiKey::from_number(row.api_key);
        for version in row.min_version..=row.max_version {
            for round in 0..6 {
                let mut entropy = [0; 300];
                random.fill_bytes(&mut entropy);
                let Some(body) = api.and_then(|api| RequestBody::sample(api, version, &entropy)) else {
                    continue;
                };
                let mut encoded = body.frame(7, Some("damaged"), version)?;
                let mut bytes = encoded.copy_to_bytes(encoded.remaining()).to_vec();
                if round > 0 && bytes.len() > 12 {
                    let at = random.random_range(12..bytes.len());
                    bytes[at] ^= 1 << random.random_range(0..8);
                }
                let mut connection = server.connect().await?;
                let _ = connection.send_bytes(&bytes).await;
                // Follow with an invalid frame that closes the connection. If it stays open, the broker has hung.
                let _ = connection.send_bytes(b"\xff\xff\xff\xff").await;
                connection.wait_for_close(Duration::from_secs(90)).await?;
            }
        }
    }
    println!("the witness: {:?}", witness.finish().await?);
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connection_limit_is_enforced_and_closed_slots_are_reused() -> Result<()> {
    let mut server = TestServer::start_with(&["--connections-max", "2"]).await?;
    server.kafka.call(12, &MetadataRequest::default()).await?;
    let mut second = server.connect().await?;
    second.call(12, &MetadataRequest::default()).await?;
    server.connect().await?.wait_for_close(TIMEOUT).await?;
    drop(second);
    let started = Instant::now();
    loop {
        let mut again = server.connect().await?;
        if again.call(12, &MetadataRequest::default()).await.is_ok() {
            break;
        }
        ensure!(started.elapsed() < TIMEOUT, "the slot of a closed connection was not freed");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_request_may_follow_the_handshake_timeout() -> Result<()> {
    let mut server = TestServer::start_with(&["--handshake-timeout-ms=2s"]).await?;
    tokio::time::sleep(Duration::from_secs(3)).await;
    server.kafka.call(12, &MetadataRequest::default()).await?;
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_connections_give_way_to_clients_at_each_limit() -> Result<()> {
    // The memory budget admits 528 connections.
    for (limit, count) in [("--connections-max=8", 20), ("--connection-memory-bytes-max=16MiB", 560)] {
        let mut server = TestServer::start_with(&[limit]).await?;
        server.kafka.call(12, &MetadataRequest::default()).await?;
        let mut silent = Vec::new();
        for _ in 0..count {
            silent.push(server.connect().await?);
        }
        server.connect().await?.call(12, &MetadataRequest::default()).await?;
        Client::connect(server.broker.grpc_address()).await?.admin().list_topics().await?;
        silent[0].wait_for_close(TIMEOUT).await?;
        // The newest silent connection and the oldest active one are still open.
        silent[count - 1].call(12, &MetadataRequest::default()).await?;
        server.kafka.call(12, &MetadataRequest::default()).await?;
        drop(silent);
        server.stop().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_connections_time_out() -> Result<()> {
    let arguments = [["--request-timeout-ms", "5000"], ["--kafka-idle-timeout-ms", "5000"]];
    let server = TestServer::start_with(&arguments.concat()).await?;
    let address = server.broker.kafka_address().to_owned();
    let mut silent = KafkaConnection::open(&address).await?;
    let mut half = KafkaConnection::open(&address).await?;
    half.call(12, &MetadataRequest::default()).await?;
    half.send_bytes(b"\0\0\0\x20\0\x03").await?;
    let mut idle = KafkaConnection::open(&address).await?;
    idle.call(12, &MetadataRequest::default()).await?;
    for (label, connection) in [("silent", &mut silent), ("half", &mut half), ("idle", &mut idle)] {
        let (after, rest) = connection.wait_for_close(TIMEOUT).await?;
        println!("{label}: closed after {after:?}");
        ensure!(rest.is_empty(), "{label}: {rest:?}");
    }
    // Clients that send only a length prefix claim all of the request memory.
    let mut greedy = Vec::new();
    for _ in 0..20 {
        let mut connection = KafkaConnection::open(&address).await?;
        connection.send_bytes(b"\0\xff\xff\xf0\0\0\0\x0b\0\0\0\x01").await?;
        greedy.push(connection);
    }
    let mut producer = KafkaConnection::open(&address).await?;
    producer.create_topic(TOPIC, 1).await?;
    let started = Instant::now();
    let request = produce_request(TOPIC, -1, batch(&[&[1; 100_000]])?);
    let response = producer.call(11, &request).await?;
    expect_code(response.responses[0].partition_responses[0].error_code, ErrorCode::NONE, "a producer")?;
    println!("beside {} greedy clients a batch takes {:?}", greedy.len(), started.elapsed());
    ensure!(
        started.elapsed() < Duration::from_secs(4),
        "the producer had to wait for the stalled clients to time out"
    );
    drop((producer, greedy));
    drop(server.kafka);
    let fixture = server.fixture;
    let broker = server.broker;
    tokio::task::block_in_place(|| {
        cairn_tests::fixture::stop_cleanly(broker)?;
        fixture.verify_clean()
    })
}
