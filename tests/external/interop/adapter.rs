//! Runs the adapters with a timeout. Each has its own process group, so that its child processes are killed with it.
//! Adapters print JSON lines.

use super::records::Record;
use anyhow::{Context as _, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process_group};
use serde::Deserialize;
use std::{
    collections::BTreeMap,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    os::unix::process::CommandExt as _,
    path::Path,
    process::{Child, ChildStdin, Command, Stdio},
    sync::mpsc::{Receiver, RecvTimeoutError, channel},
    thread::JoinHandle,
    time::{Duration, Instant},
};

/// Longer than any command takes on a busy machine.
const EXIT_TIMEOUT: Duration = Duration::from_secs(90);
/// Longer than a client's own timeout for a step of a transaction.
const STEP_TIMEOUT: Duration = Duration::from_secs(70);
/// How much of an adapter's error output is shown.
const STDERR_BYTES_MAX: usize = 3000;

/// An adapter's self-description.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClientInfo {
    /// The client's common name.
    pub(crate) client: String,
    pub(crate) version: String,
    pub(crate) language: String,
    /// Capabilities that the client does not have, and why.
    pub(crate) cannot: BTreeMap<String, String>,
    /// Standalone programs to run (Kafka's own tools).
    #[serde(default)]
    pub(crate) tools: Vec<String>,
    /// The actions of the client's share consumer, if it has one.
    #[serde(default)]
    acknowledgements: Vec<String>,
}

impl ClientInfo {
    pub(crate) fn has_share_consumer(&self) -> bool {
        !self.acknowledgements.is_empty()
    }

    pub(crate) fn has_acknowledgement(&self, action: &str) -> bool {
        self.acknowledgements.iter().any(|own| own == action)
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct StepResult {
    error: Option<String>,
}

/// One client: its adapter's command line and self-description.
#[derive(Clone, Debug)]
pub(crate) struct Adapter {
    /// Used in topic and group names.
    pub(crate) id: &'static str,
    command: Vec<String>,
    home: String,
    pub(crate) info: ClientInfo,
}

impl Adapter {
    /// Queries the adapter for its self-description.
    pub(crate) fn new(id: &'static str, command: Vec<String>, home: &Path) -> Result<Self> {
        let info = ClientInfo {
            client: id.into(),
            version: String::new(),
            language: String::new(),
            cannot: BTreeMap::new(),
            tools: Vec::new(),
            acknowledgements: Vec::new(),
        };
        let home = home.to_str().context("a path that is text")?.to_owned();
        let mut adapter = Self { id, command, home, info };
        let lines = adapter.run(&["about"], Vec::new())?;
        adapter.info = serde_json::from_str(lines.first().context("it says nothing of itself")?)?;
        Ok(adapter)
    }

    /// Starts a command.
    pub(crate) fn start(&self, arguments: &[&str]) -> Result<AdapterProcess> {
        let (program, command) = self.command.split_first().context("no program")?;
        let mut child = Command::new(program)
            .args(command)
            .args(arguments)
            .env("INTEROP_HOME", &self.home)
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .with_context(|| format!("starting {program}; has tests/interop/install been run?"))?;
        let (sender, lines) = channel();
        let output = BufReader::new(child.stdout.take().context("its output")?);
        let mut stderr = child.stderr.take().context("its complaints")?;
        std::thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    break;
                }
            }
        });
        let stderr = std::thread::spawn(move || {
            let mut bytes = Vec::new();
            let _ = stderr.read_to_end(&mut bytes);
            String::from_utf8_lossy(&bytes).into_owned()
        });
        let label = format!("{} {}", self.info.client, arguments.join(" "));
        let input = child.stdin.take();
        Ok(AdapterProcess {
            label,
            child,
            input,
            lines,
            stderr: Some(stderr),
            deadline: Instant::now() + EXIT_TIMEOUT,
        })
    }

    /// Runs a command to completion and returns its output.
    pub(crate) fn run(&self, arguments: &[&str], input: Vec<u8>) -> Result<Vec<String>> {
        let mut running = self.start(arguments)?;
        let mut stdin = running.input.take().context("its input")?;
        // Write on another thread, because the adapter may print a lot before it has read all input.
        let writing = std::thread::spawn(move || stdin.write_all(&input));
        let output = running.finish();
        let written = writing.join().expect("no panic");
        let output = output?;
        written.context("writing its input")?;
        Ok(output)
    }

    /// Runs a command that must print exactly `count` records. Its input stays open meanwhile.
    pub(crate) fn records(&self, arguments: &[&str], count: usize) -> Result<Vec<Record>> {
        let count_text = count.to_string();
        let arguments = [arguments, &["--count", &count_text]].concat();
        let mut running = self.start(&arguments)?;
        let input = running.input.take();
        let lines = running.finish()?;
        drop(input);
        let records: Vec<Record> = lines.iter().map(|line| Record::parse(line)).collect::<Result<_>>()?;
        ensure!(records.len() == count, "{} records, not {count}", records.len());
        Ok(records)
    }
}

