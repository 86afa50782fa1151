//! When a data directory fails under a running broker, the broker reports the failure with the file's name on every
//! interface. It rejects new batches and still serves reads. After a restart, it works fully again.

use anyhow::{Context as _, Result, ensure};
use cairn_broker::{
    config::{Config, Listen},
    node::Node,
};
use cairn_client::{Client, NewTopic, Record};
use cairn_proto::{record::BatchOptions, v1::ErrorCode};
use cairn_sim::faulty_disk::{Fault, FaultKind, FaultyDisk};
use cairn_tests::{http::Http, reading::read_all, wire};
use std::time::Duration;

const TOPIC: &str = "kept";

async fn start_node(disk: &FaultyDisk) -> Result<Node> {
    let config = Config {
        data_dir: "/cairn".into(),
        listen_grpc: Listen::At("127.0.0.1:0".into()),
        listen_kafka: Listen::At("127.0.0.1:0".into()),
        listen_internal: Listen::At("127.0.0.1:0".into()),
        listen_http: Listen::At("127.0.0.1:0".into()),
        ..Config::default()
    };
    Ok(Node::start_on(disk.shared(), config).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_directory_is_reported_with_its_file_and_still_serves_reads() -> Result<()> {
    let disk = FaultyDisk::new(1);
    let node = start_node(&disk).await?;
    let address = node.grpc_address().context("it listens")?.to_string();
    let http = Http::new(&node.http_address().context("it listens")?.to_string(), None);
    let client = Client::connect(&address).await?;
    client.admin().create_topic(NewTopic::named(TOPIC)).await?;
    let producer = client.producer().build().await?;
    producer.send(Record::to(TOPIC).value("before")).await?.await?;
    producer.close(Duration::from_secs(5)).await?;
    ensure!(http.get("/readyz").await?.0 == 200, "ready before");

    let channel = wire::channel(&address).await?;
    let topic_id = wire::topic_id(&channel, TOPIC).await?;
    let batch = wire::batch(BatchOptions::default(), &[b"after"])?;
    let mut rejection = None;
    // Background work determines which call hits the fault, so repeat until it hits one where failure is fatal.
    for _ in 0..100 {
        disk.set_fault(Some(Fault { call: disk.calls() + 2, kind: FaultKind::Eio, persistent: false }));
        let request = wire::produce_request(1, topic_id.clone(), batch.clone().into());
        let reply = wire::produce(&channel, request).await?;
        if reply.error() == ErrorCode::StorageFailed {
            rejection = Some(reply.message);
            break;
        }
    }
    disk.set_fault(None);
    let rejection = rejection.context("the directory never failed")?;
    ensure!(rejection.contains("/cairn/data/") && rejection.contains("injected EIO"), "{rejection}");

    let (code, readiness) = http.get("/readyz").await?;
    ensure!(code == 503, "{code} {readiness}");
    ensure!(readiness.contains("/cairn/data/") && readiness.contains("injected EIO"), "{readiness}");
    ensure!(http.get("/livez").await?.0 == 200, "the process is alive");
    let (_, metrics) = http.get("/metrics").await?;
    ensure!(metrics.contains("cairn_ready 0"), "{metrics}");
    let status = client.admin().cluster_status().await?;
    ensure!(format!("{status:?}").contains("injected EIO"), "{status:?}");
    ensure!(status.problems.iter().all(|problem| problem.starts_with("broker 1: ")), "{status:?}");
    ensure!(!status.problems.is_empty(), "{status:?}");
    let read = read_all(&client, TOPIC).await?;
    ensure!(read.first().is_some_and(|first| first.offset == 0), "what was acknowledged is still served");
    ensure!(node.shutdown().await.is_err(), "no clean shutdown");
    client.close().await;
    check_restart(&disk).await
}

/// Follows the broker's advice: restarts on the failed directory without emptying it.
async fn check_restart(disk: &FaultyDisk) -> Result<()> {
    let node = start_node(disk).await?;
    let client = Client::connect(node.grpc_address().context("it listens")?.to_string()).await?;
    let read = read_all(&client, TOPIC).await?;
    ensure!(read.first().is_some_and(|first| first.offset == 0), "what was acknowledged is there");
    let producer = client.producer().build().await?;
    producer.send(Record::to(TOPIC).value("again")).await?.await?;
    producer.close(Duration::from_secs(5)).await?;
    client.close().await;
    ensure!(node.shutdown().await.is_ok(), "a clean shutdown");
    Ok(())
}
