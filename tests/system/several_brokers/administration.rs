//! Administration with the command line, through any broker.

use super::{TIMEOUT, cairn, fixture, start_three};
use anyhow::{Context as _, Result, bail, ensure};
use cairn_tests::command_line::CommandLine;
use serde_json::Value;
use std::time::{Duration, Instant};

fn json(cairn: &CommandLine, args: &str) -> Result<Value> {
    cairn.run(["--output", "json"].into_iter().chain(args.split(' ')))?.expect_code(0)?.json()
}

fn partition(cairn: &CommandLine, topic: &str, number: usize) -> Result<Value> {
    let described = json(cairn, &format!("topic describe {topic}"))?;
    described["partition_details"].get(number).cloned().context("the partition")
}

/// Waits until the partition satisfies `condition`.
fn wait_for_partition(cairn: &CommandLine, topic: &str, condition: impl Fn(&Value) -> bool) -> Result<Value> {
    let started = Instant::now();
    loop {
        let state = partition(cairn, topic, 0)?;
        if condition(&state) {
            return Ok(state);
        }
        if started.elapsed() > TIMEOUT {
            bail!("still {state}");
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

fn numbers(value: &Value) -> Vec<u64> {
    value.as_array().into_iter().flatten().filter_map(Value::as_u64).collect()
}

#[test]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
fn topic_is_created_reassigned_and_drained_through_any_broker() -> Result<()> {
    let fixture = fixture()?;
    let cluster = start_three(&fixture)?;
    let cli1 = cairn(&cluster, 1)?;
    let cli2 = cairn(&cluster, 2)?;
    let cli3 = cairn(&cluster, 3)?;
    json(&cli1, "topic create t --partitions 4 --replication-factor 2")?;
    cli2.run_with_input(["produce", "t", "--partition", "0"], b"a\nb\n")?.expect_code(0)?;
    let first = wait_for_partition(&cli3, "t", |state| state["high_watermark"] == 2)?;
    ensure!(numbers(&first["replicas"]).len() == 2, "{first}");
    // A broker lacks replicas of some of these partitions, so their counts come from the leaders.
    json(&cli1, "topic create single --partitions 3 --replication-factor 1")?;
    for cli in [&cli1, &cli2, &cli3] {
        let counted = cli.run("--output json topic delete single t --dry-run".split(' '))?.expect_code(0)?;
        let counted = counted.json_lines()?;
        let deletion = &counted[1]["deletions"][0];
        ensure!(counted[0]["deletions"][0].is_null(), "{counted:?}");
        ensure!(deletion["records"] == 2 && deletion["uncounted_partitions"] == 0, "{counted:?}");
    }
    json(&cli1, "topic delete single")?;

    let moved = json(&cli2, "topic reassign t --partition 0 --replicas 3,2,1")?;
    ensure!(moved["state"] == "moved", "{moved}");
    let state = partition(&cli1, "t", 0)?;
    ensure!(numbers(&state["replicas"]) == [3, 2, 1] && numbers(&state["isr"]).len() == 3, "{state}");
    json(&cli1, "topic elect-leaders t")?;
    wait_for_partition(&cli2, "t", |state| state["leader"] == 3)?;
    json(&cli3, "topic delete-records t --partition 0 --before 1")?;
    let read = cli1.run(["consume", "t", "--partition", "0", "--exit-at-end"])?.expect_code(0)?;
    ensure!(read.text()? == "b\n", "{:?}", read.text());

    // With a replication factor of 2, the replicas fit on the two remaining brokers.
    json(&cli1, "topic reassign t --replication-factor 2")?;
    let drained = json(&cli2, "cluster drain 3")?;
    ensure!(drained["state"] == "drained" && drained["partitions"] == 0, "{drained}");
    ensure!(!numbers(&partition(&cli2, "t", 0)?["replicas"]).contains(&3));
    json(&cli1, "cluster drain 3 --cancel")?;
    cli1.run("cluster drain 9".split(' '))?.expect_code(4)?;
    Ok(())
}

#[test]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
fn a_broker_is_drained_stopped_and_forgotten() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = start_three(&fixture)?;
    let cli1 = cairn(&cluster, 1)?;
    json(&cli1, "topic create t --replication-factor 2 --partitions 3")?;
    let expect_rejected = |text: &str| -> Result<()> {
        let rejected = cli1.run("cluster remove-broker 3".split(' '))?.expect_code(1)?;
        ensure!(rejected.errors.contains(text), "{text}: {}", rejected.errors);
        Ok(())
    };
    expect_rejected("cairn cluster remove-voter 3")?;
    json(&cli1, "cluster remove-voter 3")?;
    expect_rejected("stop it first")?;
    cluster.kill(3)?;
    let started = Instant::now();
    while json(&cli1, "cluster status")?["brokers"][2]["state"] != "fenced" {
        ensure!(started.elapsed() < TIMEOUT, "broker 3 is still taken for alive");
    }
    expect_rejected("cairn cluster drain 3")?;
    json(&cli1, "cluster drain 3")?;
    let removed = json(&cli1, "cluster remove-broker 3")?;
    ensure!(removed["state"] == "removed", "{removed}");
    let status = json(&cli1, "cluster status")?;
    ensure!(status["brokers"].as_array().map(Vec::len) == Some(2), "{status}");
    cli1.run("cluster remove-broker 3".split(' '))?.expect_code(4)?;
    json(&cli1, "topic delete t")?;
    Ok(())
}

#[test]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
fn partition_held_only_by_a_dead_broker_is_reported_and_restarts_empty_elsewhere() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = start_three(&fixture)?;
    let cli1 = cairn(&cluster, 1)?;
    json(&cli1, "topic create t --partitions 1 --replication-factor 1")?;
    json(&cli1, "topic reassign t --replicas 3")?;
    cluster.kill(3)?;
    wait_for_partition(&cli1, "t", |state| state["leader"].is_null())?;
    for command in ["cluster drain 3", "topic reassign t --replicas 1"] {
        let rejected = cli1.run(command.split(' '))?.expect_code(1)?;
        ensure!(rejected.errors.contains("no leader: everything"), "{command}: {}", rejected.errors);
    }
    json(&cli1, "topic elect-leaders t --partition 0 --unclean --replica 1 --accept-data-loss")?;
    let drained = json(&cli1, "cluster drain 3")?;
    ensure!(drained["state"] == "drained", "{drained}");
    let state = partition(&cli1, "t", 0)?;
    ensure!(numbers(&state["replicas"]) == [1] && state["leader"] == 1, "{state}");
    cli1.run_with_input(["produce", "t"], b"anew\n")?.expect_code(0)?;
    Ok(())
}

#[test]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
fn status_reports_problems_and_advice() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = start_three(&fixture)?;
    let cli1 = cairn(&cluster, 1)?;
    json(&cli1, "topic create t --replication-factor 3")?;
    let status = json(&cli1, "cluster status")?;
    ensure!(status["brokers"].as_array().map(Vec::len) == Some(3), "{status}");
    ensure!(status["quorum"]["voters"].as_array().map(Vec::len) == Some(3), "{status}");
    // The status includes every broker's disk, whichever broker served it.
    ensure!(status["brokers"][2]["directories"][0]["healthy"] == true, "{status}");
    cluster.kill(3)?;
    let started = Instant::now();
    let status = loop {
        let status = json(&cli1, "cluster status")?;
        if status["degraded_partitions"] != 0 {
            break status;
        }
        ensure!(started.elapsed() < TIMEOUT, "{status}");
    };
    let degraded = &status["degraded"][0];
    ensure!(degraded["reason"].as_str().is_some_and(|reason| reason.contains("broker 3")), "{degraded}");
    ensure!(
        degraded["advice"].as_str().is_some_and(|advice| advice.contains("Start broker 3")),
        "{degraded}"
    );
    ensure!(status["problems"].to_string().contains("broker 3 votes on the metadata"), "{status}");
    let text = cli1.run(["cluster", "status"])?.expect_code(0)?;
    ensure!(text.text()?.contains("degraded: "), "{:?}", text.text());
    Ok(())
}

