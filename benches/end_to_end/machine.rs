//! The benchmark environment: a scratch directory on the disk under test, and helpers that run the broker and the command
//! line.

use anyhow::{Context as _, bail};
use cairn_benches::program;
use cairn_tests::process::{BrokerCommand, BrokerProcess};
use serde_json::Value;
use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// The environment that all benchmarks share.
pub(crate) struct Machine {
    scratch: tempfile::TempDir,
    /// Whether to use smaller amounts for a smoke test. The figures of a quick run are not meaningful.
    pub(crate) quick: bool,
}

impl Machine {
    /// Uses the directory in `CAIRN_BENCH_DIR`, which should be on the disk under test, or else the build directory.
    pub(crate) fn new(quick: bool) -> anyhow::Result<Self> {
        let target = Path::new(env!("CARGO_BIN_EXE_bench-cairn-broker")).parent().context("a directory")?;
        let parent = std::env::var_os("CAIRN_BENCH_DIR").map_or_else(|| target.to_path_buf(), PathBuf::from);
        Ok(Self { scratch: tempfile::tempdir_in(parent)?, quick })
    }

    /// Returns `full`, or a fiftieth of it in a quick run.
    pub(crate) fn amount(&self, full: u64) -> u64 {
        if self.quick { full / 50 } else { full }
    }

    /// Creates a directory on the disk under test. It is removed on drop.
    pub(crate) fn directory(&self) -> anyhow::Result<tempfile::TempDir> {
        Ok(tempfile::tempdir_in(self.scratch.path())?)
    }

    /// The command that starts a broker on a data directory.
    pub(crate) fn broker(&self, data_directory: &Path) -> BrokerCommand {
        BrokerCommand::new(program("cairn-broker", env!("CARGO_BIN_EXE_bench-cairn-broker")), data_directory)
    }
}

/// Runs the command line against a broker and returns its JSON output.
pub(crate) fn cairn(broker: &BrokerProcess, arguments: &[&str]) -> anyhow::Result<Value> {
    let output = Command::new(program("cairn", env!("CARGO_BIN_EXE_bench-cairn")))
        .args(["--broker", broker.grpc_address(), "--output", "json"])
        .args(arguments)
        .stdin(Stdio::null())
        .output()?;
    if !output.status.success() {
        bail!("cairn {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr));
    }
    let text = String::from_utf8(output.stdout)?;
    serde_json::from_str(text.trim())
        .with_context(|| format!("the output of cairn {}: {text}", arguments.join(" ")))
}

/// Creates a topic.
pub(crate) fn create_topic(broker: &BrokerProcess, name: &str, partitions: u32) -> anyhow::Result<()> {
    cairn(broker, &["topic", "create", name, "--partitions", &partitions.to_string()]).map(drop)
}

/// Extracts a number from a benchmark's JSON report by pointer, such as `/latency_us/p50`.
pub(crate) fn number(report: &Value, pointer: &str) -> anyhow::Result<f64> {
    report.pointer(pointer).and_then(Value::as_f64).with_context(|| format!("no {pointer} in {report}"))
}
