//! Runs function workers, each on its own host, and signals them and their sandboxes.

use crate::{cluster::Cluster, command_line::CommandLine, process_output::ProcessOutput};
use anyhow::{Context as _, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    fs,
    process::Child,
    sync::mpsc,
    time::{Duration, Instant},
};

const EXIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A running worker. Dropping it kills the process.
#[derive(Debug)]
pub(super) struct Worker {
    pub(super) host: u8,
    child: Child,
    output: ProcessOutput,
}

impl Worker {
    /// Starts `program`, which is the command line, on a spare host of the cluster.
    pub(super) fn start(program: &str, cluster: &Cluster, host: u8) -> Result<Self> {
        let prefix = cluster.host_prefix(host)?;
        let (wrapper, arguments) = prefix.split_first().context("no wrapper")?;
        let mut command = CommandLine::new(wrapper, cluster.addresses().join(",")).command(arguments);
        command.args([program, "function", "worker", "--output", "json"]);
        let (child, output) = ProcessOutput::spawn(command, mpsc::channel().0)?;
        Ok(Self { host, child, output })
    }

    pub(super) fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill_process(Pid::from_child(&self.child), signal)?)
    }

    /// Signals the worker's sandboxes of these functions. Returns how many got the signal.
    pub(super) fn signal_sandboxes(&self, functions: &[&str], signal: Signal) -> Result<usize> {
        let mut found = sandboxes()?;
        found.retain(|sandbox| sandbox.parent == self.child.id() && functions.contains(&&*sandbox.function));
        // A sandbox may have exited meanwhile.
        Ok(found.iter().filter(|sandbox| kill_process(sandbox.id, signal).is_ok()).count())
    }

    /// Fails if the worker has exited or panicked (F3).
    pub(super) fn check_running(&mut self) -> Result<()> {
        let status = self.child.try_wait()?;
        ensure!(status.is_none(), "the worker on host {} has exited: {status:?}", self.host);
        ensure!(!self.output.text().contains("panicked at"), "the worker on host {} panicked", self.host);
        Ok(())
    }

    /// Sends SIGTERM, and waits for the exit code 0.
    pub(super) fn stop(&mut self) -> Result<()> {
        self.check_running()?;
        self.signal(Signal::TERM)?;
        let started = Instant::now();
        while started.elapsed() < EXIT_TIMEOUT {
            if let Some(status) = self.child.try_wait()? {
                ensure!(status.success(), "the worker on host {} ended with {status}", self.host);
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        bail!("the worker on host {} did not exit within {EXIT_TIMEOUT:?}", self.host)
    }

    /// The last lines of the worker's output, for an error message.
    pub(super) fn log_tail(&self) -> String {
        let text = self.output.text();
        let lines: Vec<_> = text.lines().collect();
        let last = lines.get(lines.len().saturating_sub(30)..).unwrap_or_default();
        format!("the worker on host {}:\n{}\n", self.host, last.join("\n"))
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A process `cairn function sandbox FUNCTION`.
#[derive(Debug)]
pub(super) struct Sandbox {
    id: Pid,
    parent: u32,
    function: String,
}

/// Lists the running sandboxes. The test has its own PID namespace, so all of them come from its workers.
pub(super) fn sandboxes() -> Result<Vec<Sandbox>> {
    let describe = |entry: fs::DirEntry| {
        let id = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let command = fs::read_to_string(entry.path().join("cmdline")).ok()?;
        let function = command.split_once("\0function\0sandbox\0")?.1.split('\0').next()?.to_owned();
        let status = fs::read_to_string(entry.path().join("status")).ok()?;
        let parent = status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().parse().ok()?;
        Some(Sandbox { id, parent, function })
    };
    Ok(fs::read_dir("/proc")?.flatten().filter_map(describe).collect())
}
