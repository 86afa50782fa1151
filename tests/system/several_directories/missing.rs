//! Directories that are unlisted, unmounted, moved, restored from an old copy or lost.

use super::{PARTITIONS, directories, wait_in_sync, write};
use crate::fixture;
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, NewTopic};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    command_line::{CommandLine, CommandOutput},
    doctor::Doctor,
    fixture::{Fixture, stop_cleanly},
    process::BrokerProcess,
    reading::read_all,
    waiting::eventually,
};
use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

/// A stopped single broker with two directories, and one record in each partition of topic `t`.
struct TwoDisks {
    fixture: Fixture,
    cairn: CommandLine,
    extra: PathBuf,
    on_extra: BTreeSet<u32>,
}

impl TwoDisks {
    async fn new() -> Result<Self> {
        let fixture = fixture()?;
        let extra = fixture.path().join("second-disk");
        let broker = fixture.broker().argument("--extra-data-dirs").argument(&extra).start()?;
        let client = Client::connect(broker.grpc_address()).await?;
        client.admin().create_topic(NewTopic::named("t").partitions(PARTITIONS)).await?;
        write(&client, "t", 0..PARTITIONS).await?;
        let on_extra = directories(broker.kafka_address(), "t").await?.pop().context("no directory")?.1;
        ensure!(!on_extra.is_empty());
        let cairn = fixture.cairn(&broker);
        client.close().await;
        stop_cleanly(broker)?;
        Ok(Self { fixture, cairn, extra, on_extra })
    }

