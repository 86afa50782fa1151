//! Commands that act on several topics at once.

use super::{expect_message, json, run_with_input, start_broker, text};
use anyhow::{Result, ensure};
use cairn_tests::fixture::stop_cleanly;

#[test]
fn topics_are_created_read_purged_and_deleted_together() -> Result<()> {
    let (_fixture, broker, cairn) = start_broker()?;
    text(&cairn, "topic create a1 -p 2")?;
    let created = json(&cairn, "topic create a1 a2 ba1 --if-not-exists -p 3")?;
    ensure!(created.iter().map(|topic| &topic["created"]).eq([false, true, true].iter()), "{created:?}");
    let described = json(&cairn, "topic describe a1 a2")?;
    ensure!(described[0]["partitions"] == 2 && described[1]["partitions"] == 3, "{described:?}");
    for (topic, input) in [("a1", "1\n2\n3\n"), ("a2", "4\n"), ("ba1", "5\n")] {
        run_with_input(&cairn, &format!("produce {topic} -p 1"), input)?.expect_code(0)?;
    }
    for (selection, expected) in [
        ("a1 ba1 -e", "1235"),
        ("-r a. -e", "1234"),
        ("ba1 -r a. --until 1", "145"),
        ("a1 a2 -g g -n 4", "1234"),
    ] {
        let mut read = text(&cairn, &format!("consume {selection} -f %v"))?.into_bytes();
        read.sort_unstable();
        ensure!(read == expected.as_bytes(), "{selection}: {read:?}");
    }
    expect_message(&cairn, "consume -r a", 4, "no topic matches")?;
    ensure!(json(&cairn, "topic ls --sizes")?.iter().any(|topic| topic["size_bytes"].as_u64() > Some(0)));
    ensure!(text(&cairn, "topic ls --sizes")?.contains("SIZE"));

    expect_message(&cairn, "topic purge a2 missing", 4, "'missing'")?;
    expect_message(&cairn, "topic rm a2 missing", 4, "'missing'")?;
    text(&cairn, "topic purge a1 ba1")?;
    ensure!(text(&cairn, "consume a1 a2 ba1 -e")? == "4\n");
    let deleted = json(&cairn, "topic rm a1 missing a2 --if-exists")?;
    ensure!(deleted.iter().map(|topic| &topic["deleted"]).eq([true, false, true].iter()), "{deleted:?}");
    expect_message(&cairn, "topic describe a2", 4, "does not exist")?;
    text(&cairn, "topic create kept -c deletion.protection=true")?;
    expect_message(&cairn, "topic rm kept ba1", 1, "1 of 2 topics failed: 'kept'")?;
    expect_message(&cairn, "topic describe ba1", 4, "does not exist")?;
    stop_cleanly(broker)
}

#[test]
fn group_offsets_are_reset_in_all_topics_and_lag_is_listed() -> Result<()> {
    let (_fixture, broker, cairn) = start_broker()?;
    for topic in ["a", "b", "other"] {
        run_with_input(&cairn, &format!("produce {topic} --create"), "1\n2\n3\n")?.expect_code(0)?;
    }
    expect_message(&cairn, "group reset-offsets g --all-topics --to end", 4, "no committed offsets")?;
    text(&cairn, "group reset-offsets g -t a -t b --to end")?;
    ensure!(json(&cairn, "group ls --lag")?[0]["lag_records"] == 0);
    let changes = json(&cairn, "group reset-offsets g --all-topics --to -2")?;
    ensure!(changes.len() == 2 && changes.iter().all(|change| change["to"] == 1), "{changes:?}");
    let listed = text(&cairn, "group ls --lag")?;
    ensure!(listed.contains("LAG\n") && listed.ends_with(" 4\n"), "{listed}");
    stop_cleanly(broker)
}
