//! Schema validation through each listener: what passes, what the errors say, and an outage of the registry.

use super::{avro, framed, start};
use crate::fixture;
use anyhow::{Result, ensure};
use bytes::Bytes;
use cairn_client::{NewTopic, Record, TopicAlteration};
use cairn_proto::{
    kafka::{
        ErrorCode,
        create_topics::{
            CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
        },
    },
    record::{BatchBuilder, BatchOptions, Compression},
};
use cairn_tests::{
    kafka::{KafkaConnection, expect_code, produce_request},
    reading::read_all,
    waiting::eventually,
};
use serde_json::{Value, json};
use tokio::task::block_in_place;

const KEYS: &str = "confluent.key.schema.validation";
const VALUES: &str = "confluent.value.schema.validation";
const PRODUCE_VERSION: i16 = 9;

/// A compressed batch of records without keys.
fn batch(values: &[Option<Vec<u8>>]) -> Result<Bytes> {
    let mut builder = BatchBuilder::new(BatchOptions { compression: Compression::Lz4, ..Default::default() });
    for value in values {
        builder.append(-1, None, value.as_deref(), &[])?;
    }
    Ok(builder.finish()?)
}

/// Sends one record with this schema id to the topic `t`, once.
async fn send(address: &str, id: u32) -> Result<ErrorCode> {
    let mut kafka = KafkaConnection::open(address).await?;
    Ok(kafka.produce(PRODUCE_VERSION, "t", batch(&[Some(framed(id, b""))])?).await?.error_code)
}

