//! A table whose writer cannot check its last row, because only a remote store that is down has the record.

use super::{Lake, Site, losses, wait_for};
use anyhow::{Result, bail, ensure};
use cairn_client::Record;
use cairn_tests::{cluster::ClusterOptions, waiting::eventually};
use std::{
    fs::{self, OpenOptions},
    os::unix::fs::FileExt as _,
    path::Path,
};
use tempfile::TempDir;

/// A directory with the remote store.
struct Store(TempDir);

impl Store {
    fn stop(&self) -> Result<()> {
        fs::rename(self.0.path().join("store"), self.0.path().join("moved"))?;
        Ok(fs::write(self.0.path().join("store"), "")?)
    }

    fn start(&self) -> Result<()> {
        fs::remove_file(self.0.path().join("store"))?;
        Ok(fs::rename(self.0.path().join("moved"), self.0.path().join("store"))?)
    }
}

async fn send(site: &Site, value: &str) -> Result<()> {
    site.send([Record::to("in").partition(0).value(value.to_owned())]).await
}

/// Partition 0 has two records. The table has the first, which only the store has, and no worker runs.
async fn prepare(lake: &Lake) -> Result<(Site, Store)> {
    let directory = tempfile::tempdir()?;
    let store = directory.path().join("store");
    fs::create_dir(&store)?;
    let mut options = ClusterOptions::of(1)
        .argument("--remote-store", &format!("file://{}", store.display()))
        .argument("--remote-upload-interval-ms", "500")
        .argument("--scrub-interval-ms", "1000");
    options.expected_warnings.push("damaged batches are quarantined".into());
    let site = Site::start_with(options).await?;
    site.run("cairn topic create in -p 2 -c remote.storage.enable=true -c segment.bytes=65536 -c local.retention.bytes=1")?;
    send(&site, &"a".repeat(60_000)).await?;
    lake.create_table(&site)?;
    let worker = lake.worker(&site)?;
    lake.expect_rows(&site, 1).await?;
    worker.terminate()?;
    send(&site, &"b".repeat(10_000)).await?;
    let is_freed = r#"cairn tier status in --output json | grep -q '"local_start": *1'"#;
    eventually("the first segment is freed", async || site.run(is_freed).map(Some)).await?;
    Ok((site, Store(directory)))
}

/// Changes the value in the segment that has it.
fn corrupt(data: &Path, value: &str) -> Result<()> {
    for log in fs::read_dir(data.join("data/logs"))? {
        let segment = log?.path().join(format!("{:020}.log", 1));
        let bytes = fs::read(&segment).unwrap_or_default();
        if let Some(position) = bytes.windows(value.len()).position(|window| window == value.as_bytes()) {
            return Ok(OpenOptions::new().write(true).open(segment)?.write_all_at(b"!", position as u64)?);
        }
    }
    bail!("no segment has the value")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn other_partitions_continue() -> Result<()> {
    let lake = Lake::new()?;
    let (site, store) = prepare(&lake).await?;
    store.stop()?;
    let worker = lake.worker(&site)?;
    wait_for(&site, "/state", "failing").await?;
    site.run("seq 3 | cairn produce in --partition 1")?;
    let described = wait_for(&site, "/partitions/1/position", 3).await?;
    ensure!(described["partitions"][0]["position"] == 1 && described["state"] == "failing", "{described}");

    store.start()?;
    assert_eq!(losses(&lake.expect_rows(&site, 5).await?), [""; 0]);
    worker.terminate()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn waiting_partition_keeps_the_records_before_a_corrupt_one() -> Result<()> {
    let lake = Lake::new()?;
    let (site, store) = prepare(&lake).await?;
    site.run("cairn topic config in --set remote.log.copy.disable=true --set local.retention.bytes=-2")?;
    for value in ["intact", "to be corrupted", &"c".repeat(60_000)] {
        send(&site, value).await?;
    }
    corrupt(&site.cluster.data(1)?, "to be corrupted")?;
    let is_found =
        "cairn consume in --partition 0 --from 3 --exit-at-end 2>&1 | grep -q \"on the broker's disk\"";
    eventually("the broker finds the corruption", async || site.run(is_found).map(Some)).await?;

    store.stop()?;
    let worker = lake.worker(&site)?;
    wait_for(&site, "/state", "failing").await?;
    // This shows that the writer has left the check, and has taken the events that it had buffered.
    site.run("seq 1 | cairn produce in --partition 1")?;
    wait_for(&site, "/partitions/1/position", 1).await?;
    store.start()?;
    assert_eq!(losses(&lake.expect_rows(&site, 5).await?), [r#""corrupt" 3 4"#]);
    worker.terminate()
}
