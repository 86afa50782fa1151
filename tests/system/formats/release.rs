//! This build together with the programs of a release. `.ci/extended upgrade` builds the previous release and runs these tests for it.

use super::{
    archive,
    brokers::{
        Brokers, LATEST, Version, release_program, wait_for_level, wait_for_output, wait_until_in_sync,
    },
    content::{self, BATCHES, StopMode},
    fixtures::hold_then_raise,
};
use anyhow::{Context as _, Result, ensure};
use cairn_cli::{
    history::Recorder,
    transaction_workload::{TransactionOptions, TransactionRecorder, TransactionWorkload},
    workload::{self, Workload, WorkloadOptions},
};
use cairn_client::{Client, LevelHold};
use cairn_tests::{
    command_line::CommandLine, fixture::check_history, kafka_load::KafkaLoad,
    nemesis::transactions::summarize,
};
use std::{path::Path, time::Duration};
use tokio::task::block_in_place;

const FIXTURES: [(&str, u8, StopMode); 4] = [
    ("one-clean", 1, StopMode::Clean),
    ("one-killed", 1, StopMode::Killed),
    ("three-clean", 3, StopMode::Clean),
    ("three-killed", 3, StopMode::Killed),
];

/// The feature level of the release under test.
pub(super) fn level() -> Result<u32> {
    Ok(std::env::var("RELEASE_LEVEL").context("run this test with .ci/extended upgrade")?.parse()?)
}

/// Producers, consumers and a group over both protocols, whose whole history is checked at the end.
struct Load {
    client: Client,
    recorder: Recorder,
    workload: Workload,
    kafka: KafkaLoad,
    /// Consume-transform-produce.
    transactions: (TransactionWorkload, TransactionRecorder),
}

impl Load {
    async fn start(brokers: &Brokers) -> Result<Self> {
        let client = brokers.client().await?;
        let recorder = Recorder::default();
        wait_until_in_sync(&client).await?;
        let options = WorkloadOptions { records_per_second: 200, ..WorkloadOptions::to("load") };
        client.admin().create_topic(workload::topic(&options)).await?;
        let kafka = KafkaLoad::start(brokers.kafka_addresses(), "load", options.partitions, 100, &recorder);
        let workload = Workload::start(&client, options, &recorder).await?;
        let options = TransactionOptions::named("transactions");
        let history = TransactionRecorder::default();
        for topic in options.topics() {
            client.admin().create_topic(topic).await?;
        }
        let transactions = (TransactionWorkload::start(&client, options, &history).await?, history);
        Ok(Self { client, recorder, workload, kafka, transactions })
    }

    /// Waits until all replicas are in sync and more records are acknowledged. Returns the controller.
    async fn wait_until_stable(&self) -> Result<u8> {
        wait_until_in_sync(&self.client).await?;
        let before = self.recorder.acknowledged();
        super::brokers::eventually("acknowledgements", async || {
            ensure!(self.recorder.acknowledged() > before + 500, "the load stands still");
            Ok(())
        })
        .await?;
        wait_until_in_sync(&self.client).await
    }

    async fn finish(self) -> Result<()> {
        self.wait_until_stable().await?;
        let (workload, recorder) = self.transactions;
        workload.finish().await?;
        println!("{}", summarize("transactions", &recorder)?);
        self.kafka.finish().await?;
        let report = check_history(self.workload, &self.recorder).await?;
        ensure!(report.produce_errors.is_empty(), "producers got errors: {report:?}");
        println!("{} records acknowledged, longest pause {:?}", report.acknowledged, report.longest_silence);
        self.client.close().await;
        Ok(())
    }
}

fn restart(brokers: &mut Brokers, id: u8, version: Version) -> Result<()> {
    brokers.set_version(id, version)?;
    block_in_place(|| brokers.stop(id).and_then(|()| brokers.start_one(id)))
}

async fn rolling_upgrade(controller_first: bool) -> Result<()> {
    let mut brokers = Brokers::new(level()?, 3)?;
    brokers.start_as(Version::Release)?;
    let load = Load::start(&brokers).await?;
    let mut old = brokers.ids();
    while !old.is_empty() {
        let controller = load.wait_until_stable().await?;
        let position = old.iter().position(|id| (*id == controller) == controller_first);
        restart(&mut brokers, old.remove(position.unwrap_or(0)), Version::Current)?;
        let held_by: Vec<_> = old.iter().map(|id| (u32::from(*id), LevelHold::OlderVersion)).collect();
        wait_for_level(&load.client, if old.is_empty() { LATEST } else { brokers.level }, &held_by).await?;
    }
    brokers.wait_until_raised().await?;
    load.wait_until_stable().await?;
    brokers.stop(2)?;
    block_in_place(|| {
        expect_release_rejects(
            &mut brokers,
            2,
            &["cairn.meta", &format!("format {LATEST}"), "start the newer version"],
        )
    })?;
    brokers.set_version(2, Version::Current)?;
    block_in_place(|| brokers.start_one(2))?;
    load.finish().await?;
    brokers.kill_all()
}

