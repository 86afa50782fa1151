//! The commands for queues, and the checker of `cairn verify cluster --queues`.

use super::{GROUP, TOPIC, expect_counts, join, next, produce, start};
use anyhow::{Context as _, Result};
use cairn_cli::queue_workload::{QueueOptions, QueueWorkload};
use cairn_client::{Client, Record};
use cairn_tests::{
    command_line::{CommandLine, CommandOutput},
    doctor::Doctor,
    http::Http,
    waiting::eventually,
};
use serde_json::{Value, json};
use tokio::task::block_in_place;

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

/// Rejects the queue's next record, and waits for these counts.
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
    cairn.run("queue config workers --set share.delivery.count.limit=0", 1)?;
    cairn.run("queue config workers --reset share.delivery.limit", 1)?;
    cairn.run("queue config workers --set share.record.lock.duration.ms=2m", 0)?;
    let settings = cairn.fields("queue config workers", &["name", "value", "source"])?;
    let changed: Vec<_> = settings.as_array().unwrap().iter().filter(|row| row[2] == "group").collect();
    assert_eq!(changed, [&json!(["share.record.lock.duration.ms", "120000", "group"])]);

    reject_one(&client, [2, 0, 1]).await?;
    reject_one(&client, [1, 0, 2]).await?;
    let names = ["kind", "waiting", "unfinished", "dead", "dead_jobs"];
    for command in ["group describe workers", "queue describe workers", "queue list"] {
        assert_eq!(cairn.fields(command, &names)?, json!([["queue", 1, 0, 2, 2]]));
    }
    let listed = cairn.run("queue list", 0)?;
    assert!(listed.text()?.ends_with("  1           0     2\n"), "{}", listed.text()?);
    let described = cairn.run("group describe workers", 0)?;
    assert!(described.text()?.contains("\n1 waiting, 0 unfinished, 2 dead\n"), "{}", described.text()?);
    assert_eq!(
        cairn.fields("queue dead-jobs workers", &["topic", "offset", "delivery_count", "cause"])?,
        json!([[TOPIC, 2, 1, "rejected"], [TOPIC, 3, 1, "rejected"]])
    );
    assert!(cairn.run("queue dead-jobs workers -n 1", 0)?.errors.contains("raise --count"));

    // A redrive reaches no other reader, and stores nothing in a group.
    assert_eq!(cairn.run("consume jobs --queue billing -e", 0)?.text()?, "a\nb\nc\nd\ne\n");
    for (arguments, count) in [(" --dry-run", 2), (" -t jobs -p 0 --offset 3,4", 1), ("", 1), ("", 0)] {
        assert_eq!(
            cairn.fields(&format!("queue redrive workers{arguments}"), &["redriven"])?,
            json!([[count]])
        );
    }
    assert_eq!(
        cairn.fields("group list --lag", &["group", "kind", "lag_records"])?,
        json!([["billing", "queue", 0], [GROUP, "queue", 3]])
    );
    assert_eq!(
        cairn.fields(
            "consume jobs --queue workers -e --encoding text",
            &["value", "offset", "delivery_count"]
        )?,
        json!([["c", 2, 1], ["d", 3, 1], ["e", 4, 1]])
    );
    assert_eq!(cairn.fields("queue describe workers", &["dead", "dead_jobs"])?, json!([[2, 0]]));
    cairn.run("group reset-offsets plain --topic jobs --to 0", 0)?;
    for command in ["describe", "dead-jobs", "redrive", "discard"] {
        assert!(cairn.run(&format!("queue {command} plain"), 1)?.errors.contains("cairn group describe"));
        assert!(cairn.run(&format!("queue {command} nobody"), 4)?.errors.contains("cairn queue list"));
    }

    let member = join(&client).await?;
    cairn.run("group reset-offsets workers --all-topics --to -1", 1)?;
    cairn.run("group delete workers", 1)?;
    member.close().await;
    let reset = cairn.fields("group reset-offsets workers --all-topics --to -1", &["topic", "from", "to"])?;
    assert_eq!(reset, json!([[TOPIC, 5, 4]]));
    assert_eq!(cairn.run("consume jobs --queue workers -e", 0)?.text()?, "e\n");
    cairn.run("group delete workers", 0)?;
    cairn.run("group describe workers", 4)?;
    cairn.run("group reset-offsets late --queue --topic jobs --to 4", 0)?;
    assert_eq!(cairn.run("consume jobs --queue late --from end -e", 0)?.text()?, "e\n");
    assert_eq!(cairn.run("consume jobs --queue later --from end -e", 0)?.text()?, "");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn discard_shows_the_jobs_and_needs_a_confirmation() -> Result<()> {
    let fixture = crate::fixture()?;
    let (cluster, client) = start(&fixture, 1, 1).await?;
    let cairn = Cairn(fixture.cairn(cluster.broker(1)?));
    produce(&client, 0, &["a", "b"]).await?;
    reject_one(&client, [1, 0, 1]).await?;
    reject_one(&client, [0, 0, 2]).await?;
    let errors = cairn.run("queue discard workers", 1)?.errors;
    assert!(errors.contains("discard 2 dead jobs") && errors.contains("jobs/0: at 0, 1\n"), "{errors}");
    assert!(cairn.run("group delete workers", 1)?.errors.contains("discard dead jobs"));
    cairn.run("queue discard workers --topic= --yes", 2)?;
    assert_eq!(cairn.fields("queue discard workers --dry-run", &["discarded"])?, json!([[2]]));
    assert_eq!(
        cairn.fields("queue discard workers -t jobs -p 0 --offset 0 --yes", &["discarded"])?,
        json!([[1]])
    );
    assert_eq!(cairn.fields("queue dead-jobs workers", &["offset"])?, json!([[1]]));
    let redrive = async { cairn.run("queue redrive workers", 0).map(drop) };
    Doctor::new(cairn.0.clone()).resolve("dead-jobs", redrive).await?;
    assert_eq!(cairn.run("consume jobs --queue workers -e", 0)?.text()?, "b\n");
    assert_eq!(cairn.fields("queue discard workers", &["discarded"])?, json!([[0]]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn deletion_of_a_queue_with_dead_jobs_needs_consent() -> Result<()> {
    let fixture = crate::fixture()?;
    let (cluster, client) = start(&fixture, 1, 1).await?;
    let cairn = Cairn(fixture.cairn(cluster.broker(1)?));
    let http = Http::new(cluster.broker(1)?.http_address(), None);
    produce(&client, 0, &["a"]).await?;
    reject_one(&client, [0, 0, 1]).await?;
    let error = client.admin().delete_group(GROUP).await.unwrap_err().to_string();
    assert!(error.contains("would delete 1 dead job. Nothing was changed"), "{error}");
    for request in ["DELETE queues/workers", "DELETE groups/workers"] {
        assert_eq!(http.error(request, "").await?, "400 QUEUE_HAS_DEAD_JOBS");
    }
    http.ok("DELETE queues/workers?allow_data_loss=true", "").await?;
    reject_one(&client, [0, 0, 1]).await?;
    cairn.run("group delete workers --yes", 0)?;
    // A job whose record is deleted cannot be redriven.
    reject_one(&client, [0, 0, 1]).await?;
    client.admin().delete_records(TOPIC, 0, Some(1)).await?;
    cairn.run("group delete workers", 0)?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn queue_that_starts_at_the_end_gets_an_open_transaction() -> Result<()> {
    let fixture = crate::fixture()?;
    let (cluster, client) = start(&fixture, 1, 1).await?;
    let cairn = Cairn(fixture.cairn(cluster.broker(1)?));
    produce(&client, 0, &["earlier"]).await?;
    let mut producer = client.producer().transactional("shop").build().await?;
    let mut transaction = producer.begin();
    transaction.send(Record::to(TOPIC).value("open")).await?;
    transaction.flush().await?;
    let consume = cairn.0.clone();
    let consumed = tokio::task::spawn_blocking(move || {
        consume.run("consume jobs --queue workers --from end -n 1".split(' '))
    });
    let started = async || Ok(client.admin().describe_queue(GROUP).await?.partitions.pop());
    eventually("the queue has its start", started).await?;
    transaction.commit().await?;
    produce(&client, 0, &["later"]).await?;
    assert_eq!(consumed.await??.expect_code(0)?.text()?, "open\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn discard_fails_for_a_job_that_waits_for_its_letter() -> Result<()> {
    let fixture = crate::fixture()?;
    let (cluster, client) = start(&fixture, 1, 1).await?;
    let cairn = Cairn(fixture.cairn(cluster.broker(1)?));
    produce(&client, 0, &["a"]).await?;
    cairn.run("queue config workers --dead-letter-topic dead", 0)?;
    client.admin().delete_topic("dead").await?;
    let mut queue = join(&client).await?;
    next(&mut queue).await?.reject().await?;
    queue.close().await;
    let errors = cairn.run("queue discard workers --yes", 1)?.errors;
    assert!(errors.contains("left 1 of the dead jobs: their dead letters"), "{errors}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_a_partition_that_its_dead_jobs_have_stopped() -> Result<()> {
    const JOBS: usize = 26_000;
    let fixture = crate::fixture()?;
    let (cluster, client) = start(&fixture, 1, 1).await?;
    let cairn = Cairn(fixture.cairn(cluster.broker(1)?));
    let http = Http::new(cluster.broker(1)?.http_address(), None);
    produce(&client, 0, &vec!["job"; JOBS]).await?;
    // Each rejected job is a run of its own.
    eventually("the partition stops", async || {
        let received =
            http.ok("POST queues/workers/receive", r#"{"topics": ["jobs"], "limit": 2000}"#).await?;
        let records = received["records"].as_array().context("records")?;
        let receipts = |parity| {
            let chosen =
                records.iter().filter(|record| record["offset"].as_i64().map(|at| at % 2) == Some(parity));
            chosen.map(|record| record["receipt"].clone()).collect::<Value>()
        };
        if !records.is_empty() {
            let body = json!({"accept": receipts(0), "reject": receipts(1)});
            http.ok("POST queues/workers/acknowledge", &body.to_string()).await?;
        }
        let queue = http.ok("GET queues/workers", "").await?;
        Ok((queue["partitions"][0]["dead_jobs_full"] == true).then_some(()))
    })
    .await?;
    assert!(cairn.run("queue describe workers", 0)?.text()?.contains("jobs/0 delivers no new records"));
    assert!(cairn.run("consume jobs --queue workers -e", 1)?.errors.contains("has too many dead jobs"));
    let discard = async { cairn.run("queue discard workers --yes", 0).map(drop) };
    Doctor::new(cairn.0.clone()).resolve("dead-jobs-full", discard).await?;
    assert_eq!(cairn.run("consume jobs --queue workers -n 1", 0)?.text()?, "job\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn earlier_letters_are_redriven_once_and_only_on_request() -> Result<()> {
    let fixture = crate::fixture()?;
    let (cluster, client) = start(&fixture, 1, 1).await?;
    let cairn = Cairn(fixture.cairn(cluster.broker(1)?));
    produce(&client, 0, &["expired", "sent", "also sent", "new", "replaced", "copied"]).await?;
    client.admin().delete_records(TOPIC, 0, Some(1)).await?;
    cairn.run("group reset-offsets workers --queue --topic jobs --to end", 0)?;
    cairn.run("queue redrive workers --from-letters", 4)?;
    cairn.run("queue config workers --dead-letter-topic dead", 0)?;
    let id = client.admin().describe_topic(TOPIC).await?.summary.topic_id;
    let producer = client.producer().build().await?;
    for (group, id, offset, copy) in [
        (GROUP, &*id, "2", "also sent"),
        (GROUP, &*id, "1", "sent"),
        (GROUP, &*id, "0", "expired"),
        (GROUP, "of a link's source", "5", "copied"),
        (GROUP, "of a deleted topic", "4", "another job"),
        ("other", &*id, "4", "replaced"),
        (GROUP, &*id, "3", "new"),
        (GROUP, &*id, "3", "new"),
    ] {
        let origin =
            [("group", group), ("topic", TOPIC), ("topic.id", id), ("partition", "0"), ("offset", offset)];
        let add = |letter: Record, (name, value): (&str, &str)| {
            letter.header(format!("__dlq.errors.{name}"), value.to_owned())
        };
        producer
            .send_and_wait(origin.into_iter().fold(Record::to("dead").partition(0).value(copy), add))
            .await?;
    }
    assert!(cairn.run("queue redrive workers", 0)?.errors.contains("--from-letters"));

    // Without the position of earlier redrives, any of the jobs may have run again already.
    assert!(cairn.run("queue redrive workers --from-letters", 1)?.errors.contains("jobs/0: at 1, 2, 3, 5\n"));
    cairn.run("group reset-offsets workers.redrive --topic dead --partition 0 --to 2", 0)?;
    assert!(cairn.run("queue redrive workers --from-letters", 1)?.errors.contains("jobs/0: at 3, 5\n"));
    let report = cairn.run("--output json queue redrive workers --from-letters --yes", 1)?.json()?;
    let skipped: Vec<_> =
        report["skipped"].as_array().unwrap().iter().map(|letter| &letter["offset"]).collect();
    assert_eq!(json!([report["redriven"], skipped]), json!([2, [2, 4]]));
    assert_eq!(cairn.run("consume jobs --queue workers -e", 0)?.text()?, "new\ncopied\n");
    cairn.run("group delete workers.redrive", 0)?;
    assert_eq!(cairn.fields("queue redrive workers --from-letters", &["redriven"])?, json!([[0]]));
    cairn.run("topic create table -c cleanup.policy=compact", 0)?;
    assert!(cairn.run("queue config workers --dead-letter-topic table", 1)?.errors.contains("not compacted"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn letters_that_an_earlier_release_redrove_stay_finished_without_its_group() -> Result<()> {
    let fixture = crate::fixture()?;
    let (cluster, client) = start(&fixture, 1, 1).await?;
    let cairn = Cairn(fixture.cairn(cluster.broker(1)?));
    produce(&client, 0, &["sent"]).await?;
    cairn.run("group reset-offsets workers --queue --topic jobs --to end", 0)?;
    cairn.run("queue config workers --dead-letter-topic dead", 0)?;
    let id = client.admin().describe_topic(TOPIC).await?.summary.topic_id;
    let mut letter = Record::to("dead").partition(0).value("sent");
    for (name, value) in
        [("group", GROUP), ("topic", TOPIC), ("topic.id", &*id), ("partition", "0"), ("offset", "0")]
    {
        letter = letter.header(format!("__dlq.errors.{name}"), value.to_owned());
    }
    client.producer().build().await?.send_and_wait(letter).await?;
    assert_eq!(cairn.fields("queue redrive workers --from-letters --dry-run", &["redriven"])?, json!([[1]]));

    cairn.run("group reset-offsets workers.redrive --topic dead --partition 0 --to 1", 0)?;
    let redrive = || cairn.fields("queue redrive workers --from-letters --yes", &["redriven", "lost"]);
    assert_eq!(redrive()?, json!([[0, 0]]));
    cairn.run("group delete workers.redrive", 0)?;
    assert_eq!(redrive()?, json!([[0, 0]]));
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
