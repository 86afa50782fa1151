//! A program written against the release with feature level 1. It embeds a broker, produces, and consumes with and
//! without a group. If it stops compiling, restore the interface instead of editing this file.

use anyhow::{Context as _, Result, bail};
use cairn_broker::{
    config::{Config, Listen},
    node::Node,
};
use cairn_client::{Client, GroupEvent, NewTopic, OffsetReset, Record, StartAt};
use std::time::Duration;

#[tokio::main]
async fn main() -> Result<()> {
    cairn_proto::fuzz::batch(&[]);
    cairn_proto::fuzz::records(cairn_proto::record::Compression::None, &[]);

    let directory = tempfile::tempdir()?;
    let any_port = || Listen::At("127.0.0.1:0".into());
    let config = Config {
        data_dir: directory.path().join("data"),
        listen_grpc: any_port(),
        listen_kafka: any_port(),
        listen_internal: any_port(),
        listen_http: any_port(),
        ..Config::default()
    };
    let node = Node::start(config).await?;
    let client = Client::connect(node.grpc_address().context("no gRPC listener")?.to_string()).await?;
    tokio::time::timeout(Duration::from_secs(60), produce_and_consume(&client)).await??;
    client.close().await;
    Ok(node.shutdown().await?)
}

async fn produce_and_consume(client: &Client) -> Result<()> {
    client.admin().create_topic(NewTopic::named("orders").partitions(1)).await?;
    let producer = client.producer().build().await?;
    let delivered = producer.send(Record::to("orders").key("7").value("two boxes")).await?.await?;
    assert_eq!((delivered.partition, delivered.offset), (0, 0));
    producer.close(Duration::from_secs(5)).await?;

    let mut consumer = client.consumer().assign_all("orders").from(StartAt::Beginning).build().await?;
    let record = consumer.next_record().await.context("no record")??;
    assert_eq!(record.value.unwrap_or_default(), "two boxes");

    let member = client.consumer().group("billing").topics(["orders"]);
    let mut member = member.offset_reset(OffsetReset::Earliest).build().await?;
    let record = loop {
        match member.next_event().await.context("no event")?? {
            GroupEvent::Record(record) => break record,
            GroupEvent::Assigned(_) => {}
            GroupEvent::Revoked(_) | GroupEvent::Lost(_) => bail!("the only member lost its partition"),
        }
    };
    assert_eq!(record.offset, 0);
    Ok(member.close().await?)
}
