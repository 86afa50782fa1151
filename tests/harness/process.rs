//! Real broker processes. Each starts on its own ports, reports its addresses, and is killed by process id. Dropping a
//! [`BrokerProcess`] always terminates the process.

use crate::{
    cpu_account::Task,
    process_output::ProcessOutput,
    test_record::{self, TestRecord},
};
use anyhow::{Context as _, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    ffi::OsString,
    os::unix::process::ExitStatusExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus},
    sync::{Arc, mpsc},
    time::{Duration, Instant},
};

/// How long a broker may take to be ready on a machine that is busy with other tests.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// How to start a broker.
#[derive(Clone, Debug)]
pub struct BrokerCommand {
    program: PathBuf,
    data_directory: PathBuf,
    wrapper: Vec<OsString>,
    arguments: Vec<OsString>,
    environment: Vec<(String, String)>,
    http_address: String,
    kafka_address: String,
    internal_address: String,
    expected_warnings: Vec<String>,
    record: Option<Arc<TestRecord>>,
}

impl BrokerCommand {
    /// Creates a command that runs `program` on `data_directory`.
    pub fn new(program: impl Into<PathBuf>, data_directory: impl Into<PathBuf>) -> Self {
        Self {
            program: program.into(),
            data_directory: data_directory.into(),
            wrapper: Vec::new(),
            arguments: Vec::new(),
            environment: Vec::new(),
            http_address: "127.0.0.1:0".into(),
            kafka_address: "127.0.0.1:0".into(),
            internal_address: "127.0.0.1:0".into(),
            expected_warnings: Vec::new(),
            record: crate::schedule::current_record(),
        }
    }

    /// Runs another broker program, such as an earlier release.
    #[must_use]
    pub fn program(mut self, program: impl Into<PathBuf>) -> Self {
        self.program = program.into();
        self
    }

    /// Sets a wrapper program, such as `strace`, and its arguments. Signals then go to the wrapper.
    #[must_use]
    pub fn wrapped_in<S: Into<OsString>>(mut self, wrapper: impl IntoIterator<Item = S>) -> Self {
        self.wrapper = wrapper.into_iter().map(Into::into).collect();
        self
    }

    /// Adds a broker argument.
    #[must_use]
    pub fn argument(mut self, argument: impl Into<OsString>) -> Self {
        self.arguments.push(argument.into());
        self
    }

    /// Adds an environment variable.
    #[must_use]
    pub fn environment(mut self, name: &str, value: &str) -> Self {
        self.environment.push((name.into(), value.into()));
        self
    }

    /// Sets the HTTP listener's address. The default is a free port.
    #[must_use]
    pub fn http_address(mut self, address: impl Into<String>) -> Self {
        self.http_address = address.into();
        self
    }

    /// Sets the Kafka listener's address, or `off`. The default is a free port.
    #[must_use]
    pub fn kafka_address(mut self, address: impl Into<String>) -> Self {
        self.kafka_address = address.into();
        self
    }

    /// Sets the address that other brokers connect to, or `off`. The default is a free port.
    #[must_use]
    pub fn internal_address(mut self, address: impl Into<String>) -> Self {
        self.internal_address = address.into();
        self
    }

    /// Allows WARN and ERROR lines that contain this text, so that they do not fail the test.
    #[must_use]
    pub fn expecting_warning(mut self, text: &str) -> Self {
        self.expected_warnings.push(text.into());
        self
    }

    /// Returns the broker's data directory.
    pub fn data_directory(&self) -> &Path {
        &self.data_directory
    }

    /// Starts the broker on free ports and waits until it is ready.
    ///
    /// # Errors
    /// The broker cannot be started, exits, or does not become ready in time. The error includes its output.
    pub fn start(&self) -> anyhow::Result<BrokerProcess> {
        self.start_at("127.0.0.1:0")
    }

    /// Like [`Self::start`], with a gRPC address that stays free for a restart with [`Self::start_at`].
    ///
    /// # Errors
    /// As [`Self::start`].
    pub fn start_restartable(&self) -> anyhow::Result<BrokerProcess> {
        self.start_at(&crate::ports::reserved_address()?)
    }

