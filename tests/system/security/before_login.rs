//! A client that has not logged in gets little memory and little time, on every listener.

use super::Secured;
use anyhow::{Result, ensure};
use cairn_security::rustls::ClientConnection;
use cairn_tests::{kafka::KafkaConnection, process_status::anonymous_bytes};
use futures_util::future::try_join_all;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const PLAIN_LISTENERS: &str = "--listeners=grpc://0?name=plain&tls=off http://0?name=plain&tls=off";
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u64).to_be_bytes()[5..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// The start of an HTTP/2 connection with `calls` open health checks.
fn health_checks(calls: u32) -> Vec<u8> {
    let headers = (0..calls)
        .flat_map(|call| frame(1, 4, 2 * call + 1, b"\x83\x86\x04\x1c/grpc.health.v1.Health/Check"));
    [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
        frame(4, 0, 0, &[]),
        frame(4, 1, 0, &[]),
        headers.collect(),
    ]
    .concat()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_without_a_login_share_bounded_memory() -> Result<()> {
    let arguments = [PLAIN_LISTENERS, "--connection-memory-bytes-max=32MiB", "--handshake-timeout-ms=2m"];
    let mut secured = Secured::start(&arguments).await?;
    // An evicted connection keeps its memory until its tasks run, so a burst can briefly use up the budget.
    secured.broker.expect_warning("rejecting connections");
    let address = secured.listener("grpc/plain")?;
    let before = anonymous_bytes(secured.broker.id())?;
    let mut unfinished_frame = [health_checks(1), frame(0, 0, 1, &vec![0; 1 << 20])].concat();
    unfinished_frame.pop();
    let mut connections = Vec::new();
    for bytes in [unfinished_frame, health_checks(256)].iter().cycle().take(200) {
        let mut connection = KafkaConnection::open(&address).await?;
        // The broker may stop reading, or close the connection.
        let _ = timeout(Duration::from_millis(20), connection.send_bytes(bytes)).await;
        connections.push(connection);
    }
    connections[0].wait_for_close(CLOSE_TIMEOUT).await?;
    sleep(Duration::from_millis(500)).await;
    let grown = anonymous_bytes(secured.broker.id())?.saturating_sub(before) >> 20;
    println!("the broker grew by {grown} MiB");
    ensure!(grown < 48, "the broker grew by {grown} MiB");
    secured.user_client().await.map(drop)
}

#[tokio::test]
async fn handshake_timeout_closes_health_checks_and_http_connections() -> Result<()> {
    let secured = Secured::start(&[PLAIN_LISTENERS, "--handshake-timeout-ms=3s"]).await?;
    let large_head = format!("GET /livez HTTP/1.1\r\nx: {}\r\n\r\n", "x".repeat(200_000));
    let mut connections = Vec::new();
    for (listener, bytes, is_served) in [
        ("grpc/plain", health_checks(256).as_slice(), false),
        ("http/plain", b"GET /li", false),
        ("http/plain", b"GET /livez HTTP/1.1\r\n\r\n", true),
        ("http/plain", large_head.as_bytes(), false),
    ] {
        let mut connection = KafkaConnection::open(&secured.listener(listener)?).await?;
        // The broker may close the connection during the write.
        let _ = connection.send_bytes(bytes).await;
        connections.push((connection, is_served));
    }
    for (mut connection, is_served) in connections {
        let (_, response) = connection.wait_for_close(CLOSE_TIMEOUT).await?;
        assert_eq!(response.starts_with(b"HTTP/1.1 200"), is_served);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_tls_handshakes_do_not_block_a_burst_of_logins() -> Result<()> {
    let secured = Secured::start(&["--handshake-timeout-ms=2m"]).await?;
    let mut hello = Vec::new();
    ClientConnection::new(secured.files.raw_tls()?, "localhost".try_into()?)?.write_tls(&mut hello)?;
    let mut stalled = Vec::new();
    for length in [0, hello.len() / 2, hello.len()].into_iter().cycle().take(120) {
        let mut connection = KafkaConnection::open(secured.broker.kafka_address()).await?;
        connection.send_bytes(&hello[..length]).await?;
        stalled.push(connection);
    }
    let connections = timeout(CLOSE_TIMEOUT, try_join_all((0..100).map(|_| secured.kafka()))).await??;
    timeout(CLOSE_TIMEOUT, secured.user_kafka()).await??;
    drop((stalled, connections));
    Ok(())
}
