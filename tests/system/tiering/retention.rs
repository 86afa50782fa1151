//! Deleting the records of a tiered partition: on request, by retention, and by turning tiering off.

use super::{EARLIEST, EARLIEST_LOCAL, Tiered, expect_records, produce, tiered_topic};
use anyhow::Result;
use cairn_client::{SettingsChange, TopicAlteration};
use cairn_tests::waiting::eventually;
use tokio::task::block_in_place;

/// One broker with offsets 0 to 100, most of which are only in the store.
async fn start() -> Result<Tiered> {
    let tiered = Tiered::start(1, &[]).await?;
    tiered.client.admin().create_topic(tiered_topic("t")).await?;
    produce(&tiered.client, "t", 0, 0..100).await?;
    tiered.wait_uploaded("t", 0, 100).await?;
    tiered.wait_remote_only("t", 0, 68).await?;
    Ok(tiered)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleting_records_needs_no_store_and_survives_a_crash() -> Result<()> {
    let mut tiered = start().await?;
    let admin = tiered.client.admin();
    assert_eq!(admin.delete_records("t", 0, Some(13)).await?, 13);
    assert_eq!(admin.delete_records("t", 0, Some(5)).await?, 13);
    expect_records(&tiered.client, "t", 13..100).await?;

    tiered.set_store_up(false)?;
    produce(&tiered.client, "t", 0, 100..150).await?;
    assert_eq!(admin.delete_records("t", 0, Some(111)).await?, 111);
    tiered.cluster.kill(1)?;
    block_in_place(|| tiered.cluster.start_one(1))?;
    assert_eq!(tiered.offset("t", 0, EARLIEST).await?, 111);
    tiered.set_store_up(true)?;
    tiered.wait_remote_only("t", 0, 118).await?;
    expect_records(&tiered.client, "t", 111..150).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn total_retention_deletes_remote_and_local_records_while_the_store_is_down() -> Result<()> {
    let tiered = start().await?;
    tiered.set_store_up(false)?;
    produce(&tiered.client, "t", 0, 100..150).await?;
    assert!(tiered.offset("t", 0, EARLIEST_LOCAL).await? <= 100, "these records were never uploaded");
    tiered
        .client
        .admin()
        .change_settings(
            SettingsChange::topic(TopicAlteration::of("t").config("retention.ms", "1")).allow_data_loss(true),
        )
        .await?;
    eventually("all records are deleted", async || {
        let partition = tiered.client.admin().describe_topic("t").await?.partitions.remove(0);
        Ok((partition.log_start_offset == Some(150) && partition.size_bytes == 0).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn turning_tiering_off_and_on_keeps_the_local_records() -> Result<()> {
    let tiered = start().await?;
    let switch = |value| TopicAlteration::of("t").config("remote.storage.enable", value);
    tiered
        .client
        .admin()
        .change_settings(
            SettingsChange::topic(switch("false").config("remote.log.delete.on.disable", "true"))
                .allow_data_loss(true),
        )
        .await?;
    produce(&tiered.client, "t", 0, 100..150).await?;
    let start = tiered.offset("t", 0, EARLIEST).await?;
    assert!((68..=100).contains(&start), "the log starts at {start}");
    tiered.client.admin().alter_topic(switch("true")).await?;
    tiered.wait_remote_only("t", 0, 118).await?;
    expect_records(&tiered.client, "t", start..150).await
}
