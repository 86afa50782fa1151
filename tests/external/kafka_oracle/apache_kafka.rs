//! Runs a real Apache Kafka for one test, in its own directory and on free ports. It is killed by process id however
//! the test ends.

use anyhow::{Result, bail};
use std::{
    net::TcpListener,
    path::Path,
    process::{Child, Command, Stdio},
};
use tempfile::TempDir;

/// Another process can take a port between the check and its use.
const ATTEMPTS: usize = 3;

/// Kafka assigns a KIP-848 or share group's partitions within the heartbeat, and notices a transaction's timeout promptly.
const SETTINGS: [&str; 5] = [
    "group.consumer.assignment.interval.ms=0",
    "group.consumer.assignor.offload.enable=false",
    "group.share.assignment.interval.ms=0",
    "group.share.assignor.offload.enable=false",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms=100",
];

pub(crate) struct ApacheKafka {
    address: String,
    /// Stops the broker when its input closes, which also happens if this process is killed.
    watchdog: Child,
    directory: TempDir,
}

impl ApacheKafka {
    /// Starts Kafka and waits until it responds.
    pub(crate) fn start() -> Result<Self> {
        let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("interop/kafka/launcher.py");
        let directory = tempfile::Builder::new().prefix("cairn-kafka-").tempdir()?;
        for _ in 0..ATTEMPTS {
            if let Some(address) = start_at(&program, directory.path(), two_free_ports()?)? {
                let watchdog = spawn_watchdog(directory.path())?;
                return Ok(Self { address, watchdog, directory });
            }
        }
        bail!("Apache Kafka does not start: {}", read_output(directory.path()))
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }
}

impl Drop for ApacheKafka {
    fn drop(&mut self) {
        drop(self.watchdog.stdin.take());
        let _ = self.watchdog.wait();
        if std::thread::panicking() {
            println!("Apache Kafka said:\n{}", read_output(self.directory.path()));
        }
    }
}

/// Returns Kafka's address, or `None` if it exited before it was ready.
fn start_at(program: &Path, directory: &Path, port: u16) -> Result<Option<String>> {
    let run = directory.join("run");
    if run.exists() {
        std::fs::remove_dir_all(run)?;
    }
    let started = Command::new(program)
        .args(["start", "--heap", "512m", "--port", &port.to_string()])
        .args(SETTINGS.iter().flat_map(|setting| ["--set", setting]))
        .env("KAFKA_PEER_DIR", directory)
        .stdin(Stdio::null())
        .stderr(Stdio::inherit())
        .output()?;
    let address = String::from_utf8(started.stdout)?.trim().to_owned();
    Ok((started.status.success() && !address.is_empty()).then_some(address))
}

/// Returns the first of two consecutive free ports, for clients and for the controller.
fn two_free_ports() -> Result<u16> {
    for _ in 0..100 {
        let first = TcpListener::bind("127.0.0.1:0")?;
        let port = first.local_addr()?.port();
        if let Some(next) = port.checked_add(1)
            && TcpListener::bind(("127.0.0.1", next)).is_ok()
        {
            return Ok(port);
        }
    }
    bail!("no two free ports")
}

/// Spawns a watchdog that outlives this process long enough to stop the broker.
fn spawn_watchdog(directory: &Path) -> Result<Child> {
    let id = std::fs::read_to_string(directory.join("run/1/pid"))?.trim().parse::<u32>()?;
    let watchdog = Command::new("sh")
        .args(["-c", "trap '' INT TERM HUP; read -r _; kill -KILL \"$0\"", &id.to_string()])
        .stdin(Stdio::piped())
        .spawn()?;
    Ok(watchdog)
}

fn read_output(directory: &Path) -> String {
    std::fs::read_to_string(directory.join("run/1/out")).unwrap_or_default()
}