    fn start(&self) -> Result<BrokerProcess> {
        let command = self.fixture.broker().argument("--extra-data-dirs").argument(&self.extra);
        let expected = ["disk_failed", "replica_offline", r#""level":"WARN""#];
        expected.into_iter().fold(command, |command, text| command.expecting_warning(text)).start()
    }

    fn offline(&self, words: &[&str]) -> Result<CommandOutput> {
        let data = self.fixture.data();
        self.cairn.run([words, &["--output", "json", "--data-dir", text(&data)?]].concat())
    }

    /// Starts the broker. Once all partitions are healthy, returns the number of records and the partitions with a loss.
    async fn records_and_losses(&self) -> Result<(usize, BTreeSet<u32>)> {
        let broker = self.start()?;
        let client = Client::connect(broker.grpc_address()).await?;
        let partitions = eventually("all partitions are healthy", async || {
            let partitions = client.admin().describe_topic("t").await?.partitions;
            Ok(partitions.iter().all(|one| one.problems.is_empty()).then_some(partitions))
        })
        .await?;
        let losses = partitions.iter().filter(|one| !one.loss_events.is_empty()).map(|one| one.partition);
        let found = (read_all(&client, "t").await?.len(), losses.collect());
        broker.kill()?;
        Ok(found)
    }
}

fn text(path: &Path) -> Result<&str> {
    path.to_str().context("not UTF-8")
}

fn unmount(path: &Path) -> Result<()> {
    fs::rename(path, path.with_extension("away"))?;
    Ok(fs::create_dir(path)?)
}

/// Fails if a broker has written to the mount point.
fn mount(path: &Path) -> Result<()> {
    Ok(fs::rename(path.with_extension("away"), path)?)
}

fn assert_rejected(started: Result<BrokerProcess>, advice: &str) -> Result<()> {
    let error = format!("{:?}", started.err().context("the broker started")?);
    ensure!(error.contains(advice), "{error}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_records_return_after_every_broker_started_with_an_unmounted_disk() -> Result<()> {
    let fixture = fixture()?;
    let mut options = ClusterOptions::of(3).expecting_warnings();
    options.expected_warnings.push(String::new());
    let mut cluster = Cluster::stopped(&fixture, &options)?;
    let extra = |id: u8| fixture.path().join(format!("second-disk-{id}"));
    for id in 1..=3 {
        cluster.set_command(id, cluster.command_of(id)?.argument("--extra-data-dirs").argument(extra(id)))?;
    }
    cluster.start_all()?;
    let client = cluster.client().await?;
    client.admin().create_topic(NewTopic::named("t").partitions(PARTITIONS).replication_factor(3)).await?;
    write(&client, "t", 0..PARTITIONS).await?;
    for change in [unmount, mount] {
        cluster.kill_all()?;
        (1..=3).try_for_each(|id| change(&extra(id)))?;
        cluster.start_all()?;
    }
    let client = cluster.client().await?;
    wait_in_sync(&client, &(0..PARTITIONS).collect()).await?;
    assert_eq!(read_all(&client, "t").await?.len(), PARTITIONS as usize);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unlisted_unmounted_or_moved_directory_loses_nothing() -> Result<()> {
    let mut disks = TwoDisks::new().await?;
    // An upgraded broker has no record yet.
    fs::remove_file(disks.fixture.data().join("directories"))?;
    disks.start()?.kill()?;
    assert_rejected(disks.fixture.broker().start(), "is not in --extra-data-dirs")?;

    unmount(&disks.fixture.data())?;
    assert_rejected(disks.start(), "mount the disk of --data-dir")?;
    mount(&disks.fixture.data())?;

    unmount(&disks.extra)?;
    disks.start()?.kill()?;
    disks.extra.set_extension("away");
    assert_eq!(disks.records_and_losses().await?, (PARTITIONS as usize, BTreeSet::new()));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sole_replicas_of_a_lost_directory_restart_empty_only_with_consent() -> Result<()> {
    let disks = TwoDisks::new().await?;
    unmount(&disks.extra)?;
    disks.offline(&["cluster", "declare-lost", "unknown"])?.expect_code(1)?;
    disks.offline(&["cluster", "declare-lost", text(&disks.extra)?])?.expect_code(0)?;
    let broker = disks.start()?;
    disks.offline(&["cluster", "declare-lost", text(&disks.extra)?])?.expect_code(1)?;
    let placed = directories(broker.kafka_address(), "t").await?;
    assert_eq!(placed.last(), Some(&(true, BTreeSet::new())));
    eventually("the lost partitions count as unreadable", async || {
        let report = disks.fixture.cairn(&broker).run(["doctor", "--output", "json"])?.json()?;
        Ok((report["effect"]["unreadable_partitions"] == disks.on_extra.len()).then_some(()))
    })
    .await?;
    let elect_all = async {
        for partition in 0..PARTITIONS {
            let elect = format!(
                "topic elect-leaders t --partition {partition} --unclean --replica 1 --accept-data-loss"
            );
            let code = i32::from(!disks.on_extra.contains(&partition));
            disks.fixture.cairn(&broker).run(elect.split(' '))?.expect_code(code)?;
        }
        Ok(())
    };
    Doctor::new(disks.fixture.cairn(&broker)).resolve("partitions-offline", elect_all).await?;
    write(&Client::connect(broker.grpc_address()).await?, "t", disks.on_extra.clone()).await?;
    broker.kill()?;
    // The consent does not extend to the records written since.
    unmount_and_start(&disks)?;
    assert_eq!(disks.records_and_losses().await?, (PARTITIONS as usize, disks.on_extra.clone()));
    Ok(())
}

/// Runs the broker once without its extra directory.
fn unmount_and_start(disks: &TwoDisks) -> Result<()> {
    let hidden = disks.extra.with_extension("hidden");
    fs::rename(&disks.extra, &hidden)?;
    disks.start()?.kill()?;
    Ok(fs::rename(hidden, &disks.extra)?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_directory_that_returns_as_an_old_copy_is_a_recorded_loss() -> Result<()> {
    let disks = TwoDisks::new().await?;
    let backup = disks.extra.with_extension("backup");
    ensure!(Command::new("cp").arg("-a").args([&disks.extra, &backup]).status()?.success());
    disks.start()?.kill()?;
    unmount_and_start(&disks)?;
    fs::remove_dir_all(&disks.extra)?;
    fs::rename(backup, &disks.extra)?;
    assert_eq!(disks.records_and_losses().await?, (PARTITIONS as usize, disks.on_extra.clone()));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offline_commands_read_every_remembered_directory() -> Result<()> {
    let disks = TwoDisks::new().await?;
    let plan = disks.offline(&["cluster", "recover"])?.expect_code(0)?.json()?;
    let partitions = plan["partitions"].as_array().context("no partitions")?;
    ensure!(partitions.iter().all(|partition| partition["log_end_offset"] == 1), "{plan}");
    let report = disks.offline(&["verify"])?.expect_code(0)?.json()?;
    ensure!(report["logs"].as_u64() > Some(PARTITIONS.into()), "{report}");

    unmount(&disks.extra)?;
    let moved = disks.extra.with_extension("away");
    for (command, code) in [(&["verify"][..], 1), (&["cluster", "recover"], 2)] {
        disks.offline(command)?.expect_code(code)?;
        disks.offline(&[command, &["--extra-data-dirs", text(&moved)?]].concat())?.expect_code(0)?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disk_that_is_unmounted_at_the_first_start_after_an_upgrade_loses_nothing() -> Result<()> {
    let disks = TwoDisks::new().await?;
    fs::remove_file(disks.fixture.data().join("directories"))?;
    unmount(&disks.extra)?;
    for _ in 0..2 {
        disks.start()?.kill()?;
    }
    mount(&disks.extra)?;
    assert_eq!(disks.records_and_losses().await?, (PARTITIONS as usize, BTreeSet::new()));
    Ok(())
}
