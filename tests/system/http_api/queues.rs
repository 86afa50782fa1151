//! Workers that use only HTTP, and what the API, the console, the metrics and the doctor then report about their queue.

use super::{column, create, pages::page, produce, read, start, wait_for_topic};
use crate::fixture;
use anyhow::{Context as _, Result, ensure};
use cairn_tests::{command_line::CommandLine, doctor::Doctor, http::Http, waiting::eventually};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tokio::task::block_in_place;

/// The queue's name needs escaping in paths, pages and labels.
const NAME: &str = "<w\"/1>";
const QUEUE: &str = "queues/%3Cw%22%2F1%3E";

async fn receive(http: &Http, limit: usize, wait_ms: u32) -> Result<Vec<Value>> {
    let body = json!({"topics": ["jobs"], "limit": limit, "wait_ms": wait_ms}).to_string();
    let mut response = http.ok(&format!("POST {QUEUE}/receive"), &body).await?;
    let records: Vec<Value> = serde_json::from_value(response["records"].take())?;
    assert!(records.len() <= limit, "{records:?}");
    Ok(records)
}

/// Waits for a record, and checks its value and its delivery count. Returns its receipt.
async fn expect(http: &Http, value: &str, count: u32) -> Result<Value> {
    let mut record = eventually("a record", async || Ok(receive(http, 1, 5000).await?.pop())).await?;
    assert_eq!((&record["value"]["text"], &record["delivery_count"]), (&json!(value), &json!(count)));
    Ok(record["receipt"].take())
}

async fn acknowledge(http: &Http, body: Value) -> Result<(u16, Value)> {
    http.send(&format!("POST {QUEUE}/acknowledge"), &body.to_string()).await?.json().await
}

async fn confirm(http: &Http, body: Value) -> Result<()> {
    assert_eq!(acknowledge(http, body).await?, (204, Value::Null));
    Ok(())
}

async fn set_up(brokers: &[Http; 3]) -> Result<()> {
    let [http, ..] = brokers;
    create(http, "jobs", 3).await?;
    http.ok(
        "POST topics",
        r#"{"name": "dead", "settings": {"errors.deadletterqueue.group.enable": "true"}}"#,
    )
    .await?;
    for topic in ["jobs", "dead"] {
        wait_for_topic(brokers, topic).await?;
    }
    let set = json!({
        "share.record.lock.duration.ms": "10m",
        "errors.deadletterqueue.topic.name": "dead",
        "errors.deadletterqueue.copy.record.enable": "true",
    });
    http.ok(&format!("PATCH {QUEUE}/settings"), &json!({"set": set}).to_string()).await?;
    for http in brokers {
        eventually("the settings arrive", async || {
            let values = column(&http.ok(&format!("GET {QUEUE}/settings"), "").await?, "/value");
            Ok(values.as_array().unwrap().contains(&json!("600000")).then_some(()))
        })
        .await?;
    }
    Ok(())
}

