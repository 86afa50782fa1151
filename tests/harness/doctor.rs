//! Runs `cairn doctor` until it reports what a test expects, and provides the steady load that it examines.

use crate::{command_line::CommandLine, process::BrokerProcess, tree};
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, Record};
use serde_json::Value;
use std::{
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::{
    task::{JoinSet, block_in_place},
    time::{MissedTickBehavior, interval, sleep},
};

/// Twice the time in which a slow fault should be found, for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The doctor runs at most this often within its timeout.
const POLLS_MAX: u32 = 240;
/// The start of the command that waits for the result of the advised action.
const WAIT_COMMAND: &str = "cairn cluster health --wait ";
/// The start of the command that confirms a fault by failing to connect.
const CONNECT_COMMAND: &str = "nc ";

/// The doctor of one cluster.
#[derive(Clone, Debug)]
pub struct Doctor {
    cairn: CommandLine,
    arguments: Vec<String>,
    timeout: Duration,
    /// The process in whose network namespace advised commands run.
    host: Option<u32>,
    /// Whether to keep `disk-saturated`, which other tests on the same machine can cause at any time.
    reports_saturation: bool,
}

impl Doctor {
    /// Creates a doctor that runs through `cairn`.
    pub fn new(cairn: CommandLine) -> Self {
        let arguments = ["doctor", "--output", "json"].map(Into::into).into();
        Self { cairn, arguments, timeout: TIMEOUT, host: None, reports_saturation: false }
    }

    /// Replaces the timeout of two minutes, for a finding that lasts longer than its fault.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Runs advised commands on this broker's host. Needs a sandbox.
    #[must_use]
    pub fn on_host_of(self, broker: &BrokerProcess) -> Self {
        Self { host: Some(broker.id()), ..self }
    }

    /// Also reports `disk-saturated`.
    #[must_use]
    pub fn with_saturation(self) -> Self {
        Self { reports_saturation: true, ..self }
    }

    /// Leaves out the findings with this id.
    #[must_use]
    pub fn ignoring(mut self, id: &str) -> Self {
        self.arguments.extend(["--ignore".into(), id.into()]);
        self
    }

    /// Runs the doctor once and returns its findings.
    ///
    /// # Errors
    /// The output is not a report, or the exit code does not match it.
    pub fn findings(&self) -> Result<Vec<Value>> {
        let output = block_in_place(|| self.cairn.run(&self.arguments))?;
        let report = output.json()?;
        let findings = report.get("findings").and_then(Value::as_array).context("no findings")?;
        let code = match (report.get("cluster_id"), report.get("brokers_responding").and_then(Value::as_u64))
        {
            (Some(Value::Null), Some(0)) => 3,
            _ => findings.iter().any(|finding| finding["severity"] != "info").into(),
        };
        output.expect_code(code)?;
        let is_kept = |finding: &&Value| self.reports_saturation || finding["id"] != "disk-saturated";
        Ok(findings.iter().filter(is_kept).cloned().collect())
    }

    /// Waits until the first finding has this id and names these brokers. Prints how long that took, and returns all
    /// findings.
    ///
    /// # Errors
    /// That did not happen within two minutes.
    pub async fn names_first(&self, id: &str, brokers: &[u8]) -> Result<Vec<Value>> {
        let started = Instant::now();
        let is_expected = |first: &Value| first["id"] == id && first["brokers"] == Value::from(brokers);
        let findings = self.wait_for(id, |findings| findings.first().is_some_and(is_expected)).await?;
        let summary = findings.first().and_then(|first| first["summary"].as_str()).unwrap_or_default();
        println!("detected {id} after {:.1} s: {summary}", started.elapsed().as_secs_f64());
        Ok(findings)
    }

    /// Waits until there is no finding.
    ///
    /// # Errors
    /// That did not happen within two minutes.
    pub async fn finds_nothing(&self) -> Result<()> {
        self.wait_for("no finding", <[Value]>::is_empty).await.map(drop)
    }

    /// Like [`Self::resolve`], for a finding whose command is the whole remedy.
    ///
    /// # Errors
    /// As [`Self::resolve`].
    pub async fn follow_advice(&self, id: &str) -> Result<()> {
        self.resolve(id, async { Ok(()) }).await
    }

    /// Waits for a finding with this id, runs its command exactly as printed, performs the advised `action`, and waits until the
    /// finding has cleared. A command that waits for a healthy cluster runs after the action. Nest calls for concurrent faults.
    ///
    /// Pass the id as a literal: `every_finding_has_a_test_of_its_advice` searches the tests for these calls.
    ///
    /// # Errors
    /// The command or the action failed, or the finding did not appear or clear in time.
    pub fn resolve(
        &self,
        id: &str,
        action: impl Future<Output = Result<()>>,
    ) -> impl Future<Output = Result<()>> {
        // Without the box, each nested call doubles the size of the future.
        self.resolve_boxed(id, Box::pin(action))
    }

    async fn resolve_boxed(&self, id: &str, action: impl Future<Output = Result<()>>) -> Result<()> {
        let has_id = |finding: &Value| finding["id"] == id;
        // On a busy machine, a passing fault can defer the remedy.
        let has_remedy = |finding: &Value| {
            has_id(finding) && !finding["advice"].to_string().contains("run the doctor again")
        };
        let before = self.wait_for(id, |findings| findings.iter().any(has_remedy)).await?;
        let finding = before.iter().find(|finding| has_id(finding)).context("no finding")?;
        if finding["command"].as_str().is_some_and(|command| command.starts_with(WAIT_COMMAND)) {
            action.await?;
            self.run_command_of(finding)?;
        } else {
            self.run_command_of(finding)?;
            action.await?;
        }
        // A new critical finding, such as a broker that is down, may only hide this one.
        let is_new_fault = |found: &Value| {
            found["severity"] == "critical" && before.iter().all(|earlier| earlier["id"] != found["id"])
        };
        let is_clear =
            |findings: &[Value]| !findings.iter().any(|found| has_id(found) || is_new_fault(found));
        self.wait_for(&format!("{id} to clear"), is_clear).await.map(drop)
    }

    /// Waits for a finding with this id and with `text` in its summary.
    ///
    /// # Errors
    /// That did not happen within two minutes.
    pub async fn finds(&self, id: &str, text: &str) -> Result<Value> {
        let matches = |finding: &Value| {
            finding["id"] == id && finding["summary"].as_str().is_some_and(|summary| summary.contains(text))
        };
        let findings =
            self.wait_for(&format!("{id}: {text}"), |findings| findings.iter().any(matches)).await?;
        findings.into_iter().find(matches).context("no finding")
    }

    /// Runs a finding's command in a shell exactly as printed. Connection tests run one by one, because only some need to fail.
    ///
    /// # Errors
    /// The command failed, or all connection tests succeeded although the finding says that one fails.
    pub fn run_command_of(&self, finding: &Value) -> Result<()> {
        let command = finding["command"].as_str().context("no command")?;
        let prefix = self.host.map(|process| format!("nsenter -t {process} -n -- ")).unwrap_or_default();
        let run = |line: &str| block_in_place(|| self.cairn.run_in_shell(&format!("{prefix}{line}")));
        if !command.starts_with(CONNECT_COMMAND) {
            return run(command)?.expect_code(0).context(command.to_owned()).map(drop);
        }
        let outputs = command.split("; ").map(run).collect::<Result<Vec<_>>>()?;
        ensure!(outputs.iter().any(|output| output.code == Some(1)), "{command}: {outputs:?}");
        Ok(())
    }

    async fn wait_for(&self, expected: &str, condition: impl Fn(&[Value]) -> bool) -> Result<Vec<Value>> {
        let started = Instant::now();
        loop {
            let findings = self.findings()?;
            if condition(&findings) {
                return Ok(findings);
            }
            ensure!(
                started.elapsed() < self.timeout,
                "expected {expected}, found {:#}",
                Value::from(findings)
            );
            sleep(self.timeout / POLLS_MAX).await;
        }
    }
}

/// The byte that fills the records of [`write_segments`].
const FILLER: u8 = 7;

/// Writes 240 KB to partition 0 of `topic`.
///
/// # Errors
/// A write failed.
pub async fn write_segments(client: &Client, topic: &'static str) -> Result<()> {
    let producer = client.producer().build().await?;
    for _ in 0..8 {
        producer.send(Record::to(topic).partition(0).value(vec![FILLER; 30_000])).await?.await?;
    }
    Ok(())
}

/// Flips a bit in the first record of [`write_segments`], which a clean shutdown must have flushed.
///
/// # Errors
/// No segment in the directory has that record.
pub fn corrupt_segment(data_directory: &Path) -> Result<()> {
    let records = data_directory.join("data");
    let is_filled = |file: &PathBuf| {
        file.extension().is_some_and(|kind| kind == "log")
            && fs::read(file).is_ok_and(|bytes| bytes.get(1000) == Some(&FILLER))
    };
    let segment = tree::files(&records)?.into_iter().map(|file| records.join(file)).find(is_filled);
    tree::flip_bit(&segment.context("a segment")?, 1000, 3)
}

/// Produces records of 100 bytes at an adjustable rate until it is dropped.
#[derive(Debug)]
pub struct SteadyLoad {
    records_per_second: Arc<AtomicU32>,
    _task: JoinSet<()>,
}

impl SteadyLoad {
    /// Starts producing to the first `partitions` partitions of `topic` in turn.
    ///
    /// # Errors
    /// The producer cannot be created.
    pub async fn start(client: &Client, topic: &'static str, partitions: u32, rate: u32) -> Result<Self> {
        let producer = client.producer().build().await?;
        let records_per_second = Arc::new(AtomicU32::new(rate));
        let rate = Arc::clone(&records_per_second);
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut ticks = interval(Duration::from_millis(100));
            ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
            let mut turns = (0..partitions).cycle();
            loop {
                ticks.tick().await;
                for partition in turns.by_ref().take((rate.load(Ordering::Relaxed) / 10) as usize) {
                    // The faults of a test may reject records, and the load continues.
                    drop(producer.send(Record::to(topic).partition(partition).value(vec![b'r'; 100])).await);
                }
            }
        });
        Ok(Self { records_per_second, _task: task })
    }

    /// Changes the number of records per second.
    pub fn set_rate(&self, rate: u32) {
        self.records_per_second.store(rate, Ordering::Relaxed);
    }
}
