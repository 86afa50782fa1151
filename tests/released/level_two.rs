//! A program written against the release with feature level 2. It loads a configuration, embeds a broker, and uses
//! transactions. If it stops compiling, restore the interface instead of editing this file.

use anyhow::{Context as _, Result};
use cairn_broker::{
    config::{Resolved, Sources},
    node::Node,
};
use cairn_client::{Client, Isolation, NewTopic, Record, StartAt};
use std::time::Duration;

#[tokio::main]
async fn main() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let mut flags = vec![("data-dir".to_owned(), directory.path().join("data").display().to_string())];
    for key in ["listen-grpc", "listen-kafka", "listen-internal", "listen-http"] {
        flags.push((key.to_owned(), "127.0.0.1:0".to_owned()));
    }
    let resolved = Resolved::from_sources(Sources { file: None, environment: Vec::new(), flags })?;
    let node = Node::start(resolved.config).await?;
    let client = Client::connect(node.grpc_address().context("no gRPC listener")?.to_string()).await?;
    tokio::time::timeout(Duration::from_secs(60), abort_and_commit(&client)).await??;
    client.close().await;
    Ok(node.shutdown().await?)
}

async fn abort_and_commit(client: &Client) -> Result<()> {
    client.admin().create_topic(NewTopic::named("orders").partitions(1)).await?;
    client.producer().build().await?.send_and_wait(Record::to("orders").value("plain")).await?;

    let mut producer = client.producer().transactional("billing").build().await?;
    let mut transaction = producer.begin();
    transaction.send(Record::to("orders").value("aborted")).await?;
    transaction.abort().await?;
    let mut transaction = producer.begin();
    transaction.send(Record::to("orders").value("committed")).await?;
    transaction.commit().await?;
    producer.close().await?;

    let consumer = client.consumer().assign_all("orders").from(StartAt::Beginning);
    let mut consumer = consumer.isolation(Isolation::ReadCommitted).build().await?;
    for expected in ["plain", "committed"] {
        let record = consumer.next_record().await.context("no record")??;
        assert_eq!(record.value_str()?, Some(expected));
    }
    Ok(())
}
