//! A repeated append succeeds although the schema, the topic or a quota has changed since it was stored.

use super::{produce, values};
use anyhow::Result;
use cairn_client::{Client, NewTopic, Record, Schema, TopicAlteration};
use cairn_tests::{command_line::CommandLine, http::Http, waiting::eventually};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::task::block_in_place;

fn run(cairn: &CommandLine, arguments: &str) -> Result<()> {
    block_in_place(|| cairn.run(arguments.split(' ')))?.expect_code(0).map(drop)
}

async fn register(client: &Client, fields: Value) -> Result<()> {
    let text = json!({"type": "record", "name": "Withdrawal", "fields": fields}).to_string();
    let schema = Schema::new("AVRO", text);
    let registry = client.schemas();
    eventually("the registration", async || Ok(registry.register("t-value", &schema).await.ok()))
        .await
        .map(drop)
}

async fn withdraw(http: &Http, offset: i64, amount: u32) -> Result<(u16, Value)> {
    let records = json!([{"value": {"json": {"amount": amount}, "schema": "latest"}}]);
    let body = json!({"expected_offset": offset, "append_id": "http", "records": records});
    http.send("POST topics/t/records", &body.to_string()).await?.json().await
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_is_recognized_after_its_schema_was_replaced_or_deleted() -> Result<()> {
    let fixture = crate::fixture()?;
    let broker = fixture.broker().start()?;
    let client = Client::connect(broker.grpc_address()).await?;
    let cairn = fixture.cairn(&broker);
    let http = Http::new(broker.http_address(), None);
    client.admin().create_topic(NewTopic::named("t").partitions(1)).await?;
    let amount = json!({"name": "amount", "type": "int"});
    register(&client, json!([amount])).await?;
    let written = withdraw(&http, 0, 10).await?;
    assert_eq!(written.0, 200, "{}", written.1);
    let options = "--schema latest --expect-offset 1 --append-id command";
    produce(&cairn, options, r#"{"amount": 1}"#, 0)?;

    let check = async |other_content: u16| {
        assert_eq!(withdraw(&http, 0, 10).await?, written);
        assert_eq!(withdraw(&http, 0, 11).await?.0, other_content);
        assert_eq!(produce(&cairn, options, r#"{"amount": 1}"#, 0)?["end_offset"], 2);
        produce(&cairn, options, r#"{"amount": 2}"#, 1).map(drop)
    };
    register(&client, json!([amount, {"name": "note", "type": "string", "default": ""}])).await?;
    check(400).await?;
    run(&cairn, "schema delete t-value")?;
    check(404).await?;

    assert_eq!(withdraw(&http, 2, 10).await?.0, 404);
    let ends = client.admin().last_stable_offsets("t", &[0]).await?;
    assert_eq!(ends[0].offset, Some(2), "records that were not encoded must not be written");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_is_recognized_after_new_limits_partitions_and_quotas() -> Result<()> {
    let fixture = crate::fixture()?;
    let broker = fixture.broker().start()?;
    let client = Client::connect(broker.grpc_address()).await?;
    let cairn = fixture.cairn(&broker);
    let admin = client.admin();
    admin.create_topic(NewTopic::named("t").partitions(1)).await?;
    let value = "v".repeat(5000);
    let append = |offset| {
        let record = Record::to("t").key("k").value_copy(&value);
        client.append_at(offset, [record]).id("first").timeout(Duration::from_secs(20))
    };
    let delivered = append(0).send().await?;

    admin.alter_topic(TopicAlteration::of("t").config("max.message.bytes", "2000")).await?;
    assert_eq!(append(0).send().await?, delivered);
    produce(&cairn, "-K : --expect-offset 0 --append-id first", &format!("k:{value}\n"), 0)?;
    assert!(append(1).send().await.is_err_and(|error| error.to_string().contains("max.message.bytes")));

    run(&cairn, "topic alter t --partitions 4")?;
    assert_eq!(append(0).send().await?, delivered);
    assert!(append(1).send().await.is_err_and(|error| error.to_string().contains("the same partition")));

    // The first of these requests uses up the quota.
    run(&cairn, "quota set --user <default> producer_byte_rate=10")?;
    for _ in 0..2 {
        let record = Record::to("t").partition(0).key("k").value_copy(&value);
        let mut append = client.append_at(0, [record]).id("first").timeout(Duration::from_secs(20));
        assert_eq!(append.send().await?, delivered);
    }
    assert_eq!(values(&client, "t").await?, [value]);
    Ok(())
}