    /// Like [`Self::start`], with a fixed gRPC address so that clients can reconnect after a restart.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub fn start_at(&self, grpc_address: &str) -> anyhow::Result<BrokerProcess> {
        let started = Instant::now();
        let (to_lines, lines) = mpsc::channel();
        let mut process = self.spawn(grpc_address, to_lines)?;
        process.wait_until_ready(started, &lines)?;
        Ok(process)
    }

    /// Starts the broker without waiting until it is ready. The returned process does not know its addresses.
    ///
    /// # Errors
    /// The broker cannot be started.
    pub fn launch_at(&self, grpc_address: &str) -> anyhow::Result<BrokerProcess> {
        self.spawn(grpc_address, mpsc::channel().0)
    }

    fn spawn(&self, grpc_address: &str, to_lines: mpsc::Sender<String>) -> anyhow::Result<BrokerProcess> {
        let (child, log) = self.spawn_recorded(grpc_address, to_lines)?;
        Ok(BrokerProcess {
            child,
            grpc_address: String::new(),
            kafka_address: String::new(),
            http_address: String::new(),
            ready_after: Duration::ZERO,
            log,
            expected_warnings: self.expected_warnings.clone(),
        })
    }

    /// Starts a broker and kills it (SIGKILL) after this time, whatever it is doing.
    ///
    /// # Errors
    /// The broker cannot be started, or exited before it was killed.
    pub fn start_and_kill_after(&self, grpc_address: &str, after: Duration) -> anyhow::Result<()> {
        let (mut child, mut log) = self.spawn_recorded(grpc_address, mpsc::channel().0)?;
        std::thread::sleep(after);
        let exited = child.try_wait()?;
        child.kill()?;
        child.wait()?;
        log.wait_for_eof();
        ensure!(exited.is_none(), "the broker ended by itself ({exited:?}); it said:\n{}", log.text());
        Ok(())
    }

    /// Runs a broker that is expected to fail at startup. Returns its exit status and output.
    ///
    /// # Errors
    /// The broker did not exit within the given time.
    pub fn run_until_exit(
        &self,
        grpc_address: &str,
        timeout: Duration,
    ) -> anyhow::Result<(ExitStatus, String)> {
        let (mut child, mut log) = self.spawn_recorded(grpc_address, mpsc::channel().0)?;
        let deadline = Instant::now() + timeout;
        while Instant::now() < deadline {
            if let Some(status) = child.try_wait()? {
                log.wait_for_eof();
                return Ok((status, log.text()));
            }
            std::thread::sleep(Duration::from_millis(2));
        }
        child.kill()?;
        child.wait()?;
        bail!("the broker did not end within {timeout:?}; it said:\n{}", log.text())
    }

    /// Starts the process, and adds its command, output and CPU time to the test's record.
    fn spawn_recorded(
        &self,
        grpc_address: &str,
        to_lines: mpsc::Sender<String>,
    ) -> anyhow::Result<(Child, ProcessOutput)> {
        let command = self.command(grpc_address)?;
        let heading = format!("{command:?}\n");
        let (child, mut log) = ProcessOutput::spawn(command, to_lines)?;
        if let Some(record) = &self.record {
            record.cpu.sample(Task::Process(child.id()));
            test_record::append(log.saved_to.insert(record.next_log(grpc_address)), &heading);
        }
        Ok((child, log))
    }

    fn command(&self, grpc_address: &str) -> anyhow::Result<Command> {
        let mut words: Vec<OsString> = self.wrapper.clone();
        words.push(self.program.clone().into());
        let (first, rest) = words.split_first().context("no program")?;
        let mut command = Command::new(first);
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("CAIRN_") {
                command.env_remove(name);
            }
        }
        command
            .args(rest)
            .arg("--data-dir")
            .arg(&self.data_directory)
            .args([
                "--listen-grpc",
                grpc_address,
                "--listen-http",
                &self.http_address,
                "--listen-kafka",
                &self.kafka_address,
                "--listen-internal",
                &self.internal_address,
                "--log-format",
                "json",
            ])
            .args(&self.arguments)
            .envs(self.environment.iter().map(|(name, value)| (name, value)));
        Ok(command)
    }
}

/// A running broker. Dropping it kills the process, and fails the test if it logged an unexpected warning or error.
#[derive(Debug)]
pub struct BrokerProcess {
    child: Child,
    grpc_address: String,
    kafka_address: String,
    http_address: String,
    ready_after: Duration,
    log: ProcessOutput,
    expected_warnings: Vec<String>,
}

impl BrokerProcess {
    /// The gRPC listener's address.
    pub fn grpc_address(&self) -> &str {
        &self.grpc_address
    }

    /// The Kafka listener's address; empty if that listener is off.
    pub fn kafka_address(&self) -> &str {
        &self.kafka_address
    }

    /// The address of the HTTP listener, which serves `/livez`, `/readyz` and `/metrics`.
    pub fn http_address(&self) -> &str {
        &self.http_address
    }

    /// The time from launch to the readiness message.
    pub fn ready_after(&self) -> Duration {
        self.ready_after
    }

