//! Injects the faults that need a history or outside programs, checks that `cairn doctor` names each cause first, prints
//! the time to detection, and follows the advice. `.ci/extended doctor` runs these tests.

mod hosts;
mod queues;
mod sealers;
mod tables;

use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, GroupConsumerBuilder, NewTopic, OffsetReset, Record};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    command_line::CommandLine,
    doctor::{Doctor, SteadyLoad},
    fixture::Fixture,
    process::BrokerCommand,
    sandbox,
};
use std::{
    fs,
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};
use tokio::{
    task::{JoinSet, block_in_place},
    time::sleep,
};

const TOPIC: &str = "orders";
const PARTITIONS: u32 = 6;
/// The anomaly rules need five minutes of history.
const BASELINE: Duration = Duration::from_secs(320);

/// Three brokers with one replicated topic.
struct Scenario {
    cluster: Cluster,
    client: Client,
    doctor: Doctor,
    cairn: CommandLine,
    fixture: Fixture,
}

fn options() -> ClusterOptions {
    ClusterOptions::of(3).expecting_warnings().argument("--offsets-topic-partitions", "3")
}

impl Scenario {
    async fn start(options: &ClusterOptions) -> Result<Self> {
        let cairn = crate::programs::cairn();
        let fixture = crate::fixture()?;
        let cluster = block_in_place(|| Cluster::start(&fixture, options))?;
        let client = cluster.client().await?;
        client
            .admin()
            .create_topic(NewTopic::named(TOPIC).partitions(PARTITIONS).replication_factor(3))
            .await?;
        let cairn = CommandLine::new(cairn, cluster.addresses().join(","));
        let doctor = Doctor::new(cairn.clone());
        // Brokers on their own hosts listen beyond loopback with --insecure.
        let doctor = if options.hosts { doctor.ignoring("open-listener") } else { doctor };
        Ok(Self { cluster, client, doctor, cairn, fixture })
    }

    /// Restarts broker 3 cleanly with a changed command, which its next start no longer has.
    fn restart(&mut self, change: impl FnOnce(BrokerCommand) -> BrokerCommand) -> Result<()> {
        let usual = self.cluster.command_of(3)?;
        block_in_place(|| self.cluster.stop(3))?;
        self.cluster.set_command(3, change(usual.clone()))?;
        block_in_place(|| self.cluster.start_one(3))?;
        self.cluster.set_command(3, usual)
    }

    fn run(&self, line: &str) -> Result<()> {
        block_in_place(|| self.cairn.run_in_shell(line))?.expect_code(0).context(line.to_owned()).map(drop)
    }

    fn member(&self, group: &str) -> GroupConsumerBuilder {
        member(&self.client, group)
    }
}

fn member(client: &Client, group: &str) -> GroupConsumerBuilder {
    client.consumer().group(group).topics([TOPIC]).offset_reset(OffsetReset::Earliest)
}

/// Delays each sync of one broker by 200 ms until it is dropped.
struct SlowSyncs(Child);

impl SlowSyncs {
    fn attach(cluster: &Cluster, id: u8) -> Result<Self> {
        let mut strace = Command::new("strace");
        strace.args(["-f", "-qq", "-o", "/dev/null", "-e", "trace=fsync,fdatasync"]);
        strace.args([
            "-e",
            "inject=fsync,fdatasync:delay_exit=200000",
            "-p",
            &cluster.broker(id)?.id().to_string(),
        ]);
        Ok(Self(strace.stdin(Stdio::null()).spawn().context("is strace installed?")?))
    }
}

