//! A `cairn cluster rebalance` that is suspended while it waits.

use anyhow::{Context as _, Result, ensure};
use cairn_tests::command_line::{CommandLine, finish};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    io::{BufRead as _, BufReader},
    process::Child,
    time::Duration,
};
use tokio::task::block_in_place;

/// The suspended command, which is killed on drop.
pub(super) struct StoppedRebalance(Option<Child>);

impl StoppedRebalance {
    /// Starts the command, and suspends it once it reports that the balancer is paused.
    pub(super) fn start(cairn: &CommandLine) -> Result<Self> {
        let mut command = Self(Some(cairn.command(["cluster", "rebalance"]).spawn()?));
        let child = command.0.as_mut().context("a process")?;
        let errors = BufReader::new(child.stderr.as_mut().context("a pipe")?);
        let is_paused =
            block_in_place(|| errors.lines().map_while(Result::ok).any(|line| line.starts_with("paused")));
        ensure!(is_paused, "the command ended without reporting the pause");
        kill_process(Pid::from_child(child), Signal::STOP)?;
        Ok(command)
    }

    /// Lets the command finish, and returns the number of moves that it reports.
    pub(super) fn resume(&mut self) -> Result<u64> {
        let child = self.0.take().context("a process")?;
        kill_process(Pid::from_child(&child), Signal::CONT)?;
        let output = block_in_place(|| finish(child, b"", Duration::from_secs(60)))?.expect_code(0)?;
        let (_, report) = output.text()?.split_once("the rebalance finished after ").context("a report")?;
        Ok(report.split(' ').next().context("a count")?.parse()?)
    }
}

impl Drop for StoppedRebalance {
    fn drop(&mut self) {
        if let Some(child) = &mut self.0 {
            // These fail only if the command has already ended.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