/// Starts the release on a stopped broker's directory, and expects exit code 3 with these words.
fn expect_release_rejects(brokers: &mut Brokers, id: u8, texts: &[&str]) -> Result<()> {
    brokers.set_version(id, Version::Release)?;
    let (status, output) = brokers.command_of(id)?.run_until_exit("127.0.0.1:0", Duration::from_secs(60))?;
    ensure!(status.code() == Some(3) && texts.iter().all(|word| output.contains(word)), "{status}: {output}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the release's programs: .ci/extended upgrade"]
async fn rolling_upgrade_with_the_controller_first() -> Result<()> {
    rolling_upgrade(true).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the release's programs: .ci/extended upgrade"]
async fn rolling_upgrade_with_the_controller_last() -> Result<()> {
    rolling_upgrade(false).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the release's programs: .ci/extended upgrade"]
async fn rolling_upgrade_and_rollback_with_the_level_held() -> Result<()> {
    let mut brokers = Brokers::new(level()?, 3)?;
    brokers.start_as(Version::Release)?;
    let load = Load::start(&brokers).await?;
    for id in brokers.ids() {
        load.wait_until_stable().await?;
        restart(&mut brokers, id, Version::Held)?;
    }
    wait_for_level(&load.client, brokers.level, &[1, 2, 3].map(|id| (id, LevelHold::Configured))).await?;
    // The release takes over after a crash of this build, and after a clean stop.
    load.wait_until_stable().await?;
    brokers.kill(1)?;
    brokers.set_version(1, Version::Release)?;
    block_in_place(|| brokers.start_one(1))?;
    for id in [2, 3] {
        load.wait_until_stable().await?;
        restart(&mut brokers, id, Version::Release)?;
    }
    load.finish().await?;
    brokers.kill_all()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the release's programs: .ci/extended upgrade"]
async fn release_opens_what_this_build_writes_at_its_level() -> Result<()> {
    let cairn = CommandLine::new(release_program(level()?, "cairn")?, "127.0.0.1:1");
    for (name, count, stop_mode) in FIXTURES {
        let mut brokers = Brokers::new(level()?, count)?;
        content::write(&mut brokers, Version::Held, stop_mode).await.context(name)?;
        for id in brokers.ids() {
            for directory in brokers.directories(id)? {
                cairn
                    .run(["verify", "--data-dir", &directory.to_string_lossy()])?
                    .expect_code(0)
                    .context(name)?;
            }
        }
        brokers.start_as(Version::Release)?;
        content::check(&brokers, BATCHES).await.context(name)?;
        brokers.kill_all()?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the release's programs: .ci/extended upgrade"]
async fn new_cluster_of_both_versions_names_a_broker_of_a_lower_level_and_then_serves() -> Result<()> {
    let mut brokers = Brokers::new(level()?, 3)?;
    // With this limit, the release reports what an older one would.
    brokers.set_version(3, Version::Release)?;
    let older =
        brokers.command_of(3)?.argument("--feature-level-max=4").launch_at(&brokers.addresses()[2])?;
    let waiting = brokers.launch(&[1, 2], Version::Current)?;
    wait_for_output(&waiting, "broker 3 runs an older version").await?;
    older.kill()?;

    block_in_place(|| brokers.start_one(3))?;
    let client = brokers.client().await?;
    wait_until_in_sync(&client).await?;
    wait_for_level(&client, brokers.level, &[(3, LevelHold::OlderVersion)]).await?;
    waiting.into_iter().try_for_each(|process| process.kill())?;
    brokers.kill_all()
}

/// With `WRITE_FIXTURE=DIRECTORY` in the environment, this test also stores the directories there.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the release's programs: .ci/extended upgrade"]
async fn this_build_opens_what_the_release_writes() -> Result<()> {
    for (name, count, stop_mode) in FIXTURES {
        let mut brokers = Brokers::new(level()?, count)?;
        content::write(&mut brokers, Version::Release, stop_mode).await.context(name)?;
        if let Some(directory) = std::env::var_os("WRITE_FIXTURE") {
            archive::write(
                &brokers,
                &Path::new(&directory).join(format!("level-{}/{name}.zst", brokers.level)),
            )?;
        }
        hold_then_raise(&mut brokers).await.context(name)?;
    }
    Ok(())
}

/// As after a crash between the raise and the mark: the command's format alone stops the release.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the release's programs: .ci/extended upgrade"]
async fn release_refuses_a_raised_log_in_an_unmarked_directory() -> Result<()> {
    let mut brokers = Brokers::new(level()?, 1)?;
    archive::restore("one-killed", &brokers)?;
    let meta = brokers.data(1)?.join("cairn.meta");
    let unmarked = std::fs::read(&meta)?;
    brokers.start_as(Version::Current)?;
    brokers.kill_all()?;
    std::fs::write(&meta, unmarked)?;
    std::fs::remove_dir_all(brokers.data(1)?.join("data"))?;
    brokers.directories(1)?.iter().skip(1).try_for_each(std::fs::remove_dir_all)?;
    expect_release_rejects(&mut brokers, 1, &[&format!("format {}", LATEST + 1), "start the newer version"])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the release's programs: .ci/extended upgrade"]
async fn each_command_line_administers_the_brokers_of_the_other_version() -> Result<()> {
    let current = crate::programs::cairn().into();
    let released = release_program(level()?, "cairn")?;
    for (program, version) in [(current, Version::Release), (released, Version::Current)] {
        let mut brokers = Brokers::new(level()?, 3)?;
        brokers.start_as(version)?;
        wait_until_in_sync(&brokers.client().await?).await?;
        let cairn = CommandLine::new(program, &brokers.addresses()[0]);
        let run = |line: &str, code| {
            let words = line.split(' ').chain(["--output", "json"]);
            block_in_place(|| cairn.run(words))?.expect_code(code).context(line.to_owned())
        };
        run("topic create t --partitions 2", 0)?;
        let errors = run("cluster drain 3", 1)?.errors;
        ensure!(errors.contains(r#""partitions":2"#) && errors.contains(r#""refused":[{"#), "{errors}");
        ensure!(run("topic create later", 0)?.json()?["replication_factor"] == 3, "the drain is in effect");
        for line in [
            "topic delete later",
            "topic describe t",
            "topic reassign t --replicas 3,1",
            "cluster drain 3",
            "cluster status",
        ] {
            run(line, 0)?;
        }
        brokers.kill_all()?;
    }
    Ok(())
}
