//! Runs `cairn doctor` until it reports what a test expects, and provides the steady load that it examines.

use crate::command_line::CommandLine;
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, Record};
use serde_json::Value;
use std::{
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
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The doctor of one cluster.
#[derive(Clone, Debug)]
pub struct Doctor {
    cairn: CommandLine,
    arguments: Vec<String>,
}

impl Doctor {
    /// Creates a doctor that runs through `cairn`.
    pub fn new(cairn: CommandLine) -> Self {
        Self { cairn, arguments: ["doctor", "--output", "json"].map(Into::into).into() }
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
        Ok(findings.clone())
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
        #[expect(clippy::print_stdout, reason = "the time to detection is the test's result")]
        {
            println!("detected {id} after {:.1} s: {summary}", started.elapsed().as_secs_f64());
        }
        Ok(findings)
    }

    /// Waits until there is no finding.
    ///
    /// # Errors
    /// That did not happen within two minutes.
    pub async fn finds_nothing(&self) -> Result<()> {
        self.wait_for("no finding", <[Value]>::is_empty).await.map(drop)
    }

    /// Waits for a finding with this id, runs its command in a shell exactly as printed, and waits until the finding has
    /// cleared. Returns the command.
    ///
    /// # Errors
    /// The command failed, or the finding did not appear or clear within two minutes.
    pub async fn follow_advice(&self, id: &str) -> Result<String> {
        let has_id = |finding: &Value| finding["id"] == id;
        let findings = self.wait_for(id, |findings| findings.iter().any(has_id)).await?;
        let finding = findings.into_iter().find(has_id).context("no finding")?;
        let command = finding.get("command").and_then(Value::as_str).context("no command")?;
        self.run_command_of(&finding)?;
        self.wait_for(&format!("no {id} after `{command}`"), |findings| !findings.iter().any(has_id)).await?;
        Ok(command.to_owned())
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

    /// Runs a finding's command in a shell exactly as printed.
    ///
    /// # Errors
    /// The command failed.
    pub fn run_command_of(&self, finding: &Value) -> Result<()> {
        let command = finding["command"].as_str().context("no command")?;
        block_in_place(|| self.cairn.run_in_shell(command))?
            .expect_code(0)
            .context(command.to_owned())
            .map(drop)
    }

    async fn wait_for(&self, expected: &str, condition: impl Fn(&[Value]) -> bool) -> Result<Vec<Value>> {
        let started = Instant::now();
        loop {
            let findings = self.findings()?;
            if condition(&findings) {
                return Ok(findings);
            }
            ensure!(started.elapsed() < TIMEOUT, "expected {expected}, found {:#}", Value::from(findings));
            sleep(POLL_INTERVAL).await;
        }
    }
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
        let (producer, records_per_second) =
            (client.producer().build().await?, Arc::new(AtomicU32::new(rate)));
        let (rate, mut task) = (Arc::clone(&records_per_second), JoinSet::new());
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