async fn check_bad_input(http: &Http) -> Result<()> {
    let too_many = json!({"accept": vec!["jobs:0:0:0:1"; 10_001]}).to_string();
    for (action, body) in [
        ("receive", r#"{"topics": []}"#),
        ("receive", r#"{"topics": ["jobs"], "limit": 0}"#),
        ("receive", r#"{"topics": ["jobs"], "wait_ms": 30001}"#),
        ("receive", r#"{"topics": ["dead"]}"#),
        ("acknowledge", "{}"),
        ("acknowledge", r#"{"accept": ["jobs:0:0"]}"#),
        ("acknowledge", r#"{"accept": ["jobs:0:0:0:1"], "reject": ["jobs:0:0:0:1"]}"#),
        ("acknowledge", r#"{"accept": ["jobs:0:0:0:1"], "delay_ms": 1}"#),
        ("acknowledge", r#"{"release": ["jobs:0:0:0:1"], "delay_ms": 900001}"#),
        ("acknowledge", &too_many),
    ] {
        assert_eq!(
            http.error(&format!("POST {QUEUE}/{action}"), body).await?,
            "400 INVALID_REQUEST",
            "{body:.80}"
        );
    }
    http.ok("PUT groups/plain/offsets", r#"{"reset": {"to": "end", "topics": ["jobs"]}}"#).await?;
    for (request, body, expected) in [
        ("POST queues/q/receive", r#"{"topics": ["absent"]}"#, "404 UNKNOWN_TOPIC_OR_PARTITION"),
        ("GET queues/q", "", "404 UNKNOWN_GROUP"),
        ("PATCH queues/q/settings", r#"{"set": {"share.delivery.count.limit": "0"}}"#, "400 INVALID_CONFIG"),
        ("POST queues/plain/receive", r#"{"topics": ["jobs"]}"#, "409 GROUP_OF_OTHER_KIND"),
        ("DELETE queues/plain", "", "409 GROUP_OF_OTHER_KIND"),
        (&format!("DELETE {QUEUE}"), "", "409 GROUP_NOT_EMPTY"),
    ] {
        assert_eq!(http.error(request, body).await?, expected, "{request}");
    }
    Ok(())
}

/// Expects 2 waiting records, 1 dead one, and one at offset 3 of partition 0 that has failed three times.
async fn check_reports(brokers: &[Http; 3]) -> Result<()> {
    let http = &brokers[0];
    let records = json!({"waiting": 2, "unfinished": 1, "dead": 1, "dead_jobs": 1, "lost": 0});
    let queue = eventually("the queue's records", async || {
        let queue = http.ok(&format!("GET {QUEUE}"), "").await?;
        ensure!(queue["records"] == records, "{queue}");
        Ok(Some(queue))
    })
    .await?;
    assert_eq!(column(&queue["partitions"], "/most_delivered_offset"), json!([3, null, null]));
    assert_eq!(queue["members"].as_array().unwrap().len(), 1, "all brokers refresh the same session");
    let listed = http.ok("GET queues?topic=jobs", "").await?["items"].take();
    assert_eq!((column(&listed, "/name"), &listed[0]["records"]), (json!([NAME]), &records));
    assert_eq!(http.ok("GET queues?topic=dead", "").await?["total"], 0);
    assert_eq!(column(&http.ok("GET groups", "").await?["items"], "/name"), json!(["plain"]));
    for (path, expected) in [
        ("queues", "&lt;w&quot;/1&gt;</a>"),
        (
            "topics/jobs/queues",
            r#"<td class="number">2</td><td class="number">1</td><td class="number">1</td>"#,
        ),
        ("queue?name=%3Cw%22%2F1%3E", "3 of 5 deliveries"),
    ] {
        let text = page(http, path).await?;
        assert!(text.contains(expected) && !text.contains(NAME), "{path}: {text}");
    }
    let coordinator = &brokers[usize::try_from(queue["coordinator"].as_u64().context("an id")?)? - 1];
    eventually("the queue's metrics", async || {
        let text = String::from_utf8(coordinator.raw("GET /metrics", "\r\n").await?.bytes().await?)?;
        let lines: Vec<&str> = text.lines().filter(|line| line.contains(r#"{group="<w\"/1>""#)).collect();
        assert!(lines.iter().all(|line| line.starts_with("cairn_queue_")), "{lines:?}");
        let values: BTreeMap<_, _> = lines
            .iter()
            .filter_map(|line| Some((line.split_once('{')?.0, line.rsplit_once(' ')?.1)))
            .collect();
        let names =
            ["workers", "waiting_records", "unfinished_records", "record_failures_max", "dead_records_total"];
        let found = names.map(|name| values.get(format!("cairn_queue_{name}").as_str()).copied());
        ensure!(found == ["1", "2", "1", "3", "1"].map(Some), "{lines:?}");
        Ok(Some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn worker_uses_any_broker_and_operators_see_its_queue() -> Result<()> {
    let fixture = fixture()?;
    let (mut cluster, brokers) = start(&fixture, &[]).await?;
    let [first, second, third] = &brokers;
    set_up(&brokers).await?;

    // Each of these records is delivered once, although the requests go to different brokers.
    for partition in 0..3 {
        produce(first, "jobs", partition, &["a", "b"]).await?;
    }
    let mut receipts = Vec::new();
    for http in brokers.iter().cycle().take(30) {
        for record in receive(http, 2, if receipts.len() < 6 { 5000 } else { 0 }).await? {
            assert_eq!((&record["delivery_count"], &record["lock_ms"]), (&json!(1), &json!(600_000)));
            receipts.push(record["receipt"].clone());
        }
    }
    assert_eq!(receipts.len(), 6);
    confirm(second, json!({"accept": receipts[1..], "renew": [receipts[0]]})).await?;
    let (status, problem) = acknowledge(third, json!({"accept": receipts[..2]})).await?;
    assert_eq!(
        (status, &problem["failed"]),
        (409, &json!([{"receipt": receipts[1], "error": "NOT_ASSIGNED"}]))
    );
    check_bad_input(first).await?;

    let (receipt, _) = tokio::try_join!(expect(second, "bad", 1), produce(first, "jobs", 0, &["bad"]))?;
    confirm(third, json!({"reject": [receipt]})).await?;
    assert_eq!(read(first, "dead", "wait_ms=30000").await?.0, json!(["bad"]));

    produce(first, "jobs", 0, &["failing"]).await?;
    for (count, http) in (1..).zip(&brokers) {
        confirm(first, json!({"release": [expect(http, "failing", count).await?], "delay_ms": 10})).await?;
    }
    let held = expect(first, "failing", 4).await?;
    produce(first, "jobs", 1, &["later", "later"]).await?;
    check_reports(&brokers).await?;
    let cairn = CommandLine::new(crate::programs::cairn(), cluster.addresses().join(","));
    Doctor::new(cairn).resolve("record-failing", confirm(second, json!({"accept": [held]}))).await?;

    // After a crash of a leader, the queue delivers only the records that were never acknowledged.
    let leader =
        first.ok("GET topics/jobs", "").await?["partitions"][0]["leader"].as_u64().context("a leader")?;
    block_in_place(|| cluster.kill(u8::try_from(leader)?))?;
    let survivor = if leader == 1 { second } else { first };
    eventually("partition 0 has a new leader", async || {
        Ok(Some(produce(survivor, "jobs", 0, &["later"]).await?))
    })
    .await?;
    eventually("the queue is empty", async || {
        for record in receive(survivor, 10, 1000).await? {
            assert_eq!(record["value"]["text"], "later");
            acknowledge(survivor, json!({"accept": [record["receipt"]]})).await?;
        }
        let records = survivor.ok(&format!("GET {QUEUE}"), "").await?["records"].take();
        ensure!(
            records == json!({"waiting": 0, "unfinished": 0, "dead": 1, "dead_jobs": 1, "lost": 0}),
            "{records}"
        );
        Ok(Some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_jobs_are_listed_redriven_and_discarded_through_any_broker() -> Result<()> {
    let fixture = fixture()?;
    let (_cluster, brokers) = start(&fixture, &[]).await?;
    let [first, second, third] = &brokers;
    create(first, "jobs", 1).await?;
    wait_for_topic(&brokers, "jobs").await?;
    produce(first, "jobs", 0, &["a", "b", "c"]).await?;
    for value in ["a", "b", "c"] {
        confirm(first, json!({"reject": [expect(first, value, 1).await?]})).await?;
    }
    let list = format!("GET {QUEUE}/dead-jobs");
    let listed = second.ok(&format!("{list}?limit=2"), "").await?;
    assert_eq!(
        listed["items"][1],
        json!({"topic": "jobs", "partition": 0, "offset": 1, "delivery_count": 1, "cause": "rejected"})
    );
    let rest = third.ok(&format!("{list}?from={}", listed["next"].as_str().context("a cursor")?), "").await?;
    assert_eq!((column(&rest["items"], "/offset"), &rest["next"]), (json!([2]), &Value::Null));
    let text = page(first, "queue/dead-jobs?name=%3Cw%22%2F1%3E").await?;
    assert!(
        text.contains("jobs/0, offset 2") && text.contains("Discard all") && !text.contains(NAME),
        "{text}"
    );

    let redrive = format!("POST {QUEUE}/redrive");
    let discard = format!("POST {QUEUE}/discard");
    for (request, body) in [
        (&redrive, r#"{"topic": "jobs", "partition": 0, "offsets": []}"#),
        (&redrive, r#"{"offsets": [1]}"#),
        (&discard, r#"{"topic": "", "allow_data_loss": true}"#),
        (&format!("{list}?from=jobs"), ""),
        (&format!("{list}?limit=0"), ""),
    ] {
        assert_eq!(second.error(request, body).await?, "400 INVALID_REQUEST", "{request} {body}");
    }
    let (status, problem) = second.send(&discard, "{}").await?.json().await?;
    assert!(
        status == 409 && problem["detail"].to_string().contains("would delete 3 dead jobs. "),
        "{problem}"
    );
    let one = r#"{"topic": "jobs", "partition": 0, "offsets": [1], "allow_data_loss": true}"#;
    assert_eq!(third.ok(&discard, one).await?["discarded"], 1);
    for (http, body, count) in [(first, r#"{"dry_run": true}"#, 2), (second, "{}", 2), (third, "{}", 0)] {
        assert_eq!(http.ok(&redrive, body).await?["redriven"], count);
    }
    for value in ["a", "c"] {
        confirm(first, json!({"accept": [expect(second, value, 1).await?]})).await?;
    }
    assert_eq!(first.ok(&list, "").await?["items"], json!([]));
    assert_eq!(read(first, "jobs", "").await?.0, json!(["a", "b", "c"]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_and_membership_of_a_vanished_worker_expire() -> Result<()> {
    let fixture = fixture()?;
    let (_cluster, [http]) = start(&fixture, &[]).await?;
    create(&http, "jobs", 1).await?;
    wait_for_topic([&http], "jobs").await?;
    let set = json!({
        "share.auto.offset.reset": "latest",
        "share.record.lock.duration.ms": "1s",
        "share.heartbeat.interval.ms": "100",
        "share.session.timeout.ms": "1s",
    });
    http.ok(&format!("PATCH {QUEUE}/settings"), &json!({"set": set}).to_string()).await?;
    produce(&http, "jobs", 0, &["before the queue"]).await?;
    eventually("the queue has a start offset", async || {
        assert!(receive(&http, 1, 0).await?.is_empty());
        Ok((http.ok(&format!("GET {QUEUE}"), "").await?["partitions"][0]["start_offset"] == 1).then_some(()))
    })
    .await?;
    produce(&http, "jobs", 0, &["job"]).await?;
    let late = expect(&http, "job", 1).await?;
    expect(&http, "job", 2).await?;
    assert_eq!(acknowledge(&http, json!({"accept": [late]})).await?.1["error"], "NOT_ASSIGNED");
    eventually("no worker is left", async || {
        Ok(page(&http, "queues").await?.contains("no workers").then_some(()))
    })
    .await?;
    http.ok(&format!("DELETE {QUEUE}"), "").await?;
    assert_eq!(http.ok("GET queues", "").await?["total"], 0);
    Ok(())
}
