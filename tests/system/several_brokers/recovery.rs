//! Loss of the majority, `cairn cluster recover`, and the backup and restore procedures of docs/operate/lost-quorum.md.

mod unassigned_logs;

use super::{TIMEOUT, cairn, create_replicated, eventually, fixture, start_three};
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, NewTopic, Record};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    command_line::CommandOutput,
    doctor::Doctor,
    http::Http,
    process::BrokerProcess,
    reading::read_all,
};
use serde_json::{Value, json};
use std::{fs, path::Path, process::Command, thread};
use tokio::{task::block_in_place, time::timeout};

const PARTITIONS: u32 = 3;

/// Writes `value` once to each partition, with a new client.
async fn write(cluster: &Cluster, topic: &str, value: &str) -> Result<()> {
    let client = cluster.client().await?;
    let producer = client.producer().build().await?;
    for partition in 0..PARTITIONS {
        let record = Record::to(topic).partition(partition).value(value.to_owned());
        timeout(TIMEOUT, producer.send(record).await?).await??;
    }
    client.close().await;
    Ok(())
}

/// Checks that each partition holds exactly these values.
async fn expect_values(client: &Client, topic: &str, expected: &[&str]) -> Result<()> {
    let partitions = client.admin().describe_topic(topic).await?.summary.partitions;
    eventually(topic, async || {
        let records = read_all(client, topic).await?;
        for partition in 0..partitions {
            let values = records.iter().filter(|record| record.partition == partition);
            let values: Vec<_> = values
                .map(|record| String::from_utf8_lossy(record.value.as_deref().unwrap_or(b"")))
                .collect();
            ensure!(values == expected, "{topic}/{partition} holds {values:?} instead of {expected:?}");
        }
        Ok(Some(()))
    })
    .await
}

fn recover(cluster: &Cluster, survivor: u8, flags: &[&str]) -> Result<CommandOutput> {
    let directory = cluster.data(survivor)?;
    let args =
        ["--output", "json", "cluster", "recover", "--data-dir", directory.to_str().context("a path")?];
    cairn(cluster, 1)?.run(args.iter().chain(flags))
}

/// The outcome and the survivor's log end for each partition of `topic`.
fn outcomes(plan: &Value, topic: &str) -> Vec<Value> {
    let partitions = plan["partitions"].as_array().into_iter().flatten();
    partitions
        .filter(|entry| entry["topic"] == topic)
        .map(|entry| json!([entry["outcome"], entry["log_end_offset"]]))
        .collect()
}

/// Waits until all replicas are in sync and every broker votes.
async fn wait_until_healthy(cluster: &Cluster) -> Result<Client> {
    let client = cluster.client().await?;
    eventually("all voters", async || {
        Ok((client.admin().describe_quorum().await?.voters.len() == cluster.ids().len()).then_some(()))
    })
    .await?;
    block_in_place(|| cairn(cluster, 1)?.run(["cluster", "health", "--wait", "50s"]))?.expect_code(0)?;
    Ok(client)
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    ensure!(Command::new("cp").arg("-a").arg(from).arg(to).status()?.success(), "cannot copy {from:?}");
    Ok(())
}

/// Starts a broker without waiting until it serves.
fn launch(cluster: &Cluster, id: u8) -> Result<BrokerProcess> {
    cluster.command_of(id)?.launch_at(&cluster.addresses()[usize::from(id) - 1])
}

/// Waits until `/readyz` of a launched broker contains `text`.
async fn wait_for_readyz(cluster: &Cluster, id: u8, text: &str) -> Result<()> {
    let address = cluster.addresses()[usize::from(id) - 1].replace(":9095", ":9644");
    eventually(text, async || {
        let (_, response) = Http::new(&address, None).get("/readyz").await?;
        ensure!(response.contains(text), "/readyz of broker {id}: {response}");
        Ok(Some(()))
    })
    .await
}

