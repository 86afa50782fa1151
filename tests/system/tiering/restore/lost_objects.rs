//! A store that loses objects while its cluster runs: brokers keep the last copy, upload it again, or report the loss.

use super::{
    FLAGS, Tiered, compacted_topic,
    damage::{damaged, flip_last_byte},
    expect_records, files, produce, tiered_topic, value, write_keyed,
};
use crate::tiering::faults::expect_status;
use anyhow::{Context as _, Result, ensure};
use cairn_client::Record;
use cairn_tests::{doctor::Doctor, tree, waiting::eventually};
use serde_json::json;
use std::{fs, path::Path};
use tokio::task::block_in_place;

impl Tiered {
    async fn wait_intact(&self) -> Result<()> {
        eventually("the store has every object", async || Ok(self.run_json("tier verify", 0).ok().map(drop)))
            .await?;
        expect_status(self, json!({ "/brokers/0/condition": "ok", "/lost_offsets": 0 })).await.map(drop)
    }
}

/// Copies the files that `to` lacks.
fn copy_missing(from: &Path, to: &Path) -> Result<()> {
    for file in tree::files(from)? {
        let target = to.join(&file);
        if !target.exists() {
            fs::create_dir_all(target.parent().context("no folder")?)?;
            fs::copy(from.join(file), target)?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn lost_and_corrupt_objects_are_uploaded_again() -> Result<()> {
    let tiered = Tiered::start(3, FLAGS).await?;
    let admin = tiered.client.admin();
    admin.create_topic(tiered_topic("events").config("local.retention.bytes", "400000")).await?;
    admin.create_topic(compacted_topic("table")).await?;
    produce(&tiered.client, "events", 0, 0..48).await?;
    write_keyed(&tiered.client, "table", 0).await?;
    tokio::try_join!(tiered.wait_stored("events", 48), tiered.wait_stored("table", 1))?;

    // Only a download finds this one.
    flip_last_byte(&files(&tiered.folder_of("table").await?, "log")?.remove(0))?;
    assert_eq!(damaged(&tiered.run_json("tier verify table", 1)?), json!([["table", "corrupt", 0, 1]]));
    // The replicas find these when their segments expire.
    files(&tiered.folder_of("events").await?, "log")?.iter().try_for_each(fs::remove_file)?;
    produce(&tiered.client, "events", 0, 48..192).await?;
    tiered.wait_remote_only("events", 0, 48).await?;
    expect_records(&tiered.client, "events", 0..192).await?;
    tiered.wait_intact().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn returning_replica_uploads_what_only_it_has() -> Result<()> {
    let mut tiered = Tiered::start(3, FLAGS).await?;
    tiered
        .client
        .admin()
        .create_topic(tiered_topic("events").config("local.retention.bytes", "200000"))
        .await?;
    produce(&tiered.client, "events", 0, 0..16).await?;
    tiered.wait_stored("events", 16).await?;
    let first = files(&tiered.folder_of("events").await?, "log")?;
    let partition = tiered.client.admin().describe_topic("events").await?.partitions.remove(0);
    let follower = u8::try_from(*partition.replicas.last().context("no replica")?)?;
    block_in_place(|| tiered.cluster.stop(follower))?;
    produce(&tiered.client, "events", 0, 16..128).await?;
    tiered.wait_remote_only("events", 0, 32).await?;

    first.iter().try_for_each(fs::remove_file)?;
    // No running broker has noticed the loss.
    block_in_place(|| tiered.cluster.start_one(follower))?;
    expect_records(&tiered.client, "events", 0..128).await?;
    tiered.wait_intact().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn returning_replica_keeps_lost_records_that_it_cannot_upload() -> Result<()> {
    const WARNING: &str = "it keeps its log and stays out of sync";
    let mut tiered = Tiered::start(3, FLAGS).await?;
    let client = tiered.client.clone();
    client.admin().create_topic(tiered_topic("events").config("local.retention.bytes", "200000")).await?;
    let mut producer = client.producer().transactional("open").build().await?;
    let mut transaction = producer.begin();
    transaction.send(Record::to("events").value("first")).await?;
    transaction.flush().await?;
    produce(&client, "events", 0, 0..16).await?;
    let partition = client.admin().describe_topic("events").await?.partitions.remove(0);
    let follower =
        *partition.replicas.iter().rfind(|id| Some(**id) != partition.leader).context("no follower")?;
    let follower = u8::try_from(follower)?;
    block_in_place(|| tiered.cluster.stop(follower))?;
    transaction.commit().await?;
    produce(&client, "events", 0, 16..128).await?;
    tiered.wait_remote_only("events", 0, 32).await?;
    // The other follower would upload the records again if it still had them. The topic has the cluster's first log.
    for running in (1..=3).filter(|id| *id != follower) {
        let first = tiered.cluster.data(running)?.join(format!("data/logs/1/{:020}.log", 0));
        ensure!(first.parent().is_some_and(|log| log.is_dir()), "no folder for {first:?}");
        eventually("the first segment is deleted", async || Ok((!first.exists()).then_some(()))).await?;
    }

    let saved = tiered.fixture.path().join("saved");
    let folder = tiered.folder_of("events").await?;
    fs::create_dir(&saved)?;
    for object in files(&folder, "log")? {
        fs::rename(&object, saved.join(object.file_name().context("no name")?))?;
    }
    block_in_place(|| tiered.cluster.start_one(follower))?;
    let waits = async || Ok(tiered.cluster.broker(follower)?.output().contains(WARNING).then_some(()));
    eventually("the follower reports that it waits", waits).await?;
    let isr = async || anyhow::Ok(client.admin().describe_topic("events").await?.partitions.remove(0).isr);
    assert_eq!(isr().await?.len(), 2);

    copy_missing(&saved, &folder)?;
    tiered.wait_intact().await?;
    eventually("the follower is in sync", async || Ok((isr().await?.len() == 3).then_some(()))).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_folder_is_no_outage_and_promises_no_restore() -> Result<()> {
    let tiered = Tiered::start(1, FLAGS).await?;
    tiered.client.admin().create_topic(tiered_topic("events")).await?;
    produce(&tiered.client, "events", 0, 0..8).await?;
    tiered.wait_stored("events", 8).await?;
    tiered.set_store_up(false)?;
    let expected =
        json!({ "/brokers/0/condition": "wrong-store", "/complete": false, "/backup_is_current": false });
    expect_status(&tiered, expected).await?;
    tiered.set_store_up(true)?;
    tiered.wait_intact().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn incomplete_move_is_reported_until_the_rest_is_copied() -> Result<()> {
    let mut tiered = Tiered::start(1, FLAGS).await?;
    tiered.client.admin().create_topic(tiered_topic("events")).await?;
    produce(&tiered.client, "events", 0, 0..16).await?;
    tiered.wait_stored("events", 16).await?;
    let new = tiered.fixture.path().join("new");
    tiered.cluster.pause(1, true)?;
    copy_missing(&tiered.bucket, &new)?;
    tiered.cluster.pause(1, false)?;
    produce(&tiered.client, "events", 0, 16..80).await?;
    tiered.wait_remote_only("events", 0, 48).await?;

    tiered.cluster.kill_all()?;
    let old = tiered.fixture.path().join("old");
    fs::rename(&tiered.bucket, &old)?;
    fs::rename(new, &tiered.bucket)?;
    tiered.start_again().await?;
    // A failed proof may report the local offsets before the check of the whole partition has ended.
    let reported = async || {
        let status = expect_status(&tiered, json!({ "/brokers/0/condition": "corrupt" })).await?;
        ensure!(status["lost_offsets"].as_u64() >= Some(32), "{status}");
        Ok(Some(()))
    };
    eventually("the report of all lost offsets", reported).await?;
    let copy_the_rest = async {
        copy_missing(&old, &tiered.bucket)?;
        tiered.wait_intact().await
    };
    Doctor::new(tiered.cairn()).resolve("tier-corrupt", copy_the_rest).await?;
    expect_records(&tiered.client, "events", 0..80).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_batch_leaves_a_reported_gap_and_later_records_are_uploaded() -> Result<()> {
    let mut tiered = Tiered::start(1, FLAGS).await?;
    tiered.client.admin().create_topic(tiered_topic("events")).await?;
    produce(&tiered.client, "events", 0, 0..8).await?;
    tiered.wait_stored("events", 8).await?;
    tiered.set_store_up(false)?;
    produce(&tiered.client, "events", 0, 8..9).await?;
    produce(&tiered.client, "events", 0, 9..64).await?;
    block_in_place(|| tiered.cluster.stop(1))?;
    let data = tiered.cluster.data(1)?;
    let rotting = value(8).slice(100..132);
    let segments = tree::files(&data)?.into_iter().map(|file| data.join(file));
    for path in segments.filter(|path| path.extension().is_some_and(|extension| extension == "log")) {
        let mut bytes = fs::read(&path)?;
        if let Some(position) = bytes.windows(rotting.len()).position(|window| window == rotting) {
            bytes[position] ^= 1;
            fs::write(path, bytes)?;
        }
    }
    tiered.set_store_up(true)?;
    let command = tiered.cluster.command_of(1)?.expecting_warning("damaged batches are quarantined");
    tiered.cluster.set_command(1, command)?;
    tiered.start_again().await?;

    tiered.wait_remote_only("events", 0, 32).await?;
    let expected = json!({ "/brokers/0/condition": "corrupt", "/lost_offsets": 1, "/topics/0/partitions/0/remote_end": 64 });
    expect_status(&tiered, expected).await?;
    assert_eq!(damaged(&tiered.run_json("tier verify", 1)?), json!([["events", "missing", 8, 9]]));
    tiered.client.admin().delete_records("events", 0, Some(9)).await?;
    expect_records(&tiered.client, "events", 9..64).await?;
    tiered.wait_intact().await
}
