//! A command that cannot work changes nothing, and one that only has to wait for a broker is accepted.

use super::{FIX, cairn, reject, run, succeed};
use crate::fixture;
use anyhow::{Result, ensure};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    command_line::finish,
    waiting::eventually,
};
use serde_json::{Value, json};
use std::{
    io::{BufRead as _, BufReader},
    time::Duration,
};
use tokio::task::block_in_place;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn commands_that_need_a_dead_broker_change_nothing_or_wait() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = Cluster::start(&fixture, &ClusterOptions::of(3).expecting_warnings())?;
    let cairn = cairn(&cluster.addresses()[0]);
    succeed(&cairn, "topic create t --partitions 2 --replication-factor 1")?;
    succeed(&cairn, "topic reassign t --partition 0 --replicas 1")?;
    succeed(&cairn, "topic reassign t --partition 1 --replicas 3")?;
    succeed(&cairn, "topic create strict --partitions 1 --config min.insync.replicas=3")?;
    cairn.run_with_input(["produce", "t", "--partition", "0"], b"kept\n")?.expect_code(0)?;
    cluster.kill(3)?;
    let partitions = || anyhow::Ok(succeed(&cairn, "topic describe t")?["partition_details"].take());
    eventually("no leader", async || Ok(partitions()?[1]["leader"].is_null().then_some(()))).await?;
    run(&cairn, "topic purge t --request-timeout 3s")?.expect_code(3)?;
    reject(&cairn, "topic purge strict", "strict/0 has too few in-sync replicas")?;
    ensure!(partitions()?[0]["log_start_offset"] == 0);
    succeed(&cairn, "topic reassign strict --replicas 1,2")?;
    reject(&cairn, "cluster decommission 2", "too few running voters")?;
    reject(&cairn, "cluster decommission 3", "the drain did not start: no leader")?;
    ensure!(run(&cairn, &format!("{FIX} --yes"))?.json()?["fixed"] == json!([]));

    let mut waiting = cairn.command("topic reassign t --partition 0 --replicas 3".split(' ')).spawn()?;
    let mut warning = String::new();
    block_in_place(|| BufReader::new(waiting.stderr.as_mut().unwrap()).read_line(&mut warning))?;
    block_in_place(|| cluster.start_one(3))?;
    block_in_place(|| finish(waiting, b"", Duration::from_secs(60)))?.expect_code(0)?;
    ensure!(warning.contains("broker 3 is down"), "{warning}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn impossible_drain_reports_stuck_partitions_and_does_not_start() -> Result<()> {
    let fixture = fixture()?;
    let cluster = Cluster::start(&fixture, &ClusterOptions::of(3).expecting_warnings())?;
    let cairn = cairn(&cluster.addresses()[0]);
    succeed(&cairn, "topic create movable --partitions 1 --replication-factor 1")?;
    succeed(&cairn, "topic reassign movable --replicas 3")?;
    succeed(&cairn, "topic create t --partitions 1")?;
    let errors = run(&cairn, "cluster drain 3 --output json")?.expect_code(1)?.errors;
    let error = serde_json::from_str::<Value>(&errors)?["error"].take();
    ensure!(error["partitions"] == 2 && error["refused"][0]["topic"] == "t", "{error}");
    ensure!(succeed(&cairn, "cluster drain 3 --no-wait")?["state"] == "in use");
    let cancel = run(&cairn, "cluster drain 3 --cancel")?.expect_code(0)?;
    ensure!(cancel.text()?.starts_with("no drain to cancel"), "{}", cancel.text()?);
    // A released client never cancels, and polls until all remaining partitions are stuck.
    let client = cairn_client::Client::builder(cluster.addresses()[..1].to_vec()).build().await?;
    let progress = client.admin().drain_broker(3, true).await?;
    ensure!((progress.held, progress.stuck, progress.refused.len()) == (2, 2, 1), "{progress:?}");
    ensure!(succeed(&cairn, "topic create later")?["replication_factor"] == 3);
    ensure!(succeed(&cairn, "topic describe movable")?["partition_details"][0]["replicas"] == json!([3]));
    Ok(())
}

#[test]
fn rejected_commands_leave_a_single_broker_unchanged() -> Result<()> {
    let fixture = fixture()?;
    let broker = fixture.small_broker().start()?;
    let cairn = fixture.cairn(&broker);
    reject(&cairn, "cluster drain 1", "it is the last broker")?;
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
