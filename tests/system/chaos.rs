//! `cairn chaos` and `cairn canary`.

use super::fixture;
use anyhow::{Context as _, Result, ensure};
use cairn_client::{NewTopic, Placement, PlacementLimits, Reassignment};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    command_line::{CommandLine, CommandOutput, finish},
    http::Http,
    waiting::eventually,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::{
    fs,
    io::{BufRead as _, BufReader},
    path::Path,
    process::Child,
    time::Duration,
};
use tokio::task::block_in_place;

const EXIT_TIMEOUT: Duration = Duration::from_secs(300);

/// A running command. Dropping it kills the process.
struct Running(Option<Child>);

impl Running {
    fn start(cairn: &CommandLine, arguments: &[&str]) -> Result<Self> {
        Ok(Self(Some(cairn.command(arguments).spawn()?)))
    }

    fn first_output_line(&mut self) -> Result<String> {
        let output = self.0.as_mut().and_then(|child| child.stdout.as_mut()).context("no output")?;
        Ok(BufReader::new(output).lines().next().context("the command printed nothing")??)
    }

    fn wait(mut self) -> Result<CommandOutput> {
        finish(self.0.take().context("not running")?, b"", EXIT_TIMEOUT)
    }

    fn stop(self, signal: Signal) -> Result<CommandOutput> {
        kill_process(Pid::from_child(self.0.as_ref().context("not running")?), signal)?;
        self.wait()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(child) = &mut self.0 {
            let _ = child.kill().and_then(|()| child.wait());
        }
    }
}

/// Returns the value of one series of the canary at `address`.
async fn sample(address: &str, series: &str) -> Result<f64> {
    let (_, text) = Http::new(address, None).get("/metrics").await?;
    let value = text.lines().find_map(|line| line.strip_prefix("cairn_canary_")?.strip_prefix(series));
    Ok(value.with_context(|| format!("no {series} in {text}"))?.trim().parse()?)
}

async fn wait_for_value(address: &str, series: &str, condition: impl Fn(f64) -> bool) -> Result<f64> {
    eventually(series, async || Ok(Some(sample(address, series).await?).filter(|value| condition(*value))))
        .await
}

