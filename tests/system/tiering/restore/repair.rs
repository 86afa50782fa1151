//! A sole replica with corrupt batches, and the schema registry, take them from the store.

use super::{
    FLAGS, OFFSETS_TOPIC, Tiered, committed_offset, compacted_topic, expect_records, value, write_keyed,
};
use crate::schemas::{Registry, avro};
use anyhow::{Result, ensure};
use cairn_tests::{tree, waiting::eventually};
use serde_json::{Value, json};
use std::fs;
use tokio::task::block_in_place;

impl Tiered {
    /// Restarts the broker with a flipped bit in each record that contains one of `texts`.
    async fn restart_corrupt(&mut self, texts: &[&[u8]]) -> Result<()> {
        block_in_place(|| self.cluster.stop(1))?;
        let data = self.cluster.data(1)?.join("data");
        let mut flipped = 0;
        for file in
            tree::files(&data)?.iter().filter(|file| file.extension().is_some_and(|kind| kind == "log"))
        {
            let bytes = fs::read(data.join(file))?;
            for text in texts {
                if let Some(position) = bytes.windows(text.len()).position(|found| found == *text) {
                    tree::flip_bit(&data.join(file), position.try_into()?, 0)?;
                    flipped += 1;
                }
            }
        }
        ensure!(flipped == texts.len(), "found {flipped} records");
        let command = self.cluster.command_of(1)?.expecting_warning("damaged batches are quarantined");
        self.cluster.set_command(1, command)?;
        self.start_again().await
    }

    fn registry(&self) -> Result<Registry> {
        Ok(Registry::at(self.cluster.broker(1)?.http_address()))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_log_is_repaired_from_the_backup_of_its_source() -> Result<()> {
    let mut source = Tiered::start(1, FLAGS).await?;
    source.client.admin().create_topic(compacted_topic("table")).await?;
    for number in 0..3 {
        write_keyed(&source.client, "table", number).await?;
    }
    source.wait_stored("table", 3).await?;
    // The restored cluster then writes no backup of its own.
    source.run_line("topic alter table --config remote.log.copy.disable=true", 0)?;
    let id = source.wait_backed_up().await?;
    source.cluster.kill_all()?;

    let mut restored = source.sibling().await?;
    restored.run_line(&format!("cluster restore --from {id}"), 0)?;
    restored.restart_corrupt(&[&value(1)[..32]]).await?;
    eventually("the log is repaired", async || {
        expect_records(&restored.client, "table", 0..3).await.map(Some)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn schema_repair_waits_for_the_store_and_loses_only_what_it_lacks() -> Result<()> {
    let mut tiered = Tiered::start(1, FLAGS).await?;
    let registry = tiered.registry()?;
    registry.register("uploaded", &avro("UploadedRecord", &[])).await?;
    tiered.wait_stored("_schemas", 1).await?;
    tiered.set_store_up(false)?;
    registry.register("lost", &avro("LostRecord", &[])).await?;
    registry.register("local", &avro("LocalRecord", &[])).await?;
    tiered.restart_corrupt(&[b"UploadedRecord", b"LostRecord"]).await?;
    let registry = tiered.registry()?;
    eventually("the registry reports the corruption", async || {
        let error = registry.send("GET /subjects", &Value::Null).await?.1.to_string();
        Ok(error.contains("cairn schema repair").then_some(()))
    })
    .await?;

    let rejected = tiered.run_line("schema repair --accept-data-loss", 1)?.errors;
    ensure!(rejected.contains("make the remote store available"), "{rejected}");
    tiered.set_store_up(true)?;
    tiered.run_line("schema repair", 1)?;
    let report = tiered.run_json("schema repair --accept-data-loss", 0)?;
    assert_eq!(report, json!({"repaired": true, "lost_offsets": 1}));
    assert_eq!(registry.get("/subjects").await?, json!(["local", "uploaded"]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_waits_for_the_repair_of_its_offset() -> Result<()> {
    let mut tiered = Tiered::start(1, FLAGS).await?;
    let admin = tiered.client.admin();
    admin.create_topic(compacted_topic("table")).await?;
    admin.set_group_offsets("readers", [("table".to_owned(), 0, 7)]).await?;
    tiered.wait_stored(OFFSETS_TOPIC, 1).await?;
    // The coordinator begins to load before a repair can succeed.
    tiered.set_store_up(false)?;
    tiered.restart_corrupt(&[b"readers"]).await?;
    let has_failed = async || Ok(tiered.cluster.broker(1)?.output().contains("cannot repair").then_some(()));
    eventually("the first repair fails", has_failed).await?;
    tiered.set_store_up(true)?;
    let offset =
        eventually("the group is loaded", async || committed_offset(&tiered.client, "table").await.map(Some));
    assert_eq!(offset.await?, 7);
    Ok(())
}
