//! `cairn function worker` against a real broker: failed records, faults that keep a function's position, changes to the input,
//! several workers, redrives, and tables.

mod halts;
mod mistakes;
mod outcomes;
mod positions;
mod redrive;
mod tables;
mod workers;

use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, ConsumedRecord, NewTopic, Record};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    command_line::CommandLine,
    fixture::Fixture,
    reading::read_all,
    waiting::eventually,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::{fs, process::Child};
use tempfile::NamedTempFile;

/// A cluster with a client.
struct Site {
    cluster: Cluster,
    client: Client,
    cairn: CommandLine,
    _fixture: Fixture,
}

impl Site {
    /// Starts one broker.
    async fn start() -> Result<Self> {
        Self::start_with(ClusterOptions::of(1)).await
    }

    async fn start_with(options: ClusterOptions) -> Result<Self> {
        let fixture = crate::fixture()?;
        let options = options
            .argument("--offsets-topic-partitions", "1")
            .argument("--group-session-timeout-min-ms", "1s")
            .expecting_warnings();
        let cluster = Cluster::start(&fixture, &options)?;
        let cairn = CommandLine::new(crate::programs::cairn(), cluster.addresses().join(","));
        Ok(Self { client: cluster.client().await?, cluster, cairn, _fixture: fixture })
    }

    /// Runs a shell line that must succeed.
    fn run(&self, line: &str) -> Result<()> {
        self.cairn.run_in_shell(line)?.expect_code(0).map(drop).context(line.to_owned())
    }

    /// Runs the command between the first two backticks of a function's error.
    fn follow_advice(&self, function: &Value) -> Result<()> {
        self.run(error_of(function).split('`').nth(1).context("the error has no command")?)
    }

    /// Creates topics with one partition.
    async fn create(&self, topics: &[&str]) -> Result<()> {
        for topic in topics {
            self.client.admin().create_topic(NewTopic::named(*topic).partitions(1)).await?;
        }
        Ok(())
    }

    async fn send(&self, records: impl IntoIterator<Item = Record>) -> Result<()> {
        let producer = self.client.producer().build().await?;
        let mut deliveries = Vec::new();
        for record in records {
            deliveries.push(producer.send(record).await?);
        }
        for delivery in deliveries {
            delivery.await?;
        }
        Ok(())
    }

    async fn write(&self, topic: &str, values: impl IntoIterator<Item = impl ToString>) -> Result<()> {
        self.send(values.into_iter().map(|value| Record::to(topic).value(value.to_string()))).await
    }

    /// Waits until a topic has at least `count` committed records, and returns all of them.
    async fn read(&self, topic: &str, count: usize) -> Result<Vec<ConsumedRecord>> {
        let enough = async || Ok(Some(read_all(&self.client, topic).await?).filter(|all| all.len() >= count));
        eventually(&format!("{count} records in {topic}"), enough).await
    }

    /// Waits until a topic has as many records as `expected`, and requires these values in this order.
    async fn expect(&self, topic: &str, expected: impl IntoIterator<Item = impl ToString>) -> Result<()> {
        let expected: Vec<String> = expected.into_iter().map(|value| value.to_string()).collect();
        let values: Vec<String> = self.read(topic, expected.len()).await?.iter().map(value_of).collect();
        ensure!(values == expected, "{topic} has {:.2000}", format!("{values:?}"));
        Ok(())
    }

    /// Waits until the description of a function has `expected` at `pointer`, and returns the description.
    async fn wait_for(&self, function: &str, pointer: &str, expected: impl Into<Value>) -> Result<Value> {
        let expected = expected.into();
        let matches = async || {
            let described = self.cairn.run(["function", "describe", function, "--output", "json"])?.json()?;
            ensure!(
                described.pointer(pointer) == Some(&expected),
                "{pointer} is not {expected}: {described}"
            );
            Ok(Some(described))
        };
        eventually(pointer, matches).await
    }

    async fn wait_until_empty(&self, function: &str) -> Result<()> {
        let is_empty = async || {
            let group = self.client.admin().describe_group(&format!("cairn-function-{function}")).await?;
            Ok(group.members.is_empty().then_some(()))
        };
        eventually("a group without members", is_empty).await
    }

    fn worker(&self, arguments: &str) -> Result<Worker> {
        let log = NamedTempFile::new()?;
        let mut command =
            self.cairn.command(format!("function worker --output json {arguments}").split_whitespace());
        Ok(Worker { child: command.stdout(log.reopen()?).spawn()?, log })
    }
}

/// A running worker. Dropping it kills the process, and prints its events for a test that has failed.
struct Worker {
    child: Child,
    log: NamedTempFile,
}

impl Worker {
    /// Returns the kind of each event so far.
    fn events(&self) -> Result<Vec<String>> {
        let text = fs::read_to_string(self.log.path())?;
        let events = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        Ok(events.filter_map(|event| Some(event["event"].as_str()?.to_owned())).collect())
    }

    async fn wait_for(&self, kind: &str) -> Result<()> {
        eventually(kind, async || Ok(self.events()?.iter().any(|event| event == kind).then_some(()))).await
    }

    /// Sends SIGTERM, and requires a clean exit.
    fn terminate(mut self) -> Result<()> {
        kill_process(Pid::from_child(&self.child), Signal::TERM)?;
        let status = self.child.wait()?;
        ensure!(status.success(), "the worker ended with {status}");
        Ok(())
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        println!("{}", std::io::read_to_string(self.log.as_file()).unwrap_or_default());
    }
}

fn value_of(record: &ConsumedRecord) -> String {
    String::from_utf8_lossy(record.value.as_deref().unwrap_or_default()).into_owned()
}

fn error_of(function: &Value) -> &str {
    function["error"]["message"].as_str().unwrap_or_default()
}
