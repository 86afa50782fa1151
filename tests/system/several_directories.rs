//! A broker with several data directories spreads its replicas over them, and a failed directory affects only its own.

mod missing;

use crate::fixture;
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, NewTopic, Record};
use cairn_proto::kafka::{ErrorCode, describe_log_dirs::DescribeLogDirsRequest};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    fixture::stop_cleanly,
    http::Http,
    kafka::KafkaConnection,
    reading::read_all,
    tree,
    waiting::eventually,
};
use std::{collections::BTreeSet, fs, path::Path};

const PARTITIONS: u32 = 6;

/// Returns whether each directory works, and its partitions of `topic`.
async fn directories(kafka_address: &str, topic: &str) -> Result<Vec<(bool, BTreeSet<u32>)>> {
    let mut kafka = KafkaConnection::open(kafka_address).await?;
    let results = kafka.call(4, &DescribeLogDirsRequest { topics: None }).await?.results;
    let describe = results.into_iter().map(|result| {
        let partitions =
            result.topics.iter().filter(|found| found.name == topic).flat_map(|found| &found.partitions);
        (
            result.error_code == ErrorCode::NONE,
            partitions.map(|found| found.partition_index.unsigned_abs()).collect(),
        )
    });
    Ok(describe.collect())
}

async fn write(client: &Client, topic: &str, partitions: impl IntoIterator<Item = u32>) -> Result<()> {
    let producer = client.producer().build().await?;
    for partition in partitions {
        producer.send_and_wait(Record::to(topic).partition(partition).value(vec![7; 40_000])).await?;
    }
    Ok(())
}

/// Waits until broker 1 is in sync in exactly these partitions.
async fn wait_in_sync(client: &Client, expected: &BTreeSet<u32>) -> Result<()> {
    eventually("the expected replicas of broker 1 are in sync", async || {
        let partitions = client.admin().describe_topic("t").await?.partitions;
        let in_sync = (0..).zip(partitions).filter(|(_, partition)| partition.isr.contains(&1));
        Ok((in_sync.map(|(index, _)| index).collect::<BTreeSet<u32>>() == *expected).then_some(()))
    })
    .await
}

