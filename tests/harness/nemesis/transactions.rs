//! Injects faults while the workload of `cairn verify cluster --transactions` runs twice: once with the Rust client's
//! group members, and once with processors and a reader that use the Kafka protocol.

use super::{DISK_BYTES, Fault, POLL_INTERVAL, fault, wait_for_full_isr};
use crate::{
    cluster::{Cluster, ClusterOptions},
    fixture::Fixture,
    kafka_load::KafkaTransactions,
};
use anyhow::{Context as _, Result, ensure};
use cairn_cli::transaction_workload::{
    Outcome, TransactionOptions, TransactionRecorder, TransactionWorkload, check,
};
use cairn_client::Client;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use std::time::{Duration, Instant};
use tokio::task::block_in_place;

/// After a fault is reverted, each client must commit within this time. It covers a request timeout, a session timeout
/// and a transaction timeout.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(60);

/// One client's workload.
struct Run {
    options: TransactionOptions,
    recorder: TransactionRecorder,
    workload: TransactionWorkload,
}

/// Injects `faults` in order into a cluster of three brokers. Must run in a sandbox (`crate::sandbox`). Returns one line
/// of counts per client.
///
/// # Errors
/// A history has an anomaly, a client failed or stalled, or the cluster did not recover.
pub async fn run(fixture: &Fixture, faults: &[Fault], random: &mut ChaCha8Rng) -> Result<[String; 2]> {
    let options = ClusterOptions { hosts: true, disk_bytes: Some(DISK_BYTES), ..ClusterOptions::of(3) };
    let mut cluster = block_in_place(|| Cluster::start(fixture, &options.expecting_warnings()))?;
    let client = cluster.client().await?;
    let rust = Run::start(&client, TransactionOptions::named("rust")).await?;
    let kafka =
        Run::start(&client, TransactionOptions { members: 0, ..TransactionOptions::named("kafka") }).await?;
    let kafka_clients = KafkaTransactions::start(cluster.kafka_addresses(), &kafka.options, &kafka.recorder);
    tokio::try_join!(rust.wait_for_commit(), kafka.wait_for_commit())?;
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
        tokio::try_join!(rust.wait_for_commit(), kafka.wait_for_commit())
            .with_context(|| format!("after {} in cycle {cycle}", fault.name()))?;
    }
    let (_, ends) = tokio::try_join!(rust.workload.finish(), kafka.workload.finish())?;
    kafka_clients.finish(ends).await?;
    let summaries = [summarize("Rust client", &rust.recorder)?, summarize("Kafka client", &kafka.recorder)?];
    block_in_place(|| cluster.kill_all())?;
    Ok(summaries)
}

impl Run {
    async fn start(client: &Client, options: TransactionOptions) -> Result<Self> {
        for topic in options.topics() {
            client.admin().create_topic(topic).await?;
        }
        let recorder = TransactionRecorder::default();
        let workload = TransactionWorkload::start(client, options.clone(), &recorder).await?;
        Ok(Self { options, recorder, workload })
    }

    /// Waits for the next acknowledged commit.
    async fn wait_for_commit(&self) -> Result<()> {
        let before = self.recorder.count(Outcome::Committed);
        let started = Instant::now();
        while self.recorder.count(Outcome::Committed) == before {
            if started.elapsed() > COMMIT_TIMEOUT {
                let name = &self.options.input;
                let history = self.recorder.take();
                anyhow::bail!(
                    "{name}: no commit for {COMMIT_TIMEOUT:?}: {:#?} {:#?}",
                    history.failures,
                    history.errors
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

/// Checks a finished workload's history, and returns its counts.
///
/// # Errors
/// The history has an anomaly, a client failed, or too little was checked.
pub fn summarize(client: &str, recorder: &TransactionRecorder) -> Result<String> {
    let history = recorder.take();
    let [committed, aborted, unknown] =
        [Outcome::Committed, Outcome::Aborted, Outcome::Unknown].map(|outcome| history.count(outcome));
    let summary = format!(
        "{client}: {} inputs, {committed} committed, {aborted} aborted, {unknown} unknown; errors: {:#?}",
        history.inputs.len(),
        history.errors
    );
    let anomalies = check(&history);
    let first: Vec<_> = anomalies.iter().take(10).collect();
    ensure!(anomalies.is_empty(), "{} anomalies, the first: {first:#?}; {summary}", anomalies.len());
    ensure!(history.failures.is_empty(), "clients failed: {:#?}; {summary}", history.failures);
    let is_complete = history.is_drained && history.readings.values().all(|reading| reading.is_complete);
    ensure!(is_complete && committed > 0 && aborted > 0, "too little was checked; {summary}");
    Ok(summary)
}
