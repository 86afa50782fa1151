//! A restore by a cluster that cannot write to the store.

use super::{FLAGS, Tiered, compacted_topic, expect_records, files, produce, tiered_topic};
use anyhow::{Result, ensure};
use cairn_client::Record;
use cairn_tests::reading::read_all;
use std::fs;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn rehearsal_needs_no_write_and_becomes_a_full_restore_once_it_may_write() -> Result<()> {
    let mut source = Tiered::start(1, FLAGS).await?;
    source.client.admin().create_topic(tiered_topic("orders")).await?;
    source.client.admin().create_topic(compacted_topic("state")).await?;
    produce(&source.client, "orders", 0, 0..40).await?;
    source.client.producer().build().await?.send(Record::to("state").key("a").value("b")).await?.await?;
    source.wait_stored("orders", 40).await?;
    let source_id = source.wait_all_stored().await?;

    // A file in the place of the new cluster's folder fails its writes, even those of root.
    let link = source.fixture.path().join("link");
    let url = format!("file://{}", link.display());
    let mut rehearsal = Tiered::start(1, &[FLAGS[0], ("--remote-store", &url)]).await?;
    let obstacle = source.bucket.join(rehearsal.client.admin().cluster_status().await?.cluster_id);
    fs::write(&obstacle, "")?;
    std::os::unix::fs::symlink(&source.bucket, link)?;
    let report = rehearsal.run_json(&format!("cluster restore --from {source_id}"), 0)?;
    ensure!(report["notes"].to_string().contains("cannot write to the store"), "{report}");
    ensure!(rehearsal.run_line("cluster restore", 0)?.text()?.contains(&source_id));
    expect_records(&rehearsal.client, "orders", 0..40).await?;
    ensure!(read_all(&rehearsal.client, "state").await?.len() == 1);
    rehearsal.run_line("tier adopt --force", 1)?;

    // The source continues, and deletes the manifests that it has replaced.
    let folder = source.folder_of("orders").await?;
    let replaced = [files(&folder, "manifest")?, files(&folder, "spare")?].concat();
    produce(&source.client, "orders", 0, 40..80).await?;
    source.wait_stored("orders", 80).await?;
    source.cluster.kill_all()?;
    replaced.iter().try_for_each(fs::remove_file)?;
    rehearsal.cluster.kill_all()?;
    rehearsal.start_again().await?;
    expect_records(&rehearsal.client, "orders", 0..40).await?;
    rehearsal.run_line("tier verify", 0)?;

    fs::remove_file(obstacle)?;
    let rehearsal_id = rehearsal.lose().await?;
    expect_records(&source.successor(&rehearsal_id).await?.client, "orders", 0..40).await
}
