//! Injects faults while the workload of `cairn verify cluster --queues` runs.

use super::{DISK_BYTES, Fault, POLL_INTERVAL, fault, wait_for_full_isr};
use crate::{
    cluster::{Cluster, ClusterOptions},
    fixture::Fixture,
};
use anyhow::{Context as _, Result, ensure};
use cairn_cli::queue_workload::{Action, QueueOptions, QueueWorkload};
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use std::time::{Duration, Instant};
use tokio::task::block_in_place;

/// After a fault is reverted, a broker must confirm an acknowledgement within this time. It covers two request timeouts.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);

/// Injects `faults` in order into a cluster of three brokers. Must run in a sandbox (`crate::sandbox`). Returns a line of counts.
///
/// # Errors
/// The history has an anomaly, a client failed or stalled, or the cluster did not recover.
pub async fn run(fixture: &Fixture, faults: &[Fault], random: &mut ChaCha8Rng) -> Result<String> {
    let options = ClusterOptions { hosts: true, disk_bytes: Some(DISK_BYTES), ..ClusterOptions::of(3) };
    let mut cluster = block_in_place(|| Cluster::start(fixture, &options.expecting_warnings()))?;
    let client = cluster.client().await?;
    let options = QueueOptions::named("jobs");
    options.create(&client).await?;
    let workload = QueueWorkload::start(&client, options).await?;
    wait_for_progress(&workload).await?;
    for (cycle, &fault) in faults.iter().enumerate() {
        tokio::time::sleep(Duration::from_millis(random.random_range(200..1500))).await;
        let status = client.admin().cluster_status().await.ok();
        let controller = status.and_then(|status| u8::try_from(status.controller?).ok());
        block_in_place(|| fault::inject(&mut cluster, fault, controller, random))?;
        if fault.destroys_replica() {
            for topic in client.admin().list_topics().await? {
                wait_for_full_isr(&client, &topic.name, cluster.ids().len()).await?;
            }
        }
        wait_for_progress(&workload)
            .await
            .with_context(|| format!("after {} in cycle {cycle}", fault.name()))?;
    }
    let history = workload.finish().await?;
    let [accepted, released] = [Action::Accept, Action::Release].map(|action| history.confirmed(action));
    let inputs = history.inputs.len();
    let dead = history.dead_letters();
    let errors = &history.errors;
    let summary = format!(
        "{inputs} inputs, {accepted} accepted, {released} releases, {dead} dead; errors: {errors:#?}"
    );
    let anomalies = history.anomalies();
    let first: Vec<_> = anomalies.iter().map(|(kind, found)| (kind, found.len(), found.first())).collect();
    ensure!(first.is_empty(), "anomalies, with the first of each kind: {first:#?}; {summary}");
    ensure!(history.failures.is_empty(), "clients failed: {:#?}; {summary}", history.failures);
    ensure!(
        history.is_complete && accepted > 0 && released > 0 && dead > 0,
        "too little was checked; {summary}"
    );
    block_in_place(|| cluster.kill_all())?;
    Ok(summary)
}

async fn wait_for_progress(workload: &QueueWorkload) -> Result<()> {
    let before = workload.confirmed();
    let started = Instant::now();
    while workload.confirmed() == before {
        ensure!(
            started.elapsed() < PROGRESS_TIMEOUT,
            "no acknowledgement was confirmed for {PROGRESS_TIMEOUT:?}"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
