//! Compaction, retention, a recreated topic and an unclean election: `verify` lists what they removed, and old proofs stay valid.

use super::{MISMATCH, findings, record, start, write};
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, LossyElection, NewTopic, SettingsChange, TopicAlteration};
use cairn_tests::{reading::read_all, waiting::eventually};
use serde_json::json;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_records_are_listed_and_pass_only_with_their_flag() -> Result<()> {
    let (_fixture, _cluster, client, auditor) = start(1).await?;
    let admin = client.admin();
    admin.create_topic(NewTopic::named("t").partitions(2).config("segment.bytes", "65536")).await?;
    write(&client, (0..300).map(|number| record(0, "v".repeat(1000)).key((number % 7).to_string()))).await?;
    write(&client, [record(1, "other").key("k")]).await?;
    auditor.seal()?;
    auditor.prove("t/0@3")?;
    auditor.verify("--forbid-removal", 0)?;

    // Retention moves the log start in the same way, but checks only every half minute.
    admin.delete_records("t", 0, Some(20)).await?;
    assert_eq!(findings(&auditor.verify("", 0)?, 0), json!([["removed", 0, 20]]));
    auditor.verify("--forbid-removal", MISMATCH)?;
    auditor.run("prove t/0@3 --dir evidence", 4)?;

    let compact = TopicAlteration::of("t").config("cleanup.policy", "compact");
    admin
        .change_settings(
            SettingsChange::topic(compact.config("min.cleanable.dirty.ratio", "0.01")).allow_data_loss(true),
        )
        .await?;
    eventually("compaction", async || Ok((read_all(&client, "t").await?.len() < 150).then_some(()))).await?;
    assert_eq!(findings(&auditor.verify("", MISMATCH)?, 0)[1][0], "missing");
    let report = auditor.verify("--compacted", 0)?;
    let records = &report["partitions"][0]["records"];
    let totals = &report["partitions"][0]["totals"];
    let counts = [records, &totals["compacted"], &totals["removed"]].map(|count| count.as_u64());
    assert_eq!(counts.into_iter().sum::<Option<u64>>(), Some(300), "{report}");

    admin.delete_topic("t").await?;
    assert_eq!(
        findings(&auditor.verify("--compacted --accept-loss", MISMATCH)?, 0),
        json!([["truncated", 0, 300]])
    );
    admin.create_topic(NewTopic::named("t").partitions(1)).await?;
    write(&client, [record(0, "new")]).await?;
    let report = auditor.verify("--accept-loss", MISMATCH)?;
    assert_eq!(findings(&report, 0), json!([["changed", 0, 1], ["truncated", 1, 300]]));
    auditor.seal()?;
    auditor.verify("", MISMATCH)?;
    let report = auditor.verify("--accept-loss", 0)?;
    assert_eq!(findings(&report, 0), json!([["new_tree", 0, 1], ["lost", 0, 300]]));
    assert_eq!(findings(&report, 1), json!([["lost", 0, 1]]));
    assert_eq!(auditor.check()?["offset"], 3);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_topic_fails_the_audit_only_if_a_broker_has_a_quorum() -> Result<()> {
    let (_fixture, mut cluster, client, auditor) = start(3).await?;
    let admin = client.admin();
    admin.create_topic(NewTopic::named("t").partitions(1).replication_factor(1)).await?;
    write(&client, [record(0, "sealed")]).await?;
    auditor.seal()?;
    admin.delete_topic("t").await?;
    auditor.verify("", MISMATCH)?;
    // Broker 3 may be the last one to apply the deletion.
    let last = Client::connect(cluster.broker(3)?.grpc_address()).await?.admin();
    let is_deleted =
        async || Ok(last.list_topics().await?.iter().all(|topic| topic.name != "t").then_some(()));
    eventually("the deletion", is_deleted).await?;

    // To the auditor, this broker looks like one that was cut off before the topic was created.
    cluster.kill(1)?;
    cluster.kill(2)?;
    let undecided = auditor.run("verify t --dir evidence --public-key KEY", 3)?;
    ensure!(
        undecided.output.is_empty() && undecided.errors.contains("cannot decide"),
        "{}",
        undecided.errors
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn unclean_election_fails_for_the_lost_offsets_until_the_auditor_accepts_them() -> Result<()> {
    let (fixture, mut cluster, client, auditor) = start(3).await?;
    let admin = client.admin();
    let topic = NewTopic::named("t").partitions(1).replication_factor(2).config("min.insync.replicas", "1");
    admin.create_topic(topic).await?;
    let replicas = admin.describe_topic("t").await?.partitions.remove(0).replicas;
    let leader = u8::try_from(replicas[0])?;
    let follower = u8::try_from(replicas[1])?;
    write(&client, (0..100).map(|number| record(0, number))).await?;
    auditor.seal()?;
    cluster.kill(follower)?;
    write(&client, (100..200).map(|number| record(0, number))).await?;
    auditor.seal()?;
    auditor.verify("--save saved", 0)?;

    cluster.kill(leader)?;
    cluster.start_one(follower)?;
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
    cluster.start_one(leader)?;
    write(&client, (200..250).map(|number| record(0, number))).await?;
    let report = auditor.verify("--accept-loss", MISMATCH)?;
    assert_eq!(findings(&report, 0), json!([["changed", 100, 150], ["truncated", 150, 200]]));

    auditor.seal()?;
    assert_eq!(
        findings(&auditor.verify("", MISMATCH)?, 0),
        json!([["new_tree", 100, 101], ["lost", 100, 200]])
    );
    assert_eq!(auditor.verify("--accept-loss --since saved", 0)?["records"], 150);
    auditor.prove("t/0@120")?;
    assert_eq!(auditor.check()?["value"], "MjIw");

    let report = auditor.verify("--accept-loss", 0)?;
    let first = report["partitions"][0]["trees"][0]["origin"].as_str().context("no origin")?;
    std::fs::remove_dir_all(fixture.path().join(first.replace("example.com", "evidence")))?;
    let problem = auditor.verify("--accept-loss", MISMATCH)?["partitions"][0]["problems"][0].to_string();
    ensure!(problem.contains("generation 0"), "{problem}");
    Ok(())
}
