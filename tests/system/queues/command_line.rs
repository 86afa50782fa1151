//! The commands for queues, and the checker of `cairn verify cluster --queues`.

use super::{GROUP, TOPIC, configure, expect_counts, join, next, produce, start};
use anyhow::{Context as _, Result};
use cairn_cli::queue_workload::{QueueOptions, QueueWorkload};
use cairn_client::{Client, Record, group_lock::GroupLock};
use cairn_tests::command_line::{CommandLine, CommandOutput, finish};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::{task::block_in_place, time::timeout};

struct Cairn(CommandLine);

impl Cairn {
    /// Runs `cairn` with arguments that are separated by spaces, and checks its exit code.
    fn run(&self, arguments: &str, code: i32) -> Result<CommandOutput> {
        block_in_place(|| self.0.run(arguments.split(' ')))?.expect_code(code)
    }

    /// Runs `cairn` with JSON output, and returns these fields of each line.
    fn fields(&self, arguments: &str, names: &[&str]) -> Result<Value> {
        let lines = self.run(&format!("--output json {arguments}"), 0)?.json_lines()?;
        Ok(lines.iter().map(|line| names.iter().map(|name| line[name].clone()).collect::<Value>()).collect())
    }
}

/// Rejects the queue's next record, and waits for its dead letter.
async fn reject_one(client: &Client, expected: [u64; 3]) -> Result<()> {
    let mut queue = join(client).await?;
    next(&mut queue).await?.reject().await?;
    queue.close().await;
    expect_counts(client, expected).await
}

#[tokio::test(flavor = "multi_thread")]
async fn queue_is_consumed_described_redriven_reset_and_deleted() -> Result<()> {
    let fixture = crate::fixture()?;
    let (cluster, client) = start(&fixture, 1, 1).await?;
    let cairn = Cairn(fixture.cairn(cluster.broker(1)?));
    produce(&client, 0, &["a", "b", "c", "d", "e"]).await?;
    assert_eq!(cairn.run("consume jobs --queue workers -n 2", 0)?.text()?, "a\nb\n");
    cairn.run("consume jobs --queue workers --from 3", 2)?;
    cairn.run("queue redrive workers", 4)?;
    cairn.run("queue config workers --set share.delivery.count.limit=0", 1)?;
    cairn.run("queue config workers --reset share.delivery.limit", 1)?;
    cairn.run("queue config workers --dead-letter-topic dead --set share.record.lock.duration.ms=2m", 0)?;
    let settings = cairn.fields("queue config workers", &["name", "value", "source"])?;
    assert!(settings.as_array().unwrap().contains(&json!([
        "share.record.lock.duration.ms",
        "120000",
        "group"
    ])));

    // The second dead letter has no copy, so the redrive reads its original.
    reject_one(&client, [2, 0, 1]).await?;
    cairn.run("queue config workers --reset errors.deadletterqueue.copy.record.enable", 0)?;
    reject_one(&client, [1, 0, 2]).await?;
    let names = ["kind", "waiting", "unfinished", "dead", "dead_letter_topic"];
    assert_eq!(cairn.fields("group describe workers", &names)?, json!([["queue", 1, 0, 2, "dead"]]));
    for command in ["queue describe workers", "queue list"] {
        assert_eq!(cairn.fields(command, &names)?, json!([["queue", 1, 0, 2, "dead"]]));
    }
    let listed = cairn.run("queue list", 0)?;
    assert!(listed.text()?.ends_with("  1           0     2\n"), "{}", listed.text()?);
    let described = cairn.run("group describe workers", 0)?;
    assert!(described.text()?.contains("\n1 waiting, 0 unfinished, 2 dead\n"), "{}", described.text()?);
    for (arguments, count) in [(" --dry-run", 2), ("", 2), ("", 0)] {
        let counts = cairn.fields(&format!("queue redrive workers{arguments}"), &["redriven", "missing"])?;
        assert_eq!(counts, json!([[count, 0]]));
    }
    assert_eq!(
        cairn.fields("group list --lag", &["group", "kind", "lag_records", "internal"])?,
        json!([[GROUP, "queue", 3, false], ["workers.redrive", "native", 0, true]])
    );
    assert!(cairn.run("group list", 0)?.text()?.contains("internal: the position of a queue's redrives"));
    let notes = cairn.run("group delete workers.redrive", 0)?.errors;
    assert!(notes.contains("repeats their jobs"), "{notes}");
    for (_, restore) in notes.lines().filter_map(|line| line.split_once("run: cairn ")) {
        cairn.run(restore, 0)?;
    }
    assert_eq!(cairn.fields("queue redrive workers", &["redriven"])?, json!([[0]]));
    assert_eq!(
        cairn.fields(
            "consume jobs --queue workers -e --encoding text",
            &["value", "headers", "delivery_count"]
        )?,
        json!([["e", [], 1], ["c", [], 1], ["d", [], 1]])
    );

    assert!(cairn.run("queue describe workers.redrive", 1)?.errors.contains("cairn group describe"));
    assert!(cairn.run("queue describe nobody", 4)?.errors.contains("cairn queue list"));

    let member = join(&client).await?;
    cairn.run("group reset-offsets workers --all-topics --to -1", 1)?;
    cairn.run("group delete workers", 1)?;
    member.close().await;
    let reset = cairn.fields("group reset-offsets workers --all-topics --to -1", &["topic", "from", "to"])?;
    assert_eq!(reset, json!([[TOPIC, 7, 6]]));
    assert_eq!(cairn.run("consume jobs --queue workers -e", 0)?.text()?, "d\n");
    cairn.run("group delete workers", 0)?;
    cairn.run("group describe workers", 4)?;
    cairn.run("group reset-offsets late --queue --topic jobs --to 6", 0)?;
    assert_eq!(cairn.run("consume jobs --queue late -e", 0)?.text()?, "d\n");
    Box::pin(redrive_of_unusual_letters(&cairn, &client)).await
}

