//! Tests of consumer groups on the command line, covering what scripts rely on.

use super::{GROUP, PARTITIONS, TIMEOUT, TOPIC, client, fixture, member, produce, start};
use anyhow::{Context as _, Result, ensure};
use cairn_client::{ConsumeError, GroupError, NewTopic, OffsetReset, Record, StartAt};
use cairn_tests::command_line::{CommandLine, CommandOutput};
use serde_json::Value;
use std::{
    fs::File,
    time::{Duration, SystemTime},
};

fn run(cairn: &CommandLine, args: &str) -> Result<CommandOutput> {
    tokio::task::block_in_place(|| cairn.run(args.split(' ')))
}

fn json(cairn: &CommandLine, args: &str) -> Result<Vec<Value>> {
    run(cairn, &format!("--output json {args}"))?.expect_code(0)?.json_lines()
}

/// Returns one numeric field of every partition.
fn field(described: &Value, name: &str) -> Vec<Option<i64>> {
    let partitions = described["partitions"].as_array().into_iter().flatten();
    partitions.map(|partition| partition[name].as_i64()).collect()
}

fn now_ms() -> Result<i64> {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?;
    Ok(i64::try_from(since.as_millis())?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_lifecycle_from_first_record_to_deletion() -> Result<()> {
    let fixture = fixture()?;
    let broker = start(&fixture, None)?;
    let client = client(&broker).await?;
    let cairn = fixture.cairn(&broker);
    ensure!(run(&cairn, "group list")?.expect_code(0)?.text()?.contains("no groups yet"));
    ensure!(run(&cairn, "group describe nobody")?.expect_code(4)?.errors.contains("cairn group list"));
    run(&cairn, "group delete nobody")?.expect_code(4)?;

    produce(&client, 0, 10).await?;
    let args = format!("consume {TOPIC} --group {GROUP} --count 20 --format %p@%o\\n");
    let first = run(&cairn, &args)?.expect_code(0)?;
    let rest = run(&cairn, &args.replace("20", "40"))?.expect_code(0)?;
    let printed = format!("{}{}", first.text()?, rest.text()?);
    let mut lines: Vec<&str> = printed.lines().collect();
    lines.sort_unstable();
    lines.dedup();
    ensure!(lines.len() == 60, "the second run must resume after the first run's commits: {printed}");

    let described = json(&cairn, &format!("group describe {GROUP}"))?.remove(0);
    ensure!(described["state"] == "Empty" && described["kind"] == "native", "{described}");
    ensure!(field(&described, "committed") == vec![Some(10); PARTITIONS as usize], "{described}");
    ensure!(field(&described, "lag_records") == vec![Some(0); PARTITIONS as usize], "{described}");
    ensure!(field(&described, "lag_ms") == vec![Some(0); PARTITIONS as usize], "caught up: {described}");
    let listed = json(&cairn, "group list")?;
    ensure!(listed.len() == 1 && listed[0]["group"] == GROUP && listed[0]["members"] == 0, "{listed:?}");

    let dry = json(&cairn, &format!("group reset-offsets {GROUP} --topic {TOPIC} --to -4 --dry-run"))?;
    ensure!(dry.len() == PARTITIONS as usize && dry.iter().all(|entry| entry["to"] == 6), "{dry:?}");
    let reset = |args: &str, expected: i64| -> Result<()> {
        let done = json(&cairn, &format!("group reset-offsets {GROUP} --topic {TOPIC} {args}"))?;
        ensure!(done.iter().all(|entry| entry["to"] == expected), "{args}: {done:?}");
        let described = json(&cairn, &format!("group describe {GROUP}"))?.remove(0);
        let committed = field(&described, "committed");
        ensure!(committed.first() == Some(&Some(expected)), "{args}: {described}");
        Ok(())
    };
    for (args, expected) in
        [("--to -4", 6), ("--to +1", 7), ("--to -100", 0), ("--to 1h", 0), ("--to end", 10), ("--to 5", 5)]
    {
        reset(args, expected)?;
    }
    reset("--partition 0 --to beginning", 0)?;
    let partly = [(TOPIC.to_owned(), 0, 5), (TOPIC.to_owned(), 99, 5)];
    let rejected = client.admin().set_group_offsets(GROUP, partly).await;
    ensure!(matches!(rejected, Err(GroupError::Rejected { .. })), "the reset must be atomic: {rejected:?}");
    let at_five = field(&json(&cairn, &format!("group describe {GROUP}"))?.remove(0), "lag_records");
    ensure!(at_five == [10, 5, 5, 5, 5, 5].map(Some), "{at_five:?}");

    let mut busy = member(&client).build().await?;
    tokio::time::timeout(TIMEOUT, busy.next_record()).await?.context("open")??;
    let rejected =
        run(&cairn, &format!("group reset-offsets {GROUP} --topic {TOPIC} --to end"))?.expect_code(1)?;
    ensure!(rejected.errors.contains("stop them first"), "{}", rejected.errors);
    let rejected = run(&cairn, &format!("group delete {GROUP}"))?.expect_code(1)?;
    ensure!(rejected.errors.contains("stop them first"), "{}", rejected.errors);
    let text = run(&cairn, &format!("group describe {GROUP}"))?.expect_code(0)?;
    ensure!(text.text()?.contains("native, Stable, 1 member"), "{}", text.text()?);
    busy.close().await?;
    run(&cairn, &format!("group delete {GROUP}"))?.expect_code(0)?;
    run(&cairn, &format!("group describe {GROUP}"))?.expect_code(4)?;
    client.close().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lag_is_reported_in_records_and_age_of_the_oldest_record() -> Result<()> {
    const HOUR_MS: i64 = 3_600_000;
    let fixture = fixture()?;
    let broker = start(&fixture, None)?;
    let client = client(&broker).await?;
    let cairn = fixture.cairn(&broker);
    client.admin().create_topic(NewTopic::named("aged").partitions(2)).await?;
    let producer = client.producer().build().await?;
    // Ten records, one per hour, the last one an hour ago.
    let now = now_ms()?;
    for number in 0..10 {
        let record = Record::to("aged").partition(0).value("v").timestamp_ms(now - (10 - number) * HOUR_MS);
        producer.send(record).await?.await?;
    }
    let reset = |to: &str| json(&cairn, &format!("group reset-offsets late --topic aged --to {to}"));
    let lag = || -> Result<[Vec<Option<i64>>; 2]> {
        let described = json(&cairn, "group describe late")?.remove(0);
        Ok([field(&described, "lag_records"), field(&described, "lag_ms")])
    };
    for (to, records) in [("beginning", 10), ("4", 6), ("9", 1)] {
        reset(to)?;
        let [counts, ages] = lag()?;
        ensure!(counts == [Some(records), Some(0)], "{counts:?}");
        let age = ages[0].context("an age")?;
        let expected = records * HOUR_MS;
        ensure!((expected..expected + HOUR_MS / 2).contains(&age) && ages[1] == Some(0), "{to}: {ages:?}");
    }
    reset("end")?;
    ensure!(lag()? == [vec![Some(0); 2], vec![Some(0); 2]], "caught up");
    // Deleted records do not count as lag. It is measured from the oldest remaining record.
    reset("0")?;
    client.admin().delete_records("aged", 0, Some(7)).await?;
    let [counts, ages] = lag()?;
    ensure!(counts[0] == Some(3) && ages[0].is_some_and(|age| age < 4 * HOUR_MS), "{counts:?} {ages:?}");
    let text = run(&cairn, "group describe late")?.expect_code(0)?;
    ensure!(text.text()?.contains("3 records behind, at most 3h 0m"), "{}", text.text()?);
    client.close().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reset_policy_applies_without_a_committed_offset() -> Result<()> {
    let fixture = fixture()?;
    let broker = start(&fixture, None)?;
    let client = client(&broker).await?;
    produce(&client, 0, 5).await?;
    let build =
        |group: &str, reset| client.consumer().group(group).topics([TOPIC]).offset_reset(reset).build();
    let mut earliest = build("earliest", OffsetReset::Earliest).await?;
    let record = tokio::time::timeout(TIMEOUT, earliest.next_record()).await?.context("open")??;
    ensure!(record.offset == 0, "{record:?}");
    for _ in 0..2 {
        // The consumer has no position until the application seeks, and commits none, so the next consumer gets the error
        // too.
        let mut none = build("none", OffsetReset::None).await?;
        for _ in 0..PARTITIONS {
            let next = tokio::time::timeout(TIMEOUT, none.next_record()).await?.context("open")?;
            ensure!(matches!(next, Err(ConsumeError::NoCommittedOffset { .. })), "{next:?}");
        }
        ensure!(none.position(TOPIC, 0).is_none(), "{:?}", none.position(TOPIC, 0));
        none.commit().await?;
        none.close().await?;
    }
    let mut none = build("none", OffsetReset::None).await?;
    tokio::time::timeout(TIMEOUT, none.next_record()).await?.context("open")?.unwrap_err();
    none.seek(TOPIC, 3, StartAt::Offset(2)).await?;
    let record = loop {
        if let Ok(record) = tokio::time::timeout(TIMEOUT, none.next_record()).await?.context("open")? {
            break record;
        }
    };
    ensure!((record.partition, record.offset) == (3, 2), "{record:?}");
    none.commit().await?;
    none.close().await?;
    let committed = client.admin().describe_group("none").await?.offsets;
    ensure!(committed.len() == 1 && committed[0].offset == 3, "{committed:?}");
    let mut latest = build("latest", OffsetReset::Latest).await?;
    let quiet = tokio::time::timeout(Duration::from_secs(1), latest.next_record()).await;
    ensure!(quiet.is_err(), "{quiet:?}");
    produce(&client, 5, 6).await?;
    let record = tokio::time::timeout(TIMEOUT, latest.next_record()).await?.context("open")??;
    ensure!(record.offset == 5, "{record:?}");

    // A member can commit only its assigned partitions. Commits for other partitions are rejected.
    let commit = earliest.commit_offsets([("shared", record.partition, 1)])?;
    commit.await?;
    let rejected = earliest.commit_offsets([("another", 0, 1)]).err();
    ensure!(matches!(rejected, Some(GroupError::NotAssigned { .. })), "{rejected:?}");
    client.close().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partition_without_a_committed_offset_is_not_caught_up() -> Result<()> {
    let fixture = fixture()?;
    let broker = start(&fixture, None)?;
    let client = client(&broker).await?;
    let cairn = fixture.cairn(&broker);
    client.admin().create_topic(NewTopic::named("halves").partitions(2)).await?;
    let producer = client.producer().build().await?;
    for partition in 0..2 {
        producer.send(Record::to("halves").partition(partition).value("v")).await?.await?;
    }
    run(&cairn, "group reset-offsets half --topic halves --partition 0 --to end")?.expect_code(0)?;
    let described = json(&cairn, "group describe half")?.remove(0);
    ensure!(field(&described, "committed") == [Some(1), None], "{described}");
    ensure!(field(&described, "lag_records") == [Some(0), None], "{described}");
    let text = run(&cairn, "group describe half")?.expect_code(0)?;
    let expected =
        "caught up in partitions with a committed offset; 1 record in partitions without a committed offset";
    ensure!(text.text()?.contains(expected), "{}", text.text()?);
    client.close().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reset_policy_applies_when_the_committed_offset_was_deleted() -> Result<()> {
    let fixture = fixture()?;
    let broker = start(&fixture, None)?;
    let client = client(&broker).await?;
    let cairn = fixture.cairn(&broker);
    client.admin().create_topic(NewTopic::named("cut")).await?;
    let producer = client.producer().build().await?;
    for _ in 0..10 {
        producer.send(Record::to("cut").value("v")).await?.await?;
    }
    for group in ["earliest", "latest"] {
        run(&cairn, &format!("group reset-offsets {group} --topic cut --to 2"))?.expect_code(0)?;
    }
    client.admin().delete_records("cut", 0, Some(5)).await?;
    let build =
        |group: &str, reset| client.consumer().group(group).topics(["cut"]).offset_reset(reset).build();
    let mut earliest = build("earliest", OffsetReset::Earliest).await?;
    let record = tokio::time::timeout(TIMEOUT, earliest.next_record()).await?.context("open")??;
    ensure!(record.offset == 5, "{record:?}");
    let mut latest = build("latest", OffsetReset::Latest).await?;
    let at_the_end = async {
        while latest.position("cut", 0) != Some(10) {
            let next = tokio::time::timeout(Duration::from_millis(100), latest.next_record()).await;
            ensure!(next.is_err(), "{next:?}");
        }
        Ok(())
    };
    tokio::time::timeout(TIMEOUT, at_the_end).await??;
    producer.send(Record::to("cut").value("v")).await?.await?;
    let record = tokio::time::timeout(TIMEOUT, latest.next_record()).await?.context("open")??;
    ensure!(record.offset == 10, "{record:?}");

    // A consumer that requests a deleted offset explicitly gets an error with the valid range.
    let rejected = run(&cairn, "consume cut --from 2")?.expect_code(1)?;
    ensure!(rejected.errors.contains("valid offsets are 5 to 11"), "{}", rejected.errors);
    client.close().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_fail_to_print_are_not_committed() -> Result<()> {
    let fixture = fixture()?;
    let broker = start(&fixture, None)?;
    let client = client(&broker).await?;
    let cairn = fixture.cairn(&broker);
    produce(&client, 0, 10).await?;
    let args = format!("consume {TOPIC} --group {GROUP} --count 60");
    let full = File::options().write(true).open("/dev/full")?;
    let mut command = cairn.command(args.split(' '));
    let failed = tokio::task::block_in_place(|| command.stdout(full).spawn()?.wait_with_output())?;
    ensure!(failed.status.code() == Some(1), "{failed:?}");
    let printed = run(&cairn, &args)?.expect_code(0)?;
    ensure!(printed.text()?.lines().count() == 60, "{:?}", printed.text());
    client.close().await;
    Ok(())
}