impl Drop for SlowSyncs {
    fn drop(&mut self) {
        // The kernel detaches the broker when its tracer exits.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by .ci/extended doctor"]
async fn skewed_clock_and_older_version() -> Result<()> {
    let release = PathBuf::from(std::env::var("CAIRN_LEVEL_5_BIN").context("CAIRN_LEVEL_5_BIN is not set")?);
    let mut scenario = Scenario::start(&options().argument("--feature-level-max", "5")).await?;
    let doctor = scenario.doctor.clone();
    let skew = scenario.fixture.path().join("skew");
    fs::write(&skew, "+30")?;
    scenario.restart(|command| {
        command
            .environment("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1")
            .environment("FAKETIME_TIMESTAMP_FILE", &skew.to_string_lossy())
            .environment("FAKETIME_DONT_FAKE_MONOTONIC", "1")
    })?;
    doctor.names_first("clock-skew", &[3]).await?;
    doctor.resolve("clock-skew", async { Ok(fs::write(&skew, "+0")?) }).await?;

    let older = scenario.cluster.command_of(3)?.program(release.join("cairn-broker"));
    scenario.restart(|_| older.clone())?;
    let findings = scenario.doctor.names_first("mixed-versions", &[3]).await?;
    ensure!(findings.len() == 1, "a broker of the previous release is otherwise healthy: {findings:?}");
    doctor.resolve("mixed-versions", async { scenario.restart(|command| command) }).await?;
    scenario.restart(|_| older)?;
    scenario.cluster.kill(3)?;
    scenario.doctor.names_first("broker-down", &[3]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by .ci/extended doctor"]
async fn client_faults() -> Result<()> {
    let scenario = Scenario::start(&options()).await?;
    let client = &scenario.client;
    let doctor = &scenario.doctor;
    let admin = scenario.client.admin();
    let _load = SteadyLoad::start(client, TOPIC, PARTITIONS, 60).await?;

    admin.set_group_offsets("stuck", [(TOPIC.to_owned(), 0, 0)]).await?;
    let stuck = scenario.member("stuck").manual_commit().build().await?;
    doctor.names_first("consumer-stalled", &[]).await?;
    let mut readers = JoinSet::new();
    let skip_the_record = async {
        stuck.close().await?;
        scenario.run("cairn group reset-offsets stuck --topic orders --partition 0 --to +1")?;
        let mut consumer = scenario.member("stuck").build().await?;
        readers.spawn(async move { while consumer.next_record().await.is_some() {} });
        Ok(())
    };
    doctor.resolve("consumer-stalled", skip_the_record).await?;

    let restarting_client = client.clone();
    let mut restarting = JoinSet::<Result<()>>::new();
    restarting.spawn(async move {
        loop {
            let consumer = member(&restarting_client, "flapping").build().await?;
            sleep(Duration::from_secs(2)).await;
            consumer.close().await?;
        }
    });
    doctor.names_first("rebalance-storm", &[]).await?;
    let stop_restarting = async {
        restarting.shutdown().await;
        let mut consumer = scenario.member("flapping").build().await?;
        readers.spawn(async move { while consumer.next_record().await.is_some() {} });
        Ok(())
    };
    doctor.resolve("rebalance-storm", stop_restarting).await?;

    admin.create_topic(NewTopic::named("brief").config("retention.bytes", "1000")).await?;
    client.producer().build().await?.send_and_wait(Record::to("brief").value("x".repeat(900))).await?;
    admin.set_group_offsets("absent", [("brief".to_owned(), 0, 0)]).await?;
    doctor.names_first("retention-risk", &[]).await?;
    doctor
        .resolve("retention-risk", async {
            scenario.run("cairn topic alter brief --config retention.bytes=1000000")
        })
        .await?;

    let all_keys = SteadyLoad::start(client, TOPIC, PARTITIONS, 0).await?;
    let one_key = SteadyLoad::start(client, TOPIC, 1, 3000).await?;
    doctor.names_first("hot-partition", &[]).await?;
    let spread = async {
        drop(one_key);
        all_keys.set_rate(3000);
        Ok(())
    };
    doctor.resolve("hot-partition", spread).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by .ci/extended doctor"]
async fn healthy_load_then_anomalies_and_a_slow_disk() -> Result<()> {
    if !sandbox::enter()? {
        return Ok(());
    }
    // In the sandbox, strace may attach to the brokers without further privileges.
    let mut options = ClusterOptions { hosts: true, ..options() };
    options.expected_warnings.push("broker_slow".into());
    let scenario = Scenario::start(&options).await?;
    let Scenario { cluster, client, doctor, .. } = &scenario;
    let load = SteadyLoad::start(client, TOPIC, PARTITIONS, 1000).await?;
    let mut consumer = scenario.member("readers").build().await?;
    let mut reader = JoinSet::new();
    reader.spawn(async move { while consumer.next_record().await.is_some() {} });
    doctor.finds_nothing().await?;
    let started = Instant::now();
    let mut runs = 0;
    while started.elapsed() < BASELINE {
        let findings = doctor.findings()?;
        ensure!(findings.is_empty(), "a healthy cluster has findings: {findings:#?}");
        runs += 1;
        sleep(Duration::from_secs(2)).await;
    }
    println!("no finding in {runs} runs under load");

    load.set_rate(100);
    doctor.names_first("traffic-drop", &[]).await?;
    let resume = async {
        load.set_rate(1000);
        Ok(())
    };
    doctor.resolve("traffic-drop", resume).await?;
    doctor.finds_nothing().await?;

    let slowed =
        [1, 2, 3].map(|id| SlowSyncs::attach(cluster, id)).into_iter().collect::<Result<Vec<_>>>()?;
    doctor.names_first("latency-rise", &[1, 2, 3]).await?;
    let restore_speed = async |slowed: Vec<SlowSyncs>| {
        drop(slowed);
        anyhow::Ok(())
    };
    doctor.resolve("latency-rise", restore_speed(slowed)).await?;
    doctor.finds_nothing().await?;
    sleep(Duration::from_secs(40)).await;
    let slowed = SlowSyncs::attach(cluster, 2)?;
    let findings = doctor.names_first("disk-slow", &[2]).await?;
    let mut others = findings.iter().skip(1);
    ensure!(
        others.all(|other| other["id"] == "broker-demoted"),
        "a slow disk explains the latency: {findings:?}"
    );
    doctor.resolve("disk-slow", restore_speed(vec![slowed])).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by .ci/extended doctor"]
async fn saturated_disk_names_its_topic_and_client() -> Result<()> {
    if !sandbox::enter()? {
        return Ok(());
    }
    // A demoted broker leads nothing, so it would have no client to name.
    let options = ClusterOptions { hosts: true, ..options() }.argument("--slow-broker-timeout-ms", "0");
    let scenario = Scenario::start(&options).await?;
    let doctor = scenario.doctor.clone().with_saturation();
    let client = Client::builder(scenario.cluster.addresses()).client_id("loader").build().await?;
    let producer = client.producer().build().await?;
    let _slowed = SlowSyncs::attach(&scenario.cluster, 2)?;
    let mut load = JoinSet::new();
    load.spawn(async move {
        for partition in (0..PARTITIONS).cycle() {
            drop(producer.send(Record::to(TOPIC).partition(partition).value(vec![b'r'; 128 << 10])).await);
            sleep(Duration::from_millis(25)).await;
        }
    });
    let finding = doctor.finds("disk-saturated", "broker 2").await?;
    let evidence = finding["evidence"].to_string();
    ensure!(evidence.contains("topic orders writes") && evidence.contains("loader"), "{finding:#}");
    let stop_the_load = async {
        load.shutdown().await;
        Ok(())
    };
    doctor.resolve("disk-saturated", stop_the_load).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by .ci/extended doctor"]
async fn slow_broker_gives_up_its_leaderships_until_it_recovers() -> Result<()> {
    if !sandbox::enter()? {
        return Ok(());
    }
    let mut options = ClusterOptions { hosts: true, ..options() };
    options.expected_warnings.push("broker_slow".into());
    let scenario = Scenario::start(&options).await?;
    let _load = SteadyLoad::start(&scenario.client, TOPIC, PARTITIONS, 200).await?;
    let wait_for = async |leads: bool| {
        let started = Instant::now();
        let is_reached = async || {
            let partitions = scenario.client.admin().describe_topic(TOPIC).await?.partitions;
            Ok((partitions.iter().any(|partition| partition.leader == Some(2)) == leads).then_some(()))
        };
        cairn_tests::waiting::eventually("the leaderships move", is_reached).await.map(|()| started.elapsed())
    };
    wait_for(true).await?;
    let slowed = SlowSyncs::attach(&scenario.cluster, 2)?;
    println!("broker 2 leads nothing after {:.0?}", wait_for(false).await?);
    scenario.doctor.finds("broker-demoted", "broker 2").await?;
    drop(slowed);
    println!("broker 2 leads again after {:.0?}", wait_for(true).await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by .ci/extended doctor"]
async fn planned_stop_first_ends_the_demotion_of_a_slow_broker() -> Result<()> {
    if !sandbox::enter()? {
        return Ok(());
    }
    let mut scenario = Scenario::start(&ClusterOptions { hosts: true, ..options() }).await?;
    let _load = SteadyLoad::start(&scenario.client, TOPIC, PARTITIONS, 200).await?;
    let _slowed = SlowSyncs::attach(&scenario.cluster, 2)?;
    scenario.doctor.finds("broker-demoted", "broker 2").await?;
    block_in_place(|| scenario.cluster.stop(3))?;
    // The disk is still slow, so only the stop can have ended the demotion.
    let events = scenario.cairn.run(["--output", "json", "cluster", "events"])?.expect_code(0)?;
    ensure!(events.text()?.contains("demotion_ended"), "{}", events.text()?);
    Ok(())
}
