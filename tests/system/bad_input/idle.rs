//! Ten thousand idle connections use little memory and do not affect other clients. A connection over the limit
//! receives an error.

use super::{TestServer, connections::client_preface};
use anyhow::{Context as _, Result, ensure};
use cairn_client::Client;
use cairn_tests::process_status::anonymous_bytes;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::time::Duration;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    task::JoinSet,
};

const CONNECTIONS: usize = 10_000;
/// Headroom for this test's other connections, including those of the client library.
const SPARE: usize = 200;
/// Memory limit for all idle connections together.
const EXTRA_BYTES_MAX: u64 = 200 << 20;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns how many connections to open: fewer under a low open-file limit. The broker has the same limit, and needs
/// most of a low one for storage and other brokers.
pub(super) fn connections() -> usize {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    let allowed = setrlimit(Resource::Nofile, raised).map_or(limit.current, |()| limit.maximum);
    let allowed = allowed.map_or(usize::MAX, |files| usize::try_from(files).unwrap_or(usize::MAX));
    if allowed >= 16_384 { CONNECTIONS } else { allowed / 4 }
}

/// Opens a connection that completes its handshake and then sends nothing.
async fn open_idle(address: &str) -> Result<TcpStream> {
    let mut connection = TcpStream::connect(address).await?;
    connection.write_all(&client_preface()).await?;
    let mut settings = [0; 9];
    tokio::time::timeout(RESPONSE_TIMEOUT, connection.read_exact(&mut settings)).await??;
    ensure!(settings[3] == 4, "settings come first, not {settings:?}");
    Ok(connection)
}

/// Returns the message that a connection over the limit receives. Sends nothing, so that nothing can overtake the
/// message.
async fn read_rejection(address: &str) -> Result<String> {
    let mut connection = TcpStream::connect(address).await?;
    let mut message = Vec::new();
    tokio::time::timeout(RESPONSE_TIMEOUT, connection.read_to_end(&mut message))
        .await
        .context("it is kept")??;
    Ok(String::from_utf8_lossy(&message).into_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn ten_thousand_idle_connections() -> Result<()> {
    let connections = connections();
    println!("{connections} connections");
    let connections_max = connections.to_string();
    // These connections do not answer keepalive pings, so the broker must not send any. On a slow machine, a handshake
    // timeout would free a slot too early.
    let arguments = [
        "--connections-max",
        &connections_max,
        "--keepalive-interval-ms=3600000",
        "--handshake-timeout-ms=10m",
    ];
    let server = TestServer::start_with(&arguments).await?;
    let before = anonymous_bytes(server.broker.id())?;
    let mut opening = JoinSet::new();
    let mut kept = Vec::new();
    for _ in 0..connections.saturating_sub(SPARE) {
        let address = server.address().to_owned();
        opening.spawn(async move { open_idle(&address).await });
        if opening.len() == 100 {
            kept.push(opening.join_next().await.context("one of many")???);
        }
    }
    while let Some(opened) = opening.join_next().await {
        kept.push(opened??);
    }
    let extra = anonymous_bytes(server.broker.id())?.saturating_sub(before);
    println!("{} idle connections hold {} KiB", kept.len(), extra >> 10);
    ensure!(extra < EXTRA_BYTES_MAX, "{} idle connections hold {extra} bytes", kept.len());

    // Also new clients are served, until the limit is reached.
    // The client stays connected, because its close would free a place at an unknown time.
    let client = Client::connect(server.address()).await?;
    client.admin().list_topics().await?;
    let mut over_limit = Vec::new();
    for _ in 0..SPARE {
        let connection = TcpStream::connect(server.address()).await?;
        over_limit.push(connection);
    }
    let message = read_rejection(server.address()).await?;
    ensure!(message.contains("connections-max") && message.contains(&connections_max), "{message:?}");
    drop((kept, over_limit, client));
    let served = async {
        while Client::connect(server.address()).await.is_err() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(RESPONSE_TIMEOUT, served)
        .await
        .context("the places of closed connections are free")?;
    server.stop().await
}