async fn wait_for_status(cluster: &Cluster, id: u8, texts: &[&str]) -> Result<()> {
    eventually("the cause in the status", async || {
        let status = block_in_place(|| cairn(cluster, id.into())?.run(["cluster", "status"]))?;
        ensure!(
            texts.iter().all(|text| status.text().is_ok_and(|output| output.contains(text))),
            "{:?}",
            status.text()
        );
        Ok(Some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn two_lost_disks_are_reported_and_the_third_broker_recovers_the_cluster() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = start_three(&fixture)?;
    let client = wait_until_healthy(&cluster).await?;
    create_replicated(&client, "t", PARTITIONS).await?;
    write(&cluster, "t", "before").await?;
    for id in [1, 2] {
        cluster.pause(id, true)?;
    }
    for id in [1, 2] {
        cluster.kill(id)?;
        cluster.wipe(id)?;
    }
    let emptied = [launch(&cluster, 1)?, launch(&cluster, 2)?];
    let cause = "brokers 1, 2 came back with an empty data directory";
    wait_for_status(&cluster, 3, &[cause, "cairn cluster recover"]).await?;
    wait_for_readyz(&cluster, 1, cause).await?;
    eventually("the cause in the survivor's log", async || {
        Ok(cluster.broker(3)?.output().contains(cause).then_some(()))
    })
    .await?;

    let doctor = Doctor::new(cairn(&cluster, 3)?);
    let recovery = async {
        let running = recover(&cluster, 3, &["--accept-data-loss"])?.expect_code(1)?;
        ensure!(running.errors.contains("stop the broker first"), "{}", running.errors);
        cluster.kill(3)?;
        let mut plan = recover(&cluster, 3, &[])?.expect_code(0)?.json()?;
        ensure!(outcomes(&plan, "t") == vec![json!(["in-sync", 1]); 3], "{plan}");
        ensure!(
            plan["applied"] == false && plan["generation"] == 1 && plan["lost_brokers"] == json!([1, 2]),
            "{plan}"
        );
        plan["applied"] = true.into();
        let applied = recover(&cluster, 3, &["--accept-data-loss"])?.expect_code(0)?.json()?;
        ensure!(applied == plan, "the dry run changed something: {applied}");
        cluster.start_one(3)
    };
    doctor.resolve("quorum-lost", recovery).await?;
    expect_values(&wait_until_healthy(&cluster).await?, "t", &["before"]).await?;
    // A client that ran throughout follows the recovered cluster.
    expect_values(&client, "t", &["before"]).await?;
    write(&cluster, "t", "after").await?;

    // The refilled brokers hold everything and form a majority without the survivor, also after a restart.
    cluster.kill(3)?;
    emptied.into_iter().try_for_each(BrokerProcess::kill)?;
    let _refilled = [launch(&cluster, 1)?, launch(&cluster, 2)?];
    let client = cluster.client().await?;
    client.admin().create_topic(NewTopic::named("u").replication_factor(2)).await?;
    expect_values(&client, "t", &["before", "after"]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_cluster_names_the_voter_that_it_waits_for() -> Result<()> {
    let fixture = fixture()?;
    let cluster = Cluster::stopped(&fixture, &ClusterOptions::of(3))?;
    let _waiting = [launch(&cluster, 1)?, launch(&cluster, 2)?];
    let cause = "a new cluster forms only when all of its voters (brokers 1, 2, 3) are present: broker 3 at";
    wait_for_readyz(&cluster, 1, cause).await?;
    wait_for_status(&cluster, 2, &[cause]).await
}

/// Starts brokers 1 and 2 together and expects both to exit as fenced, with this code.
fn expect_fenced(cluster: &Cluster, code: i32) -> Result<()> {
    let addresses = cluster.addresses();
    let starts =
        [(cluster.command_of(1)?, addresses[0].clone()), (cluster.command_of(2)?, addresses[1].clone())]
            .map(|(command, address)| thread::spawn(move || command.run_until_exit(&address, TIMEOUT)));
    for start in starts {
        let (status, output) = start.join().ok().context("a start panicked")??;
        ensure!(status.code() == Some(code) && output.contains("this voter is fenced"), "{status}: {output}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn backup_of_one_voter_restores_the_cluster_and_fences_the_old_voters() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = start_three(&fixture)?;
    let client = wait_until_healthy(&cluster).await?;
    create_replicated(&client, "t", PARTITIONS).await?;
    write(&cluster, "t", "in the backup").await?;
    let backup = fixture.path().join("backup");
    cluster.stop(3)?;
    copy(&cluster.data(3)?, &backup)?;
    fixture.verify(&backup)?.expect_code(0)?;
    cluster.start_one(3)?;
    write(&cluster, "t", "after the backup").await?;
    let lost_epoch =
        client.admin().describe_topic("t").await?.partitions.iter().map(|entry| entry.leader_epoch).max();
    let lost_term = client.admin().describe_quorum().await?.term;
    client.close().await;

    cluster.kill_all()?;
    cluster.wipe(3)?;
    copy(&backup, &cluster.data(3)?)?;
    let plan = recover(&cluster, 3, &["--accept-data-loss"])?.expect_code(0)?.json()?;
    ensure!(
        outcomes(&plan, "t") == vec![json!(["behind", 1]); 3],
        "a stopped broker has left the ISR: {plan}"
    );
    cluster.start_one(3)?;
    // Brokers 1 and 2 are a majority of the old quorum, and their metadata is newer than the backup.
    expect_fenced(&cluster, 6)?;
    cluster.kill(3)?;
    expect_fenced(&cluster, 3)?;

    cluster.wipe(1)?;
    fs::remove_dir_all(cluster.data(2)?.join("metadata"))?;
    cluster.start_all()?;
    let client = wait_until_healthy(&cluster).await?;
    let partitions = client.admin().describe_topic("t").await?.partitions;
    ensure!(
        partitions.iter().all(|entry| Some(entry.leader_epoch) > lost_epoch && entry.loss_events.len() == 1)
    );
    ensure!(client.admin().describe_quorum().await?.term > lost_term);
    write(&cluster, "t", "after the restore").await?;
    // Broker 2 has truncated what the backup lacks.
    cluster.kill(3)?;
    expect_values(&client, "t", &["in the backup", "after the restore"]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn backup_of_all_brokers_restores_partitions_that_the_survivor_does_not_hold() -> Result<()> {
    let fixture = fixture()?;
    let options = ClusterOptions::of(3).expecting_warnings().argument("--shutdown-timeout-ms", "1000");
    let mut cluster = Cluster::start(&fixture, &options)?;
    let client = wait_until_healthy(&cluster).await?;
    for (topic, replicas) in [("one", 1), ("three", 3)] {
        client
            .admin()
            .create_topic(NewTopic::named(topic).partitions(PARTITIONS).replication_factor(replicas))
            .await?;
        write(&cluster, topic, "in the backup").await?;
    }
    client.close().await;
    let backup = |id: u8| fixture.path().join(format!("backup-{id}"));
    (1..=3).try_for_each(|id| cluster.stop(id))?;
    for id in 1..=3 {
        copy(&cluster.data(id)?, &backup(id))?;
        cluster.wipe(id)?;
        copy(&backup(id), &cluster.data(id)?)?;
    }
    let plan = recover(&cluster, 3, &["--intact", "1,2", "--accept-data-loss"])?.expect_code(0)?.json()?;
    ensure!(outcomes(&plan, "one").iter().filter(|entry| entry[0] == "waits").count() == 3, "{plan}");
    for id in [1, 2] {
        fs::remove_dir_all(cluster.data(id)?.join("metadata"))?;
    }
    cluster.start_all()?;
    let client = wait_until_healthy(&cluster).await?;
    expect_values(&client, "one", &["in the backup"]).await?;
    expect_values(&client, "three", &["in the backup"]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_are_newer_than_the_survivors_metadata_stay_readable() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = Cluster::start(&fixture, &ClusterOptions::of(1).expecting_warnings())?;
    let metadata = cluster.data(1)?.join("metadata");
    let stale = fixture.path().join("stale");
    cluster.client().await?.admin().create_topic(NewTopic::named("t").partitions(PARTITIONS)).await?;
    write(&cluster, "t", "known").await?;
    cluster.stop(1)?;
    copy(&metadata, &stale)?;
    // The restart raises the broker epoch and every leader epoch beyond the copy.
    cluster.start_one(1)?;
    write(&cluster, "t", "newer").await?;
    cluster.client().await?.admin().create_topic(NewTopic::named("u").partitions(PARTITIONS)).await?;
    write(&cluster, "u", "unknown").await?;
    cluster.kill(1)?;
    fs::remove_dir_all(&metadata)?;
    fs::rename(&stale, &metadata)?;

    let plan = recover(&cluster, 1, &["--accept-data-loss"])?.expect_code(0)?.json()?;
    ensure!(outcomes(&plan, "t") == vec![json!(["in-sync", 2]); 3], "{plan}");
    ensure!(outcomes(&plan, "recovered-log-4") == [json!(["adopted", 1])], "{plan}");
    cluster.start_one(1)?;
    write(&cluster, "t", "recovered").await?;
    let client = wait_until_healthy(&cluster).await?;
    expect_values(&client, "t", &["known", "newer", "recovered"]).await?;
    for log in 4..7 {
        expect_values(&client, &format!("recovered-log-{log}"), &["unknown"]).await?;
    }
    Ok(())
}
