//! A program written against the release with feature level 3. It embeds a broker with a store, changes a tiered topic,
//! and uses a queue. If it stops compiling, restore the interface instead of editing this file.

use anyhow::{Context as _, Result};
use cairn_broker::{
    config::{Resolved, Sources},
    node::Node,
};
use cairn_client::{Change, Client, NewTopic, Record, TopicAlteration};
use std::time::Duration;

#[tokio::main]
async fn main() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let bucket = tempfile::tempdir()?;
    let mut flags = vec![
        ("data-dir".to_owned(), directory.path().join("data").display().to_string()),
        ("remote-store".to_owned(), format!("file://{}", bucket.path().display())),
        ("remote-upload-interval-ms".to_owned(), "200".to_owned()),
    ];
    for key in ["listen-grpc", "listen-kafka", "listen-internal", "listen-http"] {
        flags.push((key.to_owned(), "127.0.0.1:0".to_owned()));
    }
    let resolved = Resolved::from_sources(Sources { file: None, environment: Vec::new(), flags })?;
    let node = Node::start(resolved.config).await?;
    let client = Client::connect(node.grpc_address().context("no gRPC listener")?.to_string()).await?;
    tokio::time::timeout(Duration::from_secs(60), upload_and_deliver(&client)).await??;
    client.close().await;
    Ok(node.shutdown().await?)
}

async fn upload_and_deliver(client: &Client) -> Result<()> {
    let admin = client.admin();
    let topic = NewTopic::named("jobs").config("remote.storage.enable", "true").config("retention.ms", "-1");
    admin.create_topic(topic.partitions(1)).await?;
    client.producer().build().await?.send_and_wait(Record::to("jobs").value("one")).await?;
    let is_uploaded = async || {
        let topics = admin.tier_status().await?.topics;
        anyhow::Ok(topics.iter().any(|topic| {
            topic.name == "jobs" && topic.partitions.first().is_some_and(|first| first.remote_end == Some(1))
        }))
    };
    while !is_uploaded().await? {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }

    let reset = Change::AlterTopic(TopicAlteration::of("jobs").reset_config("retention.ms"));
    assert!(admin.validate_changes(std::slice::from_ref(&reset)).await?.rejected.is_empty());
    admin.make_change(&reset).await?;

    while admin.reset_queue("workers", [("jobs".to_owned(), 0, 0)]).await.is_err() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let mut queue = client.queue("workers").topics(["jobs"]).build().await?;
    let message = queue.next_message().await.context("no message")??;
    assert_eq!(message.record().value_str()?, Some("one"));
    message.accept().await?;
    Ok(())
}
