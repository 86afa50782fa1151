//! `cairn tier verify`, and restores from a damaged store.

use super::{
    FLAGS, Tiered, compacted_topic, expect_records, files, restored_range, tiered_topic, write_keyed,
};
use anyhow::{Context as _, Result, ensure};
use cairn_tests::{reading::read_all, waiting::eventually};
use serde_json::{Value, json};
use std::{fs, path::Path};

pub(super) fn flip_last_byte(path: &Path) -> Result<()> {
    let mut bytes = fs::read(path)?;
    *bytes.last_mut().context("an empty object")? ^= 1;
    Ok(fs::write(path, bytes)?)
}

/// The topic, problem, start and end of each damaged object, ordered by topic.
pub(super) fn damaged(report: &Value) -> Value {
    let fields = |object: &Value| {
        json!([object["topic"], object["problem"], object["start_offset"], object["end_offset"]])
    };
    let mut objects: Vec<_> = report["damaged"].as_array().into_iter().flatten().map(fields).collect();
    objects.sort_by_key(Value::to_string);
    objects.into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_manifest_is_named_and_costs_no_record() -> Result<()> {
    let mut lost = Tiered::start(1, FLAGS).await?;
    lost.client.admin().create_topic(tiered_topic("events")).await?;
    write_keyed(&lost.client, "events", 0).await?;
    lost.wait_stored("events", 1).await?;
    let source = lost.wait_backed_up().await?;
    files(&lost.folder_of("events").await?, "manifest")?.iter().try_for_each(fs::remove_file)?;
    assert_eq!(damaged(&lost.run_json("tier verify --quick", 1)?), json!([["events", "missing", 0, 0]]));
    lost.cluster.kill_all()?;
    let new = lost.sibling().await?;
    new.run_json(&format!("cluster restore --from {source}"), 0)?;
    // The new leader's first check would replace the corrupt copy.
    let is_checked =
        async || Ok((new.run_json("tier status", 0)?["brokers"][0]["condition"] == "ok").then_some(()));
    new.wait_stored("events", 1).await?;
    expect_records(&new.client, "events", 0..1).await?;
    eventually("the objects are checked", is_checked).await?;
    files(&new.folder_of("events").await?, "manifest")?.iter().try_for_each(|path| flip_last_byte(path))?;
    assert_eq!(damaged(&new.run_json("tier verify", 1)?), json!([["events", "corrupt", 0, 0]]));
    expect_records(&new.client, "events", 0..1).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_backup_is_replaced_and_an_outdated_one_is_noted() -> Result<()> {
    let mut lost = Tiered::start(1, FLAGS).await?;
    let source = lost.wait_backed_up().await?;
    let backups = lost.bucket.join(&source).join("metadata");
    let corrupt = files(&backups, "backup")?.pop().context("no backup")?;
    let early_content = fs::read(&corrupt)?;
    flip_last_byte(&corrupt)?;
    eventually("a later backup is written", async || {
        Ok(files(&backups, "backup")?.pop().filter(|newest| *newest != corrupt))
    })
    .await?;
    lost.run_json("tier verify", 0)?;

    lost.client.admin().create_topic(tiered_topic("events")).await?;
    write_keyed(&lost.client, "events", 0).await?;
    lost.wait_stored("events", 1).await?;
    lost.cluster.kill_all()?;
    files(&backups, "backup")?.iter().try_for_each(fs::remove_file)?;
    fs::write(corrupt, early_content)?;
    let plan = lost.sibling().await?.run_json(&format!("cluster restore --from {source} --dry-run"), 0)?;
    ensure!(plan["notes"].to_string().contains("topics that the backup lacks (1 here)"), "{plan}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_objects_are_named_and_restored_only_with_consent() -> Result<()> {
    let mut lost = Tiered::start(1, FLAGS).await?;
    lost.client.admin().create_topic(tiered_topic("events")).await?;
    lost.client.admin().create_topic(compacted_topic("table")).await?;
    let source = lost.wait_backed_up().await?;
    let backups = lost.bucket.join(&source).join("metadata");
    let early = files(&backups, "backup")?.pop().context("no backup")?;
    let early_content = fs::read(&early)?;
    for number in 0..3 {
        tokio::try_join!(
            write_keyed(&lost.client, "events", number),
            write_keyed(&lost.client, "table", number)
        )?;
        tokio::try_join!(lost.wait_stored("events", number + 1), lost.wait_stored("table", number + 1))?;
    }
    ensure!(lost.run_json("tier verify", 0)?["objects"] == 6);
    ensure!(lost.run_line("tier verify absent", 1)?.errors.contains("does not exist"));

    // A running cluster would repair the damage. The only intact backup has no pointers, so the restore must find the
    // manifests by itself.
    let removed = files(&lost.folder_of("events").await?, "log")?.remove(0);
    let flipped = files(&lost.folder_of("table").await?, "log")?.remove(1);
    lost.wait_backed_up().await?;
    lost.cluster.kill_all()?;
    fs::remove_file(&removed)?;
    flip_last_byte(&flipped)?;
    let missing = json!(["events", "missing", 0, 1]);
    let corrupt = json!(["table", "corrupt", 1, 2]);
    let mut all = files(&backups, "backup")?;
    flip_last_byte(&all.pop().context("no backup")?)?;
    all.iter().try_for_each(fs::remove_file)?;
    fs::write(early, early_content)?;
    let new = lost.sibling().await?;
    let restore = format!("cluster restore --from {source}");
    assert_eq!(damaged(&new.run_json(&restore, 1)?), json!([missing, corrupt, [null, "corrupt", 0, 0]]));
    ensure!(new.client.admin().list_topics().await?.is_empty());
    let report = new.run_json(&format!("{restore} --accept-data-loss"), 0)?;
    ensure!(restored_range(&report, "events")? == (0, 3), "{report}");
    ensure!(read_all(&new.client, "table").await?.iter().map(|record| record.offset).eq([0, 2]));
    let quick = new.run_line("tier verify events --quick", 1)?;
    let name = removed.strip_prefix(&lost.bucket)?.to_string_lossy();
    ensure!(quick.text()?.contains(&*name) && !quick.text()?.contains("table"), "{}", quick.text()?);
    new.client.admin().delete_records("events", 0, Some(1)).await?;
    expect_records(&new.client, "events", 1..3).await
}
