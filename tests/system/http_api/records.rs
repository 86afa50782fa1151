//! Producing, long polls and streams.

mod search;

use super::{column, create, produce, read, start, wait_for_topic};
use crate::fixture;
use anyhow::Result;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use cairn_client::Record;
use cairn_tests::{http::Http, waiting::eventually};
use serde_json::{Value, json};
use std::{collections::BTreeMap, time::Duration};
use tokio::task::block_in_place;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn payloads_keep_their_bytes_and_keys_hash_as_in_the_rust_client() -> Result<()> {
    let fixture = fixture()?;
    let (cluster, [http]) = start(&fixture, &[]).await?;
    create(&http, "t", 7).await?;
    let body = r#"{"records": [
        {"key": {"text": "k"}, "value": {"json": {"n": 18446744073709551617,  "a": null}}, "timestamp_ms": 5},
        {"key": {"text": "k"}, "value": {"base64": "/wA="}, "headers": [{"key": "h"}, {"key": "h", "value": {"text": ""}}]},
        {"key": {"text": "k"}, "value": null}]}"#;
    let results = http.ok("POST topics/t/records", body).await?["results"].take();
    assert_eq!(column(&results, "/offset"), json!([0, 1, 2]));
    let producer = cluster.client().await?.producer().build().await?;
    let partition = producer.send_and_wait(Record::to("t").key("k").value("é")).await?.partition;
    assert_eq!(results[0]["partition"], partition);

    let records = http.ok("GET topics/t/records", "").await?["records"].take();
    let exact = r#"{"n": 18446744073709551617,  "a": null}"#;
    assert_eq!(column(&records, "/value"), json!([{"text": exact}, {"base64": "/wA="}, null, {"text": "é"}]));
    assert_eq!(records[0]["timestamp_ms"], 5);
    assert_eq!(
        records[1]["headers"],
        json!([{"key": "h", "value": null}, {"key": "h", "value": {"text": ""}}])
    );
    let file = http.send(&format!("GET topics/t/partitions/{partition}/records/1/value"), "").await?;
    assert!(file.header("content-disposition").unwrap().starts_with("attachment"));
    assert_eq!(file.header("content-type"), Some("application/octet-stream"));
    assert_eq!(file.bytes().await?, b"\xff\0");

    // One partition's batch is too large, and the other one's is written.
    http.ok("PATCH topics/t", r#"{"set": {"max.message.bytes": "2000"}}"#).await?;
    let records = json!([{"partition": 0}, {"partition": 1, "value": {"text": "x".repeat(3000)}}]);
    let (status, problem) =
        http.send("POST topics/t/records", &json!({"records": records}).to_string()).await?.json().await?;
    assert_eq!((status, &problem["retryable"]), (413, &json!(false)));
    assert_eq!(column(&problem["results"], "/outcome"), json!(["written", "not_written"]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reader_starts_anywhere_and_never_skips_a_lost_position() -> Result<()> {
    let fixture = fixture()?;
    let (_cluster, [http]) = start(&fixture, &[]).await?;
    create(&http, "t", 1).await?;
    let records: Vec<_> = (0..4)
        .map(|n| json!({"value": {"text": n.to_string()}, "timestamp_ms": 4_000_000_000_000_i64 + n}))
        .collect();
    http.ok("PATCH topics/t", r#"{"set": {"message.timestamp.after.max.ms": "9223372036854775807"}}"#)
        .await?;
    http.ok("POST topics/t/records", &json!({"records": records}).to_string()).await?;
    assert_eq!(http.error("GET topics/t/records?from=group:g", "").await?, "404 UNKNOWN_GROUP");
    assert_eq!(http.error("GET topics/absent/records", "").await?, "404 UNKNOWN_TOPIC_OR_PARTITION");
    assert_eq!(http.ok("GET topics", "").await?["total"], 1, "reading created a topic");
    http.ok("PUT groups/g/offsets", r#"{"offsets": [{"topic": "t", "partition": 0, "offset": 1}]}"#).await?;
    for (from, first) in
        [("beginning", "0"), ("2", "2"), ("-1", "3"), ("-9", "0"), ("@4000000000002", "2"), ("group:g", "1")]
    {
        assert_eq!(read(&http, "t", &format!("from={from}&limit=1")).await?.0, json!([first]), "{from}");
    }

    let (_, at_one) = read(&http, "t", "limit=1").await?;
    let (none, at_end) = read(&http, "t", "from=end").await?;
    assert_eq!(none, json!([]));
    http.ok("PATCH topics/t", r#"{"partitions": 20}"#).await?;
    // With this many partitions, the reader waits before it reads.
    let waiting = format!("{at_end}&wait_ms=30000");
    let late = async {
        tokio::time::sleep(Duration::from_millis(200)).await;
        produce(&http, "t", 19, &["in a new partition"]).await
    };
    assert_eq!(tokio::try_join!(read(&http, "t", &waiting), late)?.0.0, json!(["in a new partition"]));

    http.ok("DELETE topics/t/partitions/0/records?before=3", "").await?;
    for query in [at_one.as_str(), "from=9&partitions=0"] {
        assert_eq!(
            http.error(&format!("GET topics/t/records?{query}"), "").await?,
            "410 OFFSET_OUT_OF_RANGE"
        );
    }
    http.ok("DELETE topics/t", "").await?;
    create(&http, "t", 1).await?;
    produce(&http, "t", 0, &["a", "b"]).await?;
    assert_eq!(http.error(&format!("GET topics/t/records?{at_one}"), "").await?, "410 TOPIC_REPLACED");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cursor_moves_between_brokers_and_through_a_kill_without_gap_or_repeat() -> Result<()> {
    let fixture = fixture()?;
    let (mut cluster, brokers) = start::<3>(&fixture, &[]).await?;
    create(&brokers[0], "t", 6).await?;
    wait_for_topic(&brokers, "t").await?;
    let values: Vec<String> = (0..30).map(|n| n.to_string()).collect();
    for (partition, http) in (0..6).zip(brokers.iter().cycle()) {
        produce(http, "t", partition, &values.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    }
    let mut seen = BTreeMap::<u64, Vec<String>>::new();
    let mut query = "from=beginning".to_owned();
    for turn in 0.. {
        if turn == 9 {
            block_in_place(|| cluster.kill(3))?;
        }
        let http = &brokers[turn % if turn < 9 { 3 } else { 2 }];
        let request = format!("GET topics/t/records?limit=7&{query}");
        let page = eventually("a page", async || http.ok(&request, "").await.map(Some)).await?;
        let records = page["records"].as_array().unwrap();
        assert!(records.len() <= 7);
        for record in records {
            seen.entry(record["partition"].as_u64().unwrap())
                .or_default()
                .push(record["value"]["text"].as_str().unwrap().into());
        }
        query = format!("cursor={}", page["cursor"].as_str().unwrap());
        if records.is_empty() {
            break;
        }
    }
    assert_eq!(seen, (0..6).map(|partition| (partition, values.clone())).collect());

    // The survivors diagnose the kill.
    let findings = async || {
        Ok::<_, anyhow::Error>(column(&brokers[0].ok("GET cluster/health", "").await?["findings"], "/id"))
    };
    eventually("the finding", async || Ok((findings().await?[0] == "broker-down").then_some(()))).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cursor_after_records_that_the_leader_lacks_is_rejected() -> Result<()> {
    let fixture = fixture()?;
    let (mut cluster, [http]) = start(&fixture, &[]).await?;
    create(&http, "t", 1).await?;
    produce(&http, "t", 0, &["a"]).await?;
    let at_one = read(&http, "t", "").await?.1;
    // A restart begins a new leader epoch.
    block_in_place(|| cluster.stop(1).and_then(|_| cluster.start_all()))?;
    let http = Http::new(cluster.broker(1)?.http_address(), None);
    produce(&http, "t", 0, &["b", "c", "d"]).await?;
    assert_eq!(read(&http, "t", &at_one).await?.0, json!(["b", "c", "d"]));

    // This is the cursor of a reader that saw a second record in the first epoch.
    let mut cursor = URL_SAFE_NO_PAD.decode(at_one.trim_start_matches("cursor="))?;
    let offset_field = cursor.windows(2).rposition(|field| field == [0x10, 1]).unwrap();
    cursor[offset_field + 1] = 2;
    let request = format!("GET topics/t/records?cursor={}", URL_SAFE_NO_PAD.encode(cursor));
    assert_eq!(http.error(&request, "").await?, "410 LOG_TRUNCATED");
    Ok(())
}

/// Returns an event's id and its data.
fn parse(event: &str) -> (String, Value) {
    let field = |name| event.lines().find_map(|line| line.strip_prefix(name));
    (field("id: ").unwrap_or_default().into(), serde_json::from_str(field("data: ").expect(event)).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stream_pushes_committed_records_and_resumes_at_the_last_event() -> Result<()> {
    let fixture = fixture()?;
    let (mut cluster, [http]) = start(&fixture, &[]).await?;
    create(&http, "t", 2).await?;
    produce(&http, "t", 0, &["old"]).await?;
    let mut stream = http.send("GET topics/t/stream?from=end", "").await?;
    assert_eq!(stream.header("content-type"), Some("text/event-stream"));
    let (start, first) = parse(&stream.paragraph().await?);
    assert_eq!(first["records"], json!([]));

    let client = cluster.client().await?;
    let mut producer = client.producer().transactional("tx/<b>").build().await?;
    let mut transaction = producer.begin();
    transaction.send_with_delivery(Record::to("t").partition(1).value("aborted")).await?.await?;
    let open = http.ok("GET transactions", "").await?["items"][0].take();
    assert_eq!((&open["state"], &open["partitions"]), (&json!("Ongoing"), &json!({"t": [1]})));
    assert_eq!(http.ok("POST transactions/tx%2F%3Cb%3E/abort", "").await?["aborted"], true);
    let tricky = "a\n\nid: forged\r\ndata: b";
    produce(&http, "t", 1, &[tricky]).await?;
    assert_eq!(column(&parse(&stream.paragraph().await?).1["records"], "/value/text"), json!([tricky]));

    let mut resumed =
        http.with("Last-Event-ID", &start).send("GET topics/t/stream?from=beginning", "").await?;
    assert_eq!(column(&parse(&resumed.paragraph().await?).1["records"], "/value/text"), json!([tricky]));
    let output = cluster.broker(1)?.output();
    assert!(output.contains(&format!("http://{}/console/", cluster.broker(1)?.http_address())), "{output}");
    block_in_place(|| cluster.stop(1))?;
    let last = stream.paragraph().await?;
    assert!(last.starts_with("event: problem\n") && parse(&last).1["retryable"] == true, "{last}");
    Ok(())
}

/// Returns how many calls of a gRPC method the broker has served.
async fn calls(http: &Http, method: &str) -> Result<u64> {
    let metrics = String::from_utf8(http.raw("GET /metrics", "\r\n").await?.bytes().await?)?;
    let series = format!(r#"cairn_requests_total{{listener="grpc",api="{method}"}} "#);
    Ok(metrics.lines().find_map(|line| line.strip_prefix(&series)).unwrap_or("0").parse()?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stream_reads_a_backlog_once_and_resumes_after_any_event() -> Result<()> {
    let fixture = fixture()?;
    let (_cluster, [http]) = start(&fixture, &[]).await?;
    create(&http, "t", 3).await?;
    let values: Vec<String> = (0..75).map(|n| n.to_string()).collect();
    let values: Vec<&str> = values.iter().map(String::as_str).collect();
    for (partition, values) in (0..).zip(values.chunks(25)) {
        produce(&http, "t", partition, values).await?;
    }
    let sorted = |mut values: Vec<Value>| {
        values.sort_by_key(|value| value.as_str().unwrap().parse::<u32>().unwrap());
        Value::from(values)
    };
    let mut stream = http.send("GET topics/t/stream?limit=10", "").await?;
    assert_eq!(calls(&http, "Read").await?, 3);
    let mut seen = Vec::new();
    while seen.len() < values.len() {
        let (id, event) = parse(&stream.paragraph().await?);
        let records = column(&event["records"], "/value/text").as_array().unwrap().clone();
        assert!(records.len() <= 10 && event["cursor"] == id, "{event}");
        seen.extend(records);
        let rest = read(&http, "t", &format!("cursor={id}")).await?.0;
        assert_eq!(sorted([&seen[..], rest.as_array().unwrap()].concat()), json!(values));
    }

    // A long poll reads one partition if that has enough records, and the next poll reads another.
    let (first, cursor) = read(&http, "t", "limit=5").await?;
    assert_eq!(first, json!(values[..5]));
    assert_eq!(read(&http, "t", &format!("limit=5&{cursor}")).await?.0, json!(values[25..30]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_poll_of_many_partitions_makes_no_calls_until_any_leader_has_a_record() -> Result<()> {
    let fixture = fixture()?;
    let (_cluster, brokers) = start::<3>(&fixture, &[]).await?;
    let http = &brokers[0];
    create(http, "t", 18).await?;
    wait_for_topic(&brokers, "t").await?;
    let mut cursor = read(http, "t", "from=end").await?.1;
    // Consecutive partitions have different leaders.
    for partition in 15..18 {
        let waiting = format!("{cursor}&wait_ms=60000");
        let before = calls(http, "ListOffsets").await?;
        let late = async {
            tokio::time::sleep(Duration::from_millis(400)).await;
            let lookups = calls(http, "ListOffsets").await? - before;
            assert!(lookups <= 2, "{lookups} lookups");
            produce(http, "t", partition, &["late"]).await
        };
        let woken = async { tokio::time::timeout(Duration::from_secs(30), read(http, "t", &waiting)).await? };
        let ((values, next), _) = tokio::try_join!(woken, late)?;
        assert_eq!(values, json!(["late"]));
        cursor = next;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plain_strings_are_text_and_a_timestamp_in_seconds_gets_a_note() -> Result<()> {
    let fixture = fixture()?;
    let (_cluster, [http]) = start(&fixture, &[]).await?;
    create(&http, "t", 1).await?;
    let produce = async |record: &str| {
        http.send("POST topics/t/records", &format!(r#"{{"records": [{record}]}}"#)).await
    };
    assert_eq!(produce(r#"{"key": "text", "value": "aGk="}"#).await?.header("cairn-note"), None);
    let records = http.ok("GET topics/t/records", "").await?["records"].take();
    assert_eq!([&records[0]["key"]["text"], &records[0]["value"]["text"]], ["text", "aGk="]);
    assert_eq!(produce(r#"{"value": {"text": "a", "base64": ""}}"#).await?.json().await?.0, 400);
    let response = produce(r#"{"timestamp_ms": 1769851800}"#).await?;
    assert!(response.header("cairn-note").is_some_and(|note| note.ends_with("write 1769851800000")));
    Ok(())
}