#[test]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
fn lost_majority_is_reported_first() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = start_three(&fixture)?;
    let cli1 = cairn(&cluster, 1)?;
    ensure!(json(&cli1, "cluster status")?["quorum_loss"].is_null());
    let until = |condition: &dyn Fn(&Value) -> bool| -> Result<Value> {
        let started = Instant::now();
        loop {
            let status = json(&cli1, "cluster status")?;
            if condition(&status) {
                return Ok(status);
            }
            ensure!(started.elapsed() < TIMEOUT, "{status}");
            std::thread::sleep(Duration::from_millis(100));
        }
    };
    cluster.kill(2)?;
    cluster.kill(3)?;
    let status = until(&|status| !status["quorum_loss"].is_null())?;
    ensure!(numbers(&status["quorum_loss"]["silent_voters"]) == [2, 3], "{status}");
    ensure!(status["controller"].is_null() && status["quorum"]["leader"].is_null(), "{status}");
    ensure!(status["brokers"][0]["state"] == "up" && status["brokers"][1]["state"] == "silent", "{status}");
    let text = cli1.run(["cluster", "status"])?.expect_code(0)?;
    ensure!(text.text()?.starts_with("problem: the metadata quorum"), "{:?}", text.text());
    cluster.start_one(2)?;
    until(&|status| status["quorum_loss"].is_null() && !status["controller"].is_null())?;
    Ok(())
}