/// A running adapter. Dropping it kills the adapter and its child processes.
pub(crate) struct AdapterProcess {
    label: String,
    child: Child,
    input: Option<ChildStdin>,
    lines: Receiver<String>,
    /// Collects error output. `None` once the adapter has ended.
    stderr: Option<JoinHandle<String>>,
    deadline: Instant,
}

impl AdapterProcess {
    /// The next record, if one comes in this time.
    ///
    /// # Errors
    /// The adapter exited or printed something other than a record.
    pub(crate) fn next_record(&mut self, timeout: Duration) -> Result<Option<Record>> {
        self.next_line(timeout)?.map(|line| Record::parse(&line)).transpose()
    }

    /// Runs one step of the `transact` command and returns the client's error, if any.
    pub(crate) fn step(&mut self, step: &str) -> Result<Option<String>> {
        let written = writeln!(self.input.as_mut().context("the adapter's input is closed")?, "{step}");
        // If the adapter has exited, its error output explains more than the failed write.
        let line = self.next_line(STEP_TIMEOUT)?;
        written?;
        let Some(line) = line else {
            bail!("{}: the step {step:?} timed out: {}", self.label.clone(), self.terminate())
        };
        Ok(serde_json::from_str::<StepResult>(&line)?.error)
    }

    /// The next line of output, if one comes in this time.
    pub(crate) fn next_line(&mut self, timeout: Duration) -> Result<Option<String>> {
        match self.lines.recv_timeout(timeout) {
            Ok(line) => Ok(Some(line)),
            Err(RecvTimeoutError::Timeout) => Ok(None),
            Err(RecvTimeoutError::Disconnected) => {
                let stderr = self.terminate();
                bail!("{} ended: {stderr}", self.label)
            }
        }
    }

    /// Kills the adapter and returns the records that it had printed.
    pub(crate) fn kill(mut self) -> Result<Vec<Record>> {
        let ended = self.child.try_wait()?;
        let stderr = self.terminate();
        ensure!(ended.is_none(), "{} had ended by itself: {stderr}", self.label);
        self.lines.iter().filter_map(|line| Record::parse(&line).ok()).map(Ok).collect()
    }

    /// Closes the adapter's standard input.
    pub(crate) fn close_input(&mut self) {
        drop(self.input.take());
        self.deadline = Instant::now() + EXIT_TIMEOUT;
    }

    /// Waits for the adapter to exit and returns its remaining output.
    ///
    /// # Errors
    /// The adapter failed or did not exit in time.
    pub(crate) fn finish(mut self) -> Result<Vec<String>> {
        loop {
            if let Some(status) = self.child.try_wait()? {
                let stderr = self.terminate();
                let lines = self.lines.iter().collect();
                ensure!(status.success(), "{}: {status}: {stderr}", self.label);
                return Ok(lines);
            }
            if Instant::now() > self.deadline {
                let line_count = self.lines.try_iter().count();
                let stderr = self.terminate();
                bail!("{} did not end; it said {line_count} lines, and complained: {stderr}", self.label);
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Kills the process group and returns its error output.
    fn terminate(&mut self) -> String {
        let Some(stderr) = self.stderr.take() else { return String::new() };
        if let Some(group) = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw) {
            let _ = kill_process_group(group, Signal::KILL);
        }
        let _ = self.child.wait();
        let stderr = stderr.join().expect("no panic");
        let from = stderr.ceil_char_boundary(stderr.len().saturating_sub(STDERR_BYTES_MAX));
        stderr[from..].to_owned()
    }
}

impl Drop for AdapterProcess {
    fn drop(&mut self) {
        self.terminate();
    }
}
