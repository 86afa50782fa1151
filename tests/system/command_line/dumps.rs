//! `produce --input json` reads the records that `cairn` and the HTTP API print.

use super::{json, run_with_input, start_broker, text};
use anyhow::Result;
use cairn_tests::{command_line::CommandLine, fixture::stop_cleanly, http::Http, waiting::eventually};
use serde_json::{Value, json};

/// A text record, a binary one with headers, and a tombstone.
const RECORDS: &str = r#"{"key":"YQ==","value":"w6k=","timestamp":1769851800000}
{"key":null,"value":"/wA=","timestamp":1769851800001,"headers":[{"key":"aA==","value":"/g=="},{"key":"bg==","value":null}]}
{"key":"YQ==","value":null,"timestamp":1769851800002}
"#;

fn stored(cairn: &CommandLine, topic: &str, fields: &[&str]) -> Result<Vec<Value>> {
    let records = json(cairn, &format!("consume {topic} -e"))?;
    Ok(records.iter().map(|record| fields.iter().map(|field| record[field].clone()).collect()).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_dump_loads_as_the_same_records() -> Result<()> {
    let (_fixture, broker, cairn) = start_broker()?;
    let http = Http::new(broker.http_address(), None);
    text(&cairn, "topic create jobs -p 1")?;
    run_with_input(&cairn, "produce jobs --input json --encoding base64", RECORDS)?.expect_code(0)?;
    let queue = text(&cairn, "--output json consume jobs --queue workers --from beginning -e")?;
    let (_, page) = http.get("/api/v1/topics/jobs/records").await?;
    let listed = page.parse::<Value>()?["records"].as_array().cloned().unwrap_or_default();
    let lines = Vec::from_iter(listed.iter().map(Value::to_string)).join("\n");
    text(&cairn, "queue config http --set share.auto.offset.reset=earliest")?;
    let receive = json!({"topics": ["jobs"], "limit": 3, "wait_ms": 5000}).to_string();
    let received = eventually("the queue's records", async || {
        let response = http.ok("POST queues/http/receive", &receive).await?;
        Ok((response["records"] != json!([])).then(|| response.to_string()))
    })
    .await?;
    let fields = ["key", "value", "headers", "timestamp"];
    let expected = stored(&cairn, "jobs", &fields)?;
    assert_eq!(expected.len(), 3);
    for (topic, dump, options) in [
        ("queue", &queue, ""),
        ("page", &page, ""),
        ("sorted", &format!(r#"{{"cursor":"","records":{}}}"#, json!(listed)), ""),
        ("lines", &lines, ""),
        ("received", &received, ""),
        ("conditional", &page, " --expect-offset 0"),
    ] {
        text(&cairn, &format!("topic create {topic} -p 1"))?;
        let command = format!("--output json produce {topic} --input json{options}");
        assert_eq!(run_with_input(&cairn, &command, dump)?.expect_code(0)?.json()?["records"], 3, "{topic}");
        let mut loaded = stored(&cairn, topic, &fields)?;
        if topic == "conditional" {
            // The first record gains the header with the append's id.
            loaded[0][2] = json!([]);
        }
        assert_eq!(loaded, expected, "{topic}");
    }
    let tested =
        run_with_input(&cairn, "--output json function test --jq .a", r#"{"a":[1]}"#)?.expect_code(0)?;
    run_with_input(&cairn, "produce tested --create --input json", tested.text()?)?.expect_code(0)?;
    assert_eq!(text(&cairn, "consume tested -e")?, "[1]\n");
    stop_cleanly(broker)
}

#[tokio::test(flavor = "multi_thread")]
async fn line_that_would_lose_data_or_order_is_rejected() -> Result<()> {
    let (_fixture, broker, cairn) = start_broker()?;
    run_with_input(&cairn, "produce t --create -K =", "k=old\nk=new\n")?.expect_code(0)?;
    let (_, search) = Http::new(broker.http_address(), None).get("/api/v1/topics/t/search?key=k").await?;
    for (line, cause) in [
        (search.as_str(), "newest record first"),
        (r#"{"records":[],"value":"v"}"#, "unknown field `value`"),
        (r#"{"value":"21.5","origin":"cellar"}"#, "unknown field `origin`"),
        (r#"{"value":"9.99","receipt":"A-17"}"#, "unknown field `receipt`"),
        (r#"{"value":"late","line":4}"#, "unknown field `line`"),
        ("{\n  \"value\": \"v\"\n}", "convert indented JSON"),
    ] {
        let errors =
            run_with_input(&cairn, "produce t --input json --encoding text", line)?.expect_code(1)?.errors;
        assert!(errors.contains(cause) && errors.contains("records acknowledged 0"), "{line}: {errors}");
    }
    let latin1 = run_with_input(&cairn, "produce t --input json --encoding text", b"{\"value\":\"\xfc\"}")?;
    assert!(latin1.expect_code(1)?.errors.contains("save the input as UTF-8"));
    stop_cleanly(broker)
}