    /// The process id (of the wrapper, if there is one).
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal.
    ///
    /// # Errors
    /// The process no longer exists.
    pub fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        let id = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw).context("a process id")?;
        kill_process(id, signal).context("sending a signal")
    }

    /// Sends SIGKILL and waits for the process to exit.
    ///
    /// # Errors
    /// Waiting failed, or the broker had already exited or logged an unexpected warning or error.
    pub fn kill(mut self) -> anyhow::Result<()> {
        let exited = self.child.try_wait()?;
        self.child.kill()?;
        self.child.wait()?;
        if let Some(status) = exited {
            bail!("the broker had ended by itself ({status}); it said:\n{}", self.output())
        }
        self.check_no_warnings()
    }

    /// Waits for the process to exit after SIGKILL.
    ///
    /// # Errors
    /// The broker had already exited, or logged an unexpected warning or error.
    pub fn wait_killed(mut self) -> anyhow::Result<()> {
        let status = self.child.wait()?;
        let was_killed = status.signal() == Some(Signal::KILL.as_raw());
        ensure!(was_killed, "the broker had ended by itself ({status}); it said:\n{}", self.output());
        self.check_no_warnings()
    }

    /// Sends SIGTERM or SIGINT and waits for the broker to exit.
    ///
    /// # Errors
    /// The broker did not exit within the given time, or logged an unexpected warning or error.
    pub fn stop(mut self, signal: Signal, timeout: Duration) -> anyhow::Result<ExitStatus> {
        self.signal(signal)?;
        let deadline = Instant::now() + timeout;
        while Instant::now() < deadline {
            if let Some(status) = self.child.try_wait()? {
                self.check_no_warnings()?;
                return Ok(status);
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        bail!("the broker did not end within {timeout:?} after {signal:?}; it said:\n{}", self.output())
    }

    /// Returns the broker's output so far.
    pub fn output(&self) -> String {
        self.log.text()
    }

    /// Returns the unexpected warnings and errors logged so far.
    pub fn warnings(&self) -> Vec<String> {
        let expected = |line: &String| self.expected_warnings.iter().any(|text| line.contains(text));
        self.log.warnings().into_iter().filter(|line| !expected(line)).collect()
    }

    /// Allows warnings and errors that contain this text from now on.
    pub fn expect_warning(&mut self, text: &str) {
        self.expected_warnings.push(text.into());
    }

    fn check_no_warnings(&mut self) -> anyhow::Result<()> {
        self.log.wait_for_eof();
        let warnings = self.warnings();
        self.expected_warnings.push(String::new());
        ensure!(warnings.is_empty(), "the broker complained:\n{}", warnings.join("\n"));
        Ok(())
    }

    /// Waits for the addresses on standard output.
    fn wait_until_ready(&mut self, started: Instant, lines: &mpsc::Receiver<String>) -> anyhow::Result<()> {
        while self.grpc_address.is_empty() || self.http_address.is_empty() {
            let remaining = READY_TIMEOUT.saturating_sub(started.elapsed());
            let line = lines.recv_timeout(remaining);
            let Ok(line) = line else {
                // Closed output means that the process is exiting.
                let is_closed = line == Err(mpsc::RecvTimeoutError::Disconnected);
                let exited = if is_closed { Some(self.child.wait()?) } else { self.child.try_wait()? };
                self.expected_warnings.push(String::new());
                if exited.is_some() {
                    self.log.wait_for_eof();
                }
                bail!(
                    "the broker is not ready after {:?} ({exited:?}); it said:\n{}",
                    started.elapsed(),
                    self.output()
                )
            };
            if let Ok(ready) = serde_json::from_str::<serde_json::Value>(&line) {
                let address = |name: &str| {
                    ready
                        .get("fields")
                        .and_then(|fields| fields.get(name)?.as_str())
                        .unwrap_or_default()
                        .to_owned()
                };
                self.grpc_address = address("grpc");
                self.kafka_address = address("kafka");
                self.http_address = address("http");
            }
            // Earlier releases print the text banner in every log format.
            match parse_address(&line) {
                Some((Listener::Grpc, address)) => self.grpc_address = address.to_string(),
                Some((Listener::Kafka, address)) => self.kafka_address = address.to_string(),
                Some((Listener::Http, address)) => self.http_address = address.to_string(),
                None => {}
            }
        }
        self.ready_after = started.elapsed();
        Ok(())
    }
}

impl Drop for BrokerProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if let Err(error) = self.check_no_warnings()
            && !std::thread::panicking()
        {
            panic!("{error}");
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Listener {
    Grpc,
    Kafka,
    Http,
}

/// Parses the listener and address from a line of the broker's readiness message, if it has them.
fn parse_address(line: &str) -> Option<(Listener, &str)> {
    let line = line.trim();
    let (name, rest) = line.split_once(char::is_whitespace)?;
    let word = rest.split_whitespace().next()?;
    match name {
        "grpc" => Some((Listener::Grpc, word)),
        "kafka" => Some((Listener::Kafka, word)),
        "http" => Some((Listener::Http, word)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_found_in_the_readiness_message() {
        let grpc = parse_address("  grpc  127.0.0.1:9095  (clients)");
        assert_eq!(grpc, Some((Listener::Grpc, "127.0.0.1:9095")));
        let kafka = parse_address("  kafka 127.0.0.1:9092  (Kafka clients)");
        assert_eq!(kafka, Some((Listener::Kafka, "127.0.0.1:9092")));
        let http = parse_address("  http  127.0.0.1:9644  (/livez, /readyz, /metrics)");
        assert_eq!(http, Some((Listener::Http, "127.0.0.1:9644")));
        assert_eq!(parse_address("cairn-broker is ready"), None);
        assert_eq!(parse_address("  data      /tmp/x"), None);
    }
}
