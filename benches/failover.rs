//! Measures the loss of one broker out of three from the client's side: the time from the fault to the first
//! acknowledgement of a record sent after it, and the time until many partitions have leaders again.
//! Each broker has its own host, topics have three replicas, and the load is light with acks=all.
//!
//! `cargo bench -p cairn-benches --bench failover -- [--runs N] [kill|kill-controller|link-down|drain|partitions]…`
#![expect(clippy::print_stdout, reason = "it prints its figures")]

#[path = "failover/partitions.rs"]
mod partitions;
#[path = "failover/probe.rs"]
mod probe;

use anyhow::{Context as _, Result, ensure};
use cairn_benches::{figures::percentile_us, program};
use cairn_client::{Client, ClusterStatus, NewTopic};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    fixture::Fixture,
    sandbox,
};
use probe::Probe;
use std::time::{Duration, Instant};
use tokio::task::block_in_place;

const TOPIC: &str = "failover";
const RUNS_DEFAULT: usize = 50;
/// How long traffic runs before the fault, so that the fault hits a working cluster.
const WARMUP: Duration = Duration::from_millis(700);
const FULL_ISR_TIMEOUT: Duration = Duration::from_secs(60);

/// A benchmark's name, what it measures, and its target.
type Row = (&'static str, Measurement, &'static str);

#[derive(Clone, Copy, Debug)]
enum Measurement {
    /// How long an application waits after this fault hits the leader.
    Wait(Fault),
    /// The time until many partitions have leaders again.
    Partitions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// `kill -9` of the leader, with the controller elsewhere.
    Kill,
    /// `kill -9` of a leader that is the controller.
    KillController,
    /// The network link of the leader's host goes down.
    LinkDown,
    /// SIGTERM to the leader.
    Drain,
}

const ROWS: &[Row] = &[
    ("kill", Measurement::Wait(Fault::Kill), "p50 <= 500 ms, p99 <= 1000 ms"),
    ("kill-controller", Measurement::Wait(Fault::KillController), "p99 <= 4000 ms"),
    ("link-down", Measurement::Wait(Fault::LinkDown), "p99 <= 3000 ms"),
    ("drain", Measurement::Wait(Fault::Drain), "0 errors, p99 of produce <= 3 x its normal"),
    ("partitions", Measurement::Partitions, "<= 2000 ms"),
];

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).filter(|argument| argument != "--bench").collect();
    if !sandbox::is_inside()? {
        return sandbox::enter_with(&arguments);
    }
    let runs = arguments.iter().position(|argument| argument == "--runs");
    let runs = runs.and_then(|at| arguments.get(at + 1)).map_or(Ok(RUNS_DEFAULT), |runs| runs.parse())?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let rows = ROWS.iter().filter(|(name, ..)| arguments.iter().any(|argument| argument == name));
    let rows: Vec<&Row> = if rows.clone().count() == 0 { ROWS.iter().collect() } else { rows.collect() };
    for (name, measurement, target) in rows {
        let line = runtime.block_on(async {
            match measurement {
                Measurement::Wait(fault) => measure(*fault, runs).await,
                Measurement::Partitions => partitions::measure(runs.min(5)).await,
            }
        })?;
        println!("{name}: {line}; to reach: {target}");
    }
    Ok(())
}

/// Starts three brokers with default settings.
fn start_three_brokers(fixture: &Fixture) -> Result<Cluster> {
    let options = ClusterOptions { hosts: true, arguments: Vec::new(), ..ClusterOptions::of(3) };
    block_in_place(|| Cluster::start(fixture, &options.expecting_warnings()))
}

fn new_fixture() -> Result<Fixture> {
    Fixture::new(
        &program("cairn-broker", env!("CARGO_BIN_EXE_bench-cairn-broker")),
        &program("cairn", env!("CARGO_BIN_EXE_bench-cairn")),
    )
}

