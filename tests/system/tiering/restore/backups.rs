//! What is backed up without `remote.storage.enable`, how old the backup may be, and how the commands name a loss.

use super::{
    super::faults::{expect_page, expect_status},
    FLAGS, Tiered, expect_records, produce,
};
use anyhow::{Result, ensure};
use cairn_client::NewTopic;
use cairn_tests::doctor::Doctor;
use serde_json::json;

impl Tiered {
    /// Runs a command that must succeed and print each of these texts.
    fn expect_texts(&self, line: &str, texts: &[&str]) -> Result<()> {
        let output = self.run_line(line, 0)?;
        let output = output.text()?;
        ensure!(texts.iter().all(|text| output.contains(text)), "{line}: {output}");
        Ok(())
    }

    async fn wait_for_loss(&self, offsets: u64) -> Result<()> {
        let expected = json!({ "/lost_offsets": offsets, "/complete": true, "/backup_is_current": true });
        expect_status(self, expected).await.map(drop)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn state_of_functions_and_queues_is_backed_up_and_one_default_adds_all_topics() -> Result<()> {
    let mut lost = Tiered::start(1, FLAGS).await?;
    lost.run_line("topic create orders results -p 1", 0)?;
    lost.run_line("queue config workers --dead-letter-topic jobs.dead", 0)?;
    lost.run_line("function deploy copy --from orders --to results --jq . --dead-letter-topic failed", 0)?;
    for topic in ["orders", "jobs.dead", "failed"] {
        produce(&lost.client, topic, 0, 0..16).await?;
    }
    lost.client.admin().delete_records("jobs.dead", 0, Some(3)).await?;
    let source = lost.wait_backed_up().await?;
    let restored = lost.sibling().await?;
    restored.wait_backed_up().await?;
    let dry_run = format!("cluster restore --from {source} --dry-run");
    lost.wait_for_loss(16).await?;
    lost.run_line("cluster config set remote.backup.enable=true", 0)?;
    lost.client.admin().create_topic(NewTopic::named("later").partitions(1)).await?;
    produce(&lost.client, "later", 0, 0..8).await?;
    lost.wait_for_loss(0).await?;
    lost.cluster.kill_all()?;

    restored.expect_texts(
        &dry_run,
        &["in the backup: the dead letters of queue workers", "no restore brings back: "],
    )?;
    restored.run_line(&format!("cluster restore --from {source}"), 0)?;
    for (topic, numbers) in [("orders", 0..16), ("jobs.dead", 3..16), ("failed", 0..16), ("later", 0..8)] {
        expect_records(&restored.client, topic, numbers).await?;
    }
    restored.expect_texts("function list", &["copy"])?;
    produce(&restored.client, "jobs.dead", 0, 16..24).await?;
    restored.wait_for_loss(0).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn age_limit_starts_uploads_in_time_and_is_reported_once_exceeded() -> Result<()> {
    let flags = [("--remote-upload-interval-ms", "3600000"), ("--remote-backup-age-max-ms", "3000")];
    let tiered = Tiered::start(1, &flags).await?;
    tiered.run_line("topic create orders -p 1 -c remote.backup.enable=true", 0)?;
    produce(&tiered.client, "orders", 0, 0..8).await?;
    tiered.wait_for_loss(0).await?;
    tiered.set_store_up(false)?;
    produce(&tiered.client, "orders", 0, 8..16).await?;
    expect_page(&tiered, "/metrics", "cairn_tier_backup_stale 1").await?;
    let doctor = Doctor::new(tiered.cairn());
    doctor.finds("tier-backup-stale", "remote-backup-age-max-ms").await?;
    tiered.expect_texts("tier status", &["the controller has not confirmed a backup of the metadata"])?;
    doctor.resolve("tier-backup-stale", async { tiered.set_store_up(true) }).await?;
    expect_status(&tiered, json!({ "/brokers/0/condition": "ok", "/lost_offsets": 0 })).await.map(drop)
}
