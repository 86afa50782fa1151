//! Many connections that go idle after one request must use little memory and not affect other clients.

use super::TestServer;
use anyhow::{Context as _, Result, ensure};
use cairn_proto::kafka::{api_versions::ApiVersionsRequest, metadata::MetadataRequest};
use cairn_tests::{canary::Canary, kafka::KafkaConnection, process_status::anonymous_bytes};
use tokio::task::JoinSet;

/// Each connection takes one file descriptor in this process and one in the broker.
const CONNECTIONS: usize = 2000;
/// One fifth of the memory budget for 10,000 connections.
const EXTRA_BYTES_MAX: u64 = 40 << 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_connections_use_little_memory() -> Result<()> {
    let mut server = TestServer::start().await?;
    let witness = Canary::start(server.broker.grpc_address(), server.broker.id()).await?;
    let before = anonymous_bytes(server.broker.id())?;
    let mut opening = JoinSet::new();
    let mut idle = Vec::new();
    for _ in 0..CONNECTIONS {
        let address = server.broker.kafka_address().to_owned();
        opening.spawn(async move {
            let mut connection = KafkaConnection::open(&address).await?;
            connection.call(0, &ApiVersionsRequest::default()).await?;
            Ok::<_, anyhow::Error>(connection)
        });
        if opening.len() == 50 {
            idle.push(opening.join_next().await.context("one of many")???);
        }
    }
    while let Some(opened) = opening.join_next().await {
        idle.push(opened??);
    }
    let extra = anonymous_bytes(server.broker.id())?.saturating_sub(before);
    println!("{} idle connections hold {} KiB", idle.len(), extra >> 10);
    ensure!(idle.len() == CONNECTIONS && extra < EXTRA_BYTES_MAX, "{} hold {extra} bytes", idle.len());
    server.kafka.call(12, &MetadataRequest::default()).await?;
    println!("the witness: {:?}", witness.finish().await?);
    drop(idle);
    server.stop().await
}
