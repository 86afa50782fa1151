//! Administration with the command line, through any broker.

use super::{WITHIN, cairn, scene, three};
use anyhow::{Context as _, Result, bail, ensure};
use cairn_tests::command_line::CommandLine;
use serde_json::Value;
use std::time::{Duration, Instant};

fn json(cairn: &CommandLine, words: &str) -> Result<Value> {
    cairn.run(["--output", "json"].into_iter().chain(words.split(' ')))?.expect_code(0)?.json()
}

fn partition(cairn: &CommandLine, topic: &str, number: usize) -> Result<Value> {
    let described = json(cairn, &format!("topic describe {topic}"))?;
    described["partition_details"].get(number).cloned().context("the partition")
}

/// Waits until the partition satisfies `is_wanted`.
fn wait(cairn: &CommandLine, topic: &str, is_wanted: impl Fn(&Value) -> bool) -> Result<Value> {
    let begun = Instant::now();
    loop {
        let now = partition(cairn, topic, 0)?;
        if is_wanted(&now) {
            return Ok(now);
        }
        if begun.elapsed() > WITHIN {
            bail!("still {now}");
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

fn numbers(value: &Value) -> Vec<u64> {
    value.as_array().into_iter().flatten().filter_map(Value::as_u64).collect()
}

#[test]
fn topic_is_created_reassigned_and_drained_through_any_broker() -> Result<()> {
    let scene = scene()?;
    let cluster = three(&scene)?;
    let [one, two, three] = [cairn(&cluster, 1)?, cairn(&cluster, 2)?, cairn(&cluster, 3)?];
    json(&one, "topic create t --partitions 4 --replication-factor 2")?;
    two.run_with_input(["produce", "t", "--partition", "0"], b"a\nb\n")?.expect_code(0)?;
    let first = wait(&three, "t", |now| now["high_watermark"] == 2)?;
    ensure!(numbers(&first["replicas"]).len() == 2, "{first}");

    let moved = json(&two, "topic reassign t --partition 0 --replicas 3,2,1")?;
    ensure!(moved["state"] == "moved", "{moved}");
    let now = partition(&one, "t", 0)?;
    ensure!(numbers(&now["replicas"]) == [3, 2, 1] && numbers(&now["isr"]).len() == 3, "{now}");
    json(&one, "topic elect-leaders t")?;
    wait(&two, "t", |now| now["leader"] == 3)?;
    json(&three, "topic delete-records t --partition 0 --before 1")?;
    let read = one.run(["consume", "t", "--partition", "0", "--exit-at-end"])?.expect_code(0)?;
    ensure!(read.text()? == "b\n", "{:?}", read.text());

    // With a replication factor of 2, the replicas fit on the two remaining brokers.
    json(&one, "topic reassign t --replication-factor 2")?;
    let drained = json(&two, "cluster drain 3")?;
    ensure!(drained["state"] == "drained" && drained["partitions"] == 0, "{drained}");
    ensure!(!numbers(&partition(&two, "t", 0)?["replicas"]).contains(&3));
    json(&one, "cluster drain 3 --cancel")?;
    one.run("cluster drain 9".split(' '))?.expect_code(4)?;
    Ok(())
}

#[test]
fn a_broker_is_drained_stopped_and_forgotten() -> Result<()> {
    let scene = scene()?;
    let mut cluster = three(&scene)?;
    let one = cairn(&cluster, 1)?;
    json(&one, "topic create t --replication-factor 2 --partitions 3")?;
    let refused = |what: &str| -> Result<()> {
        let refused = one.run("cluster remove-broker 3".split(' '))?.expect_code(1)?;
        ensure!(refused.errors.contains(what), "{what}: {}", refused.errors);
        Ok(())
    };
    refused("cairn cluster remove-voter 3")?;
    json(&one, "cluster remove-voter 3")?;
    refused("stop it first")?;
    cluster.kill(3)?;
    let begun = Instant::now();
    while json(&one, "cluster status")?["brokers"][2]["state"] != "fenced" {
        ensure!(begun.elapsed() < WITHIN, "broker 3 is still taken for alive");
    }
    refused("cairn cluster drain 3")?;
    json(&one, "cluster drain 3")?;
    let removed = json(&one, "cluster remove-broker 3")?;
    ensure!(removed["state"] == "removed", "{removed}");
    let status = json(&one, "cluster status")?;
    ensure!(status["brokers"].as_array().map(Vec::len) == Some(2), "{status}");
    one.run("cluster remove-broker 3".split(' '))?.expect_code(4)?;
    json(&one, "topic delete t")?;
    Ok(())
}

#[test]
fn partition_held_only_by_a_dead_broker_is_reported_and_restarts_empty_elsewhere() -> Result<()> {
    let scene = scene()?;
    let mut cluster = three(&scene)?;
    let one = cairn(&cluster, 1)?;
    json(&one, "topic create t --partitions 1 --replication-factor 1")?;
    json(&one, "topic reassign t --replicas 3")?;
    cluster.kill(3)?;
    wait(&one, "t", |now| now["leader"].is_null())?;
    for stands_still in ["cluster drain 3", "topic reassign t --replicas 1"] {
        let refused = one.run(stands_still.split(' '))?.expect_code(1)?;
        ensure!(refused.errors.contains("no leader: everything"), "{stands_still}: {}", refused.errors);
    }
    json(&one, "topic elect-leaders t --partition 0 --unclean --replica 1 --accept-data-loss")?;
    let drained = json(&one, "cluster drain 3")?;
    ensure!(drained["state"] == "drained", "{drained}");
    let now = partition(&one, "t", 0)?;
    ensure!(numbers(&now["replicas"]) == [1] && now["leader"] == 1, "{now}");
    one.run_with_input(["produce", "t"], b"anew\n")?.expect_code(0)?;
    Ok(())
}

#[test]
fn status_reports_problems_and_advice() -> Result<()> {
    let scene = scene()?;
    let mut cluster = three(&scene)?;
    let one = cairn(&cluster, 1)?;
    json(&one, "topic create t --replication-factor 3")?;
    let status = json(&one, "cluster status")?;
    ensure!(status["brokers"].as_array().map(Vec::len) == Some(3), "{status}");
    ensure!(status["quorum"]["voters"].as_array().map(Vec::len) == Some(3), "{status}");
    // The status includes every broker's disk, whichever broker served it.
    ensure!(status["brokers"][2]["directories"][0]["healthy"] == true, "{status}");
    cluster.kill(3)?;
    let begun = Instant::now();
    let status = loop {
        let status = json(&one, "cluster status")?;
        if status["degraded_partitions"] != 0 {
            break status;
        }
        ensure!(begun.elapsed() < WITHIN, "{status}");
    };
    let degraded = &status["degraded"][0];
    ensure!(degraded["reason"].as_str().is_some_and(|reason| reason.contains("broker 3")), "{degraded}");
    ensure!(
        degraded["advice"].as_str().is_some_and(|advice| advice.contains("Start broker 3")),
        "{degraded}"
    );
    ensure!(status["problems"].to_string().contains("broker 3 votes on the metadata"), "{status}");
    let text = one.run(["cluster", "status"])?.expect_code(0)?;
    ensure!(text.text()?.contains("degraded: "), "{:?}", text.text());
    Ok(())
}

#[test]
fn lost_majority_is_reported_first() -> Result<()> {
    let scene = scene()?;
    let mut cluster = three(&scene)?;
    let one = cairn(&cluster, 1)?;
    ensure!(json(&one, "cluster status")?["quorum_loss"].is_null());
    let until = |is_wanted: &dyn Fn(&Value) -> bool| -> Result<Value> {
        let begun = Instant::now();
        loop {
            let status = json(&one, "cluster status")?;
            if is_wanted(&status) {
                return Ok(status);
            }
            ensure!(begun.elapsed() < WITHIN, "{status}");
            std::thread::sleep(Duration::from_millis(100));
        }
    };
    cluster.kill(2)?;
    cluster.kill(3)?;
    let status = until(&|status| !status["quorum_loss"].is_null())?;
    ensure!(numbers(&status["quorum_loss"]["silent_voters"]) == [2, 3], "{status}");
    ensure!(status["controller"].is_null() && status["quorum"]["leader"].is_null(), "{status}");
    ensure!(status["brokers"][0]["state"] == "up" && status["brokers"][1]["state"] == "silent", "{status}");
    let text = one.run(["cluster", "status"])?.expect_code(0)?;
    ensure!(text.text()?.starts_with("problem: the metadata quorum"), "{:?}", text.text());
    cluster.start_one(2)?;
    until(&|status| status["quorum_loss"].is_null() && !status["controller"].is_null())?;
    Ok(())
}

#[test]
fn startup_without_a_majority_names_the_missing_voters() -> Result<()> {
    let scene = scene()?;
    let mut cluster = three(&scene)?;
    let one = cairn(&cluster, 1)?;
    cluster.kill_all()?;
    let (command, address) = (cluster.command_of(1)?, cluster.addresses()[0].clone());
    let first = std::thread::spawn(move || command.start_at(&address));
    let begun = Instant::now();
    let status = loop {
        match json(&one, "cluster status") {
            Ok(status) => break status,
            Err(error) => ensure!(begun.elapsed() < WITHIN, "{error:?}"),
        }
        std::thread::sleep(Duration::from_millis(100));
    };
    ensure!(numbers(&status["quorum_loss"]["silent_voters"]) == [2, 3], "{status}");
    let text = one.run(["cluster", "status"])?.expect_code(0)?;
    ensure!(text.text()?.contains("Start brokers 2, 3"), "{:?}", text.text());
    let refused = one.run(["topic", "list"])?;
    ensure!(refused.expect_code(0).is_err(), "nothing else is answered yet");
    cluster.start_one(2)?;
    let first = first.join().ok().context("the start panicked")??;
    ensure!(first.said().contains("Start brokers 2, 3"), "{}", first.said());
    ensure!(json(&one, "cluster status")?["quorum_loss"].is_null());
    one.run(["topic", "list"])?.expect_code(0)?;
    Ok(())
}

#[test]
fn controller_at_a_new_internal_address_receives_heartbeats() -> Result<()> {
    let scene = scene()?;
    let mut cluster = three(&scene)?;
    let one = cairn(&cluster, 1)?;
    json(&one, "topic create t --replication-factor 3")?;
    cluster.stop(3)?;
    cluster.move_internal_port(3, 9097)?;
    cluster.start_one(3)?;
    let controller = || -> Result<Option<u64>> {
        let begun = Instant::now();
        loop {
            let status = json(&one, "cluster status");
            if let Some(controller) = status.ok().and_then(|status| status["controller"].as_u64()) {
                return Ok(Some(controller));
            }
            ensure!(begun.elapsed() < WITHIN, "nobody controls");
            std::thread::sleep(Duration::from_millis(100));
        }
    };
    while let Some(other) = controller()?.filter(|controller| *controller != 3) {
        let other = u8::try_from(other)?;
        cluster.stop(other)?;
        cluster.start_one(other)?;
    }
    wait(&one, "t", |now| numbers(&now["isr"]).len() == 3)?;
    // Longer than the controller waits for a silent broker.
    std::thread::sleep(Duration::from_secs(3));
    let status = json(&one, "cluster status")?;
    ensure!((0..3).all(|broker| status["brokers"][broker]["state"] == "up"), "{status}");
    let moved = status["quorum"]["voters"][2]["internal_address"].as_str().map(ToString::to_string);
    ensure!(moved.is_some_and(|address| address.ends_with(":9097")), "{status}");
    Ok(())
}

#[test]
fn voters_are_added_and_removed_through_any_broker() -> Result<()> {
    let scene = scene()?;
    let cluster = three(&scene)?;
    let voters = |quorum: &Value| quorum["voters"].as_array().map_or(0, Vec::len);
    for broker in 1..=3 {
        let cairn = cairn(&cluster, broker)?;
        let taken = json(&cairn, "cluster remove-voter 2")?;
        ensure!(voters(&taken) == 2, "{taken}");
        let given = json(&cairn, "cluster add-voter 2")?;
        ensure!(voters(&given) == 3, "{given}");
    }
    Ok(())
}
