//! The mirror and its status while partitions are offline, cut off or lost.

use super::Site;
use anyhow::{Context as _, Result, ensure};
use cairn_client::NewTopic;
use cairn_tests::{
    command_line::{CommandLine, CommandOutput},
    mirror::write,
    reading::read_all,
    waiting::eventually,
};
use std::time::{Duration, Instant};

fn run(site: &Site, line: &str) -> Result<CommandOutput> {
    CommandLine::new(crate::programs::cairn(), site.cluster.addresses().join(",")).run(line.split(' '))
}

async fn move_to_broker_3(site: &Site, topic: &str) -> Result<()> {
    run(site, &format!("topic reassign {topic} --replicas 3"))?.expect_code(0)?;
    eventually("the reassignment", async || {
        let described = site.client.admin().describe_topic(topic).await?;
        Ok((described.partitions[0].replicas == [3]).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended mirror"]
async fn lost_state_is_reported_once_before_records_are_repeated() -> Result<()> {
    let source = Site::start(1).await?;
    let mut target = Site::start(3).await?;
    source.client.admin().create_topic(NewTopic::named("t").partitions(1)).await?;
    write(&source.client, "t", 0..10, 1).await?;
    source.copy_to(&target, "t --name m", 0).await?;
    move_to_broker_3(&target, "cairn-mirror-m").await?;
    target.cluster.stop(3)?;
    target.cluster.wipe(3)?;
    target.cluster.start_one(3)?;
    let elect = "topic elect-leaders cairn-mirror-m --partition 0 --unclean --replica 3 --accept-data-loss";
    eventually("the accepted loss", async || {
        run(&target, elect)?;
        let described = target.client.admin().describe_topic("cairn-mirror-m").await?;
        Ok((!described.partitions[0].loss_events.is_empty()).then_some(()))
    })
    .await?;
    source.copy_to(&target, "t --name m --stop-on-loss", 1).await?;
    assert_eq!(read_all(&target.client, "t").await?.len(), 10);
    assert_eq!(source.copy_to(&target, "t --name m", 0).await?.events("loss").len(), 1);
    assert_eq!(target.status("")?["topics"][0]["losses"][0]["cause"], "state_lost");
    write(&target.client, "t", 10..11, 1).await?;
    source.copy_to(&target, "t --name m --stop-on-loss", 0).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_names_a_wrong_source_and_does_not_wait_for_an_offline_partition() -> Result<()> {
    let mut source = Site::start(3).await?;
    let target = Site::start(1).await?;
    source.client.admin().create_topic(NewTopic::named("t").partitions(1)).await?;
    source.copy_to(&target, "t", 0).await?;
    let wrong = format!("mirror status --target {0} --lag-from {0}", target.cluster.addresses()[0]);
    let errors = run(&target, &wrong)?.expect_code(4)?.errors;
    ensure!(errors.contains("copies from cluster"), "{errors}");

    move_to_broker_3(&source, "t").await?;
    source.cluster.kill(3)?;
    let started = Instant::now();
    let status = target.status(&format!("--lag-from {}", source.cluster.addresses()[0]))?;
    ensure!(started.elapsed() < Duration::from_secs(20), "the command waited for a leader");
    ensure!(status["topics"][0]["lag"].is_null() && status["topics"][0]["errors"][0].is_object(), "{status}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended mirror"]
async fn deposed_source_leader_that_is_cut_off_causes_no_second_copy() -> Result<()> {
    let source = Site::start(3).await?;
    let target = Site::start(1).await?;
    let admin = source.client.admin();
    admin.create_topic(NewTopic::named("t").partitions(1).replication_factor(3)).await?;
    write(&source.client, "t", 0..10, 1).await?;
    let leader = admin.describe_topic("t").await?.partitions[0].leader.context("no leader")?;
    let leader = u8::try_from(leader)?;
    let pause_others =
        |paused: bool| (1..=3).filter(|id| *id != leader).try_for_each(|id| source.cluster.pause(id, paused));
    source.cluster.pause(leader, true)?;
    write(&source.client, "t", 10..20, 1).await?;
    source.copy_to(&target, "t", 0).await?;
    pause_others(true)?;
    source.cluster.pause(leader, false)?;
    let mirror = source.mirror_to(&target, "t")?;
    tokio::time::sleep(Duration::from_secs(8)).await;
    pause_others(false)?;
    write(&source.client, "t", 20..30, 1).await?;
    assert_eq!(mirror.wait_for_copy(&source.client, "t", &target.client, "t").await?, 30);
    ensure!(mirror.events("loss").is_empty(), "{}", mirror.output());
    Ok(())
}
