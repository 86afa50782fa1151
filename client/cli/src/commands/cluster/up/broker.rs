//! Locates, starts, monitors and stops one broker process.

use super::ports::Ports;
use crate::support::failure::Failure;
use cairn_checker::stopwatch::Stopwatch;
use serde_json::{Value, json};
use std::{
    ffi::OsString,
    fs, io,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};
use tokio::process::{Child, Command};

/// The restart delay. It gives a user who kills a broker time to watch the failover.
pub(super) const RESTART_DELAY: Duration = Duration::from_secs(3);

/// A broker that exits within this time of starting, `EARLY_EXITS_MAX` times in a row, is not restarted again.
pub(super) const CRASH_LOOP_UPTIME: Duration = Duration::from_secs(5);

const NAME: &str = "cairn-broker";
/// Longer than a broker needs to transfer leadership and flush.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of log lines that an error message quotes.
const LOG_TAIL_LINES: usize = 5;

/// The path of the broker executable.
#[derive(Clone, Debug)]
pub(crate) struct Program(pub(crate) PathBuf);

impl Program {
    /// Looks for the executable next to this program, then on the `PATH`.
    pub(crate) fn find() -> Result<Self, Failure> {
        let sibling = std::env::current_exe().ok().map(|path| path.with_file_name(NAME));
        let path = std::env::var_os("PATH").unwrap_or_default();
        let on_path = std::env::split_paths(&path).map(|directory| directory.join(NAME));
        let found = sibling.into_iter().chain(on_path).find(|program| program.is_file());
        found.map(Self).ok_or_else(|| {
            Failure::failed(format!("cannot find {NAME} next to this program or on the PATH"))
                .advise("build it with: cargo build --release -p cairn-broker")
        })
    }
}

/// A supervised broker process.
#[derive(Debug)]
pub(crate) struct Broker {
    pub(crate) number: u16,
    /// The number of consecutive exits that came soon after startup.
    pub(crate) early_exits: u32,
    /// The broker's data directory.
    pub(crate) directory: PathBuf,
    program: Program,
    arguments: Vec<OsString>,
    addresses: Value,
    log: PathBuf,
    state: ProcessState,
}

#[derive(Debug)]
enum ProcessState {
    Running(Child, Stopwatch),
    Exited(Stopwatch),
}

impl Broker {
    /// Starts the broker with its own subdirectory of `data`. Its log file is next to that subdirectory.
    pub(crate) fn start(
        program: &Program,
        ports: &Ports,
        number: u16,
        data: &Path,
        extra_flags: &[&str],
    ) -> Result<Self, Failure> {
        let flags = [
            ("--broker-id", number.to_string()),
            ("--quorum", ports.quorum()),
            ("--listen-grpc", ports.grpc(number)),
            ("--listen-kafka", ports.kafka(number)),
            ("--listen-internal", ports.internal(number)),
            ("--advertise-internal", ports.advertised_internal(number)),
            ("--listen-http", ports.http(number)),
        ];
        let mut arguments: Vec<OsString> = vec!["--stop-with-stdin".into(), "--data-dir".into()];
        let directory = data.join(format!("broker-{number}"));
        arguments.push(directory.clone().into());
        arguments.extend(extra_flags.iter().map(OsString::from));
        arguments.extend(flags.into_iter().flat_map(|(name, value)| [name.into(), value.into()]));
        let addresses = json!({
            "broker_id": number,
            "grpc_address": ports.grpc(number),
            "kafka_address": ports.kafka(number),
            "http_address": ports.http(number),
        });
        let log = data.join(format!("broker-{number}.log"));
        let state = ProcessState::Exited(Stopwatch::start());
        let program = program.clone();
        let mut broker =
            Self { number, early_exits: 0, directory, program, arguments, addresses, log, state };
        broker.spawn()?;
        Ok(broker)
    }

    /// Starts a new process. The previous one must have exited.
    pub(crate) fn spawn(&mut self) -> Result<(), Failure> {
        let log = fs::OpenOptions::new().create(true).append(true).open(&self.log);
        let child = log.and_then(|log| {
            let errors = log.try_clone()?;
            // A separate process group keeps Ctrl-C from reaching the broker. This process stops it by closing its
            // standard input.
            Command::new(&self.program.0)
                .args(&self.arguments)
                .process_group(0)
                .stdin(Stdio::piped())
                .stdout(log)
                .stderr(errors)
                .spawn()
        });
        let failed =
            |error: io::Error| Failure::failed(format!("cannot start broker {}: {error}", self.number));
        self.state = ProcessState::Running(child.map_err(failed)?, Stopwatch::start());
        Ok(())
    }

    /// Polls the process. Returns a description of its exit, once per exit. A later call restarts the broker after the
    /// delay.
    pub(crate) fn poll_exit(&mut self) -> Result<Option<String>, Failure> {
        match &mut self.state {
            ProcessState::Running(child, since) => {
                let Ok(Some(status)) = child.try_wait() else { return Ok(None) };
                self.early_exits = if since.elapsed() < CRASH_LOOP_UPTIME { self.early_exits + 1 } else { 0 };
                self.state = ProcessState::Exited(Stopwatch::start());
                Ok(Some(format!("exited ({status})")))
            }
            ProcessState::Exited(since) => {
                if since.elapsed() >= RESTART_DELAY {
                    self.spawn()?;
                }
                Ok(None)
            }
        }
    }

    /// The ID of the process, unless it has exited.
    pub(crate) fn process_id(&mut self) -> Option<u32> {
        let ProcessState::Running(child, _) = &mut self.state else { return None };
        matches!(child.try_wait(), Ok(None)).then(|| child.id())?
    }

    /// Closes the broker's standard input, which makes it shut down cleanly.
    pub(crate) fn request_stop(&mut self) {
        if let ProcessState::Running(child, _) = &mut self.state {
            drop(child.stdin.take());
        }
    }

    /// Waits for the process to exit, at most `STOP_TIMEOUT`.
    pub(crate) async fn wait_for_exit(&mut self) {
        if let ProcessState::Running(child, _) = &mut self.state {
            let _ = tokio::time::timeout(STOP_TIMEOUT, child.wait()).await;
        }
    }

    /// Kills the process if it is still running.
    pub(crate) async fn kill(&mut self) {
        if let ProcessState::Running(child, _) = &mut self.state {
            let _ = child.kill().await;
        }
    }

    /// The broker's ID, addresses and process ID as JSON.
    pub(crate) fn json(&mut self) -> Value {
        let mut value = self.addresses.clone();
        if let Some(fields) = value.as_object_mut() {
            fields.insert("pid".into(), self.process_id().into());
        }
        value
    }

    /// The last lines of the broker's log, for an error message.
    #[expect(clippy::disallowed_methods, reason = "reads a diagnostic log, not broker data")]
    pub(crate) fn log_tail(&self) -> String {
        let log = fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        let last = lines.get(lines.len().saturating_sub(LOG_TAIL_LINES)..).unwrap_or_default();
        format!("last log lines of broker {}:\n{}\n", self.number, last.join("\n"))
    }
}
