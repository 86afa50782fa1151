//! A table's rows and positions through a killed writer, a pause, deleted records and a recreated topic.

mod copies;
mod links;
mod remote;

use super::{Site, Worker, error_of};
use crate::function_deploy::expect;
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Record, TopicAlteration};
use cairn_tests::waiting::eventually;
use serde_json::{Value, json};
use std::{fs, ops::Range, path::PathBuf};
use tempfile::TempDir;

/// A warehouse for the table `t` of the topic `in`.
struct Lake(TempDir);

impl Lake {
    fn new() -> Result<Self> {
        Ok(Self(tempfile::tempdir()?))
    }

    fn create_table(&self, site: &Site) -> Result<()> {
        let lake = self.0.path().display();
        site.run(&format!(
            "cairn table create t --from in --to file://{lake}/t --format json --commit-interval 100ms"
        ))
    }

    fn worker(&self, site: &Site) -> Result<Worker> {
        site.worker(&format!("--warehouse file://{} --session-timeout 2s", self.0.path().display()))
    }

    fn metadata_file(&self) -> Result<PathBuf> {
        let directory = self.0.path().join("t/metadata");
        let version = fs::read_to_string(directory.join("version-hint.text"))?;
        Ok(directory.join(format!("v{}.metadata.json", version.trim())))
    }

    /// Returns a file in one of the table's directories whose name contains `part`.
    fn find_file(&self, directory: &str, part: &str) -> Result<PathBuf> {
        let mut entries = fs::read_dir(self.0.path().join("t").join(directory))?.flatten();
        let found = entries.find(|entry| entry.file_name().to_string_lossy().contains(part));
        Ok(found.with_context(|| format!("no name in {directory} contains {part}"))?.path())
    }

    /// Waits until the table has all its input. Requires this many rows in its status and in its current snapshot.
    async fn expect_rows(&self, site: &Site, rows: u64) -> Result<Value> {
        wait_for(site, "/counters/rows", rows).await?;
        let described = wait_for(site, "/lag", 0).await?;
        let metadata: Value = serde_json::from_slice(&fs::read(self.metadata_file()?)?)?;
        let mut snapshots = metadata["snapshots"].as_array().into_iter().flatten();
        let current = snapshots.find(|snapshot| snapshot["snapshot-id"] == metadata["current-snapshot-id"]);
        let summary = &current.context("the table has no snapshot")?["summary"];
        ensure!(
            summary["total-records"].as_str() == Some(&rows.to_string())
                && described["counters"]["rows"] == rows,
            "{summary} {described}"
        );
        Ok(described)
    }
}

/// Waits until the table's description has `expected` at `pointer`, and returns the description.
async fn wait_for(site: &Site, pointer: &str, expected: impl Into<Value>) -> Result<Value> {
    let expected = expected.into();
    let matches = async || {
        let described = site.cairn.run(["table", "describe", "t", "--output", "json"])?.json()?;
        ensure!(described.pointer(pointer) == Some(&expected), "{pointer} is not {expected}: {described}");
        Ok(Some(described))
    };
    eventually(pointer, matches).await
}

fn objects(ids: Range<u32>) -> impl Iterator<Item = Value> {
    ids.map(|id| json!({ "id": id }))
}

