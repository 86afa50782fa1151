//! The doctor's remedies work, and an administrative command that cannot work changes nothing.

use crate::fixture;
use anyhow::{Context as _, Result, ensure};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    command_line::{CommandLine, CommandOutput},
    doctor::Doctor,
    waiting::eventually,
};
use serde_json::{Value, json};
use tokio::task::block_in_place;

/// Other tests write to the same disk, and these findings would block the fixes.
const FIX: &str = "doctor --fix --ignore disk-low,disk-filling --output json";

fn cairn(address: &str) -> CommandLine {
    CommandLine::new(env!("CARGO_BIN_EXE_test-cairn"), address)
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

/// Runs `--fix` until none of these findings is left. A passing finding on a busy machine can block an attempt.
async fn fix(cairn: &CommandLine, ids: &[&str]) -> Result<()> {
    eventually("the fixes", async || {
        let report = run(cairn, &format!("{FIX} --yes"))?.json()?;
        let findings = report["findings"].as_array().context("findings")?;
        let is_left = findings.iter().any(|finding| ids.iter().any(|id| finding["id"] == *id));
        ensure!(report["fixed"].is_array() && !is_left, "{report}");
        Ok(Some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_broker_grows_to_three_voters_and_each_fix_clears_its_finding() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = Cluster::stopped(&fixture, &ClusterOptions::of(3).expecting_warnings())?;
    for (id, rack) in [(1, "a"), (2, "a"), (3, "b")] {
        cluster.set_command(id, cluster.command_of(id)?.argument("--rack").argument(rack))?;
    }
    let (cairn, with_quorum) = (cairn(&cluster.addresses()[0]), cluster.command_of(1)?);
    let doctor = Doctor::new(cairn.clone());
    cluster.set_command(1, fixture.broker_on(cluster.data(1)?))?;
    block_in_place(|| cluster.start_one(1))?;
    cairn.run_with_input(["produce", "old", "--create"], b"kept\n")?.expect_code(0)?;
    succeed(&cairn, "cluster balancer off")?;
    reject(&cairn, "cluster drain 1", "it is the last broker")?;
    block_in_place(|| cluster.stop(1))?;

    cluster.set_command(1, with_quorum)?;
    block_in_place(|| cluster.start_one(1))?;
    let has_mismatch = || anyhow::Ok(doctor.findings()?.iter().any(|found| found["id"] == "quorum-mismatch"));
    eventually("a warning and a finding", async || {
        Ok((cluster.broker(1)?.output().contains("--quorum contradicts") && has_mismatch()?).then_some(()))
    })
    .await?;
    block_in_place(|| cluster.start_all())?;
    succeed(&cairn, "cluster health --wait 50s")?;
    eventually("a request to confirm", async || reject(&cairn, FIX, "add-voter 3").map(Some)).await?;
    ensure!(succeed(&cairn, "topic describe old")?["replication_factor"] == 1);
    fix(&cairn, &["too-few-voters", "single-replica", "quorum-mismatch"]).await?;
    ensure!(succeed(&cairn, "cluster status")?["quorum"]["voters"][2]["broker_id"] == 3);
    ensure!(succeed(&cairn, "topic describe old")?["replication_factor"] == 3);

    succeed(&cairn, "topic create a b --replication-factor 1")?;
    doctor.follow_advice("single-replica").await?;
    succeed(&cairn, "topic reassign a --replicas 1,2")?;
    doctor.follow_advice("single-rack").await?;
    succeed(&cairn, "topic reassign b --replicas 1,2")?;
    fix(&cairn, &["single-rack"]).await?;
    succeed(&cairn, "cluster remove-voter 3")?;
    doctor.follow_advice("too-few-voters").await?;
    ensure!(run(&cairn, "consume old --exit-at-end")?.text()? == "kept\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_that_need_a_dead_broker_change_nothing() -> Result<()> {
    let fixture = fixture()?;
    let options = ClusterOptions::of(3).expecting_warnings().argument("--offsets-topic-partitions", "1");
    let mut cluster = Cluster::start(&fixture, &options)?;
    let cairn = cairn(&cluster.addresses()[0]);
    succeed(&cairn, "topic create t --partitions 2 --replication-factor 1")?;
    succeed(&cairn, "topic reassign t --partition 0 --replicas 1")?;
    succeed(&cairn, "topic reassign t --partition 1 --replicas 3")?;
    cairn.run_with_input(["produce", "t", "--partition", "0"], b"kept\n")?.expect_code(0)?;
    cluster.kill(3)?;
    let partitions = || anyhow::Ok(succeed(&cairn, "topic describe t")?["partition_details"].take());
    eventually("no leader", async || Ok(partitions()?[1]["leader"].is_null().then_some(()))).await?;
    for (line, message) in [
        ("cluster decommission 2", "too few running voters"),
        ("cluster rebalance", "broker 3 is down"),
        ("topic purge t", "t/1 has no leader"),
        ("topic reassign t --replicas 2", "t/1 has no leader"),
        ("topic reassign t --partition 0 --replicas 3", "broker 3 is down"),
        ("topic reassign t --partition 0 --replication-factor 3", "broker 3 is down"),
        ("group reset-offsets g --topic t --to end", "t/1 has no leader"),
    ] {
        reject(&cairn, line, message)?;
    }
    let found = partitions()?;
    ensure!(found[0]["replicas"] == json!([1]) && found[1]["replicas"] == json!([3]), "{found}");
    ensure!(found[0]["log_start_offset"] == 0, "{found}");
    ensure!(succeed(&cairn, "cluster balancer")?["rebalancing"] == false);
    ensure!(run(&cairn, &format!("{FIX} --yes"))?.json()?["fixed"] == json!([]));

    succeed(&cairn, "topic delete t")?;
    succeed(&cairn, "topic create before")?;
    reject(&cairn, "cluster drain 3", "no other broker can take its replica")?;
    ensure!(succeed(&cairn, "topic create after")?["replication_factor"] == 3);
    Ok(())
}

#[test]
fn one_unsuitable_topic_leaves_the_others_unchanged() -> Result<()> {
    let fixture = fixture()?;
    let broker = fixture.small_broker().start()?;
    let cairn = fixture.cairn(&broker);
    succeed(&cairn, "topic create table --config cleanup.policy=compact")?;
    reject(&cairn, "topic create t table", "exists")?;
    succeed(&cairn, "topic create t")?;
    cairn.run_with_input(["produce", "t"], b"kept\n")?.expect_code(0)?;
    succeed(&cairn, "group reset-offsets g --topic t --to end")?;
    reject(&cairn, "topic purge t table", "only compacted")?;
    reject(&cairn, "topic delete t __consumer_offsets", "is internal")?;
    ensure!(run(&cairn, "consume t --exit-at-end")?.text()? == "kept\n");
    Ok(())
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
