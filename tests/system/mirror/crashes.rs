//! The copy stays exact when the mirror or a broker is killed, and when a second instance starts.

use super::Site;
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, NewTopic};
use cairn_sim::seed;
use cairn_tests::{
    mirror::{MirrorProcess, numbered, write},
    waiting::eventually,
};
use rand::RngExt as _;
use std::time::Duration;
use tokio::{sync::oneshot, task::JoinSet, time::sleep};

/// Writes a few thousand records per second until `stop` fires. Returns the number of records, all acknowledged.
async fn load(client: Client, mut stop: oneshot::Receiver<()>) -> Result<usize> {
    let producer = client.producer().build().await?;
    let mut deliveries = Vec::new();
    while stop.try_recv().is_err() {
        for _ in 0..10 {
            deliveries.push(producer.send(numbered("t", deliveries.len().try_into()?, 100)).await?);
        }
        sleep(Duration::from_millis(4)).await;
    }
    let count = deliveries.len();
    futures_util::future::try_join_all(deliveries).await?;
    Ok(count)
}

async fn wait_for_progress(mirror: &MirrorProcess) -> Result<()> {
    let copied = async || mirror.metric("cairn_mirror_records_total").await;
    let before = eventually("metrics", async || copied().await).await?;
    let more =
        eventually("more copied records", async || Ok(copied().await?.filter(|count| *count > before)));
    more.await.map(drop).with_context(|| mirror.output())
}

/// Kills the mirror, a source broker and a target broker in turn, each at a random moment of the copy.
async fn copy_through_crashes(brokers: u8, rounds: u32) -> Result<()> {
    let mut random = seed::random();
    let mut source = Site::start(brokers).await?;
    let mut target = Site::start(brokers).await?;
    source.client.admin().create_topic(NewTopic::named("t").partitions(4)).await?;
    let (stop, stopped) = oneshot::channel();
    let mut loads = JoinSet::new();
    loads.spawn(load(source.client.clone(), stopped));
    let mut mirror = source.mirror_to(&target, "t --groups .*")?;
    for step in 0..rounds * 6 {
        wait_for_progress(&mirror).await?;
        sleep(random.random_range(Duration::ZERO..Duration::from_millis(40))).await;
        let site = match step % 6 {
            2 => &mut source,
            5 => &mut target,
            _ => {
                let false_alarms = [mirror.events("loss"), mirror.events("partition_shared")].concat();
                ensure!(false_alarms.is_empty(), "{false_alarms:?}");
                mirror.kill()?;
                mirror = source.mirror_to(&target, "t --groups .*")?;
                continue;
            }
        };
        let broker = random.random_range(1..=brokers);
        site.cluster.kill(broker)?;
        site.cluster.start_one(broker)?;
    }
    ensure!(stop.send(()).is_ok(), "the load has failed: {:?}", loads.join_next().await);
    let written = loads.join_next().await.context("the load")???;
    assert_eq!(mirror.wait_for_copy(&source.client, "t", &target.client, "t").await?, written);
    println!("{written} records were copied exactly once through {} crashes", rounds * 6);
    mirror.kill()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_is_exact_after_kill_9_of_the_mirror_and_both_brokers() -> Result<()> {
    copy_through_crashes(1, 2).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes: .ci/extended mirror"]
async fn copy_between_replicated_clusters_is_exact_after_120_crashes() -> Result<()> {
    copy_through_crashes(3, 20).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended mirror"]
async fn second_instance_fences_the_first_in_the_middle_of_a_transaction() -> Result<()> {
    let (source, target) = Site::pair(2).await?;
    write(&source.client, "t", 0..3000, 100).await?;
    let mut first = source.mirror_to(&target, "t --rate-limit 20KB")?;
    wait_for_progress(&first).await?;
    ensure!(first.metric("cairn_mirror_lag_offsets").await? > Some(1000.0), "the rate limit leaves a lag");

    let other = source.copy_to(&target, "t --prefix other.", 1).await?;
    ensure!(other.output().contains("choose another --name"), "{}", other.output());
    wait_for_progress(&first).await.context("a mirror with other options must not fence the running one")?;

    let second = source.mirror_to(&target, "t")?;
    assert_eq!(first.exit_code(false).await?, Some(1));
    ensure!(first.output().contains(r#""fenced":true"#), "{}", first.output());
    assert_eq!(second.wait_for_copy(&source.client, "t", &target.client, "t").await?, 3000);
    second.kill()
}