/// Makes the next new segment in this directory fail, by putting a file in the place of its logs. Returns their new place.
fn break_directory(directory: &Path) -> Result<std::path::PathBuf> {
    let logs = directory.join("data/logs");
    let hidden = directory.with_extension("logs");
    fs::rename(&logs, &hidden)?;
    fs::write(logs, "")?;
    Ok(hidden)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn failed_directory_takes_only_its_own_replicas_offline_until_it_is_declared_lost() -> Result<()> {
    let fixture = fixture()?;
    let mut options = ClusterOptions::of(3).expecting_warnings();
    options.expected_warnings.push(String::new());
    let mut cluster = Cluster::stopped(&fixture, &options)?;
    let extra = fixture.path().join("second-disk");
    cluster.set_command(1, cluster.command_of(1)?.argument("--extra-data-dirs").argument(&extra))?;
    cluster.start_all()?;
    let client = cluster.client().await?;
    let all = (0..PARTITIONS).collect::<BTreeSet<_>>();
    let topic =
        NewTopic::named("t").partitions(PARTITIONS).replication_factor(3).config("segment.bytes", "65536");
    client.admin().create_topic(topic).await?;
    write(&client, "t", 0..PARTITIONS).await?;
    let placed = async |cluster: &Cluster| directories(cluster.broker(1)?.kafka_address(), "t").await;
    let [(_, on_first), (_, on_extra)] = &placed(&cluster).await?[..] else {
        anyhow::bail!("not two directories")
    };
    ensure!(on_first.len() >= 2 && on_extra.len() >= 2, "{on_first:?}, {on_extra:?}");

    let hidden = break_directory(&extra)?;
    write(&client, "t", 0..PARTITIONS).await?;
    wait_in_sync(&client, on_first).await?;
    assert_eq!(placed(&cluster).await?, [(true, on_first.clone()), (false, on_extra.clone())]);
    client.admin().create_topic(NewTopic::named("later").partitions(4).replication_factor(3)).await?;
    write(&client, "later", 0..4).await?;
    let status = client.admin().cluster_status().await?;
    ensure!(status.problems.iter().any(|problem| problem.contains("second-disk")), "{status:?}");

    // A restart leaves the directory's replicas offline.
    cluster.kill(1)?;
    cluster.start_one(1)?;
    wait_in_sync(&client, on_first).await?;
    assert_eq!(placed(&cluster).await?, [(true, on_first.clone()), (false, BTreeSet::new())]);
    let (code, reason) = Http::new(cluster.broker(1)?.http_address(), None).get("/readyz").await?;
    ensure!(code == 503 && reason.contains("second-disk") && !reason.contains("catching up"), "{reason}");

    // Once it is declared lost, the broker replicates its partitions into the other one.
    let cairn = fixture.cairn(cluster.broker(1)?);
    let first = cluster.data(1)?;
    let declare_lost = |path: &Path| {
        let words = ["cluster", "declare-lost", "--data-dir"].map(Path::new);
        cairn.run(words.into_iter().chain([first.as_path(), path]))?.expect_code(0).map(drop)
    };
    cluster.kill(1)?;
    declare_lost(&extra)?;
    cluster.start_one(1)?;
    wait_in_sync(&client, &all).await?;
    assert_eq!(placed(&cluster).await?, [(true, all.clone()), (false, BTreeSet::new())]);
    write(&client, "t", 0..PARTITIONS).await?;

    // The directory returns with outdated replicas.
    cluster.kill(1)?;
    fs::remove_file(extra.join("data/logs"))?;
    fs::rename(hidden, extra.join("data/logs"))?;
    cluster.start_one(1)?;
    assert_eq!(placed(&cluster).await?, [(true, all.clone()), (true, BTreeSet::new())]);
    wait_in_sync(&client, &all).await?;

    // The first directory is replaced.
    cluster.kill(1)?;
    cluster.wipe(1)?;
    declare_lost(&first)?;
    cluster.start_one(1)?;
    wait_in_sync(&client, &all).await?;
    client.admin().elect_preferred_leaders(&[]).await?;
    assert_eq!(read_all(&client, "t").await?.len(), 3 * all.len());
    client.close().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directory_is_added_to_a_broker_and_keeps_its_records_through_a_kill() -> Result<()> {
    let fixture = fixture()?;
    let extra = fixture.path().join("second-disk");
    let with_extra = || fixture.broker().argument("--extra-data-dirs").argument(&extra);
    for (topic, command) in [("old", fixture.broker()), ("new", with_extra())] {
        let broker = command.start()?;
        let client = Client::connect(broker.grpc_address()).await?;
        client.admin().create_topic(NewTopic::named(topic).partitions(PARTITIONS)).await?;
        write(&client, topic, 0..PARTITIONS).await?;
        broker.kill()?;
    }
    let broker = with_extra().start()?;
    let client = Client::connect(broker.grpc_address()).await?;
    for (topic, on_extra) in [("old", 0..=0), ("new", 5..=6)] {
        assert_eq!(read_all(&client, topic).await?.len(), PARTITIONS as usize);
        let placed = directories(broker.kafka_address(), topic).await?;
        ensure!(on_extra.contains(&placed.get(1).context("two directories")?.1.len()), "{topic}: {placed:?}");
    }
    client.close().await;
    stop_cleanly(broker)?;
    let report = tree::verify_directory(&extra)?;
    ensure!(report.damage.is_empty() && report.batches >= 5, "{report:?}");
    Ok(())
}

#[tokio::test]
async fn directories_of_other_brokers_are_rejected() -> Result<()> {
    let own = fixture()?;
    let other = fixture()?;
    let foreign = other.path().join("second-disk");
    stop_cleanly(other.broker().argument("--extra-data-dirs").argument(&foreign).start()?)?;
    stop_cleanly(own.broker().start()?)?;
    for (path, advice) in [(foreign, "belongs to cluster"), (other.data(), "holds a broker's metadata")] {
        let error =
            own.broker().argument("--extra-data-dirs").argument(path).start().err().context("it started")?;
        ensure!(format!("{error:?}").contains(advice), "{error:?}");
    }
    Ok(())
}
