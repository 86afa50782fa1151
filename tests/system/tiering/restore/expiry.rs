//! Restores of a backup that is older than `retention.ms`.

use super::{FLAGS, Tiered, compacted_topic, expect_records, files, tiered_topic, write_keyed};
use crate::tiering::EARLIEST;
use anyhow::{Context as _, Result, ensure};
use cairn_tests::waiting::eventually;
use serde_json::{Value, json};
use std::fs;

const TOPICS: [&str; 4] = ["old", "old-table", "recent", "table"];

/// Returns a lost cluster and its id. Each topic has one record, and all but `recent` have a `retention.ms` of 1.
async fn lost_cluster() -> Result<(Tiered, String)> {
    let mut lost = Tiered::start(1, FLAGS).await?;
    let old_table = tiered_topic("old-table").config("cleanup.policy", "compact,delete");
    for topic in [tiered_topic("old"), old_table, tiered_topic("recent"), compacted_topic("table")] {
        lost.client.admin().create_topic(topic).await?;
    }
    for topic in TOPICS {
        write_keyed(&lost.client, topic, 0).await?;
    }
    for topic in TOPICS {
        lost.wait_stored(topic, 1).await?;
    }
    let source = lost.wait_backed_up().await?;
    lost.cluster.kill_all()?;
    // Only the backup gets the short limit, so that the source cannot apply it first.
    let path = files(&lost.bucket.join(&source).join("metadata"), "backup")?.pop().context("no backup")?;
    let object = fs::read(&path)?;
    let magic = &object[..8];
    let format = &object[12..16];
    let mut backup: Value = serde_json::from_slice(&object[16..])?;
    for topic in
        backup["topics"].as_array_mut().into_iter().flatten().filter(|topic| topic["name"] != "recent")
    {
        topic["configs"]["retention.ms"] = json!("1");
    }
    let body = [format, backup.to_string().as_bytes()].concat();
    fs::write(path, [magic, &crc32fast::hash(&body).to_be_bytes(), &body].concat())?;
    Ok((lost, source))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn expired_records_are_reported_and_an_interrupted_second_restore_keeps_them() -> Result<()> {
    let (lost, source) = lost_cluster().await?;
    let first = lost.sibling().await?;
    let restore = format!("cluster restore --from {source}");
    let expired = |kept: bool| {
        let row = |topic| json!({ "topic": topic, "retention_ms": 1, "all_records": true, "kept": kept });
        json!([row("old"), row("old-table")])
    };
    let plan = first.run_line(&format!("{restore} --dry-run"), 0)?;
    ensure!(
        plan.text()?.contains("warning: all records of 'old'") && plan.text()?.contains("add --keep-expired")
    );
    ensure!(first.run_json(&restore, 0)?["expired"] == expired(false));
    eventually("the record expires", async || {
        Ok((first.offset("old", 0, EARLIEST).await? == 1).then_some(()))
    })
    .await?;

    let successor = first.wait_backed_up().await?;
    let second = lost.sibling().await?;
    let plan = second.run_json(&format!("{restore} --keep-expired --dry-run"), 0)?;
    ensure!(plan["expired"] == expired(true) && plan["notes"].to_string().contains(&successor), "{plan}");

    // A file in place of a topic's folder stops the restore before it creates any topic.
    let topic_id = first.client.admin().describe_topic("old").await?.summary.topic_id;
    let obstacle = lost.bucket.join(second.wait_backed_up().await?).join(topic_id);
    fs::write(&obstacle, "")?;
    let errors = second.run_line(&format!("{restore} --keep-expired"), 1)?.errors;
    ensure!(errors.contains("it resumes the restore"), "{errors}");
    ensure!(second.run_json("tier status", 0)?["pending_adoption"] == "restoring");
    ensure!(second.run_line("doctor", 1)?.text()?.contains("the restore of this cluster has not finished"));
    fs::remove_file(obstacle)?;

    ensure!(second.run_json(&restore, 0)?["expired"] == json!([]));
    let export = second.run_line("export", 0)?;
    let settings = export.text()?;
    ensure!(settings.matches(r#""retention.ms" = "-1""#).count() == 2, "{settings}");
    ensure!(settings.matches(r#""local.retention.ms" = "1"#).count() == 1, "{settings}");
    for topic in TOPICS {
        expect_records(&second.client, topic, 0..1).await?;
    }
    Ok(())
}
