//! Copies of a cluster's directories and returning sources, which must not change the owner's objects.

use super::{FLAGS, Tiered, expect_records, files, options, produce, tiered_topic};
use anyhow::{Context as _, Result, ensure};
use cairn_client::StoreCondition;
use cairn_tests::{cluster::Cluster, doctor::Doctor, waiting::eventually};
use serde_json::json;
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};
use tokio::task::block_in_place;

impl Tiered {
    /// Starts a cluster with the topic `orders`, and waits until the store has its 40 records. Returns its id too.
    async fn with_orders(flags: &[(&str, &str)]) -> Result<(Self, String)> {
        let tiered = Self::start(1, flags).await?;
        tiered.client.admin().create_topic(tiered_topic("orders")).await?;
        let id = tiered.upload_orders(0, 40).await?;
        Ok((tiered, id))
    }

    async fn upload_orders(&self, start: i64, end: i64) -> Result<String> {
        produce(&self.client, "orders", 0, start..end).await?;
        self.wait_stored("orders", end).await?;
        self.wait_backed_up().await
    }

    /// Copies the running broker's directory at one instant, as a snapshot of its volume does.
    fn snapshot(&self) -> Result<PathBuf> {
        let copy = self.fixture.path().join("snapshot");
        self.cluster.pause(1, true)?;
        copy_directory(&self.cluster.data(1)?, &copy)?;
        self.cluster.pause(1, false)?;
        Ok(copy)
    }

    /// Starts a broker on a copy of `directory`, with the same store.
    async fn start_copy(&self, directory: &Path, flags: &[(&str, &str)]) -> Result<Self> {
        let fixture = crate::fixture()?;
        let bucket = self.bucket.clone();
        let options = flags.iter().fold(options(1, &bucket), |all, (name, value)| all.argument(name, value));
        let mut cluster = Cluster::stopped(&fixture, &options)?;
        copy_directory(directory, &cluster.data(1)?)?;
        block_in_place(|| cluster.start_all())?;
        Ok(Self { client: cluster.client().await?, cluster, bucket, fixture })
    }

    async fn restore_in_sibling(&self, source: &str) -> Result<Self> {
        let sibling = self.sibling().await?;
        sibling.run_line(&format!("cluster restore --from {source}"), 0)?;
        Ok(sibling)
    }

    async fn wait_not_owner(&self, reason: &str) -> Result<()> {
        eventually("the cluster is not the owner", async || {
            let broker = self.client.admin().tier_status().await?.brokers.remove(0);
            Ok((broker.condition == StoreCondition::NotOwner && broker.error.contains(reason)).then_some(()))
        })
        .await
    }
}

