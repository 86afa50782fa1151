//! Tests typed records against the real registry: references, a new version, each kind of unreadable record, and an outage.

use super::TIMEOUT;
use crate::fixture;
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, NewTopic, Record, Schema, StartAt, typed::TypedError};
use cairn_tests::fixture::stop_cleanly;
use serde::{Deserialize, Serialize};

const TOPIC: &str = "orders";
const STATE: &str = r#"{"type": "enum", "name": "State", "symbols": ["Open", "Paid"]}"#;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum State {
    Open,
    Paid,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct First {
    state: State,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Second {
    state: State,
    #[serde(default)]
    count: i64,
}

fn order_schema(further_fields: &str) -> Schema {
    let fields = format!(r#"{{"name": "state", "type": "State"}}{further_fields}"#);
    let text = format!(r#"{{"type": "record", "name": "Order", "fields": [{fields}]}}"#);
    Schema::new("AVRO", text).reference("State", "state", None)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn typed_records_evolve_and_each_failure_is_distinct() -> Result<()> {
    let fixture = fixture()?;
    let broker = tokio::task::block_in_place(|| fixture.small_broker().start())?;
    let client = Client::connect(broker.grpc_address()).await?;
    client.admin().create_topic(NewTopic::named(TOPIC).partitions(1)).await?;
    let schemas = client.schemas();
    schemas.register("state", &Schema::new("AVRO", STATE)).await?;

    let values = || schemas.value_serializer(TOPIC);
    let missing = values().avro::<First>().await;
    ensure!(matches!(&missing, Err(TypedError::Registry(error)) if error.is_not_found()), "{missing:?}");
    let first = values().register(order_schema("")).avro::<First>().await?;
    schemas
        .register("orders-value", &order_schema(r#", {"name": "count", "type": "long", "default": 0}"#))
        .await?;
    let second = values().avro::<Second>().await?;
    ensure!(values().version(1).avro::<First>().await?.schema_id() == first.schema_id());
    let states = values().subject("state").avro::<State>().await?;
    let key_schema = Schema::new("JSON", r#"{"type": "string"}"#);
    let keys = schemas.key_serializer(TOPIC).register(key_schema).json_schema::<str>().await?;

    let producer = client.producer().build().await?;
    let mut consumer = client.consumer().assign_all(TOPIC).from(StartAt::Beginning).build().await?;
    let mut send = async |record: Record| {
        producer.send_and_wait(record).await?;
        let next = tokio::time::timeout(TIMEOUT, consumer.next_record()).await?;
        anyhow::Ok(next.context("the client is closed")??)
    };
    let old =
        Record::to(TOPIC).key(keys.serialize("a")?).value(first.serialize(&First { state: State::Open })?);
    let old = send(old).await?;
    let new =
        send(Record::to(TOPIC).value(second.serialize(&Second { state: State::Paid, count: 3 })?)).await?;

    let reader = schemas.value_deserializer().avro::<Second>();
    ensure!(reader.deserialize(&old).await? == Some(Second { state: State::Open, count: 0 }));
    ensure!(reader.deserialize(&new).await? == Some(Second { state: State::Paid, count: 3 }));
    let old_reader = schemas.value_deserializer().avro::<First>();
    ensure!(old_reader.deserialize(&new).await? == Some(First { state: State::Paid }));
    let key_reader = schemas.key_deserializer().json_schema::<String>();
    ensure!(key_reader.deserialize(&old).await?.as_deref() == Some("a"));

    ensure!(reader.deserialize(&send(Record::to(TOPIC).null_value()).await?).await?.is_none());
    let result = reader.deserialize(&send(Record::to(TOPIC).value("plain text")).await?).await;
    ensure!(result == Err(TypedError::Unframed), "{result:?}");
    let result = reader.deserialize(&send(Record::to(TOPIC).value(vec![0_u8, 0, 0, 9, 9])).await?).await;
    ensure!(matches!(result, Err(TypedError::UnknownSchema { .. })), "{result:?}");
    let result = reader.deserialize(&send(Record::to(TOPIC).value(keys.serialize("a")?)).await?).await;
    ensure!(matches!(result, Err(TypedError::UnusableSchema { .. })), "{result:?}");
    let state = send(Record::to(TOPIC).value(states.serialize(&State::Paid)?)).await?;
    let result = reader.deserialize(&state).await;
    ensure!(matches!(result, Err(TypedError::Mismatch { .. })), "{result:?}");

    // Clones share the cache, so only a schema that was never fetched needs the registry.
    tokio::task::block_in_place(|| stop_cleanly(broker))?;
    ensure!(old_reader.clone().deserialize(&new).await?.is_some());
    let result = old_reader.deserialize(&old).await;
    ensure!(result.as_ref().is_err_and(TypedError::retryable), "{result:?}");
    client.close().await;
    Ok(())
}