async fn redrive_of_unusual_letters(cairn: &Cairn, client: &Client) -> Result<()> {
    // An expired position cannot show whether an old dead letter was sent before.
    cairn.run("queue config late --dead-letter-topic dead", 0)?;
    let letter = |topic: &'static str| {
        let origin = [("group", "late"), ("topic", topic), ("partition", "0"), ("offset", "0")];
        let add = |letter: Record, (name, value)| letter.header(format!("__dlq.errors.{name}"), value);
        origin.into_iter().fold(Record::to("dead").partition(0), add)
    };
    cairn.run("topic alter dead -c retention.ms=-1", 0)?;
    let producer = client.producer().build().await?;
    producer.send(letter(TOPIC).value("old").timestamp_ms(1)).await?.await?;
    assert!(cairn.run("queue redrive late", 1)?.errors.contains("--max-age"));
    assert_eq!(cairn.fields("queue redrive late --dry-run --max-age 3d", &["redriven"])?, json!([[0]]));
    assert_eq!(cairn.fields("queue redrive late --max-age 99999d", &["redriven"])?, json!([[1]]));

    // A letter that cannot be sent neither blocks nor repeats its neighbours.
    cairn.run("topic alter jobs -c max.message.bytes=2000", 0)?;
    cairn.run("topic create secret", 0)?;
    for (topic, bytes) in [(TOPIC, 1), ("secret", 1), (TOPIC, 5000), (TOPIC, 1)] {
        producer.send(letter(topic).value(vec![b'x'; bytes])).await?.await?;
    }
    let output = cairn.run("queue redrive late", 1)?;
    let text = output.text()?;
    assert!(
        text.starts_with("sent back 2 dead letters") && text.matches("skipped offset").count() == 2,
        "{text}"
    );
    // Later runs try those letters again, until they are sent or given up.
    cairn.run("topic alter jobs -c max.message.bytes=9000", 0)?;
    let output = cairn.run("--output json queue redrive late", 1)?.json()?;
    assert_eq!((&output["redriven"], output["skipped"].as_array().map(Vec::len)), (&json!(1), Some(1)));
    assert_eq!(cairn.fields("queue redrive late --discard-unsent", &["redriven"])?, json!([[0]]));
    assert_eq!(cairn.fields("queue redrive late", &["redriven", "skipped"])?, json!([[0, []]]));

    // These letters have no copy, and seem older than their original.
    let topic_id = client.admin().describe_topic(TOPIC).await?.summary.topic_id;
    let reference = || letter(TOPIC).timestamp_ms(1);
    for id in [topic_id, "another topic".to_owned()] {
        producer.send(reference().header("__dlq.errors.topic.id", id)).await?.await?;
    }
    producer.send(reference().header("__dlq.errors.offset", "1000")).await?.await?;
    producer.send(reference()).await?.await?;
    let output = cairn.run("--output json queue redrive late", 1)?.json()?;
    assert_eq!((&output["redriven"], &output["missing"]), (&json!(1), &json!(2)));
    assert!(output["skipped"][0]["reason"].to_string().contains("--trust-offsets"), "{output}");
    // The letter is older than the limit, which does not apply to a letter that an earlier run has kept.
    assert_eq!(
        cairn.fields("queue redrive late --trust-offsets --max-age 3d", &["redriven", "missing"])?,
        json!([[1, 0]])
    );
    cairn.run("topic create table -c cleanup.policy=compact", 0)?;
    assert!(cairn.run("queue config late --dead-letter-topic table", 1)?.errors.contains("not compacted"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn redrives_take_turns_and_report_deleted_letters() -> Result<()> {
    const LETTERS: i64 = 300;
    let fixture = crate::fixture()?;
    let (cluster, client) = start(&fixture, 1, 1).await?;
    let cairn = Cairn(fixture.cairn(cluster.broker(1)?));
    configure(&client, &[]).await?;
    cairn.run("topic create dead --partitions 2", 0)?;
    cairn.run("queue config workers --dead-letter-topic dead", 0)?;
    let producer = client.producer().build().await?;
    let letter = || {
        let origin = [("group", GROUP), ("topic", TOPIC), ("partition", "0"), ("offset", "0")];
        let add = |letter: Record, (name, value)| letter.header(format!("__dlq.errors.{name}"), value);
        origin.into_iter().fold(Record::to("dead").partition(0).value("job"), add)
    };
    for _ in 1..LETTERS {
        drop(producer.send(letter()).await?);
    }
    producer.send_and_wait(letter()).await?;

    // A second member takes no partition from the holder, although the coordinator wants to divide them.
    let try_lock = || GroupLock::try_acquire(&client, "workers.redrive", "dead", 2);
    let held = try_lock().await?.context("the lock is free")?;
    assert!(timeout(Duration::from_millis(2500), held.keep()).await.is_err(), "a heartbeat is accepted");
    assert!(try_lock().await?.is_none());
    for partition in 0..2 {
        held.commit(partition, 0, String::new()).await?;
    }
    let spawn = || cairn.0.command(["--output", "json", "queue", "redrive", GROUP]).spawn();
    let runs = [spawn()?, spawn()?];
    assert_eq!(cairn.fields("queue redrive workers --dry-run", &["redriven"])?, json!([[LETTERS]]));
    held.release().await;
    let mut counts = Vec::new();
    for run in runs {
        let output = block_in_place(|| finish(run, b"", Duration::from_secs(60)))?;
        counts.push(output.expect_code(0)?.json()?["redriven"].as_i64());
    }
    counts.sort_unstable();
    assert_eq!(counts, [Some(0), Some(LETTERS)]);
    expect_counts(&client, [LETTERS.unsigned_abs(), 0, 0]).await?;

    // A run reports the deleted offsets once, also if the partition is now empty.
    producer.send_and_wait(letter()).await?;
    client.admin().delete_records("dead", 0, Some(LETTERS + 1)).await?;
    assert!(cairn.run("queue redrive workers --dry-run", 0)?.errors.contains("of dead/0 were deleted"));
    for deleted in [json!([{ "partition": 0, "from": LETTERS, "to": LETTERS + 1 }]), json!([])] {
        assert_eq!(cairn.fields("queue redrive workers", &["redriven", "deleted"])?, json!([[0, deleted]]));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn checker_passes_a_healthy_queue_and_finds_a_record_that_no_worker_finished() -> Result<()> {
    let fixture = crate::fixture()?;
    let (cluster, client) = start(&fixture, 1, 1).await?;
    let cairn = Cairn(fixture.cairn(cluster.broker(1)?));
    let verify = "verify cluster --queues --duration 3s --producers 1 --partitions 2";
    assert_eq!(cairn.fields(verify, &["verdict", "anomalies"])?, json!([["clean", []]]));
    assert_eq!(client.admin().list_queues().await?, []);

    // A member outside the workload accepts a record. To the checker, the queue has skipped it.
    let options = QueueOptions::named("checked");
    options.create(&client).await?;
    let mut outsider = client.queue("checked").topics(["checked"]).build().await?;
    let workload = QueueWorkload::start(&client, options).await?;
    while next(&mut outsider).await?.accept().await.is_err() {}
    outsider.close().await;
    let anomalies = workload.finish().await?.anomalies();
    assert_eq!(
        anomalies.iter().map(|(kind, found)| (*kind, found.len())).collect::<Vec<_>>(),
        [("lost-record", 1)]
    );
    Ok(())
}
