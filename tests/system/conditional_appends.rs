//! Conditional appends through gRPC, HTTP, the Rust client and the command line.

mod changes;
mod failover;
#[path = "../../client/examples/optimistic.rs"]
mod optimistic;

use anyhow::{Context as _, Result, bail};
use cairn_client::{AppendError, Client, NewTopic, Record};
use cairn_proto::v1::{self, ErrorCode, appends_client::AppendsClient};
use cairn_tests::{command_line::CommandLine, http::Http, reading::read_all, waiting::eventually, wire};
use serde_json::{Value, json};
use tokio::task::block_in_place;

fn record(value: &str) -> Record {
    Record::to("t").partition(0).value_copy(value)
}

/// Returns the end and the finality of a conflict.
async fn conflict(client: &Client, offset: i64) -> Result<(i64, bool)> {
    match client.append_at(offset, [record("late")]).send().await {
        Err(AppendError::Conflict { end_offset, is_final, .. }) => Ok((end_offset, is_final)),
        other => bail!("expected a conflict at {offset}: {other:?}"),
    }
}

async fn post(http: &Http, offset: i64, id: &str, value: &str) -> Result<(u16, Value)> {
    let records = json!([{"partition": 0, "value": {"text": value}}]);
    let body = json!({"expected_offset": offset, "append_id": id, "records": records});
    http.send("POST topics/t/records", &body.to_string()).await?.json().await
}

/// Runs `cairn produce`, checks its exit code, and returns the JSON of its result or error.
fn produce(cairn: &CommandLine, options: &str, input: &str, code: i32) -> Result<Value> {
    let arguments = format!("--output json produce t {options}");
    let output =
        block_in_place(|| cairn.run_with_input(arguments.split(' '), input.as_bytes()))?.expect_code(code)?;
    if code == 0 { output.json() } else { Ok(serde_json::from_str::<Value>(&output.errors)?["error"].take()) }
}

