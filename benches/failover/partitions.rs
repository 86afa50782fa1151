//! Measures how soon many partitions have leaders again after one of three brokers, which led a third of them, is killed.

use super::{scene, status_with, three};
use anyhow::{Context as _, Result};
use cairn_client::{Client, NewTopic};
use std::time::{Duration, Instant};
use tokio::task::block_in_place;

const PARTITIONS: u32 = 10_000;
const WHOLE_WITHIN: Duration = Duration::from_secs(300);
const LED_WITHIN: Duration = Duration::from_secs(60);

pub(super) async fn measure(runs: usize) -> Result<String> {
    let scene = scene()?;
    let mut cluster = three(&scene)?;
    let client = cluster.client().await?;
    let began = Instant::now();
    client.admin().create_topic(NewTopic::named("wide").partitions(PARTITIONS).replication_factor(3)).await?;
    let mut waits = Vec::new();
    let mut whole_after = Vec::new();
    for _ in 0..runs {
        let (victim, led) = whole(&client).await?;
        whole_after.push(began.elapsed());
        let struck = Instant::now();
        block_in_place(|| cluster.kill(victim))?;
        led_again(&client, victim).await?;
        waits.push((struck.elapsed(), led));
        block_in_place(|| cluster.start_one(victim))?;
    }
    block_in_place(|| cluster.kill_all())?;
    waits.sort_unstable();
    let (longest, _) = waits.last().context("no run")?;
    let each: Vec<_> = waits.iter().map(|(wait, led)| format!("{} ms for {led}", wait.as_millis())).collect();
    let made = whole_after.first().map_or(0.0, Duration::as_secs_f64);
    Ok(format!(
        "{PARTITIONS} partitions, made in {made:.1} s; all led again after at most {} ms ({})",
        longest.as_millis(),
        each.join(", ")
    ))
}

/// Waits until all replicas are in sync. Returns a broker that is not the controller, and how many partitions it leads.
async fn whole(client: &Client) -> Result<(u8, u64)> {
    let victim = status_with(client, "all replicas in sync", WHOLE_WITHIN, |status| {
        let others = status.brokers.iter().filter(|broker| Some(broker.broker_id) != status.controller);
        let victim = others.max_by_key(|broker| broker.leads).filter(|broker| broker.leads > 0)?;
        let is_whole = status.degraded_partitions == 0 && status.partitions == u64::from(PARTITIONS);
        is_whole.then_some((victim.broker_id, victim.leads))
    });
    let (victim, leads) = victim.await?;
    Ok((u8::try_from(victim)?, leads))
}

async fn led_again(client: &Client, victim: u8) -> Result<()> {
    status_with(client, "a leader for every partition", LED_WITHIN, |status| {
        let mut brokers = status.brokers.iter();
        let leads = brokers.any(|broker| broker.broker_id == u32::from(victim) && broker.leads > 0);
        (status.partitions_without_leader == 0 && !leads).then_some(())
    })
    .await
}
