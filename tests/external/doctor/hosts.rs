//! Faults of the brokers' hosts, networks and disks.

use super::{Scenario, options};
use anyhow::{Result, ensure};
use cairn_client::NewTopic;
use cairn_tests::{
    cluster::{ClusterOptions, Host},
    command_line::CommandLine,
    doctor::{Doctor, corrupt_segment, write_segments},
    fixture::{Fixture, stop_cleanly},
    relay::Relay,
    sandbox,
};
use std::{fs, io::Write as _, process::Command, time::Duration};
use tokio::{
    task::{JoinSet, block_in_place},
    time::sleep,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by .ci/extended doctor"]
async fn network_and_space_faults() -> Result<()> {
    if !sandbox::enter()? {
        return Ok(());
    }
    let mut scenario =
        Scenario::start(&ClusterOptions { hosts: true, disk_bytes: Some(192 << 20), ..options() }).await?;
    let doctor = scenario.doctor.clone();
    doctor.names_first("disk-low", &[1]).await?;
    doctor.resolve("disk-low", async { (1..=3).try_for_each(|id| resize_disk(&scenario, id, "2g")) }).await?;
    network_faults(&scenario).await?;
    space_faults(&mut scenario).await?;
    open_listener(&scenario.fixture, &scenario.cairn).await
}

fn resize_disk(scenario: &Scenario, id: u8, size: &str) -> Result<()> {
    let mut mount = Command::new("mount");
    mount
        .args(["--options-mode", "ignore", "-o", &format!("remount,size={size}")])
        .args(scenario.cluster.data(id)?.parent());
    ensure!(mount.status()?.success(), "{mount:?} failed");
    Ok(())
}

async fn network_faults(Scenario { cluster, doctor, .. }: &Scenario) -> Result<()> {
    doctor.finds_nothing().await?;
    cluster.pause(3, true)?;
    doctor.names_first("broker-down", &[3]).await?;
    doctor.resolve("broker-down", async { cluster.pause(3, false) }).await?;
    cluster.set_link_up(2, false)?;
    doctor.names_first("broker-down", &[2]).await?;
    doctor.resolve("broker-down", async { cluster.set_link_up(2, true) }).await?;

    // Packets are dropped in one direction only.
    let set_reachable = |to, reachable| cluster.set_reachable(Host::Broker(1), Host::Broker(to), reachable);
    set_reachable(2, false)?;
    let findings = doctor.names_first("link-down", &[1, 2]).await?;
    doctor.clone().on_host_of(cluster.broker(1)?).run_command_of(&findings[0])?;
    set_reachable(3, false)?;
    doctor.names_first("link-down", &[1]).await?;
    let repair = async { set_reachable(2, true).and(set_reachable(3, true)) };
    doctor.clone().on_host_of(cluster.broker(2)?).resolve("link-down", repair).await?;
    doctor.finds_nothing().await
}

async fn space_faults(scenario: &mut Scenario) -> Result<()> {
    let doctor = scenario.doctor.clone();
    let path = scenario.cluster.data(3)?.with_file_name("leak");
    resize_disk(scenario, 3, "192m")?;
    let mut leak = fs::File::create(&path)?;
    let mut leaking = JoinSet::new();
    leaking.spawn(async move {
        while leak.write_all(&vec![1; 1 << 20]).is_ok() {
            sleep(Duration::from_secs(1)).await;
        }
    });
    doctor.names_first("disk-filling", &[3]).await?;
    let free_space = async {
        leaking.shutdown().await;
        Ok(fs::remove_file(path)?)
    };
    doctor.resolve("disk-filling", free_space).await?;

    // With broker 2 dead, the quorum depends on the full broker.
    let ballast = scenario.cluster.fill_disk(3)?;
    doctor.names_first("disk-full", &[3]).await?;
    scenario.cluster.kill(2)?;
    let start_and_free_space = async {
        block_in_place(|| scenario.cluster.start_one(2))?;
        doctor.resolve("disk-full", async { Ok(fs::remove_file(ballast)?) }).await?;
        doctor.resolve("disk-low", async { resize_disk(scenario, 3, "2g") }).await
    };
    doctor.resolve("broker-down", start_and_free_space).await
}

/// Takes the last step of securing a cluster. `tests/system/security/rollout.rs` takes all of them on loopback addresses.
async fn open_listener(fixture: &Fixture, cairn: &CommandLine) -> Result<()> {
    let files = fixture.path().join("security");
    cairn.run(["security", "init", &files.to_string_lossy(), "--hosts", "localhost"])?.expect_code(0)?;
    let secure = fixture
        .small_broker()
        .argument("--security-dir")
        .argument(files.join("broker-1"))
        .expecting_warning(r#""level":"WARN""#);
    let open = secure
        .clone()
        .argument("--insecure")
        .argument("--listeners=kafka://0.0.0.0:9092?tls=off&auth=none&advertise=localhost:9092")
        .start_restartable()?;
    let admin = fixture
        .cairn(&open)
        .with_variable("CAIRN_CA_FILE", files.join("clients/ca.pem"))
        .with_variable("CAIRN_USERNAME", "admin")
        .with_variable("CAIRN_PASSWORD_FILE", files.join("clients/admin.password"));
    let address = open.grpc_address().to_owned();
    let mut restarted = None;
    let restart = async {
        stop_cleanly(open)?;
        restarted = Some(
            secure
                .argument("--listeners=kafka://0.0.0.0:9092?advertise=localhost:9092")
                .start_at(&address)?,
        );
        Ok(())
    };
    Doctor::new(admin).resolve("open-listener", restart).await?;
    restarted.map_or(Ok(()), stop_cleanly)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by .ci/extended doctor"]
async fn wrong_addresses_a_slow_link_and_a_drained_broker() -> Result<()> {
    let mut scenario = Scenario::start(&options()).await?;
    let doctor = scenario.doctor.clone();
    let address = scenario.cluster.addresses().remove(2);
    let relay = Relay::start()?;
    relay.set_target(&address.replace(":9095", ":9096"))?;
    let internal = format!("--advertise-internal={}", relay.address());
    let closed_port = format!("--advertise-kafka={}", address.replace(":9095", ":9099"));
    scenario.restart(|command| command.argument(&internal).argument(closed_port))?;
    relay.set_round_trip(Duration::from_millis(250));
    doctor
        .resolve("address-unreachable", async { scenario.restart(|command| command.argument(internal)) })
        .await?;
    let repair = async {
        relay.set_round_trip(Duration::ZERO);
        Ok(())
    };
    doctor.resolve("link-slow", repair).await?;
    drop(relay);
    doctor.resolve("address-unreachable", async { scenario.restart(|command| command) }).await?;
    doctor.finds_nothing().await?;

    scenario.run("cairn topic reassign orders --replication-factor 2 && cairn cluster drain 3")?;
    block_in_place(|| scenario.cluster.stop(3))?;
    doctor.finds("broker-down", "drained").await?;
    doctor.follow_advice("broker-down").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by .ci/extended doctor"]
async fn only_intact_replica_is_on_a_crashing_broker() -> Result<()> {
    let mut options = options().argument("--scrub-interval-ms", "1000");
    options.expected_warnings.push("damaged batches are quarantined".into());
    let mut scenario = Scenario::start(&options).await?;
    let topic = NewTopic::named("pair").replication_factor(2).config("segment.bytes", "65536");
    scenario.client.admin().create_topic(topic).await?;
    scenario.run("cairn topic reassign pair --replicas 2,3")?;
    write_segments(&scenario.client, "pair").await?;
    scenario.restart(|command| command)?;
    let Scenario { cluster, doctor, .. } = &mut scenario;
    doctor.finds_nothing().await?;
    for _ in 0..3 {
        cluster.kill(2)?;
        block_in_place(|| cluster.start_one(2))?;
    }
    doctor.clone().ignoring("crash-loop").finds_nothing().await?;
    cluster.kill(2)?;
    corrupt_segment(&cluster.data(3)?)?;
    doctor.finds("disk-corrupt", "has corrupt records").await?;

    let start = async {
        block_in_place(|| cluster.start_one(2))?;
        doctor.finds("disk-corrupt", "had corrupt records").await.map(drop)
    };
    // Both findings last for ten minutes.
    let lasting = doctor.clone().with_timeout(Duration::from_secs(720));
    lasting.resolve("crash-loop", lasting.resolve("disk-corrupt", start)).await?;
    doctor.finds_nothing().await
}
