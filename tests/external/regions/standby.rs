//! The primary region fails under load, and a consumer group continues in the standby region.

use super::{Site, link::Link};
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, NewTopic, OffsetReset};
use cairn_tests::{
    cluster::Host,
    mirror::{MirrorProcess, compare, numbered, numbers},
    reading::read_all,
    sandbox,
    waiting::eventually,
};
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};
use tokio::time::{sleep, timeout};

const ROUND_TRIP: Duration = Duration::from_millis(80);
const TIMEOUT: Duration = Duration::from_secs(60);
/// Five seconds of records: one each for the group's commit interval and the mirror's refresh, and three for a slow machine.
const REPEATED_MAX: usize = 5000;

/// Writes 1,000 records per second until the future is dropped.
async fn produce(client: &Client) -> Result<()> {
    let producer = client.producer().build().await?;
    let mut ticks = tokio::time::interval(Duration::from_millis(1));
    for number in 0.. {
        ticks.tick().await;
        drop(producer.send(numbered("orders", number, 200)).await?);
    }
    Ok(())
}

/// Consumes as a member that commits every second, until the future is dropped.
async fn consume(client: &Client, consumed: &mut BTreeSet<u64>) -> Result<()> {
    let member = client.consumer().group("billing").topics(["orders"]).auto_commit(Duration::from_secs(1));
    let mut member = member.build().await?;
    loop {
        consumed.extend(numbers(&[member.next_record().await.context("a record")??]));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "measures: .ci/extended regions"]
async fn group_fails_over_to_the_standby_without_skipping_a_record() -> Result<()> {
    if !sandbox::enter()? {
        return Ok(());
    }
    let flags = [("--offsets-topic-partitions", "3")];
    let mut primary = Site::start(3, true, &flags)?;
    let standby = Site::start(3, false, &flags)?;
    let link = |id| Link::between(&primary.cluster, Host::Clients, Host::Broker(id), ROUND_TRIP);
    let links = [link(1)?, link(2)?, link(3)?];
    let client = primary.cluster.client().await?;
    let standby_client = standby.cluster.client().await?;
    client.admin().create_topic(NewTopic::named("orders").partitions(6)).await?;
    let source = primary.cluster.addresses();
    let target = standby.cluster.addresses();
    let mut mirror = MirrorProcess::start(
        crate::programs::cairn(),
        &source,
        &target,
        "--regex .* --groups .* --refresh-interval 1s",
    )?;
    mirror.wait_for("copying", 1).await?;
    let mut consumed = BTreeSet::new();
    tokio::select! {
        failed = Box::pin(produce(&client)) => failed?,
        failed = Box::pin(consume(&client, &mut consumed)) => failed?,
        () = sleep(Duration::from_millis(rand::random_range(12_000..14_000))) => {}
    }
    links.iter().for_each(|link| link.set_cut(true));
    primary.cluster.kill_all()?;
    client.close().await;

    let failed_at = Instant::now();
    assert_eq!(mirror.exit_code(true).await?, Some(0));
    // The standby needs a record for the group to read, even if it has processed all copies.
    standby_client.producer().build().await?.send_and_wait(numbered("orders", u64::MAX, 1)).await?;
    let member =
        standby_client.consumer().group("billing").topics(["orders"]).offset_reset(OffsetReset::None);
    let mut member = member.build().await?;
    let mut next = async || anyhow::Ok(timeout(TIMEOUT, member.next_record()).await?.context("a record")??);
    let mut after = BTreeSet::from_iter(numbers(&[next().await?]));
    let recovery = failed_at.elapsed();
    let mut copy = read_all(&standby_client, "orders").await?;
    let copied = BTreeSet::from_iter(numbers(&copy));
    while !copied.iter().all(|number| consumed.contains(number) || after.contains(number)) {
        after.extend(numbers(&[next().await.context("the group skipped a record")?]));
    }
    while let Ok(record) = timeout(Duration::from_secs(1), next()).await {
        after.extend(numbers(&[record?]));
    }

    links.iter().for_each(|link| link.set_cut(false));
    tokio::task::block_in_place(|| primary.cluster.start_all())?;
    let client = primary.cluster.client().await?;
    let mut records = eventually("the primary", async || read_all(&client, "orders").await.map(Some)).await?;
    let missing = numbers(&records).iter().filter(|number| !copied.contains(number)).count();
    let repeated = consumed.intersection(&after).count();
    println!("of {} records, the standby lacked {missing}; the group repeated {repeated}", records.len());
    println!("the group had its first record {recovery:.2?} after the failover began");
    ensure!(consumed.len() > 2 * REPEATED_MAX, "the group read only {} records", consumed.len());
    ensure!(repeated <= REPEATED_MAX, "the group's offsets on the standby were out of date");

    // The mirror delivers the missing records when the primary is back.
    let mut mirror =
        MirrorProcess::start(crate::programs::cairn(), &source, &target, "--regex .* --exit-at-end")?;
    assert_eq!(mirror.exit_code(false).await?, Some(0), "{}", mirror.output());
    records = read_all(&client, "orders").await?;
    copy = read_all(&standby_client, "orders").await?;
    copy.retain(|record| !record.headers.is_empty());
    compare(&records, &copy)
}
