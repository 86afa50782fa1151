//! Repeatedly injects faults into real processes while clients of both protocols produce and consume, then checks the
//! client history. A successful run reports its number of cycles and the longest client waits.

mod fault;
pub mod functions;
pub mod queues;
pub mod transactions;

pub use fault::{FAULTS, Fault};

use crate::{
    cluster::{Cluster, ClusterOptions},
    fixture::{Fixture, check_history},
    kafka_load::KafkaLoad,
};
use anyhow::{Context as _, Result, ensure};
use cairn_cli::{
    history::Recorder,
    workload::{self, Workload, WorkloadOptions},
};
use cairn_client::Client;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use std::time::{Duration, Instant};

/// Cycles per topic. This bounds the history held in memory.
const CYCLES_PER_ROUND: u32 = 20;
/// After a fault is reverted, the next acknowledgement must arrive within this time.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);
/// After a fault is reverted, all replicas must be in sync within this time.
const FULL_ISR_TIMEOUT: Duration = Duration::from_secs(90);
/// After an immediately detected fault, producers must not have to wait for the replica lag timeout of 10 s.
const ACK_GAP_MAX: Duration = Duration::from_secs(9);
/// The longest that any one record may wait after an immediately detected fault. A quorum election (2 s), a dead
/// broker's session timeout (2 s), a connection attempt (3 s) and the retry backoff (1 s) can add up, and can recur
/// with the next fault. The sum is doubled for slow machines.
const ACK_LATENCY_MAX: Duration = Duration::from_secs(32);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const DISK_BYTES: u64 = 256 << 20;
/// The first client number of the Kafka clients.
const FIRST_KAFKA_CLIENT: u32 = 100;

/// The results of a run.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// Number of faults applied and reverted.
    pub cycles: u32,
    /// Acknowledged records of both protocols.
    pub acknowledged: u64,
    /// The longest time without any acknowledgement to the Rust client.
    pub longest_ack_gap: Duration,
    /// The longest time from a send of the Rust client to its acknowledgement.
    pub slowest_ack: Duration,
}

/// Injects `fault` for `cycles` cycles. Must run in a sandbox (`crate::sandbox`). Returns the summary and any
/// violation.
pub async fn run(
    fixture: &Fixture,
    brokers: u8,
    fault: Fault,
    cycles: u32,
    random: &mut ChaCha8Rng,
) -> (Summary, Result<()>) {
    let mut summary = Summary::default();
    let outcome = run_rounds(fixture, brokers, fault, cycles, &mut summary, random).await;
    (summary, outcome)
}

async fn run_rounds(
    fixture: &Fixture,
    brokers: u8,
    fault: Fault,
    cycles: u32,
    summary: &mut Summary,
    random: &mut ChaCha8Rng,
) -> Result<()> {
    let options = ClusterOptions { hosts: true, disk_bytes: Some(DISK_BYTES), ..ClusterOptions::of(brokers) };
    let mut cluster = tokio::task::block_in_place(|| Cluster::start(fixture, &options.expecting_warnings()))?;
    while summary.cycles < cycles {
        let count = CYCLES_PER_ROUND.min(cycles - summary.cycles);
        round(&mut cluster, fault, count, summary, random)
            .await
            .with_context(|| format!("{}, after {} cycles", fault.name(), summary.cycles))?;
    }
    tokio::task::block_in_place(|| cluster.kill_all())
}

async fn round(
    cluster: &mut Cluster,
    fault: Fault,
    cycles: u32,
    summary: &mut Summary,
    random: &mut ChaCha8Rng,
) -> Result<()> {
    let client = cluster.client().await?;
    let options = WorkloadOptions::to(format!("{}-{}", fault.name(), summary.cycles));
    let topic = options.topic.to_string();
    let partitions = options.partitions;
    client.admin().create_topic(workload::topic(&options)).await?;
    let recorder = Recorder::default();
    let workload = Workload::start(&client, options, &recorder).await?;
    let kafka =
        KafkaLoad::start(cluster.kafka_addresses(), &topic, partitions, FIRST_KAFKA_CLIENT, &recorder);
    for _ in 0..cycles {
        wait_for_ack(&recorder).await?;
        tokio::time::sleep(Duration::from_millis(random.random_range(200..1500))).await;
        let controller = match fault {
            Fault::KillController | Fault::CutLink | Fault::CutOff => {
                client.admin().cluster_status().await.ok().and_then(|status| status.controller)
            }
            _ => None,
        };
        let controller = controller.and_then(|id| u8::try_from(id).ok());
        tokio::task::block_in_place(|| fault::inject(cluster, fault, controller, random))?;
        summary.cycles += 1;
        if fault.destroys_replica() {
            wait_for_full_isr(&client, &topic, cluster.ids().len()).await?;
        }
    }
    wait_for_ack(&recorder).await?;
    wait_for_full_isr(&client, &topic, cluster.ids().len()).await?;
    kafka.finish().await?;
    let report = check_history(workload, &recorder).await?;
    let errors_allowed = report.produce_errors.is_empty() || fault.may_cause_errors();
    ensure!(errors_allowed, "applications received errors: {:?}", report.produce_errors);
    let ack_gap = report.longest_silence;
    let slowest = report.max_ack_latency;
    if fault.is_detected_immediately() {
        ensure!(ack_gap < ACK_GAP_MAX, "nothing was acknowledged for {ack_gap:?}");
        ensure!(
            slowest < ACK_LATENCY_MAX,
            "a record waited {slowest:?} for its acknowledgement while others were acknowledged"
        );
    }
    summary.acknowledged += recorder.acknowledged();
    summary.longest_ack_gap = summary.longest_ack_gap.max(ack_gap);
    summary.slowest_ack = summary.slowest_ack.max(slowest);
    client.admin().delete_topic(&topic).await?;
    Ok(())
}

/// Waits for the next acknowledgement.
async fn wait_for_ack(recorder: &Recorder) -> Result<()> {
    let before = recorder.acknowledged();
    let started = Instant::now();
    while recorder.acknowledged() == before {
        ensure!(started.elapsed() < PROGRESS_TIMEOUT, "nothing was acknowledged for {PROGRESS_TIMEOUT:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Waits until every partition has a leader and all of its replicas in sync.
async fn wait_for_full_isr(client: &Client, topic: &str, brokers: usize) -> Result<()> {
    let started = Instant::now();
    loop {
        let described = client.admin().describe_topic(topic).await;
        let wanted = brokers.min(3);
        if let Ok(described) = &described
            && described
                .partitions
                .iter()
                .all(|partition| partition.leader.is_some() && partition.isr.len() == wanted)
        {
            return Ok(());
        }
        ensure!(started.elapsed() < FULL_ISR_TIMEOUT, "replicas are missing: {described:#?}");
        tokio::time::sleep(POLL_INTERVAL * 4).await;
    }
}
