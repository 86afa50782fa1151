//! The registry after a restore from a bucket and after a quorum recovery, when its latest schemas are lost.

use super::{Registry, avro, start};
use crate::fixture;
use anyhow::{Result, ensure};
use cairn_tests::{cluster::Cluster, command_line::CommandLine, waiting::eventually};
use serde_json::{Value, json};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};
use tokio::task::block_in_place;

fn run(cluster: &Cluster, arguments: &[&str]) -> Result<()> {
    let cairn = CommandLine::new(crate::programs::cairn(), cluster.addresses().join(","));
    block_in_place(|| cairn.run(arguments.iter().copied()))?.expect_code(0).map(drop)
}

/// Stops the broker, and returns `folder` to its present state after a further registration. Returns the lost id.
async fn lose_a_schema(cluster: &mut Cluster, folder: &Path) -> Result<u32> {
    let copy = folder.with_extension("copy");
    block_in_place(|| cluster.stop(1))?;
    ensure!(Command::new("cp").arg("-a").args([folder, &copy]).status()?.success());
    block_in_place(|| cluster.start_all())?;
    let lost = Registry::at(cluster.broker(1)?.http_address()).register("lost", &avro("Lost", &[])).await?;
    cluster.kill_all()?;
    fs::remove_dir_all(folder)?;
    fs::rename(copy, folder)?;
    Ok(lost)
}

async fn expect_lost_id_is_skipped_and_importable(registry: &Registry, kept: u32, lost: u32) -> Result<()> {
    ensure!(registry.get("/subjects/kept/versions/1").await?["id"] == kept);
    assert_eq!(registry.register("kept", &avro("Kept", &["a"])).await? / 1000, 1000);
    assert_eq!(registry.error(&format!("GET /schemas/ids/{lost}"), &Value::Null).await?.0, 40403);
    registry.ok("PUT /mode/lost", &json!({"mode": "IMPORT"})).await?;
    let import = json!({"schema": avro("Lost", &[])["schema"], "id": lost});
    assert_eq!(registry.register("lost", &import).await?, lost);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_brings_back_the_registry_and_skips_lost_ids() -> Result<()> {
    let fixtures = [fixture()?, fixture()?];
    let bucket = fixtures[0].path().join("bucket");
    fs::create_dir(&bucket)?;
    let store = format!("file://{}", bucket.display());
    let flags = [("--remote-store", store.as_str()), ("--remote-upload-interval-ms", "200")];
    let (mut source, [registry]) = start(&fixtures[0], &flags).await?;
    let kept = registry.register("kept", &avro("Kept", &[])).await?;
    registry.ok("PUT /config/kept", &json!({"compatibility": "FULL"})).await?;
    let mut ruled = avro("Ruled", &[]);
    ruled["ruleSet"] = json!({"domainRules": [{"name": "positive", "kind": "CONDITION", "type": "CEL"}]});
    registry.register(":.x:ruled", &ruled).await?;
    let in_context = registry.get("/subjects/:.x:ruled/versions/1").await?;
    let client = source.client().await?;
    let cluster_id = eventually("the registry is backed up", async || {
        let status = client.admin().tier_status().await?;
        let mut topics = status.topics.iter();
        let is_stored =
            topics.any(|topic| topic.name == "_schemas" && topic.partitions[0].remote_end >= Some(3));
        Ok((is_stored && status.backup_is_current).then_some(status.cluster_id))
    })
    .await?;
    client.close().await;
    let lost = lose_a_schema(&mut source, &bucket).await?;

    let (target, [registry]) = start(&fixtures[1], &flags).await?;
    assert_eq!(registry.get("/subjects").await?, json!([]));
    run(&target, &["cluster", "restore", "--from", &cluster_id])?;
    assert_eq!(registry.get("/config/kept").await?["compatibilityLevel"], "FULL");
    assert_eq!(registry.get("/subjects/:.x:ruled/versions/1").await?, in_context);
    expect_lost_id_is_skipped_and_importable(&registry, kept, lost).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_schema_does_not_wait_for_the_next_backup() -> Result<()> {
    let fixture = fixture()?;
    let bucket = fixture.path().join("bucket");
    fs::create_dir(&bucket)?;
    let store = format!("file://{}", bucket.display());
    let (cluster, [registry]) = start(&fixture, &[("--remote-store", store.as_str())]).await?;
    let client = cluster.client().await?;
    let status = async || anyhow::Ok(client.admin().tier_status().await?);
    eventually("the first backup", async || Ok(status().await?.backup_is_current.then_some(()))).await?;
    let backups = bucket.join(status().await?.cluster_id).join("metadata");
    registry.register("first", &avro("First", &[])).await?;
    let has_registry =
        |path: PathBuf| fs::read(path).is_ok_and(|bytes| bytes.windows(8).any(|name| name == b"_schemas"));
    let backed_up = eventually("a backup has the registry", async || {
        Ok(fs::read_dir(&backups)?.flatten().map(|file| file.path()).any(has_registry).then_some(()))
    });
    // The interval between backups is a minute.
    tokio::time::timeout(Duration::from_secs(30), backed_up).await?
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quorum_recovery_skips_lost_ids() -> Result<()> {
    let fixture = fixture()?;
    let (mut cluster, [registry]) = start(&fixture, &[]).await?;
    let kept = registry.register("kept", &avro("Kept", &[])).await?;
    let data = cluster.data(1)?;
    let lost = lose_a_schema(&mut cluster, &data).await?;
    run(&cluster, &["cluster", "recover", "--accept-data-loss", "--data-dir", &data.to_string_lossy()])?;
    block_in_place(|| cluster.start_all())?;
    expect_lost_id_is_skipped_and_importable(&Registry::at(cluster.broker(1)?.http_address()), kept, lost)
        .await
}
