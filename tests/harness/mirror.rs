//! Runs `cairn mirror` as a process, writes records for it to copy, and compares a copy with its source.

use crate::{
    command_line::CommandLine, http::Http, process_output::ProcessOutput, reading::read_all,
    waiting::eventually,
};
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, ConsumedRecord, Record};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::{
    ops::Range,
    process::{Child, Command},
    sync::mpsc,
    time::Duration,
};

/// The header that the mirror adds to each copy.
pub const ORIGIN_HEADER: &str = "cairn-via";

/// A running mirror with JSON output. Dropping it kills the process.
#[derive(Debug)]
pub struct MirrorProcess {
    child: Child,
    output: ProcessOutput,
}

impl MirrorProcess {
    /// Starts `cairn mirror` between two lists of addresses. Spaces separate the further `arguments`.
    ///
    /// # Errors
    /// The program cannot be started.
    pub fn start(program: &str, source: &[String], target: &[String], arguments: &str) -> Result<Self> {
        let clusters = ["mirror", "--source", &source.join(","), "--target", &target.join(",")];
        let mut command = CommandLine::new(program, "127.0.0.1:1").command(clusters);
        command.args(arguments.split_whitespace());
        Self::spawn(command)
    }

    /// Starts a `cairn mirror` command, with JSON output and metrics on a free port.
    ///
    /// # Errors
    /// The program cannot be started.
    pub fn spawn(mut command: Command) -> Result<Self> {
        command.args(["--output", "json", "--listen", "127.0.0.1:0"]);
        let (child, output) = ProcessOutput::spawn(command, mpsc::channel().0)?;
        Ok(Self { child, output })
    }

    /// The process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns all output so far.
    pub fn output(&self) -> String {
        self.output.text()
    }

    /// Returns the events of this kind so far.
    pub fn events(&self, kind: &str) -> Vec<Value> {
        let output = self.output();
        let events = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        events.filter(|event| event.get("event").is_some_and(|name| name == kind)).collect()
    }

    /// Waits until there are at least `count` events of this kind, and returns them.
    ///
    /// # Errors
    /// They do not come in time.
    pub async fn wait_for(&self, kind: &str, count: usize) -> Result<Vec<Value>> {
        let enough = async || Ok(Some(self.events(kind)).filter(|events| events.len() >= count));
        eventually(kind, enough).await.with_context(|| self.output())
    }

    /// Returns the sum of a metric's series, or `None` if it has none.
    ///
    /// # Errors
    /// The mirror does not serve metrics.
    pub async fn metric(&self, name: &str) -> Result<Option<f64>> {
        let listening = self.events("listening");
        let address = listening.first().and_then(|event| event.get("metrics_address")?.as_str());
        let (_, text) = Http::new(address.context("no metrics address")?, None).get("/metrics").await?;
        let series = text.lines().filter(|line| line.split(['{', ' ']).next() == Some(name));
        Ok(series
            .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
            .reduce(|sum, value| sum + value))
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
        None.with_context(|| format!("the mirror did not exit:\n{}", self.output()))
    }

    /// Kills the process with SIGKILL.
    ///
    /// # Errors
    /// The process had already exited.
    pub fn kill(mut self) -> Result<()> {
        ensure!(self.child.try_wait()?.is_none(), "the mirror had exited:\n{}", self.output());
        Ok(())
    }

    /// Waits until `copy` on the target holds exactly the committed records of `topic`, and returns their number.
    ///
    /// # Errors
    /// The copy still differs after a minute.
    pub async fn wait_for_copy(
        &self,
        source: &Client,
        topic: &str,
        target: &Client,
        copy: &str,
    ) -> Result<usize> {
        let equal = async || {
            let records = read_all(source, topic).await?;
            compare(&records, &read_all(target, copy).await?).map(|()| Some(records.len()))
        };
        eventually("an exact copy", equal).await.with_context(|| self.output())
    }
}

impl Drop for MirrorProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Checks that each partition of the copy has the source's records once and in order, with one more header at the end.
///
/// # Errors
/// Describes the first difference.
pub fn compare(source: &[ConsumedRecord], copy: &[ConsumedRecord]) -> Result<()> {
    let [mut source, mut copy] = [source, copy].map(|records| records.iter().collect::<Vec<_>>());
    source.sort_by_key(|record| record.partition);
    copy.sort_by_key(|record| record.partition);
    for (original, copied) in source.iter().zip(&copy) {
        let mut headers: Vec<_> = copied.headers.iter().collect();
        let is_equal = headers.pop().is_some_and(|last| last.key == ORIGIN_HEADER)
            && original.headers.iter().eq(headers)
            && (original.partition, original.timestamp_ms) == (copied.partition, copied.timestamp_ms)
            && (&original.key, &original.value) == (&copied.key, &copied.value);
        ensure!(is_equal, "{:.400} was copied as {:.400}", format!("{original:?}"), format!("{copied:?}"));
    }
    ensure!(source.len() == copy.len(), "{} records were copied as {}", source.len(), copy.len());
    Ok(())
}

/// Returns a record whose key is its number, with a value of this size.
pub fn numbered(topic: &str, number: u64, value_bytes: usize) -> Record {
    Record::to(topic).key(number.to_string()).value(vec![b'v'; value_bytes])
}

/// Returns the numbers of [`numbered`] records.
pub fn numbers(records: &[ConsumedRecord]) -> Vec<u64> {
    records.iter().filter_map(|record| record.key_str().ok()??.parse().ok()).collect()
}

/// Writes [`numbered`] records and waits for their acknowledgements.
///
/// # Errors
/// A record fails.
pub async fn write(client: &Client, topic: &str, numbers: Range<u64>, value_bytes: usize) -> Result<()> {
    let producer = client.producer().batch_bytes(16 << 10).buffer_bytes(2 << 20).build().await?;
    let mut deliveries = Vec::new();
    for number in numbers {
        deliveries.push(producer.send(numbered(topic, number, value_bytes)).await?);
    }
    for delivery in deliveries {
        delivery.await?;
    }
    Ok(())
}
