//! Readers wait at corrupt records that a stopped replica has (I48), until it returns or an operator gives it up.

use super::{TIMEOUT, cairn, cut_off::run, eventually, failover::wait_for_leader, fixture};
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, NewTopic, Record};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    doctor::Doctor,
    fixture::Fixture,
    mirror::MirrorProcess,
    reading::read_all,
    tree,
};
use std::{fs, time::Duration};
use tokio::{task::block_in_place, time::timeout};

const TOPIC: &str = "orders-with-a-backlog";
const OFFSETS: &str = "__consumer_offsets";

/// Starts three brokers that find corruption only by reading it, and writes three batches.
async fn start(fixture: &Fixture) -> Result<(Cluster, Client)> {
    let mut options = ClusterOptions::of(3)
        .expecting_warnings()
        .argument("--offsets-topic-partitions", "1")
        .argument("--scrub-bytes-per-second", "0");
    options.expected_warnings.push("damaged batches are quarantined".into());
    let cluster = Cluster::start(fixture, &options)?;
    // Otherwise the controller would give the offsets topic its third replica again.
    run(&cluster, "cluster drain 3").await?;
    let client = cluster.client().await?;
    client.admin().create_topic(NewTopic::named(TOPIC).partitions(1)).await?;
    let producer = client.producer().build().await?;
    for value in ["first order", "second order", "third order"] {
        producer.send(Record::to(TOPIC).value_copy(value)).await?.await?;
    }
    Ok((cluster, client))
}

/// Moves `topic` to brokers 1 and 2, corrupts the batch with `text` on broker 1, and kills broker 2.
async fn leave_only_a_corrupt_replica(
    cluster: &mut Cluster,
    client: &Client,
    topic: &str,
    text: &str,
) -> Result<()> {
    run(cluster, &format!("topic reassign {topic} --replicas 2,1")).await?;
    // A clean stop writes the segments.
    block_in_place(|| cluster.stop(1))?;
    block_in_place(|| cluster.start_one(1))?;
    wait_for_leader(client, topic).await?;
    let logs = cluster.data(1)?.join("data");
    let segments =
        tree::files(&logs)?.into_iter().filter(|file| file.extension().is_some_and(|kind| kind == "log"));
    let found = segments.map(|file| logs.join(file)).find_map(|path| {
        let position =
            fs::read(&path).ok()?.windows(text.len()).position(|bytes| bytes == text.as_bytes())?;
        Some((path, position))
    });
    let (path, position) = found.context("a segment with the record")?;
    tree::flip_bit(&path, position.try_into()?, 0)?;
    // During a controlled shutdown, broker 1 could still repair the batch from broker 2.
    block_in_place(|| cluster.kill(2))
}

/// Waits until the doctor names the command that gives up, and returns it.
async fn give_up_command(cluster: &Cluster) -> Result<String> {
    let doctor = Doctor::new(cairn(cluster, 1)?);
    eventually("the command that gives up", async || {
        let findings = doctor.findings()?;
        let finding = findings.iter().find(|finding| finding["id"] == "disk-corrupt");
        Ok(finding.and_then(|finding| Some(finding["advice"].as_str()?.split('`').nth(1)?.to_owned())))
    })
    .await
}

/// Starts a mirror, and waits until it reports that it cannot read the corrupt record.
async fn waiting_mirror(source: &Cluster, target: &Cluster) -> Result<MirrorProcess> {
    let arguments = format!("{TOPIC} --refresh-interval 100ms --commit-interval 10ms");
    let mirror =
        MirrorProcess::start(crate::programs::cairn(), &source.addresses(), &target.addresses(), &arguments)?;
    let line = format!("mirror status --target {}", target.addresses().join(","));
    eventually("a status that shows the wait", async || {
        let status = cairn(target, 1)?.run(line.split(' '))?;
        Ok(status.text()?.contains("is unavailable; run `cairn doctor`").then_some(()))
    })
    .await
    .with_context(|| mirror.output())?;
    ensure!(mirror.events("loss").is_empty(), "{}", mirror.output());
    Ok(mirror)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn mirror_copies_the_records_once_the_replica_returns() -> Result<()> {
    let fixtures = [fixture()?, fixture()?];
    let (mut source, client) = start(&fixtures[0]).await?;
    let target = Cluster::start(&fixtures[1], &ClusterOptions::of(1))?;
    leave_only_a_corrupt_replica(&mut source, &client, TOPIC, "second order").await?;
    let mirror = waiting_mirror(&source, &target).await?;

    block_in_place(|| source.start_one(2))?;
    assert_eq!(mirror.wait_for_copy(&client, TOPIC, &target.client().await?, TOPIC).await?, 3);
    mirror.wait_for("problem_resolved", 1).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn mirror_reports_a_loss_once_the_operator_gives_up_the_replica() -> Result<()> {
    let fixtures = [fixture()?, fixture()?];
    let (mut source, client) = start(&fixtures[0]).await?;
    let target = Cluster::start(&fixtures[1], &ClusterOptions::of(1))?;
    leave_only_a_corrupt_replica(&mut source, &client, TOPIC, "second order").await?;
    let mirror = waiting_mirror(&source, &target).await?;

    let command = give_up_command(&source).await?;
    block_in_place(|| cairn(&source, 1)?.run_in_shell(&command))?.expect_code(0)?;
    mirror.wait_for("loss", 1).await?;
    client.producer().build().await?.send(Record::to(TOPIC).value_copy("fourth order")).await?.await?;
    let copy = target.client().await?;
    eventually("all other records", async || Ok((read_all(&copy, TOPIC).await?.len() == 3).then_some(())))
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn coordinator_keeps_the_offset_that_a_stopped_replica_has() -> Result<()> {
    let fixture = fixture()?;
    let (mut cluster, client) = start(&fixture).await?;
    let admin = client.admin();
    admin.set_group_offsets("g", [(TOPIC.to_owned(), 0, 2)]).await?;
    leave_only_a_corrupt_replica(&mut cluster, &client, OFFSETS, TOPIC).await?;
    assert_eq!(
        give_up_command(&cluster).await?,
        format!("cairn topic reassign {OFFSETS} --partition 0 --replicas 1")
    );
    let early = timeout(Duration::from_secs(2), admin.describe_group("g")).await;
    ensure!(early.is_err(), "the coordinator must wait: {early:?}");

    block_in_place(|| cluster.start_one(2))?;
    let group = timeout(TIMEOUT, admin.describe_group("g")).await??;
    assert_eq!(group.offsets.first().map(|committed| committed.offset), Some(2));
    Ok(())
}