async fn wait_for_probes(address: &str, broker: &str, result: &str) -> Result<()> {
    let series = format!(r#"probes_total{{broker="{broker}",result="{result}"}}"#);
    let before = wait_for_value(address, &series, |_| true).await?;
    wait_for_value(address, &series, |count| count >= before + 3.0).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn canary_covers_every_broker_and_counts_outages() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = Cluster::stopped(&fixture, &ClusterOptions::of(3).expecting_warnings())?;
    let cairn = CommandLine::new(crate::programs::cairn(), cluster.addresses().join(","));
    let flags = "--output json canary --listen 127.0.0.1:0 --interval 200ms --timeout 2s";
    let mut canary = Running::start(&cairn, &flags.split(' ').collect::<Vec<_>>())?;
    let started: Value = serde_json::from_str(&canary.first_output_line()?)?;
    let address = started["metrics_address"].as_str().context("no address")?;
    wait_for_probes(address, "unknown", "failure").await?;

    block_in_place(|| cluster.start_all())?;
    for broker in ["1", "2", "3"] {
        wait_for_probes(address, broker, "success").await?;
    }
    ensure!(sample(address, r#"end_to_end_latency_seconds_sum{broker="3"}"#).await? > 0.0);

    // The canary restores one partition per broker after an operator has moved them.
    let admin = cluster.client().await?.admin();
    let to_first = |partition| Reassignment {
        topic: "cairn-canary".into(),
        partition,
        to: Placement::On(vec![1, 2, 3]),
    };
    let outcomes = admin.reassign(&[0, 1, 2].map(to_first), &PlacementLimits::default()).await?;
    ensure!(outcomes.iter().all(|outcome| outcome.refused.is_none()), "{outcomes:?}");
    eventually("one partition per broker", async || {
        let partitions = admin.describe_topic("cairn-canary").await?.partitions;
        let leaders: Vec<_> =
            partitions.iter().map(|partition| (partition.replicas[0], partition.leader)).collect();
        Ok((leaders == [1, 2, 3].map(|id| (id, Some(id)))).then_some(()))
    })
    .await?;
    wait_for_value(address, r#"broker_leads{broker="3"}"#, |leads| leads > 0.0).await?;

    cluster.kill(3)?;
    wait_for_value(address, r#"broker_leads{broker="3"}"#, |leads| leads < 1.0).await?;
    wait_for_probes(address, "3", "success").await?;
    cluster.kill(2)?;
    wait_for_probes(address, "1", "failure").await?;
    canary.stop(Signal::TERM)?.expect_code(0).map(drop)
}

/// Starts `chaos run` with JSON output, and with `directory` for its temporary files.
fn start_chaos(brokers: &str, directory: &Path, flags: &str, more: &[&str]) -> Result<Running> {
    let flags = format!("--output json chaos run --rate 200 --interval 100ms {flags}");
    let mut command = CommandLine::new(crate::programs::cairn(), brokers)
        .command(flags.split(' ').chain(more.iter().copied()));
    Ok(Running(Some(command.env("TMPDIR", directory).current_dir(directory).spawn()?)))
}

fn start_local_chaos(directory: &Path, flags: &str) -> Result<Running> {
    start_chaos(
        "127.0.0.1:9095",
        directory,
        flags,
        &["--local", "--broker-program", crate::programs::broker()],
    )
}

/// Returns the state letter of each process that has a path below `directory` among its arguments.
fn process_states(directory: &Path) -> Result<Vec<char>> {
    let state = |process: &Path| {
        let arguments = fs::read_to_string(process.join("cmdline")).ok()?;
        let status = fs::read_to_string(process.join("stat")).ok()?;
        status
            .rsplit_once(") ")?
            .1
            .chars()
            .next()
            .filter(|_| arguments.contains(&*directory.to_string_lossy()))
    };
    Ok(fs::read_dir("/proc")?.flatten().filter_map(|entry| state(&entry.path())).collect())
}

/// Waits longer than `eventually`, because the first fault follows the startup of a cluster and of its workload.
async fn wait_for_fault(has_begun: impl Fn() -> bool) -> Result<()> {
    let poll = async {
        while !has_begun() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(EXIT_TIMEOUT, poll).await.context("no fault was injected")
}

fn ensure_nothing_is_left(directory: &Path) -> Result<()> {
    ensure!(process_states(directory)?.is_empty(), "a broker is still running");
    ensure!(fs::read_dir(directory)?.next().is_none(), "a directory was left behind");
    Ok(())
}

#[test]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
fn store_outage_under_cold_reads_loses_no_record() -> Result<()> {
    let fixture = fixture()?;
    let report =
        start_local_chaos(fixture.path(), "--fault store-down --hold 1s")?.wait()?.expect_code(0)?.json()?;
    let fault = &report["faults"][0];
    ensure!(report["passed"] == true && fault["fault"] == "store-down" && fault["lost"] == 0, "{report}");
    ensure_nothing_is_left(fixture.path())
}

#[test]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
fn local_faults_are_detected_and_lose_no_record() -> Result<()> {
    let fixture = fixture()?;
    let chaos = start_local_chaos(fixture.path(), "--fault kill,isolate --hold 6s --seed 1")?;
    let report = chaos.wait()?.expect_code(0)?.json()?;
    ensure!(report["passed"] == true && report["check"]["acknowledged"].as_u64() > Some(0), "{report}");
    for (index, name) in ["kill", "isolate"].into_iter().enumerate() {
        let fault = &report["faults"][index];
        ensure!(fault["fault"] == name && fault["lost"] == 0 && fault["repeated"] == 0, "{report}");
        ensure!(fault["detect_ms"].is_u64() && fault["recover_ms"].is_u64(), "{report}");
    }
    // Another finding can come first, until the controller has fenced the broker.
    let findings = report["faults"][0]["findings"].as_array().context("no findings")?;
    ensure!(findings.iter().any(|finding| finding["id"] == "broker-down"), "{report}");
    ensure_nothing_is_left(fixture.path())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn ctrl_c_ends_a_paused_local_broker() -> Result<()> {
    let fixture = fixture()?;
    let chaos = start_local_chaos(fixture.path(), "--fault pause --hold 10m")?;
    wait_for_fault(|| process_states(fixture.path()).is_ok_and(|states| states.contains(&'T'))).await?;
    chaos.stop(Signal::INT)?.expect_code(130)?;
    ensure_nothing_is_left(fixture.path())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn running_cluster_is_disturbed_only_while_safe_and_is_always_healed() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster =
        block_in_place(|| Cluster::start(&fixture, &ClusterOptions::of(3).expecting_warnings()))?;
    let brokers = cluster.addresses().join(",");
    let admin = cluster.client().await?.admin();
    let log = fixture.path().join("commands");
    let start = |inject: &str| {
        let inject = format!("echo inject $CHAOS_BROKER_ID $CHAOS_BROKER_ADDRESS >>commands; {inject}");
        let commands = ["--inject", &inject, "--heal", "echo heal $CHAOS_BROKER_ID >>commands"];
        start_chaos(&brokers, fixture.path(), "--target 2", &commands)
    };
    let expect_rejection = |reason: &str| {
        let errors = start("true")?.wait()?.expect_code(1)?.errors;
        ensure!(errors.contains("not safe to disturb") && errors.contains(reason), "{errors}");
        ensure!(!log.exists(), "a command ran");
        Ok(())
    };
    CommandLine::new(crate::programs::cairn(), &brokers)
        .run(["cluster", "health", "--wait", "50s"])?
        .expect_code(0)?;
    admin.create_topic(NewTopic::named("single").replication_factor(1)).await?;
    expect_rejection("single/0 needs all of its replicas")?;
    admin.delete_topic("single").await?;

    let expected = format!("inject 2 {}\nheal 2\n", cluster.addresses()[1]);
    let report = start("exit 7")?.wait()?.expect_code(1)?.json()?;
    ensure!(report["stopped"].as_str().is_some_and(|reason| reason.contains("--inject")), "{report}");
    ensure!(fs::read_to_string(&log)? == expected);
    fs::remove_file(&log)?;

    let chaos = start("sleep 600")?;
    wait_for_fault(|| fs::read_to_string(&log).is_ok_and(|text| text.ends_with('\n'))).await?;
    chaos.stop(Signal::INT)?.expect_code(130)?;
    ensure!(fs::read_to_string(&log)? == expected);
    fs::remove_file(&log)?;
    // The command may have deleted its topic through another broker than the one that lists them.
    eventually("the test topic is deleted", async || {
        Ok(admin.list_topics().await?.iter().all(|topic| topic.internal).then_some(()))
    })
    .await?;

    cluster.kill(3)?;
    expect_rejection("")
}