fn copy_directory(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    ensure!(Command::new("cp").arg("-a").arg(from.join(".")).arg(to).status()?.success());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn copy_beside_its_original_is_read_only_until_it_takes_over() -> Result<()> {
    let (mut original, id) = Tiered::with_orders(FLAGS).await?;
    let folder = original.folder_of("orders").await?;
    let shared_manifests = [files(&folder, "manifest")?, files(&folder, "spare")?].concat();
    let before = files(&folder, "log")?;
    let copy = original.start_copy(&original.snapshot()?, FLAGS).await?;
    produce(&copy.client, "orders", 0, 40..50).await?;
    copy.wait_not_owner("has claimed the store").await?;
    expect_records(&copy.client, "orders", 0..50).await?;
    ensure!(files(&folder, "log")? == before, "the copy has uploaded");
    original.upload_orders(40, 80).await?;
    original.run_line("tier verify", 0)?;

    // The original deletes the manifests that it has replaced, and is then lost.
    original.cluster.kill_all()?;
    shared_manifests.iter().try_for_each(fs::remove_file)?;
    ensure!(copy.run_line("tier adopt", 1)?.errors.contains("--force"));
    let rejected = copy.run_json("tier adopt --force", 1)?;
    ensure!(rejected["abandoned"] == json!([{ "topic": "orders", "partition": 0, "end_offset": 80 }]));
    let adopt = async { copy.run_line("tier adopt --force --accept-data-loss", 0).map(drop) };
    Doctor::new(copy.cairn()).resolve("tier-not-owner", adopt).await?;
    copy.upload_orders(50, 60).await?;
    copy.run_line("tier verify", 0)?;

    original.start_again().await?;
    original.wait_not_owner("has claimed the store").await?;
    expect_records(&copy.restore_in_sibling(&id).await?.client, "orders", 0..60).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_from_before_the_store_writes_no_marker() -> Result<()> {
    // Without its folder, the broker records no store.
    let mut original = Tiered::start(1, &[("--remote-store", "file:///nonexistent/bucket")]).await?;
    let snapshot = original.snapshot()?;
    original.cluster.kill_all()?;
    let mut owner = original.start_copy(&snapshot, &[]).await?;
    let prefix = owner.bucket.join(owner.wait_backed_up().await?);
    owner.cluster.kill_all()?;
    let copy = original.start_copy(&snapshot, &[]).await?;
    copy.wait_not_owner("later metadata backup").await?;
    copy.run_line("tier adopt --force", 0)?;
    copy.wait_backed_up().await?;
    let markers = fs::read_dir(&prefix)?.flatten().filter(|entry| entry.path().is_file());
    ensure!(markers.count() == 1, "the copy has written a second marker");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn adoption_accounts_for_every_ancestor_and_fences_it() -> Result<()> {
    let (mut source, source_id) = Tiered::with_orders(FLAGS).await?;
    let mut rehearsal = source.restore_in_sibling(&source_id).await?;
    let rehearsal_id = rehearsal.upload_orders(40, 90).await?;
    source.upload_orders(40, 80).await?;
    for (lost, id) in [(&mut source, &source_id), (&mut rehearsal, &rehearsal_id)] {
        lost.cluster.kill_all()?;
        // Without a heartbeat, adoption does not wait for the next one, and must search for the marker.
        fs::remove_file(lost.bucket.join(id).join("metadata/heartbeat"))?;
    }
    let mut heir = source.restore_in_sibling(&rehearsal_id).await?;
    ensure!(heir.run_line("tier adopt", 1)?.errors.contains(&format!("{source_id} has changed")));
    let adopted = heir.run_json("tier adopt --force", 0)?;
    ensure!(adopted["abandoned"] == json!([{ "topic": "orders", "partition": 0, "end_offset": 80 }]));
    let heir_id = heir.wait_backed_up().await?;

    source.start_again().await?;
    source.wait_not_owner(&format!("{heir_id} has adopted")).await?;
    expect_records(&source.client, "orders", 0..80).await?;
    source.client.admin().delete_topic("orders").await?;
    heir.cluster.kill_all()?;
    fs::remove_file(heir.bucket.join(&heir_id).join("metadata/heartbeat"))?;
    let second = source.restore_in_sibling(&source_id).await?;
    ensure!(second.run_line("tier adopt", 1)?.errors.contains(&format!("{heir_id} has adopted")));
    heir.start_again().await?;
    expect_records(&heir.client, "orders", 0..90).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn adoption_after_a_recovery_lists_a_topic_that_was_tiered_later() -> Result<()> {
    let mut lost = Tiered::start(1, FLAGS).await?;
    lost.run_line("topic create orders -p 1", 0)?;
    lost.wait_backed_up().await?;
    let snapshot = lost.snapshot()?;
    lost.run_line("topic alter orders -c remote.storage.enable=true", 0)?;
    lost.upload_orders(0, 10).await?;
    lost.cluster.kill_all()?;
    let directory = snapshot.to_str().context("the path is not text")?;
    lost.cairn()
        .run(["cluster", "recover", "--accept-data-loss", "--data-dir", directory])?
        .expect_code(0)?;
    let rejected = lost.start_copy(&snapshot, FLAGS).await?.run_json("tier adopt --force", 1)?;
    ensure!(rejected["abandoned"] == json!([{ "topic": "orders", "partition": 0, "end_offset": 10 }]));
    Ok(())
}