async fn values(client: &Client, topic: &str) -> Result<Vec<String>> {
    let records = read_all(client, topic).await?;
    records.iter().map(|record| Ok(record.value_str()?.context("a value")?.to_owned())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_interface_writes_only_at_the_expected_offset() -> Result<()> {
    let fixture = crate::fixture()?;
    let broker = fixture.broker().start()?;
    let client = Client::connect(broker.grpc_address()).await?;
    let cairn = fixture.cairn(&broker);
    // The leader recompresses, so a retry is compared with a batch that differs from the one sent.
    client
        .admin()
        .create_topic(NewTopic::named("t").partitions(2).config("compression.type", "zstd"))
        .await?;

    assert_eq!(conflict(&client, 1).await?, (0, false));
    let mut append = client.append_at(0, [record("a").header("h", "1"), record("b")]).id("first");
    let delivered = append.send().await?;
    assert_eq!(delivered.iter().map(|record| record.offset).collect::<Vec<_>>(), [0, 1]);
    assert_eq!([conflict(&client, 0).await?, conflict(&client, 1).await?], [(2, true); 2]);
    let reused = client.append_at(0, [record("a"), record("b")]).id("first").send().await;
    assert!(reused.is_err_and(|error| error.to_string().contains("use a new id")));

    let http = Http::new(broker.http_address(), None);
    let written = post(&http, 2, "second", "c").await?;
    assert_eq!((written.0, &written.1["results"][0]["offset"]), (200, &json!(2)));
    assert_eq!(post(&http, 2, "second", "c").await?, written);
    let (status, problem) = post(&http, 2, "equal records of another writer", "c").await?;
    assert_eq!((status, &problem["error"]), (409, &json!("OFFSET_CONFLICT")));
    assert_eq!(problem["conflict"], json!({"end_offset": 3, "is_final": true}));

    for _ in 0..2 {
        assert_eq!(
            produce(&cairn, "-p 0 --expect-offset 3 --append-id third", "d\r\ne\r\n", 0)?["end_offset"],
            5
        );
    }
    let error = produce(&cairn, "-p 0 --expect-offset 3", "d\ne\n", 6)?;
    assert_eq!((&error["code"], &error["end_offset"]), (&json!("conflict"), &json!(5)));
    for (options, input, code) in [
        ("--expect-offset 5", "no partition\n", 1),
        ("-p 0 --expect-offset 5", "", 1),
        ("-p 0 --expect-offset 5 -K :", "k:v\nno delimiter\n", 1),
        ("-p 0 --expect-offset 5", &"\n".repeat(10_001), 1),
        ("-p 0 --expect-offset 5 --acks leader", "", 2),
    ] {
        produce(&cairn, options, input, code)?;
    }
    check_invalid_requests(&http, broker.grpc_address()).await?;

    assert_eq!(append.send().await?, delivered, "a late retry gets the first result");
    assert_eq!(values(&client, "t").await?, ["a", "b", "c", "d", "e"]);
    let stored = read_all(&client, "t").await?;
    assert_eq!(stored[0].header_string("cairn-append-id")?.as_deref(), Some("first"));
    block_in_place(|| cairn.run("topic delete-records t --partition 0 --before 2".split(' ')))?
        .expect_code(0)?;
    assert_eq!(conflict(&client, 0).await?, (5, false), "a deleted record identifies no write");
    Ok(())
}

async fn check_invalid_requests(http: &Http, address: &str) -> Result<()> {
    let zero = json!([{"partition": 0}]);
    let one = json!([{"partition": 0}, {"partition": 1}]);
    for body in [
        json!({"expected_offset": 5, "records": zero}),
        json!({"append_id": "x", "records": zero}),
        json!({"expected_offset": null, "records": zero}),
        json!({"expected_offset": -1, "append_id": "x", "records": zero}),
        json!({"expected_offset": 5, "append_id": "x".repeat(129), "records": zero}),
        json!({"expected_offset": 5, "append_id": "x", "records": one}),
        json!({"expected_offset": 5, "append_id": "x", "records": []}),
    ] {
        assert_eq!(
            http.error("POST topics/t/records", &body.to_string()).await?,
            "400 INVALID_REQUEST",
            "{body}"
        );
    }
    let mut appends = AppendsClient::new(wire::channel(address).await?);
    for (count, expected_offset, error) in
        [(10_001, 5, ErrorCode::InvalidRequest), (1, i64::MAX, ErrorCode::OffsetOutOfRange)]
    {
        let request = v1::AppendRequest {
            topic: "t".into(),
            records: vec![v1::NewRecord { partition: Some(0), ..Default::default() }; count],
            expected_offset: Some(expected_offset),
            append_id: "x".into(),
        };
        let response = appends.append(request).await?.into_inner();
        assert_eq!((response.error(), response.conflict.is_some()), (error, count == 1), "{response:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn markers_count_towards_the_end_and_the_example_sells_each_ticket_once() -> Result<()> {
    let fixture = crate::fixture()?;
    let broker = fixture.broker().expecting_warning("transaction").start()?;
    let client = Client::connect(broker.grpc_address()).await?;
    client.admin().create_topic(NewTopic::named("t").partitions(1)).await?;
    let mut producer = client.producer().transactional("other").build().await?;
    let mut transaction = producer.begin();
    transaction.send(record("aborted")).await?;
    transaction.flush().await?;

    assert_eq!(conflict(&client, 0).await?, (1, true));
    let mut append = client.append_at(1, [Record::to("t").value("ticket 1 sold by hand")]);
    assert_eq!(append.send().await?, append.send().await?, "an open transaction hides no earlier attempt");
    transaction.abort().await?;
    eventually("the marker", async || Ok((conflict(&client, 0).await?.0 == 3).then_some(()))).await?;
    assert_eq!(conflict(&client, 2).await?, (3, true));

    let (north, south) =
        tokio::try_join!(optimistic::sell(&client, "t", "north"), optimistic::sell(&client, "t", "south"))?;
    assert_eq!(north.0 + south.0, 9);
    let sales = values(&client, "t").await?;
    let tickets: Vec<u32> = sales.iter().filter_map(|sale| sale.split(' ').nth(1)?.parse().ok()).collect();
    assert_eq!(tickets, Vec::from_iter(1..=10));
    Ok(())
}