#[test]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
fn startup_without_a_majority_names_the_missing_voters() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = start_three(&fixture)?;
    let cli1 = cairn(&cluster, 1)?;
    cluster.kill_all()?;
    let command = cluster.command_of(1)?;
    let address = cluster.addresses()[0].clone();
    let first = std::thread::spawn(move || command.start_at(&address));
    let started = Instant::now();
    let status = loop {
        match json(&cli1, "cluster status") {
            Ok(status) => break status,
            Err(error) => ensure!(started.elapsed() < TIMEOUT, "{error:?}"),
        }
        std::thread::sleep(Duration::from_millis(100));
    };
    ensure!(numbers(&status["quorum_loss"]["silent_voters"]) == [2, 3], "{status}");
    let text = cli1.run(["cluster", "status"])?.expect_code(0)?;
    ensure!(text.text()?.contains("Start brokers 2, 3"), "{:?}", text.text());
    let rejected = cli1.run(["topic", "list"])?;
    ensure!(rejected.expect_code(0).is_err(), "nothing else is answered yet");
    cluster.start_one(2)?;
    let first = first.join().ok().context("the start panicked")??;
    ensure!(first.output().contains("Start brokers 2, 3"), "{}", first.output());
    ensure!(json(&cli1, "cluster status")?["quorum_loss"].is_null());
    cli1.run(["topic", "list"])?.expect_code(0)?;
    Ok(())
}

#[test]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
fn controller_at_a_new_internal_address_receives_heartbeats() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = start_three(&fixture)?;
    let cli1 = cairn(&cluster, 1)?;
    json(&cli1, "topic create t --replication-factor 3")?;
    cluster.stop(3)?;
    cluster.set_internal_port(3, 9097)?;
    cluster.start_one(3)?;
    let controller = || -> Result<Option<u64>> {
        let started = Instant::now();
        loop {
            let status = json(&cli1, "cluster status");
            if let Some(controller) = status.ok().and_then(|status| status["controller"].as_u64()) {
                return Ok(Some(controller));
            }
            ensure!(started.elapsed() < TIMEOUT, "nobody controls");
            std::thread::sleep(Duration::from_millis(100));
        }
    };
    while let Some(other) = controller()?.filter(|controller| *controller != 3) {
        let other = u8::try_from(other)?;
        cluster.stop(other)?;
        cluster.start_one(other)?;
    }
    wait_for_partition(&cli1, "t", |state| numbers(&state["isr"]).len() == 3)?;
    // Longer than the controller waits for a silent broker.
    std::thread::sleep(Duration::from_secs(3));
    let status = json(&cli1, "cluster status")?;
    ensure!((0..3).all(|broker| status["brokers"][broker]["state"] == "up"), "{status}");
    let moved = status["quorum"]["voters"][2]["internal_address"].as_str().map(ToString::to_string);
    ensure!(moved.is_some_and(|address| address.ends_with(":9097")), "{status}");
    Ok(())
}

#[test]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
fn voters_are_added_and_removed_through_any_broker() -> Result<()> {
    let fixture = fixture()?;
    let cluster = start_three(&fixture)?;
    let voters = |quorum: &Value| quorum["voters"].as_array().map_or(0, Vec::len);
    for broker in 1..=3 {
        let cairn = cairn(&cluster, broker)?;
        let removed = json(&cairn, "cluster remove-voter 2")?;
        ensure!(voters(&removed) == 2, "{removed}");
        let added = json(&cairn, "cluster add-voter 2")?;
        ensure!(voters(&added) == 3, "{added}");
    }
    Ok(())
}
