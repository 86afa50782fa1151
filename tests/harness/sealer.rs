//! Runs `cairn seal run` as a process.

use crate::{command_line::CommandLine, process_output::ProcessOutput, waiting::eventually};
use anyhow::{Context as _, Result};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::{path::Path, process::Child, sync::mpsc, time::Duration};

/// A running sealer with JSON output. Dropping it kills the process with SIGKILL.
#[derive(Debug)]
pub struct SealerProcess {
    child: Child,
    output: ProcessOutput,
}

impl SealerProcess {
    /// Starts a sealer in `directory`, which has its key in `seal.key`. Spaces separate the `arguments`.
    ///
    /// # Errors
    /// The program cannot be started.
    pub fn start(cairn: &CommandLine, directory: &Path, arguments: &str) -> Result<Self> {
        let mut command = cairn.command(["seal", "run", "--key", "seal.key", "--output", "json"]);
        command.args(arguments.split_whitespace()).current_dir(directory);
        let (child, output) = ProcessOutput::spawn(command, mpsc::channel().0)?;
        Ok(Self { child, output })
    }

    /// Returns all output so far.
    pub fn output(&self) -> String {
        self.output.text()
    }

    /// Returns an array of these fields for each event of this kind so far.
    pub fn events(&self, kind: &str, fields: &[&str]) -> Vec<Value> {
        let output = self.output();
        let events = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let select = |event: Value| fields.iter().map(|field| event.get(field).cloned()).collect();
        events.filter(|event| event.get("event").is_some_and(|name| name == kind)).map(select).collect()
    }

    /// Waits until the output contains `text`.
    ///
    /// # Errors
    /// It does not in time.
    pub async fn wait_for(&self, text: &str) -> Result<()> {
        eventually(text, async || Ok(self.output().contains(text).then_some(())))
            .await
            .with_context(|| self.output())
    }

    /// Waits for the process to exit, after SIGTERM if `terminate` is set. Returns its exit code.
    ///
    /// # Errors
    /// The process does not exit within a minute.
    pub async fn exit_code(&mut self, terminate: bool) -> Result<Option<i32>> {
        if terminate {
            kill_process(Pid::from_child(&self.child), Signal::TERM)?;
        }
        for _ in 0..6000 {
            if let Some(status) = self.child.try_wait()? {
                self.output.wait_for_eof();
                return Ok(status.code());
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        None.with_context(|| format!("the sealer did not exit:\n{}", self.output()))
    }
}

impl Drop for SealerProcess {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
