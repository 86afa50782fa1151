//! Logs that are behind the store, after a lost disk or on a volume from a snapshot.

use super::{FLAGS, OFFSETS_TOPIC, Tiered, committed_offset, expect_records, produce, tiered_topic};
use anyhow::{Result, ensure};
use cairn_client::{NewTopic, StoreCondition};
use cairn_tests::{reading::read_all, waiting::eventually};
use serde_json::json;
use std::{fs, process::Command};
use tokio::task::block_in_place;

fn backed_up_topic(name: &str) -> NewTopic {
    NewTopic::named(name).partitions(1).replication_factor(1).config("remote.backup.enable", "true")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn sole_replica_on_a_new_disk_is_unavailable_until_it_has_its_backup() -> Result<()> {
    let mut tiered = Tiered::start(3, FLAGS).await?;
    let admin = tiered.client.admin();
    for topic in ["kept", "dropped"] {
        admin.create_topic(backed_up_topic(topic)).await?;
        produce(&tiered.client, topic, 0, 0..10).await?;
        tiered.run_line(&format!("topic reassign {topic} --partition 0 --replicas 3"), 0)?;
        let has_moved =
            async || Ok((admin.describe_topic(topic).await?.partitions[0].replicas == [3]).then_some(()));
        eventually("the partition has moved", has_moved).await?;
        tiered.wait_stored(topic, 10).await?;
    }
    tiered.cluster.stop(3)?;
    tiered.cluster.wipe(3)?;
    tiered.set_store_up(false)?;
    block_in_place(|| tiered.cluster.start_one(3))?;
    eventually("the leaders wait", async || {
        let degraded = admin.cluster_status().await?.degraded;
        Ok((degraded.iter().filter(|found| found.reason.starts_with("unavailable")).count() == 2)
            .then_some(()))
    })
    .await?;
    let health = tiered.run_json("cluster health", 1)?.to_string();
    ensure!(health.contains("waits for the remote store"), "{health}");
    eventually("the doctor reports the outage", async || {
        let report =
            block_in_place(|| tiered.cairn().run(["doctor", "--output", "json"]))?.json()?.to_string();
        Ok((report.contains("their leaders wait for the remote store") && report.contains("and reads in 2"))
            .then_some(()))
    })
    .await?;
    tiered.run_line("topic elect-leaders kept --partition 0 --unclean --replica 3 --accept-data-loss", 1)?;
    tiered.run_line("tier abandon dropped", 2)?;
    ensure!(tiered.run_json("tier abandon dropped --accept-data-loss", 0)?["partitions"] == json!([0]));
    produce(&tiered.client, "dropped", 0, 10..12).await?;

    tiered.set_store_up(true)?;
    produce(&tiered.client, "kept", 0, 10..12).await?;
    for (topic, start) in [("kept", 0), ("dropped", 10)] {
        tiered.wait_stored(topic, 12).await?;
        expect_records(&tiered.client, topic, start..12).await?;
    }
    tiered.run_line("tier verify", 0).map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn started_snapshot_takes_later_uploads_unless_it_has_records_of_its_own() -> Result<()> {
    let mut tiered = Tiered::start(1, FLAGS).await?;
    for topic in [tiered_topic("tiered"), backed_up_topic("backed-up"), backed_up_topic("written")] {
        tiered.client.admin().create_topic(topic).await?;
    }
    let data = tiered.cluster.data(1)?;
    let snapshot = tiered.fixture.path().join("snapshot");
    for round in 1..=2 {
        for topic in ["tiered", "backed-up", "written"] {
            produce(&tiered.client, topic, 0, round * 10 - 10..round * 10).await?;
            tiered.wait_stored(topic, round * 10).await?;
        }
        tiered.client.admin().set_group_offsets("readers", [("written".to_owned(), 0, round * 10)]).await?;
        tiered.wait_stored(OFFSETS_TOPIC, round).await?;
        tiered.cluster.stop(1)?;
        if round == 1 {
            ensure!(Command::new("cp").arg("-a").args([&data, &snapshot]).status()?.success());
        } else {
            fs::remove_dir_all(&data)?;
            fs::rename(&snapshot, &data)?;
        }
        tiered.start_again().await?;
    }
    produce(&tiered.client, "written", 0, 50..52).await?;
    let admin = tiered.client.admin();
    eventually("the copy is deposed", async || {
        Ok((admin.tier_status().await?.brokers[0].condition == StoreCondition::NotOwner).then_some(()))
    })
    .await?;
    let report = tiered.run_json("tier adopt --force --accept-data-loss", 0)?;
    ensure!(report["replaced"].as_array().is_some_and(|logs| logs.len() == 2), "{report}");
    for topic in ["tiered", "backed-up"] {
        produce(&tiered.client, topic, 0, 20..22).await?;
        tiered.wait_stored(topic, 22).await?;
        expect_records(&tiered.client, topic, 0..22).await?;
    }
    tiered.wait_stored("written", 12).await?;
    ensure!(read_all(&tiered.client, "written").await?.len() == 12);
    ensure!(committed_offset(&tiered.client, "written").await? == 10, "the group would skip records");
    tiered.run_line("tier verify", 0).map(drop)
}
