//! Runs one broker on free loopback ports, with a temporary data directory.

use anyhow::{Context as _, Result};
use std::{
    io::{BufRead as _, BufReader},
    process::{Child, Command, Stdio},
};
use tempfile::TempDir;

/// A broker process, which is killed on drop.
pub(crate) struct Broker {
    pub(crate) grpc: String,
    pub(crate) kafka: String,
    process: Child,
    _data: TempDir,
}

impl Broker {
    /// Starts `program` and waits for its banner, which has the addresses.
    pub(crate) fn start(program: &str) -> Result<Self> {
        let data = TempDir::new()?;
        let mut command = Command::new(program);
        command.arg("--data-dir").arg(data.path()).args(["--log-level", "warn"]);
        for listener in ["grpc", "kafka", "internal", "http"] {
            command.arg(format!("--listen-{listener}")).arg("127.0.0.1:0");
        }
        let process =
            command.stdout(Stdio::piped()).spawn().with_context(|| format!("cannot run {program}"))?;
        let mut broker = Self { grpc: String::new(), kafka: String::new(), process, _data: data };
        let mut banner = BufReader::new(broker.process.stdout.take().context("no stdout")?).lines();
        while broker.grpc.is_empty() || broker.kafka.is_empty() {
            let line = banner.next().context("the broker exited before it was ready")??;
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                ["grpc", address, ..] => address.clone_into(&mut broker.grpc),
                ["kafka", address, ..] => address.clone_into(&mut broker.kafka),
                _ => {}
            }
        }
        Ok(broker)
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
