//! Repeatedly injects faults into real processes while clients of both protocols produce and consume, then checks the
//! client history. A successful run reports its number of cycles and the longest client waits.

mod fault;

pub use fault::{FAULTS, Fault};

use crate::{
    cluster::{Cluster, ClusterOptions},
    kafka_load::KafkaLoad,
    scene::{Scene, judge},
};
use anyhow::{Context as _, Result, ensure};
use cairn_cli::{
    history::Recorder,
    workload::{self, Workload, WorkloadOptions},
};
use cairn_client::Client;
use rand::Rng as _;
use rand_chacha::ChaCha8Rng;
use std::time::{Duration, Instant};

/// Cycles per topic. This bounds the history held in memory.
const ROUND: u32 = 20;
/// After a fault is reverted, the next acknowledgement must arrive within this time.
const GOES_ON_WITHIN: Duration = Duration::from_secs(30);
/// After a fault is reverted, all replicas must be in sync within this time.
const COMPLETE_WITHIN: Duration = Duration::from_secs(90);
/// After an immediately detected fault, producers must not have to wait for the replica lag timeout of 10 s.
const SILENCE_MAX: Duration = Duration::from_secs(9);
/// The longest that any one record may wait after an immediately detected fault. A quorum election (2 s), a dead
/// broker's session timeout (2 s), a connection attempt (3 s) and the retry backoff (1 s) can add up, and can recur
/// with the next fault. The sum is doubled for slow machines.
const ANSWER_MAX: Duration = Duration::from_secs(32);
const LOOK_EVERY: Duration = Duration::from_millis(50);
const DISK_BYTES: u64 = 256 << 20;
/// The first client number of the Kafka clients.
const KAFKA_CLIENTS: u32 = 100;

/// The results of a run.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// Number of faults applied and reverted.
    pub cycles: u32,
    /// Acknowledged records of both protocols.
    pub acknowledged: u64,
    /// The longest time without any acknowledgement to the Rust client.
    pub longest_silence: Duration,
    /// The longest time from a send of the Rust client to its acknowledgement.
    pub slowest_answer: Duration,
}

/// Injects `fault` for `cycles` cycles. Must run in a sandbox (`crate::sandbox`). Returns the summary and any
/// violation.
pub async fn run(
    scene: &Scene,
    brokers: u8,
    fault: Fault,
    cycles: u32,
    random: &mut ChaCha8Rng,
) -> (Summary, Result<()>) {
    let mut summary = Summary::default();
    let outcome = strike_in_rounds(scene, brokers, (fault, cycles), &mut summary, random).await;
    (summary, outcome)
}

async fn strike_in_rounds(
    scene: &Scene,
    brokers: u8,
    (fault, cycles): (Fault, u32),
    summary: &mut Summary,
    random: &mut ChaCha8Rng,
) -> Result<()> {
    let options = ClusterOptions { hosts: true, disk_bytes: Some(DISK_BYTES), ..ClusterOptions::of(brokers) };
    let mut cluster = tokio::task::block_in_place(|| Cluster::start(scene, &options.expecting_warnings()))?;
    while summary.cycles < cycles {
        let count = ROUND.min(cycles - summary.cycles);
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
    let (topic, partitions) = (options.topic.to_string(), options.partitions);
    client.admin().create_topic(workload::topic(&options)).await?;
    let recorder = Recorder::default();
    let workload = Workload::start(&client, options, &recorder).await?;
    let kafka = KafkaLoad::start(cluster.kafka_addresses(), &topic, partitions, KAFKA_CLIENTS, &recorder);
    for _ in 0..cycles {
        acknowledges(&recorder).await?;
        tokio::time::sleep(Duration::from_millis(random.random_range(200..1500))).await;
        let controller = match fault {
            Fault::KillController => {
                client.admin().cluster_status().await.ok().and_then(|status| status.controller)
            }
            _ => None,
        };
        let controller = controller.and_then(|id| u8::try_from(id).ok());
        tokio::task::block_in_place(|| fault::strike(cluster, fault, controller, random))?;
        summary.cycles += 1;
        if fault.costs_a_copy() {
            complete(&client, &topic, cluster.ids().len()).await?;
        }
    }
    acknowledges(&recorder).await?;
    complete(&client, &topic, cluster.ids().len()).await?;
    kafka.finish().await?;
    let report = judge(workload, &recorder).await?;
    let told_nothing = report.produce_errors.is_empty() || fault.may_be_told();
    ensure!(told_nothing, "applications received errors: {:?}", report.produce_errors);
    let (silence, slowest) = (report.longest_silence, report.slowest_answer);
    if fault.is_noticed_at_once() {
        ensure!(silence < SILENCE_MAX, "nothing was acknowledged for {silence:?}");
        ensure!(
            slowest < ANSWER_MAX,
            "a record waited {slowest:?} for its acknowledgement while others were acknowledged"
        );
    }
    summary.acknowledged += recorder.acknowledged();
    summary.longest_silence = summary.longest_silence.max(silence);
    summary.slowest_answer = summary.slowest_answer.max(slowest);
    client.admin().delete_topic(&topic).await?;
    Ok(())
}

/// Waits for the next acknowledgement.
async fn acknowledges(recorder: &Recorder) -> Result<()> {
    let (before, began) = (recorder.acknowledged(), Instant::now());
    while recorder.acknowledged() == before {
        ensure!(began.elapsed() < GOES_ON_WITHIN, "nothing was acknowledged for {GOES_ON_WITHIN:?}");
        tokio::time::sleep(LOOK_EVERY).await;
    }
    Ok(())
}

/// Waits until every partition has a leader and all of its replicas in sync.
async fn complete(client: &Client, topic: &str, brokers: usize) -> Result<()> {
    let began = Instant::now();
    loop {
        let described = client.admin().describe_topic(topic).await;
        let wanted = brokers.min(3);
        if let Ok(described) = &described
            && described.partitions.iter().all(|one| one.leader.is_some() && one.isr.len() == wanted)
        {
            return Ok(());
        }
        ensure!(began.elapsed() < COMPLETE_WITHIN, "replicas are missing: {described:#?}");
        tokio::time::sleep(LOOK_EVERY * 4).await;
    }
}
