//! `cairn seal verify`, `prove` and `check` against real brokers. Unit tests in `cairn-seal` cover forged evidence in more detail.

mod history;
mod tampering;

use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, Record};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    command_line::{CommandLine, CommandOutput, finish},
    fixture::Fixture,
};
use serde_json::{Value, json};
use std::{
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::task::block_in_place;

/// The exit code of a failed verification.
const MISMATCH: i32 = 7;

/// Seals and audits the topic `t`, with its key and evidence in one directory.
pub(crate) struct Auditor {
    cairn: CommandLine,
    directory: PathBuf,
    public_key: String,
}

impl Auditor {
    pub(crate) fn new(cluster: &Cluster, directory: &Path) -> Result<Self> {
        let cairn = CommandLine::new(crate::programs::cairn(), cluster.addresses().join(","));
        let mut auditor = Self { cairn, directory: directory.into(), public_key: String::new() };
        auditor.public_key = auditor.run("keygen example.com --key seal.key", 0)?.text()?.trim().to_owned();
        Ok(auditor)
    }

    /// Runs `cairn seal` with these arguments, in which `KEY` is the public key, and expects this exit code.
    pub(crate) fn run(&self, arguments: &str, code: i32) -> Result<CommandOutput> {
        let words =
            arguments.split_whitespace().map(|word| if word == "KEY" { &self.public_key } else { word });
        let child = self.cairn.command(["seal"]).args(words).current_dir(&self.directory).spawn()?;
        let output = block_in_place(|| finish(child, b"", Duration::from_secs(90)));
        output?.expect_code(code).with_context(|| format!("cairn seal {arguments}"))
    }

    pub(crate) fn seal(&self) -> Result<()> {
        self.run("run t --key seal.key --dir evidence --until-end", 0).map(drop)
    }

    pub(crate) fn verify(&self, flags: &str, code: i32) -> Result<Value> {
        let report = self
            .run(&format!("verify t --dir evidence --public-key KEY --output json {flags}"), code)?
            .json()?;
        ensure!(report["passed"] == (code == 0), "{report}");
        Ok(report)
    }

    /// Proves a record into the file `proof`.
    pub(crate) fn prove(&self, record: &str) -> Result<()> {
        let proof = self.run(&format!("prove {record} --dir evidence"), 0)?.output;
        Ok(std::fs::write(self.directory.join("proof"), proof)?)
    }

    pub(crate) fn check(&self) -> Result<Value> {
        self.run("check proof --public-key KEY --output json --broker 127.0.0.1:1", 0)?.json()
    }
}

/// Returns a partition's findings as `[kind, from, to]`.
fn findings(report: &Value, partition: usize) -> Value {
    let findings = report["partitions"][partition]["findings"].as_array().into_iter().flatten();
    findings.map(|finding| json!([finding["kind"], finding["from"], finding["to"]])).collect()
}

async fn start(brokers: u8) -> Result<(Fixture, Cluster, Client, Auditor)> {
    let fixture = crate::fixture()?;
    let options = ClusterOptions::of(brokers)
        .argument("--offsets-topic-partitions", "1")
        .argument("--compaction-interval-ms", "100ms")
        .expecting_warnings();
    let cluster = block_in_place(|| Cluster::start(&fixture, &options))?;
    let client = cluster.client().await?;
    let auditor = Auditor::new(&cluster, fixture.path())?;
    Ok((fixture, cluster, client, auditor))
}

/// Writes the records and waits for their acknowledgements.
async fn write(client: &Client, records: impl IntoIterator<Item = Record>) -> Result<()> {
    let producer = client.producer().batch_bytes(16 << 10).build().await?;
    let mut deliveries = Vec::new();
    for record in records {
        deliveries.push(producer.send(record).await?);
    }
    for delivery in deliveries {
        delivery.await?;
    }
    Ok(())
}

fn record(partition: u32, value: impl ToString) -> Record {
    Record::to("t").partition(partition).value(value.to_string())
}