async fn wait_for_code(address: &str, id: u32, code: ErrorCode) -> Result<()> {
    eventually("the result", async || expect_code(send(address, id).await?, code, "produce").map(Some)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejection_names_the_record_the_id_and_the_subject() -> Result<()> {
    let fixture = fixture()?;
    let (cluster, [registry]) = start(&fixture, &[]).await?;
    let client = cluster.client().await?;
    let address = &cluster.kafka_addresses()[0];
    client.admin().create_topic(NewTopic::named("t").config(VALUES, "true")).await?;
    assert_eq!(send(address, 1).await?, ErrorCode::INVALID_RECORD, "the registry has no topic yet");
    let id = registry.register("t-value", &avro("Value", &[])).await?;
    let key_id = registry.register("t-key", &avro("Key", &[])).await?;

    let values = [Some(framed(id, b"")), None, Some(framed(key_id, b"")), Some(vec![0; 4]), Some(Vec::new())];
    let response =
        KafkaConnection::open(address).await?.produce(PRODUCE_VERSION, "t", batch(&values)?).await?;
    assert_eq!(response.error_code, ErrorCode::INVALID_RECORD);
    assert_eq!(Vec::from_iter(response.record_errors.iter().map(|error| error.batch_index)), [2, 3, 4]);
    let expected =
        format!("record 2 in the batch has schema id {key_id}, which is not a version of subject t-value");
    for message in [&response.error_message, &response.record_errors[0].batch_index_error_message] {
        ensure!(message.as_ref().is_some_and(|message| message.contains(&expected)), "{message:?}");
    }
    let plain = r#"{"records": [{"value": {"text": "plain"}}]}"#;
    let (_, response) = registry.http.send("POST topics/t/records", plain).await?.json().await?;
    ensure!(response.to_string().contains("does not start with a zero byte"), "{response}");

    let producer = client.producer().build().await?;
    let record = |key_id| Record::to("t").key(framed(key_id, b"")).value(framed(id, b""));
    producer.send_and_wait(record(id)).await?;
    client.admin().alter_topic(TopicAlteration::of("t").config(KEYS, "true")).await?;
    let error = producer.send_and_wait(record(id)).await.unwrap_err();
    ensure!(error.to_string().contains("subject t-key"), "{error}");
    producer.send_and_wait(record(key_id)).await?;
    assert_eq!(read_all(&client, "t").await?.len(), 2);

    registry.ok("DELETE /subjects/t-value/versions/1", &Value::Null).await?;
    wait_for_code(address, id, ErrorCode::INVALID_RECORD).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_ids_pass_in_order_without_a_retry() -> Result<()> {
    let fixture = fixture()?;
    let (cluster, [registry]) = start(&fixture, &[]).await?;
    let client = cluster.client().await?;
    client.admin().create_topic(NewTopic::named("t").config(VALUES, "true")).await?;
    let mut kafka = KafkaConnection::open(&cluster.kafka_addresses()[0]).await?;
    let mut ids = Vec::new();
    let mut sent = Vec::new();
    for field in ["a", "b", "c", "d"] {
        ids.push(registry.register("t-value", &avro("Value", &[field])).await?);
        // The ids that the broker knows follow the one that it must look up.
        for id in ids.iter().rev() {
            let value = framed(*id, field.as_bytes());
            kafka.send(PRODUCE_VERSION, &produce_request("t", 0, batch(&[Some(value.clone())])?)).await?;
            sent.push(value);
        }
        assert_eq!(kafka.produce(PRODUCE_VERSION, "t", batch(&[None])?).await?.error_code, ErrorCode::NONE);
    }
    let id = registry.register("t-value", &avro("Value", &[])).await?;
    sent.push(framed(id, b""));
    let body = json!({"records": [{"value": {"text": String::from_utf8(framed(id, b""))?}}]});
    registry.http.ok("POST topics/t/records", &body.to_string()).await?;

    let id = registry.register("t-value", &avro("Value", &["e"])).await?;
    sent.push(framed(id, b"e"));
    let mut producer = client.producer().transactional("x").build().await?;
    let mut transaction = producer.begin();
    transaction.send(Record::to("t").value(framed(id, b"e"))).await?;
    transaction.commit().await?;
    eventually("all records in order", async || {
        let values: Vec<_> =
            read_all(&client, "t").await?.into_iter().filter_map(|record| record.value).collect();
        ensure!(values == sent, "{values:?}");
        Ok(Some(()))
    })
    .await
}

/// A topic whose only replica is on this broker.
fn topic_on(broker: i32, name: &str, setting: &str, value: &str) -> CreatableTopic {
    CreatableTopic {
        name: name.into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: vec![CreatableReplicaAssignment { partition_index: 0, broker_ids: vec![broker] }],
        configs: vec![CreatableTopicConfig { name: setting.into(), value: Some(value.into()) }],
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn known_ids_pass_and_others_are_retriable_while_the_registry_is_down() -> Result<()> {
    let fixture = fixture()?;
    let (mut cluster, [_, _, _]) = start(&fixture, &[]).await?;
    let address = &cluster.kafka_addresses()[0];
    // An external registry's topic can have a single replica.
    let topics = vec![topic_on(1, "t", VALUES, "true"), topic_on(3, "_schemas", "cleanup.policy", "compact")];
    let request = CreateTopicsRequest { topics, timeout_ms: 30_000, ..Default::default() };
    let created = KafkaConnection::open(address).await?.call(7, &request).await?;
    ensure!(created.topics.iter().all(|topic| topic.error_code.is_none()), "{created:?}");
    let key = json!({"keytype": "SCHEMA", "subject": "t-value", "version": 1, "magic": 1});
    let value = json!({"subject": "t-value", "version": 1, "id": 7, "schema": "\"null\"", "deleted": false});
    let record = Record::to("_schemas").key(key.to_string()).value(value.to_string());
    let producer = cluster.client().await?.producer().build().await?;
    eventually("a stored schema", async || Ok(Some(producer.send_and_wait(record.clone()).await?))).await?;
    wait_for_code(address, 7, ErrorCode::NONE).await?;

    block_in_place(|| cluster.kill(3))?;
    wait_for_code(address, 8, ErrorCode::NOT_ENOUGH_REPLICAS).await?;
    wait_for_code(address, 7, ErrorCode::NONE).await?;
    block_in_place(|| cluster.start_one(3))?;
    wait_for_code(address, 8, ErrorCode::INVALID_RECORD).await
}
