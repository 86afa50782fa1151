//! Injects the faults that `cairn doctor` finds at once, checks that it names each cause first, and follows its advice. The
//! faults and commands that need a history or outside programs are in `tests/external/doctor.rs`.

mod coverage;
mod functions;
mod links;
mod tables;

use crate::fixture;
use anyhow::{Context as _, Result, ensure};
use cairn_broker::{
    config::{Config, Listen},
    node::Node,
};
use cairn_client::{Client, NewTopic, Record};
use cairn_proto::record::BatchOptions;
use cairn_sim::faulty_disk::{Fault, FaultKind, FaultyDisk};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    command_line::CommandLine,
    doctor::{Doctor, SteadyLoad, corrupt_segment, write_segments},
    fixture::Fixture,
    process::BrokerProcess,
    relay::Relay,
    tree,
    waiting::eventually,
    wire,
};
use std::{fs, path::Path, time::Duration};
use tokio::task::block_in_place;

const TOPIC: &str = "orders";
/// The value of some records, which the bundle must not contain.
const PRIVATE_VALUE: &str = "card 4111-1111";

fn cairn(addresses: &str) -> CommandLine {
    CommandLine::new(crate::programs::cairn(), addresses)
}

/// Starts brokers 1 and 2 in one rack and broker 3 in another, with one replicated topic. The command line knows only
/// broker 1.
async fn start(fixture: &Fixture) -> Result<(Cluster, Client, CommandLine)> {
    let mut options = ClusterOptions::of(3).expecting_warnings().argument("--scrub-interval-ms", "1000");
    options.expected_warnings.push("damaged batches are quarantined".into());
    let mut cluster = Cluster::stopped(fixture, &options)?;
    for (id, rack) in [(1, "a"), (2, "a"), (3, "b")] {
        cluster.set_command(id, cluster.command_of(id)?.argument("--rack").argument(rack))?;
    }
    block_in_place(|| cluster.start_all())?;
    let client = cluster.client().await?;
    let topic = NewTopic::named(TOPIC).partitions(6).replication_factor(3).config("segment.bytes", "65536");
    client.admin().create_topic(topic).await?;
    let cairn = cairn(&cluster.addresses()[0]);
    Ok((cluster, client, cairn))
}

/// Restarts broker 3 cleanly with one more flag, which its next start no longer has.
fn restart_with(cluster: &mut Cluster, flag: &str, value: &str) -> Result<()> {
    let usual = cluster.command_of(3)?;
    block_in_place(|| cluster.stop(3))?;
    cluster.set_command(3, usual.clone().argument(flag).argument(value))?;
    block_in_place(|| cluster.start_one(3))?;
    cluster.set_command(3, usual)
}