/// Polls the cluster status until `find` returns a value.
async fn wait_for_status<T>(
    client: &Client,
    description: &str,
    timeout: Duration,
    find: impl Fn(&ClusterStatus) -> Option<T>,
) -> Result<T> {
    let started = Instant::now();
    loop {
        let status = client.admin().cluster_status().await;
        if let Some(found) = status.as_ref().ok().and_then(&find) {
            return Ok(found);
        }
        ensure!(started.elapsed() < timeout, "{description}: not within {timeout:?}, {status:?}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn measure(fault: Fault, runs: usize) -> Result<String> {
    let fixture = new_fixture()?;
    let mut cluster = start_three_brokers(&fixture)?;
    let client = cluster.client().await?;
    client.admin().create_topic(NewTopic::named(TOPIC).replication_factor(3)).await?;
    let mut waits = Vec::new();
    let mut normal = Vec::new();
    let mut during = Vec::new();
    let mut errors = 0;
    for _ in 0..runs {
        let leader = wait_for_full_isr(&client, fault).await?;
        let probe = Probe::start(&client, TOPIC).await?;
        tokio::time::sleep(WARMUP).await;
        let fault_at = Instant::now();
        block_in_place(|| inject(&mut cluster, fault, leader))?;
        let samples = probe.finish_after(fault_at).await?;
        block_in_place(|| repair(&mut cluster, fault, leader))?;
        let next = samples.iter().filter(|sample| sample.sent >= fault_at && sample.error.is_none());
        let next =
            next.map(|sample| sample.completed).min().context("nothing was acknowledged afterwards")?;
        waits.push(next - fault_at);
        errors += samples.iter().filter(|sample| sample.error.is_some()).count();
        for sample in samples {
            let latencies = if sample.completed < fault_at { &mut normal } else { &mut during };
            latencies.push(sample.completed - sample.sent);
        }
    }
    block_in_place(|| cluster.kill_all())?;
    let ms = |durations: &mut [Duration], quantile| percentile_us(durations, quantile) / 1e3;
    Ok(format!(
        "{runs} runs, next acknowledgement after p50 {:.0} ms, p99 {:.0} ms, at most {:.0} ms; {errors} errors; latency of a \
         record p99 {:.1} ms before, {:.1} ms from then on",
        ms(&mut waits, 0.5),
        ms(&mut waits, 0.99),
        ms(&mut waits, 1.0),
        ms(&mut normal, 0.99),
        ms(&mut during, 0.99)
    ))
}

fn inject(cluster: &mut Cluster, fault: Fault, leader: u8) -> Result<()> {
    match fault {
        Fault::Kill | Fault::KillController => cluster.kill(leader),
        Fault::LinkDown => cluster.set_link_up(leader, false),
        Fault::Drain => cluster.stop(leader),
    }
}

fn repair(cluster: &mut Cluster, fault: Fault, leader: u8) -> Result<()> {
    if fault == Fault::LinkDown { cluster.set_link_up(leader, true) } else { cluster.start_one(leader) }
}

/// Waits until all replicas are in sync and the leader is, or is not, the controller, as the fault requires. Returns the
/// leader.
async fn wait_for_full_isr(client: &Client, fault: Fault) -> Result<u8> {
    let started = Instant::now();
    loop {
        if let (Ok(topic), Ok(status)) =
            (client.admin().describe_topic(TOPIC).await, client.admin().cluster_status().await)
            && let [partition] = topic.partitions.as_slice()
            && let (Some(leader), 3) = (partition.leader, partition.isr.len())
        {
            let is_controller = status.controller == Some(leader);
            if is_controller == (fault == Fault::KillController) || fault == Fault::Drain {
                return Ok(u8::try_from(leader)?);
            }
            // Recreate the topic to get another random leader placement.
            client.admin().delete_topic(TOPIC).await?;
            client.admin().create_topic(NewTopic::named(TOPIC).replication_factor(3)).await?;
        }
        ensure!(started.elapsed() < FULL_ISR_TIMEOUT, "the cluster is not whole after {FULL_ISR_TIMEOUT:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
