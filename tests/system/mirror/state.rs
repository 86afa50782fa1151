//! The state topic: how the mirror loads it, its compatibility with the release d077cdd8, and `cairn mirror status`.

use super::Site;
use anyhow::{Context as _, Result, ensure};
use cairn_client::{NewTopic, Record, SettingsChange, TopicAlteration};
use cairn_tests::{
    mirror::{numbered, numbers, write},
    reading::read_all,
};
use serde_json::{Value, json};
use std::time::Duration;

/// The keys and values that d077cdd8 stored in three runs, which copied offsets 2 to 9, 10 to 19 and 20 to 29 of `t`. Offsets 0
/// and 1 had been deleted.
const RELEASED_STATE: &str = include_str!("../../fixtures/mirror-state-d077cdd8.tsv");
const STATE_TOPIC: &str = "cairn-mirror-old";

/// Writes the release's copies and state to the target. Only the random ids in the state are replaced.
async fn restore_released_state(source: &Site, target: &Site) -> Result<()> {
    target.client.admin().create_topic(NewTopic::named(STATE_TOPIC)).await?;
    let mut state = RELEASED_STATE.to_owned();
    for (field, id) in [
        ("source_cluster", source.client.admin().cluster_status().await?.cluster_id),
        ("source_id", source.client.admin().describe_topic("t").await?.summary.topic_id),
        ("target_id", target.client.admin().create_topic(NewTopic::named("t")).await?.topic_id),
    ] {
        let stored = RELEASED_STATE.split('"').skip_while(|part| *part != field).nth(2).context(field)?;
        state = state.replace(stored, &id);
    }
    let mut producer = target.client.producer().transactional(STATE_TOPIC).build().await?;
    let copies =
        [2..10, 10..20, 20..30].map(|range| Vec::from_iter(range.map(|number| numbered("t", number, 1))));
    let entries = state.lines().filter_map(|line| line.split_once('\t'));
    let entries = entries.map(|(key, value)| Record::to(STATE_TOPIC).key_copy(key).value_copy(value));
    for records in copies.into_iter().chain([Vec::from_iter(entries)]) {
        let mut transaction = producer.begin();
        for record in records {
            transaction.send(record).await?;
        }
        transaction.commit().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn released_state_keeps_its_positions_offsets_and_losses_and_stays_readable() -> Result<()> {
    let (source, target) = Site::pair(1).await?;
    write(&source.client, "t", 0..40, 1).await?;
    source.client.producer().build().await?.send_and_wait(Record::to("t").value("no key")).await?;
    source.client.admin().set_group_offsets("billing", [("t".to_owned(), 0, 15)]).await?;
    restore_released_state(&source, &target).await?;
    let compact = TopicAlteration::of("t").config("cleanup.policy", "compact");
    target.client.admin().change_settings(SettingsChange::topic(compact).allow_data_loss(true)).await?;
    source.copy_to(&target, "t --name old --groups .* --config cleanup.policy=compact", 0).await?;
    assert_eq!(numbers(&read_all(&target.client, "t").await?), Vec::from_iter(2..40));
    assert_eq!(target.client.admin().describe_group("billing").await?.offsets[0].offset, 14);

    // The release fails on any other kind of entry, format or cause.
    for record in read_all(&target.client, STATE_TOPIC).await? {
        let entry: Value = serde_json::from_slice(&record.value.context("a tombstone")?)?;
        let is_known = ["topic", "position", "offsets"].iter().any(|kind| entry.get(*kind).is_some())
            || entry["mirror"]["format"] == 1
            || entry["loss"]["loss"]["cause"] == "deleted";
        ensure!(is_known, "{entry}");
    }
    let status = target.status("--name old")?;
    let losses = status["topics"][0]["losses"].as_array().context("losses")?;
    for (cause, to) in [("deleted", 2), ("missing_key", 41)] {
        ensure!(losses.iter().any(|loss| loss["cause"] == cause && loss["to"] == to), "{status}");
    }
    Ok(())
}

/// To a client, such a leader looks like a deposed one of a release that does not prove its leadership.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended mirror"]
async fn state_is_not_loaded_from_a_leader_that_cannot_acknowledge_a_write() -> Result<()> {
    let source = Site::start(1).await?;
    let mut target = Site::start(3).await?;
    source.client.admin().create_topic(NewTopic::named("t")).await?;
    source.copy_to(&target, "t --name old", 0).await?;
    let admin = target.client.admin();
    read_all(&target.client, STATE_TOPIC).await?;
    admin.alter_topic(TopicAlteration::of(STATE_TOPIC).config("min.insync.replicas", "3")).await?;
    let follower = admin.describe_topic(STATE_TOPIC).await?.partitions[0].replicas[2].try_into()?;
    target.cluster.stop(follower)?;
    let mirror = source.mirror_to(&target, "t --name old")?;
    tokio::time::sleep(Duration::from_secs(3)).await;
    ensure!(mirror.events("started").is_empty(), "{}", mirror.output());
    target.cluster.start_one(follower)?;
    mirror.wait_for("started", 1).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topic_named_status_is_copied_and_status_shows_its_stored_and_current_lag() -> Result<()> {
    let (source, target) = Site::pair(1).await?;
    source.client.admin().create_topic(NewTopic::named("status").partitions(2)).await?;
    write(&source.client, "status", 0..10, 1).await?;
    source.copy_to(&target, "status", 0).await?;
    assert_eq!(read_all(&target.client, "status").await?.len(), 10);
    write(&source.client, "status", 10..17, 1).await?;
    for (arguments, lag) in [(String::new(), 0), (format!("--lag-from {}", source.cluster.addresses()[0]), 7)]
    {
        let expected = json!([{
            "topic": "status", "target_topic": "status", "dropped": false, "lag": lag, "losses": [], "errors": []
        }]);
        assert_eq!(target.status(&arguments)?["topics"], expected);
    }
    Ok(())
}
