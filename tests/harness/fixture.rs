//! The fixture of every scenario: an empty data directory and the programs that use it. Dropping it deletes the
//! directory.

use crate::{
    command_line::{CommandLine, CommandOutput},
    process::{BrokerCommand, BrokerProcess},
};
use anyhow::{Context as _, ensure};
use cairn_cli::{
    history::{Recorder, check},
    workload::{Report, Workload},
};
use rustix::process::Signal;
use std::{
    path::{Path, PathBuf},
    time::Duration,
};
use tempfile::TempDir;

/// Timeout for a broker's clean shutdown.
pub const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

/// Broker flags that make the journal wrap and checkpoints occur within a short test.
pub const SMALL_JOURNAL_FLAGS: [(&str, &str); 3] = [
    ("--journal-ring-bytes-max", "8388608"),
    ("--journal-file-bytes-max", "2097152"),
    ("--checkpoint-after-bytes", "1048576"),
];

/// The temporary directory and programs of one scenario.
#[derive(Debug)]
pub struct Fixture {
    directory: TempDir,
    broker: PathBuf,
    cairn: PathBuf,
}

impl Fixture {
    /// Waits until the [schedule](crate::schedule) admits the test, and creates an empty fixture for the given programs.
    ///
    /// # Errors
    /// The temporary directory cannot be created.
    pub fn new(broker: &str, cairn: &str) -> anyhow::Result<Self> {
        crate::schedule::admit();
        let directory = tempfile::Builder::new().prefix("cairn-test-").tempdir()?;
        Ok(Self { directory, broker: broker.into(), cairn: cairn.into() })
    }

    /// The scenario's temporary directory.
    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// The data directory.
    pub fn data(&self) -> PathBuf {
        self.path().join("data-of-broker-1")
    }

    /// Returns the command that starts a broker on the data directory.
    pub fn broker(&self) -> BrokerCommand {
        self.broker_on(self.data())
    }

    /// Returns the command that starts a broker on another directory.
    pub fn broker_on(&self, data_directory: impl Into<PathBuf>) -> BrokerCommand {
        BrokerCommand::new(&self.broker, data_directory)
    }

    /// Returns the command for a broker whose journal wraps, segments roll and checkpoints occur within a short test.
    pub fn small_broker(&self) -> BrokerCommand {
        SMALL_JOURNAL_FLAGS
            .iter()
            .fold(self.broker(), |broker, (name, value)| broker.argument(*name).argument(*value))
    }

    /// Returns a CLI runner for `broker`.
    pub fn cairn(&self, broker: &BrokerProcess) -> CommandLine {
        CommandLine::new(&self.cairn, broker.grpc_address())
    }

    /// Runs `cairn verify` on the data directory, and expects exit code 0 and no corruption.
    ///
    /// # Errors
    /// The command fails or reports corruption.
    pub fn verify_clean(&self) -> anyhow::Result<()> {
        let report = self.verify(&self.data())?.expect_code(0)?.json()?;
        let damage = report.get("damage").and_then(serde_json::Value::as_array);
        ensure!(damage.is_some_and(Vec::is_empty), "{report}");
        Ok(())
    }

    /// Runs `cairn verify --output json` on a directory.
    ///
    /// # Errors
    /// The command cannot be run.
    pub fn verify(&self, directory: &Path) -> anyhow::Result<CommandOutput> {
        let directory = directory.to_str().context("the path is not UTF-8")?;
        let cairn = CommandLine::new(&self.cairn, "127.0.0.1:1");
        cairn.run(["--output", "json", "verify", "--data-dir", directory])
    }
}

/// Finishes a workload, which reads all records back, and checks the recorded history.
///
/// # Errors
/// The history has an anomaly, or a consumer failed or did not reach the end.
pub async fn check_history(workload: Workload, recorder: &Recorder) -> anyhow::Result<Report> {
    let report = workload.finish().await?;
    let anomalies = check(&recorder.take());
    let first: Vec<_> = anomalies.iter().take(10).map(ToString::to_string).collect();
    ensure!(anomalies.is_empty(), "{} anomalies, the first: {first:#?}; {report:?}", anomalies.len());
    ensure!(report.consume_errors.is_empty(), "consumers failed: {report:?}");
    ensure!(report.acknowledged > 0, "nothing was acknowledged, so nothing was checked: {report:?}");
    Ok(report)
}

/// Sends SIGTERM to the broker and expects a clean exit.
///
/// # Errors
/// The broker does not exit with code 0 in time.
pub fn stop_cleanly(broker: BrokerProcess) -> anyhow::Result<()> {
    let status = broker.stop(Signal::TERM, SHUTDOWN_TIMEOUT)?;
    ensure!(status.code() == Some(0), "the broker ended with {status}");
    Ok(())
}
