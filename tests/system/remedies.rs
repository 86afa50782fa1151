//! The doctor's remedies work, and an administrative command that cannot work changes nothing.

mod checks;
mod growth;

use crate::fixture;
use anyhow::{Context as _, Result, ensure};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    command_line::{CommandLine, CommandOutput},
    doctor::Doctor,
    waiting::eventually,
};
use serde_json::Value;
use tokio::task::block_in_place;

/// Other tests write to the same disk, and these findings would block the fixes.
const FIX: &str = "doctor --fix --ignore disk-low,disk-filling --output json";

fn cairn(address: &str) -> CommandLine {
    CommandLine::new(crate::programs::cairn(), address)
}

fn run(cairn: &CommandLine, line: &str) -> Result<CommandOutput> {
    block_in_place(|| cairn.run(line.split(' ')))
}

fn succeed(cairn: &CommandLine, line: &str) -> Result<Value> {
    let output = run(cairn, &format!("--output json {line}"))?.expect_code(0).context(line.to_owned())?;
    output.json_lines()?.pop().context("no output")
}

fn reject(cairn: &CommandLine, line: &str, message: &str) -> Result<()> {
    let errors = run(cairn, line)?.expect_code(1).context(line.to_owned())?.errors;
    ensure!(errors.contains(message), "{line}: {errors}");
    Ok(())
}

/// Runs a line with `--fix` until none of these findings is left. A transient finding on a busy machine can block an attempt.
async fn fix(cairn: &CommandLine, line: &str, ids: &[&str]) -> Result<()> {
    eventually("the fixes", async || {
        let report = block_in_place(|| cairn.run_in_shell(line))?.json()?;
        let findings = report["findings"].as_array().context("findings")?;
        let is_left = findings.iter().any(|finding| ids.iter().any(|id| finding["id"] == *id));
        ensure!(report["fixed"].is_array() && !is_left, "{report}");
        Ok(Some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn command_and_fix_each_clear_a_finding() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = Cluster::stopped(&fixture, &ClusterOptions::of(3).expecting_warnings())?;
    for (id, rack) in [(1, "a"), (2, "a"), (3, "b")] {
        cluster.set_command(id, cluster.command_of(id)?.argument("--rack").argument(rack))?;
    }
    block_in_place(|| cluster.start_all())?;
    let cairn = cairn(&cluster.addresses()[0]);
    let doctor = Doctor::new(cairn.clone());
    succeed(&cairn, "cluster health --wait 50s")?;
    succeed(&cairn, "topic create a b --partitions 2 --replication-factor 1")?;
    eventually("a request to confirm", async || reject(&cairn, FIX, "--replication-factor 3 b").map(Some))
        .await?;
    ensure!(succeed(&cairn, "topic describe a")?["replication_factor"] == 1);
    doctor.follow_advice("single-replica").await?;
    succeed(&cairn, "topic reassign a --replicas 1,2")?;
    doctor.follow_advice("single-rack").await?;
    succeed(&cairn, "topic reassign b --replicas 1,2")?;
    fix(&cairn, &format!("cairn {FIX} --yes"), &["single-rack"]).await?;
    succeed(&cairn, "cluster remove-voter 3")?;
    doctor.follow_advice("too-few-voters").await
}

#[test]
fn explain_prints_the_runbook_entry_without_a_broker() -> Result<()> {
    let cairn = cairn("127.0.0.1:1");
    ensure!(succeed(&cairn, "doctor explain disk-full")?["text"].to_string().contains("retention.bytes"));
    ensure!(
        run(&cairn, "doctor explain disk-ful")?.expect_code(2)?.errors.contains("did you mean disk-full?")
    );
    run(&cairn, "doctor --fix explain disk-full")?.expect_code(2)?;
    Ok(())
}
