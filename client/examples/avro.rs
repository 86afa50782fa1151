//! Registers an Avro schema, sends a record with it, and reads the record back.
//!
//! `cargo run -p cairn-client --features avro --example avro -- 127.0.0.1:9095 TOPIC`

use anyhow::Context as _;
use cairn_client::{Client, Record, Schema, StartAt};
use std::io::Write as _;

const SCHEMA: &str = r#"{"type": "record", "name": "Order", "fields": [
    {"name": "id", "type": "long"},
    {"name": "note", "type": ["null", "string"], "default": null}
]}"#;

#[derive(Debug, serde::Serialize, serde::Deserialize)]
struct Order {
    id: i64,
    note: Option<String>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let mut arguments = std::env::args().skip(1);
    let (address, topic) = arguments.next().zip(arguments.next()).context("usage: avro ADDRESS TOPIC")?;
    let client = Client::connect(&address).await?;
    let schemas = client.schemas();

    let serializer = schemas.value_serializer(&topic).register(Schema::new("AVRO", SCHEMA)).avro().await?;
    let value = serializer.serialize(&Order { id: 7, note: Some("two boxes".into()) })?;
    let producer = client.producer().build().await?;
    let delivered = producer.send_and_wait(Record::to(topic.as_str()).value(value)).await?;

    let deserializer = schemas.value_deserializer().avro::<Order>();
    let consumer = client.consumer().assign(&topic, [delivered.partition]);
    let mut consumer = consumer.from(StartAt::Offset(delivered.offset)).build().await?;
    let record = consumer.next_record().await.context("the client is closed")??;
    writeln!(std::io::stdout(), "{:?}", deserializer.deserialize(&record).await?)?;
    client.close().await;
    Ok(())
}
