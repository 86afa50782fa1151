//! Records that were deleted or lost on either side are reported with their offsets, and nothing else is skipped.

use super::Site;
use anyhow::{Context as _, Result, ensure};
use cairn_client::{LossyElection, NewTopic, OffsetAt, Record, SettingsChange, TopicAlteration};
use cairn_tests::{
    mirror::{MirrorProcess, numbered, numbers, write},
    reading::read_all,
    waiting::eventually,
};
use serde_json::{Value, json};
use std::ops::Range;

fn losses(mirror: &MirrorProcess) -> Value {
    mirror.events("loss").iter().map(|loss| json!([loss["cause"], loss["from"], loss["to"]])).collect()
}

async fn expect_numbers(target: &Site, ranges: &[Range<u64>]) -> Result<()> {
    let expected: Vec<u64> = ranges.iter().cloned().flatten().collect();
    let equal = async || {
        let found = numbers(&read_all(&target.client, "t").await?);
        ensure!(found == expected, "the target has {found:?}");
        Ok(Some(()))
    };
    eventually("the expected records", equal).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_an_operator_deleted_are_reported_once_and_stored() -> Result<()> {
    delete_uncopied_records(false).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "waits half a minute for retention: .ci/extended mirror"]
async fn records_that_retention_removed_are_reported_once_and_stored() -> Result<()> {
    delete_uncopied_records(true).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn override_that_would_delete_copies_is_rejected() -> Result<()> {
    let (source, target) = Site::pair(1).await?;
    write(&source.client, "t", 0..10, 10).await?;
    source.copy_to(&target, "t", 0).await?;
    let output = source.copy_to(&target, "t --config retention.bytes=1", 1).await?.output();
    ensure!(output.contains("--config would delete up to"), "{output}");
    source.copy_to(&target, "t --config retention.bytes=1GB", 0).await?;
    Ok(())
}

async fn delete_uncopied_records(by_retention: bool) -> Result<()> {
    let (source, target) = Site::pair(1).await?;
    let admin = source.client.admin();
    admin.alter_topic(TopicAlteration::of("t").config("segment.bytes", "65536")).await?;
    write(&source.client, "t", 0..10, 1000).await?;
    let arguments = "t --config retention.bytes=-1";
    source.copy_to(&target, arguments, 0).await?;
    write(&source.client, "t", 10..300, 1000).await?;
    if by_retention {
        admin
            .change_settings(
                SettingsChange::topic(TopicAlteration::of("t").config("retention.bytes", "100000"))
                    .allow_data_loss(true),
            )
            .await?;
    } else {
        admin.delete_records("t", 0, Some(200)).await?;
    }
    let earliest = async || anyhow::Ok(admin.list_offsets("t", &[0], OffsetAt::Earliest).await?[0].offset);
    let start = eventually("retention", async || Ok(earliest().await?.filter(|start| *start > 100))).await?;

    let stopped = source.copy_to(&target, &format!("{arguments} --stop-on-loss"), 1).await?;
    let text = format!("t/0: offsets 10 to {} were deleted on the source before they were copied", start - 1);
    ensure!(stopped.output().contains(&text), "{}", stopped.output());
    assert_eq!(losses(&source.copy_to(&target, arguments, 0).await?), json!([["deleted", 10, start]]));
    expect_numbers(&target, &[0..10, start.try_into()?..300]).await?;
    assert_eq!(losses(&source.copy_to(&target, arguments, 0).await?), json!([]));

    let name = admin.cluster_status().await?.cluster_id;
    let entries = read_all(&target.client, &format!("cairn-mirror-{name}")).await?;
    let is_loss = |key: &bytes::Bytes| key.starts_with(b"loss/t/0/10/");
    assert_eq!(entries.iter().filter(|entry| entry.key.as_ref().is_some_and(is_loss)).count(), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended mirror"]
async fn recreated_topic_on_either_side_is_reported_and_copied_from_its_start() -> Result<()> {
    let (source, target) = Site::pair(1).await?;
    write(&source.client, "t", 0..10, 10).await?;
    let mirror = source.mirror_to(&target, "t")?;
    mirror.wait_for_copy(&source.client, "t", &target.client, "t").await?;
    source.client.admin().delete_topic("t").await?;
    mirror.wait_for("topic_deleted", 1).await?;
    source.client.admin().create_topic(NewTopic::named("t")).await?;
    write(&source.client, "t", 10..30, 10).await?;
    expect_numbers(&target, &[0..10, 10..30]).await.with_context(|| mirror.output())?;

    target.client.admin().delete_topic("t").await?;
    target.client.admin().create_topic(NewTopic::named("t")).await?;
    write(&source.client, "t", 30..40, 10).await?;
    assert_eq!(mirror.wait_for_copy(&source.client, "t", &target.client, "t").await?, 30);
    assert_eq!(losses(&mirror), json!([["source_recreated", 10, null], ["target_recreated", 0, 20]]));
    Ok(())
}

/// Creates `t` with two replicas. Returns the leader and the follower.
async fn create_replicated(site: &Site) -> Result<(u8, u8)> {
    let admin = site.client.admin();
    admin.create_topic(NewTopic::named("t").replication_factor(2).config("min.insync.replicas", "1")).await?;
    let replicas = &admin.describe_topic("t").await?.partitions[0].replicas;
    Ok((replicas[0].try_into()?, replicas[1].try_into()?))
}

/// Replaces the leader with the follower, which has been down.
async fn elect_unclean(site: &mut Site, leader: u8, follower: u8) -> Result<()> {
    site.cluster.kill(leader)?;
    site.cluster.start_one(follower)?;
    let admin = site.client.admin();
    let elected = async || {
        let partition = admin.describe_topic("t").await?.partitions.remove(0);
        let replica = follower.into();
        let partition_epoch = partition.partition_epoch;
        if partition.leader.is_none() {
            let election = LossyElection { topic: "t".into(), partition: 0, replica, partition_epoch };
            admin.elect_leader_and_accept_loss(&election).await?;
        }
        Ok(partition.leader.filter(|leader| *leader == replica))
    };
    eventually("the follower's election", elected).await?;
    site.cluster.start_one(leader)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended mirror"]
async fn source_that_was_truncated_and_has_grown_again_is_copied_from_the_divergence() -> Result<()> {
    let mut source = Site::start(3).await?;
    let target = Site::start(1).await?;
    let (leader, follower) = create_replicated(&source).await?;
    write(&source.client, "t", 0..100, 10).await?;
    source.cluster.kill(follower)?;
    write(&source.client, "t", 100..200, 10).await?;
    source.copy_to(&target, "t", 0).await?;
    source.copy_to(&target, "t --name at-end --prefix at-end.", 0).await?;
    elect_unclean(&mut source, leader, follower).await?;

    // The log ends at the mirror's position again, so only the leader epochs show the truncation.
    write(&source.client, "t", 200..300, 10).await?;
    let at_end = source.copy_to(&target, "t --name at-end --prefix at-end.", 0).await?;
    assert_eq!(numbers(&read_all(&target.client, "at-end.t").await?), Vec::from_iter(0..300));
    write(&source.client, "t", 300..350, 10).await?;
    let running = source.mirror_to(&target, "t")?;
    expect_numbers(&target, &[0..200, 200..350]).await.with_context(|| running.output())?;
    for mirror in [at_end, running] {
        assert_eq!(losses(&mirror), json!([["source_truncated", 100, 200]]));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended mirror"]
async fn records_that_the_target_lost_are_copied_again_before_newer_ones() -> Result<()> {
    let (source, target) = lose_copies(None).await?;
    write(&source.client, "t", 200..210, 10).await?;
    let mirror = source.copy_to(&target, "t --stop-on-loss", 0).await?;
    assert_eq!(mirror.events("position_restored")[0]["position"], 100);
    source.copy_to(&target, "t --stop-on-loss", 0).await?;
    expect_numbers(&target, &[0..100, 100..210]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended mirror"]
async fn records_that_the_target_lost_are_copied_again_although_aborted_ones_have_their_offsets() -> Result<()>
{
    let (source, target) = lose_copies(Some(300)).await?;
    source.copy_to(&target, "t", 0).await?;
    expect_numbers(&target, &[0..100, 100..200]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended mirror"]
async fn records_whose_marker_the_target_lost_are_copied_again() -> Result<()> {
    let source = Site::start(1).await?;
    let mut target = Site::start(3).await?;
    source.client.admin().create_topic(NewTopic::named("t")).await?;
    let (leader, follower) = create_replicated(&target).await?;
    write(&source.client, "t", 0..100, 10).await?;
    let mirror = MirrorProcess::start(
        crate::programs::cairn(),
        &source.cluster.addresses(),
        &target.cluster.addresses(),
        "t --commit-interval 5s",
    )?;
    let admin = target.client.admin();
    let is_replicated = async || {
        Ok(admin.list_offsets("t", &[0], OffsetAt::Latest).await?[0].offset.filter(|end| *end >= 100))
    };
    eventually("both replicas have the uncommitted copies", is_replicated).await?;
    target.cluster.kill(follower)?;
    expect_numbers(&target, std::slice::from_ref(&(0..100))).await?;
    mirror.kill()?;
    elect_unclean(&mut target, leader, follower).await?;
    write(&source.client, "t", 100..110, 10).await?;
    source.copy_to(&target, "t", 0).await?;
    expect_numbers(&target, &[0..100, 100..110]).await
}

/// Copies 200 records to a target that then loses the second half, and gets `aborted` other records.
async fn lose_copies(aborted: Option<u64>) -> Result<(Site, Site)> {
    let source = Site::start(1).await?;
    let mut target = Site::start(3).await?;
    source.client.admin().create_topic(NewTopic::named("t")).await?;
    let (leader, follower) = create_replicated(&target).await?;
    write(&source.client, "t", 0..100, 10).await?;
    source.copy_to(&target, "t", 0).await?;
    read_all(&target.client, "t").await?;
    target.cluster.kill(follower)?;
    write(&source.client, "t", 100..200, 10).await?;
    source.copy_to(&target, "t", 0).await?;
    read_all(&target.client, "t").await?;
    elect_unclean(&mut target, leader, follower).await?;
    if let Some(count) = aborted {
        let mut producer = target.client.producer().transactional("other").build().await?;
        let mut transaction = producer.begin();
        for number in 0..count {
            transaction.send(numbered("t", 1000 + number, 10)).await?;
        }
        transaction.flush().await?;
        transaction.abort().await?;
    }
    Ok((source, target))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exit_at_end_waits_for_records_after_an_open_transaction() -> Result<()> {
    let (source, target) = Site::pair(1).await?;
    let mut producer = source.client.producer().transactional("app").build().await?;
    let mut transaction = producer.begin();
    transaction.send(numbered("t", 99, 10)).await?;
    transaction.flush().await?;
    write(&source.client, "t", 0..10, 10).await?;
    let mut mirror = source.mirror_to(&target, "t --exit-at-end")?;
    assert_eq!(mirror.wait_for("waiting_for_transaction", 1).await?[0]["offset"], 0);
    transaction.abort().await?;
    assert_eq!(mirror.exit_code(false).await?, Some(0));
    assert_eq!(numbers(&read_all(&target.client, "t").await?), Vec::from_iter(0..10));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_target_is_copied_again_although_the_source_is_idle() -> Result<()> {
    let (source, target) = Site::pair(1).await?;
    write(&source.client, "t", 0..2, 10).await?;
    let mirror = source.mirror_to(&target, "t")?;
    mirror.wait_for_copy(&source.client, "t", &target.client, "t").await?;
    target.client.admin().delete_topic("t").await?;
    mirror.wait_for("loss", 1).await?;
    assert_eq!(losses(&mirror), json!([["target_recreated", 0, 2]]));
    mirror.wait_for_copy(&source.client, "t", &target.client, "t").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recreated_target_is_noticed_although_the_write_gets_the_expected_offset() -> Result<()> {
    let (source, target) = Site::pair(1).await?;
    write(&source.client, "t", 0..2, 10).await?;
    let [from, to] = [&source, &target].map(|site| site.cluster.addresses());
    let mirror = MirrorProcess::start(crate::programs::cairn(), &from, &to, "t --refresh-interval 1h")?;
    mirror.wait_for_copy(&source.client, "t", &target.client, "t").await?;
    target.client.admin().delete_topic("t").await?;
    target.client.admin().create_topic(NewTopic::named("t")).await?;
    write(&target.client, "t", 100..103, 10).await?;
    write(&source.client, "t", 2..3, 10).await?;
    expect_numbers(&target, &[100..103, 0..3]).await.with_context(|| mirror.output())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended mirror"]
async fn compaction_during_an_absence_is_reported_only_if_tombstones_can_have_expired() -> Result<()> {
    let source = Site::start(1).await?;
    let target = Site::start(1).await?;
    let producer = source.client.producer().build().await?;
    for (topic, retention_ms, code) in [("long", "3600000", 0), ("short", "100", 1)] {
        let new = NewTopic::named(topic).config("cleanup.policy", "compact").config("segment.ms", "1000");
        let new = new.config("min.cleanable.dirty.ratio", "0.01").config("delete.retention.ms", retention_ms);
        source.client.admin().create_topic(new).await?;
        write(&source.client, topic, 0..2, 10).await?;
        source.copy_to(&target, topic, 0).await?;
        producer.send_and_wait(Record::to(topic).key("0")).await?;
        // Offset 2 is the tombstone, and offset 3 is superseded.
        let removed = if code == 0 { 3 } else { 2 };
        let compacted = async || {
            write(&source.client, topic, 1..2, 10).await?;
            Ok(read_all(&source.client, topic)
                .await?
                .iter()
                .all(|record| record.offset != removed)
                .then_some(()))
        };
        eventually("compaction", compacted).await?;
        source.copy_to(&target, &format!("{topic} --stop-on-loss"), code).await?;
    }
    assert_eq!(
        losses(&source.copy_to(&target, "short", 0).await?)[0],
        json!(["tombstones_expired", 2, null])
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_without_a_key_are_reported_and_the_rest_is_copied() -> Result<()> {
    let (source, target) = Site::pair(1).await?;
    source.client.producer().build().await?.send_and_wait(Record::to("t").value("no key")).await?;
    source
        .client
        .admin()
        .change_settings(
            SettingsChange::topic(TopicAlteration::of("t").config("cleanup.policy", "compact"))
                .allow_data_loss(true),
        )
        .await?;
    write(&source.client, "t", 0..5, 10).await?;
    source.copy_to(&target, "t --stop-on-loss", 1).await?;
    assert_eq!(losses(&source.copy_to(&target, "t", 0).await?), json!([["missing_key", 0, 1]]));
    assert_eq!(numbers(&read_all(&target.client, "t").await?), Vec::from_iter(0..5));
    assert_eq!(target.status("")?["topics"][0]["losses"][0]["cause"], "missing_key");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exit_at_end_copies_but_fails_if_the_source_has_no_quorum() -> Result<()> {
    let mut source = Site::start(3).await?;
    let target = Site::start(1).await?;
    source.client.admin().create_topic(NewTopic::named("t").replication_factor(1)).await?;
    write(&source.client, "t", 0..5, 10).await?;
    let leader = source.client.admin().describe_topic("t").await?.partitions[0].replicas[0];
    for other in (1..=3_u8).filter(|id| u32::from(*id) != leader) {
        source.cluster.kill(other)?;
    }
    eventually("no quorum", async || Ok(source.client.admin().cluster_status().await?.quorum_loss)).await?;
    let mirror = source.copy_to(&target, "t", 1).await?;
    ensure!(mirror.output().contains("may be out of date"), "{}", mirror.output());
    assert_eq!(numbers(&read_all(&target.client, "t").await?), Vec::from_iter(0..5));
    Ok(())
}