/// Starts broker 4, and waits until broker 1 knows that it runs.
async fn add_broker(fixture: &Fixture, cluster: &Cluster) -> Result<BrokerProcess> {
    let addresses = cluster.addresses();
    let voters: Vec<_> =
        (1..).zip(&addresses).map(|(id, at)| format!("{id}@{}", at.replace(":9095", ":9096"))).collect();
    let command =
        fixture.small_broker().argument("--broker-id=4").argument(format!("--quorum={}", voters.join(",")));
    let broker = block_in_place(|| command.expecting_warning(r#""level":"WARN""#).start())?;
    let admin = Client::connect(&addresses[0]).await?.admin();
    eventually("broker 4 runs", async || {
        let brokers = admin.cluster_status().await?.brokers;
        Ok(brokers.iter().any(|broker| broker.broker_id == 4 && !broker.fenced).then_some(()))
    })
    .await?;
    Ok(broker)
}

fn run(cairn: &CommandLine, line: &str) -> Result<()> {
    block_in_place(|| cairn.run_in_shell(line))?.expect_code(0).context(line.to_owned()).map(drop)
}

/// Checks the status line and the exit code of `--output nagios`.
fn check_nagios(cairn: &CommandLine, code: i32, start: &str) -> Result<()> {
    let output =
        cairn.run(["doctor", "--output", "nagios", "--ignore", "disk-saturated"])?.expect_code(code)?;
    let text = output.text()?;
    ensure!(
        text.starts_with(start) && text.contains(" | critical=") && output.errors.is_empty(),
        "{output:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn mistakes_in_topics_settings_and_addresses_are_named_first() -> Result<()> {
    let fixture = fixture()?;
    let (mut cluster, client, cairn) = start(&fixture).await?;
    let doctor = Doctor::new(cairn.clone());
    let admin = client.admin();
    let load = SteadyLoad::start(&client, TOPIC, 6, 500).await?;
    doctor.finds_nothing().await?;
    check_nagios(&cairn, 0, "CAIRN OK - no findings (3 of 3 brokers responded")?;
    let report = cairn.run(["doctor"])?.expect_code(0)?;
    ensure!(report.text()?.contains("there is no backup of 1 topic: "), "{report:?}");
    check_bundle(&client, &cairn, fixture.path()).await?;
    drop(load);

    admin.create_topic(NewTopic::named("scratch").replication_factor(1)).await?;
    doctor.names_first("single-replica", &[]).await?;
    check_nagios(&cairn, 1, "CAIRN WARNING - single-replica: ")?;
    doctor.clone().ignoring("single-replica").finds_nothing().await?;
    restart_with(&mut cluster, "--default-partitions", "7")?;
    let findings = doctor.names_first("settings-differ", &[3]).await?;
    assert_eq!(findings[0]["evidence"][0], "default-partitions is 1 on brokers 1, 2, and 7 on broker 3");
    resolve_mistakes_after_a_dead_broker(&mut cluster, &doctor).await?;
    doctor.finds_nothing().await?;
    cairn.run(["topic", "reassign", "scratch", "--partition", "0", "--replicas", "1,2"])?.expect_code(0)?;
    doctor.names_first("single-rack", &[]).await?;
    admin.delete_topic("scratch").await?;
    admin.create_topic(NewTopic::named("large").config("retention.bytes", (1_u64 << 60).to_string())).await?;
    doctor.names_first("retention-exceeds-disk", &[1, 2, 3]).await?;
    doctor
        .resolve("retention-exceeds-disk", async {
            run(&cairn, "cairn topic alter large --config retention.bytes=1000000 --allow-data-loss")
        })
        .await?;

    let closed_port = cluster.addresses()[2].replace(":9095", ":9099");
    for flag in ["--advertise-kafka", "--advertise-grpc"] {
        restart_with(&mut cluster, flag, &closed_port)?;
        let findings = doctor.names_first("address-unreachable", &[3]).await?;
        ensure!(findings[0]["advice"].to_string().contains(flag), "{findings:?}");
    }

    let relay = Relay::start()?;
    relay.set_target(&cluster.addresses()[2].replace(":9095", ":9096"))?;
    restart_with(&mut cluster, "--advertise-internal", &relay.address().to_string())?;
    relay.set_round_trip(Duration::from_millis(250));
    doctor.names_first("link-slow", &[3]).await?;
    drop(relay);
    let findings = doctor.names_first("address-unreachable", &[3]).await?;
    ensure!(findings[0]["advice"].to_string().contains("--advertise-internal"), "{findings:?}");
    Ok(())
}

/// With broker 2 dead, a restart of broker 3 would stop the quorum, and a topic could not get three replicas.
async fn resolve_mistakes_after_a_dead_broker(cluster: &mut Cluster, doctor: &Doctor) -> Result<()> {
    cluster.kill(2)?;
    eventually("the advice names the dead broker", async || {
        let findings = doctor.findings()?;
        let deferred = findings
            .iter()
            .filter(|found| found["advice"].to_string().contains("Resolve broker-down on broker 2"));
        ensure!(
            deferred.map(|found| &found["id"]).collect::<Vec<_>>() == ["settings-differ", "single-replica"],
            "{findings:?}"
        );
        Ok(Some(()))
    })
    .await?;
    doctor.resolve("broker-down", async { block_in_place(|| cluster.start_one(2)) }).await?;
    let restart = async { block_in_place(|| cluster.stop(3).and_then(|()| cluster.start_one(3))) };
    doctor.resolve("settings-differ", restart).await?;
    doctor.follow_advice("single-replica").await
}

async fn check_bundle(client: &Client, cairn: &CommandLine, directory: &Path) -> Result<()> {
    client
        .producer()
        .build()
        .await?
        .send(Record::to(TOPIC).key(PRIVATE_VALUE).value(PRIVATE_VALUE))
        .await?
        .await?;
    let path = directory.join("support.tar.gz");
    let mut command = cairn.command(["doctor".as_ref(), "--bundle".as_ref(), path.as_os_str()]);
    ensure!(command.env("SECRET_TOKEN", PRIVATE_VALUE).output()?.status.success(), "the doctor failed");
    cairn_tests::tree::unpack(&path, directory)?;
    let unpacked = directory.join("cairn-bundle");
    let read = |name: &str| fs::read_to_string(unpacked.join(name)).context(name.to_owned());
    ensure!(read("broker-3.metrics")?.contains("cairn_ready 1"));
    // Other tests may saturate this machine's disk.
    let findings = read("findings.txt")?;
    ensure!(findings.contains("no findings") || findings.contains("disk-saturated"), "{findings}");
    ensure!(read("events.jsonl")?.contains("broker_started"), "the bundle has no events");
    let snapshot: serde_json::Value = serde_json::from_str(&read("snapshot.json")?)?;
    assert_eq!(snapshot["brokers"]["3"]["report"]["settings"]["rack"], "b");
    for file in tree::files(&unpacked)? {
        ensure!(!fs::read_to_string(unpacked.join(&file))?.contains(PRIVATE_VALUE), "{}", file.display());
    }
    let failed = cairn.run(["doctor", "--output", "nagios", "--bundle", "/nonexistent/x"])?.expect_code(3)?;
    ensure!(failed.text()?.starts_with("CAIRN UNKNOWN - cannot write the bundle"), "{failed:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn dead_corrupt_and_crashing_brokers_are_named_first() -> Result<()> {
    let fixture = fixture()?;
    let (mut cluster, client, cairn) = start(&fixture).await?;
    let doctor = Doctor::new(cairn.clone());
    write_segments(&client, TOPIC).await?;
    doctor.finds_nothing().await?;

    cluster.kill(3)?;
    let findings = doctor.names_first("broker-down", &[3]).await?;
    ensure!(findings.len() == 1, "one dead broker is one finding: {findings:?}");
    check_nagios(&cairn, 2, "CAIRN CRITICAL - broker-down: broker 3 is down |")?;
    let status = cairn.run(["cluster", "status", "--output", "json"])?.expect_code(0)?.json()?;
    assert_eq!(status["findings"][0]["summary"], "broker 3 is down");
    block_in_place(|| cluster.start_one(3))?;
    doctor.finds_nothing().await?;

    block_in_place(|| cluster.stop(2))?;
    corrupt_segment(&cluster.data(2)?)?;
    block_in_place(|| cluster.start_one(2))?;
    doctor.names_first("disk-corrupt", &[2]).await?;

    for _ in 0..2 {
        cluster.kill(3)?;
        block_in_place(|| cluster.start_one(3))?;
    }
    doctor.names_first("crash-loop", &[3]).await?;

    cluster.kill(2)?;
    cluster.kill(3)?;
    eventually("a lost quorum as the impact of two causes", async || {
        let findings = doctor.findings()?;
        let ids: Vec<_> = findings.iter().map(|finding| &finding["id"]).collect();
        ensure!(ids == ["crash-loop", "broker-down"], "{findings:?}");
        ensure!(findings[0]["advice"].to_string().contains("start it"), "{findings:?}");
        doctor.run_command_of(&findings[0])?;
        Ok(findings[1]["impact"].to_string().contains("quorum has no leader").then_some(()))
    })
    .await?;
    cluster.kill(1)?;
    doctor.names_first("cluster-unreachable", &[]).await?;
    check_nagios(&cairn, 2, "CAIRN CRITICAL - cluster-unreachable")?;
    let doctor = doctor.ignoring("crash-loop");
    doctor.resolve("cluster-unreachable", async { block_in_place(|| cluster.start_all()) }).await?;
    replace_dead_broker(&fixture, &mut cluster, &doctor).await
}

/// Follows the advice for a broker that cannot return.
async fn replace_dead_broker(fixture: &Fixture, cluster: &mut Cluster, doctor: &Doctor) -> Result<()> {
    cluster.kill(2)?;
    let command = eventually("the advice to replace it", async || {
        let advice = doctor.finds("broker-down", "broker 2 is down").await?["advice"].to_string();
        Ok(advice.split('`').nth(1).map(str::to_owned))
    })
    .await?;
    let _new = add_broker(fixture, cluster).await?;
    doctor.resolve("broker-down", async { run(&cairn(&cluster.addresses()[0]), &command) }).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_and_failed_disks_are_named_first() -> Result<()> {
    // The cluster only reserves an address, which the embedded broker keeps across its restart.
    let fixture = fixture()?;
    let reservation = Cluster::stopped(&fixture, &ClusterOptions::of(1))?;
    let address = reservation.addresses().remove(0);
    let disk = FaultyDisk::new(1);
    let free_port = || Listen::At("127.0.0.1:0".into());
    let config = Config {
        data_dir: "/cairn".into(),
        listen_grpc: Listen::At(address.clone()),
        listen_kafka: free_port(),
        listen_internal: free_port(),
        listen_http: free_port(),
        ..Config::default()
    };
    let node = Node::start_on(disk.shared(), config.clone()).await?;
    let doctor = Doctor::new(cairn(&address));
    Client::connect(&address).await?.admin().create_topic(NewTopic::named(TOPIC)).await?;
    doctor.finds_nothing().await?;

    disk.set_capacity(Some(disk.used_bytes()));
    ensure!(doctor.names_first("disk-full", &[1]).await?.len() == 1, "a full disk is one finding");
    disk.set_capacity(None);

    let channel = wire::channel(&address).await?;
    let topic_id = wire::topic_id(&channel, TOPIC).await?;
    let batch = wire::batch(BatchOptions::default(), &[b"x"])?;
    // Not every failed call is fatal, so repeat the fault until it hits one that is.
    eventually("a failed directory", async || {
        disk.set_fault(Some(Fault { call: disk.calls() + 2, kind: FaultKind::Eio, persistent: false }));
        let reply =
            wire::produce(&channel, wire::produce_request(1, topic_id.clone(), batch.clone().into())).await?;
        Ok((reply.error() == cairn_proto::v1::ErrorCode::StorageFailed).then_some(()))
    })
    .await?;
    disk.set_fault(None);
    let findings = doctor.names_first("disk-failed", &[1]).await?;
    ensure!(findings[0]["evidence"].to_string().contains("injected EIO"), "{findings:?}");

    disk.set_capacity(Some(disk.used_bytes()));
    eventually("the advice covers both faults", async || {
        Ok(doctor.finds("disk-failed", "").await?["advice"].to_string().contains("free space").then_some(()))
    })
    .await?;
    let mut restarted = None;
    let free_and_restart = async {
        disk.set_capacity(None);
        ensure!(node.shutdown().await.is_err(), "a failed directory has no clean shutdown");
        restarted = Some(Node::start_on(disk.shared(), config).await?);
        Ok(())
    };
    doctor.resolve("disk-failed", free_and_restart).await?;
    Ok(restarted.context("no restart")?.shutdown().await?)
}

#[test]
fn nagios_format_reports_usage_errors_as_unknown() -> Result<()> {
    for arguments in [["doctor", "--ignore", "disk-ful"], ["topic", "describe", TOPIC]] {
        let output =
            cairn("127.0.0.1:1").run(["--output", "nagios"].into_iter().chain(arguments))?.expect_code(3)?;
        ensure!(output.text()?.starts_with("CAIRN UNKNOWN - "), "{output:?}");
    }
    Ok(())
}