fn losses(described: &Value) -> Vec<String> {
    let losses = described["losses"].as_array().into_iter().flatten();
    losses.map(|loss| format!("{} {} {}", loss["cause"], loss["from"], loss["to"])).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn table_gets_each_record_once_from_the_workers_of_its_warehouse() -> Result<()> {
    let site = Site::start().await?;
    let lake = Lake::new()?;
    site.create(&["in"]).await?;
    site.write("in", objects(0..5)).await?;
    site.write("in", ["not json"]).await?;
    lake.create_table(&site)?;
    let other_lake = Lake::new()?;
    let other = other_lake.worker(&site)?;
    other.wait_for("ignored").await?;
    wait_for(&site, "/workers/0/state", "ineligible").await?;
    wait_for(&site, "/state", "no-worker").await?;

    let first = lake.worker(&site)?;
    let described = lake.expect_rows(&site, 6).await?;
    ensure!(described["counters"]["errors"] == 1 && described["error"]["offset"] == 5, "{described}");
    let second = lake.worker(&site)?;
    site.write("in", objects(5..10)).await?;
    drop(first);
    site.write("in", objects(10..15)).await?;
    lake.expect_rows(&site, 16).await?;
    expect(&site.cairn, "cairn table logs t", 0, "this worker writes the table")?;

    // The Iceberg table has the positions, so a new definition repeats nothing.
    let again = "file=$(cairn export --only tables) && cairn table delete t && printf '%s\\n' \"$file\" | cairn apply -f -";
    expect(&site.cairn, again, 0, "+ table t")?;
    site.write("in", objects(15..17)).await?;
    lake.expect_rows(&site, 18).await?;
    assert_eq!(fs::read_dir(other_lake.0.path())?.count(), 0);
    second.terminate()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn table_reports_deleted_records_and_stops_at_a_recreated_topic() -> Result<()> {
    let site = Site::start().await?;
    let admin = site.client.admin();
    let lake = Lake::new()?;
    site.create(&["in"]).await?;
    site.write("in", objects(0..3)).await?;
    lake.create_table(&site)?;
    let worker = lake.worker(&site)?;
    lake.expect_rows(&site, 3).await?;

    site.run("cairn table pause t")?;
    site.write("in", objects(3..7)).await?;
    wait_for(&site, "/lag", 4).await?;
    admin.delete_records("in", 0, Some(5)).await?;
    expect(&site.cairn, "cairn table describe t", 0, "has deleted 2 offsets")?;
    admin.alter_topic(TopicAlteration::of("in").partitions(2)).await?;
    site.send([Record::to("in").partition(1).value("{}")]).await?;
    site.run("cairn table resume t")?;
    assert_eq!(losses(&lake.expect_rows(&site, 6).await?), [r#""deleted" 3 5"#]);
    worker.wait_for("loss").await?;
    ensure!(site.cairn.run(["doctor", "--output", "json"])?.text()?.contains("table-input-lost"));

    admin.delete_topic("in").await?;
    site.create(&["in"]).await?;
    site.write("in", objects(0..9)).await?;
    let stopped = wait_for(&site, "/state", "stopped").await?;
    ensure!(
        error_of(&stopped).contains("--start beginning") && stopped["counters"]["rows"] == 6,
        "{stopped}"
    );
    site.run("cairn table resume t --start beginning")?;
    lake.expect_rows(&site, 15).await?;
    worker.terminate()
}

#[tokio::test(flavor = "multi_thread")]
async fn loss_does_not_wait_for_the_commit_interval() -> Result<()> {
    let site = Site::start().await?;
    let lake = Lake::new()?;
    site.create(&["in"]).await?;
    site.write("in", objects(0..2)).await?;
    let folder = lake.0.path().display();
    site.run(&format!(
        "cairn table create t --from in --to file://{folder}/t --format json --commit-interval 1h"
    ))?;
    let worker = lake.worker(&site)?;
    lake.expect_rows(&site, 2).await?;
    site.run("cairn table pause t")?;
    site.write("in", objects(2..5)).await?;
    site.run("cairn topic purge in && cairn table resume t")?;
    assert_eq!(losses(&wait_for(&site, "/counters/losses", 1).await?), [r#""deleted" 2 5"#]);
    worker.terminate()
}

#[tokio::test(flavor = "multi_thread")]
async fn table_that_another_engine_rolls_back_regains_the_later_records() -> Result<()> {
    let site = Site::start().await?;
    let lake = Lake::new()?;
    let load = || -> Result<Value> { Ok(serde_json::from_slice(&fs::read(lake.metadata_file()?)?)?) };
    site.create(&["in"]).await?;
    site.write("in", objects(0..3)).await?;
    lake.create_table(&site)?;
    let worker = lake.worker(&site)?;
    lake.expect_rows(&site, 3).await?;
    let earlier = load()?;
    site.write("in", objects(3..5)).await?;
    lake.expect_rows(&site, 5).await?;

    let mut metadata = load()?;
    for key in ["current-snapshot-id", "refs"] {
        metadata[key] = earlier[key].clone();
    }
    fs::write(lake.metadata_file()?, metadata.to_string())?;
    site.write("in", objects(5..6)).await?;
    // The total counts the two repeated records again.
    wait_for(&site, "/counters/rows", 8).await?;
    let metadata = load()?;
    let newest = metadata["snapshots"].as_array().and_then(|all| all.last()).context("no snapshot")?;
    assert_eq!(newest["summary"]["total-records"], "6");
    worker.terminate()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn restarted_writer_expires_nothing_until_an_audit_finds_no_damage() -> Result<()> {
    let site = Site::start().await?;
    let lake = Lake::new()?;
    let load = || -> Result<Value> { Ok(serde_json::from_slice(&fs::read(lake.metadata_file()?)?)?) };
    site.create(&["in"]).await?;
    site.write("in", objects(0..1)).await?;
    lake.create_table(&site)?;
    let worker = lake.worker(&site)?;
    lake.expect_rows(&site, 1).await?;
    worker.terminate()?;

    let mut metadata = load()?;
    metadata["properties"]["history.expire.max-snapshot-age-ms"] = json!("0");
    fs::write(lake.metadata_file()?, metadata.to_string())?;
    let first = &metadata["snapshots"][0];
    // A commit keeps the previous snapshot, so only the second one can expire the first.
    let expect_history_and_error = async |rows: u32, error: &str| -> Result<()> {
        for id in rows..rows + 2 {
            site.write("in", objects(id..id + 1)).await?;
            lake.expect_rows(&site, u64::from(id) + 1).await?;
        }
        ensure!(load()?["snapshots"][0] == *first, "the first snapshot has expired");
        let is_shown = async || {
            let described = wait_for(&site, "/state", "failing").await?;
            Ok(error_of(&described).contains(error).then_some(()))
        };
        eventually(error, is_shown).await?;
        ensure!(site.cairn.run(["doctor", "--output", "json"])?.text()?.contains("still appends"));
        Ok(())
    };

    // Only the audit reads this manifest. The writer has no result until the second audit has failed too, after 10 s.
    let manifest = lake.find_file("metadata", "-m")?;
    let entries = fs::read(&manifest)?;
    fs::write(&manifest, vec![0; entries.len()])?;
    let file = lake.find_file("data", ".parquet")?;
    let worker = lake.worker(&site)?;
    expect_history_and_error(1, "cannot audit").await?;

    let content = fs::read(&file)?;
    fs::remove_file(&file)?;
    fs::write(&manifest, entries)?;
    site.run("cairn table pause t && cairn table resume t")?;
    expect_history_and_error(3, &file.to_string_lossy()).await?;

    fs::write(&file, content)?;
    site.run("cairn table pause t && cairn table resume t")?;
    wait_for(&site, "/state", "running").await?;
    let has_expired = async || {
        site.write("in", objects(0..1)).await?;
        Ok((load()?["snapshots"][0] != *first).then_some(()))
    };
    eventually("the expiry", has_expired).await?;
    worker.terminate()
}
