//! Measures how soon many partitions have leaders again after one of three brokers, which led a third of them, is killed.

use super::{new_fixture, start_three_brokers, wait_for_status};
use anyhow::{Context as _, Result};
use cairn_client::{Client, NewTopic};
use std::time::{Duration, Instant};
use tokio::task::block_in_place;

const PARTITIONS: u32 = 10_000;
const FULL_ISR_TIMEOUT: Duration = Duration::from_secs(300);
const ELECTION_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn measure(runs: usize) -> Result<String> {
    let fixture = new_fixture()?;
    let mut cluster = start_three_brokers(&fixture)?;
    let client = cluster.client().await?;
    let started = Instant::now();
    client.admin().create_topic(NewTopic::named("wide").partitions(PARTITIONS).replication_factor(3)).await?;
    let mut waits = Vec::new();
    let mut in_sync_after = Vec::new();
    for _ in 0..runs {
        let (victim, led) = wait_for_full_isr(&client).await?;
        in_sync_after.push(started.elapsed());
        let killed_at = Instant::now();
        block_in_place(|| cluster.kill(victim))?;
        wait_for_new_leaders(&client, victim).await?;
        waits.push((killed_at.elapsed(), led));
        block_in_place(|| cluster.start_one(victim))?;
    }
    block_in_place(|| cluster.kill_all())?;
    waits.sort_unstable();
    let (longest, _) = waits.last().context("no run")?;
    let per_run: Vec<_> =
        waits.iter().map(|(wait, led)| format!("{} ms for {led}", wait.as_millis())).collect();
    let creation_seconds = in_sync_after.first().map_or(0.0, Duration::as_secs_f64);
    Ok(format!(
        "{PARTITIONS} partitions, made in {creation_seconds:.1} s; all led again after at most {} ms ({})",
        longest.as_millis(),
        per_run.join(", ")
    ))
}

/// Waits until all replicas are in sync. Returns a broker that is not the controller, and how many partitions it leads.
async fn wait_for_full_isr(client: &Client) -> Result<(u8, u64)> {
    let victim = wait_for_status(client, "all replicas in sync", FULL_ISR_TIMEOUT, |status| {
        let others = status.brokers.iter().filter(|broker| Some(broker.broker_id) != status.controller);
        let victim = others.max_by_key(|broker| broker.leads).filter(|broker| broker.leads > 0)?;
        let is_in_sync = status.degraded_partitions == 0 && status.partitions == u64::from(PARTITIONS);
        is_in_sync.then_some((victim.broker_id, victim.leads))
    });
    let (victim, leads) = victim.await?;
    Ok((u8::try_from(victim)?, leads))
}

async fn wait_for_new_leaders(client: &Client, victim: u8) -> Result<()> {
    wait_for_status(client, "a leader for every partition", ELECTION_TIMEOUT, |status| {
        let mut brokers = status.brokers.iter();
        let leads = brokers.any(|broker| broker.broker_id == u32::from(victim) && broker.leads > 0);
        (status.partitions_without_leader == 0 && !leads).then_some(())
    })
    .await
}
