//! Encoding and decoding in the HTTP API and the console.

use super::{Registry, avro, framed, start};
use crate::fixture;
use anyhow::{Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use cairn_tests::waiting::eventually;
use serde_json::{Value, json};

pub(super) fn raw(bytes: &[u8]) -> Value {
    json!({"base64": STANDARD.encode(bytes)})
}

/// Appends to the topic `t`.
pub(super) async fn produce(registry: &Registry, records: Value) -> Result<Value> {
    registry.http.ok("POST topics/t/records", &json!({"records": records}).to_string()).await
}

/// Decodes the last `count` records of the topic `t`.
pub(super) async fn read(registry: &Registry, count: usize) -> Result<Vec<Value>> {
    let mut records = Vec::new();
    let mut position = format!("from=-{count}");
    while records.len() < count {
        let request = format!("GET topics/t/records?decode=schema&{position}");
        let page = eventually("a read returns records", async || {
            Ok(Some(registry.http.ok(&request, "").await?).filter(|page| page["records"] != json!([])))
        })
        .await?;
        records.extend_from_slice(page["records"].as_array().unwrap());
        position = format!("cursor={}", page["cursor"].as_str().unwrap());
    }
    Ok(records)
}

/// Returns a page of the console.
pub(super) async fn page(registry: &Registry, path: &str) -> Result<String> {
    let response = registry.http.raw(&format!("GET /console/{path}"), "\r\n").await?;
    let status = response.status;
    let text = String::from_utf8(response.bytes().await?)?;
    ensure!(status == 200, "{path}: {text}");
    Ok(text)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn decoded_records_encode_to_the_same_bytes() -> Result<()> {
    let fixture = fixture()?;
    let (_cluster, [registry]) = start(&fixture, &[]).await?;
    registry.http.ok("POST topics", r#"{"name": "t"}"#).await?;
    let order = registry.register("t-value", &avro("Order", &["z", "a"])).await?;
    let key = registry.register("t-key", &json!({"schemaType": "JSON", "schema": "{}"})).await?;
    let item = r#"syntax = "proto3"; message Item { int32 count = 1; }"#;
    registry.register("item", &json!({"schemaType": "PROTOBUF", "schema": item})).await?;
    let cart = json!({
        "schemaType": "PROTOBUF",
        "schema": r#"syntax = "proto3"; import "item.proto"; message First {} message Cart { Item item = 1; }"#,
        "references": [{"name": "item.proto", "subject": "item", "version": 1}],
    });
    let cart = registry.register("cart", &cart).await?;
    let fields = json!({"z": i64::MAX, "a": 1});
    let message = json!({"schema_id": cart, "message": "Cart", "json": {"item": {"count": 3}}});
    let records = json!([
        {"key": {"schema": "latest", "json": null}, "value": {"schema": "latest", "json": fields}},
        {"value": message},
    ]);
    produce(&registry, records).await?;
    let first = read(&registry, 2).await?;
    assert_eq!(first[0]["decoded_key"], json!({"schema_id": key, "json": null}));
    assert_eq!(first[0]["decoded_value"], json!({"schema_id": order, "json": fields}));
    assert_eq!(first[1]["decoded_value"], message);
    assert_eq!(first[1]["value"]["text"].as_str().unwrap().as_bytes(), framed(cart, &[2, 2, 10, 2, 8, 3]));
    let copy = |record: &Value| json!({"key": record["decoded_key"], "value": record["decoded_value"]});
    produce(&registry, first.iter().map(copy).collect()).await?;
    for (original, copy) in first.iter().zip(read(&registry, 2).await?) {
        assert_eq!((&original["key"], &original["value"]), (&copy["key"], &copy["value"]));
    }

    let event = registry.http.send("GET topics/t/stream?decode=schema", "").await?.paragraph().await?;
    assert!(event.contains(r#""json":{"z":9223372036854775807,"a":1}"#), "{event}");
    assert!(!registry.http.ok("GET topics/t/records", "").await?.to_string().contains("decoded"));
    for from in ["", "beginning"] {
        let page = page(&registry, &format!("topics/t/records?filter=COUNT&from={from}")).await?;
        assert!(page.contains("Protobuf Cart") && !page.contains("Avro"), "{page}");
    }
    registry.register("t-value", &avro("Order", &["z", "a", "added"])).await?;
    registry.ok("DELETE /subjects/t-value", &Value::Null).await?;
    assert!(page(&registry, "subject?name=t-value").await?.contains("added&quot;,</ins>"));
    assert!(page(&registry, "subject?name=item").await?.contains("cart, version 1"));
    assert!(page(&registry, "schemas?deleted=true").await?.contains(">t-value<"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conversion_failures_give_the_reason_and_keep_the_bytes() -> Result<()> {
    let fixture = fixture()?;
    let (_cluster, [registry]) = start(&fixture, &[]).await?;
    registry.http.ok("POST topics", r#"{"name": "t"}"#).await?;
    let id = registry.register("t-value", &avro("Order", &["count"])).await?;
    let valid = json!({"schema": "latest", "json": {"count": 1}});
    for (record, expected) in [
        (
            json!({"value": {"schema": "latest", "json": {"count": []}}}),
            "records[1].value does not match schema 1: field `count`",
        ),
        (json!({"key": valid}), "t-key"),
        (json!({"value": {"schema_id": 999, "json": 1}}), "999"),
        (json!({"value": {"schema_id": id, "text": "1"}}), "encoding needs `json`"),
        (json!({"headers": [{"key": "h", "value": valid}]}), "only a record's key and value"),
    ] {
        let error = produce(&registry, json!([{"value": valid}, record])).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    let values =
        [raw(&framed(999, &[0xff])), raw(&framed(id, &[0xff])), json!({"text": "plain"}), Value::Null];
    produce(&registry, values.iter().map(|value| json!({"key": "k", "value": value})).collect()).await?;
    for (offset, (record, value)) in read(&registry, 4).await?.iter().zip(&values).enumerate() {
        assert_eq!(
            (&record["offset"], &record["value"], record.get("decoded_key")),
            (&json!(offset), value, None)
        );
        assert_eq!(record["decoded_value"]["error"].is_string(), !value.is_null(), "{record}");
    }
    let page = page(&registry, "topics/t/records").await?;
    assert!(page.contains("Not decoded with schema 999") && page.contains("00 00 00 03 e7 ff"), "{page}");
    Ok(())
}
