//! Faults of brokers that resemble other faults.

use super::{cairn, init_security, options, secure, start};
use crate::fixture;
use anyhow::{Result, ensure};
use cairn_proto::{
    kafka::{ErrorCode, api_versions::ApiVersionsRequest},
    record::BatchOptions,
};
use cairn_tests::{
    cluster::Cluster, command_line::CommandLine, doctor::Doctor, kafka::KafkaConnection, waiting::eventually,
    wire,
};
use std::{fs, path::Path};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    task::{JoinSet, block_in_place},
};

const MISSING_DIRECTORY: [&str; 2] = ["No such file or directory", "deleted or unmounted"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lone_broker_stops_acknowledging_once_its_directory_is_gone() -> Result<()> {
    let fixture = fixture()?;
    let data = fixture.path().join("lone");
    let broker = fixture.broker_on(&data).expecting_warning(MISSING_DIRECTORY[1]).start()?;
    KafkaConnection::open(broker.kafka_address()).await?.create_topic("orders", 1).await?;
    let batch = wire::batch(BatchOptions::default(), &[b"value"])?;
    let is_acknowledged = async || {
        let mut kafka = KafkaConnection::open(broker.kafka_address()).await?;
        anyhow::Ok(kafka.produce(9, "orders", batch.clone().into()).await?.error_code == ErrorCode::NONE)
    };
    ensure!(is_acknowledged().await?, "the first write failed");
    // Every write would still succeed without this file.
    fs::remove_file(data.join("cairn.meta"))?;
    eventually("a rejected write", async || Ok((!is_acknowledged().await?).then_some(()))).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn deleted_directory_is_not_called_a_full_disk() -> Result<()> {
    let fixture = fixture()?;
    let mut options = options(3);
    options.expected_warnings.extend(MISSING_DIRECTORY.map(Into::into));
    let (mut cluster, doctor) = start(&fixture, &options).await?;
    // The rename keeps the broker from creating files during the deletion.
    let moved = fixture.path().join("moved");
    fs::rename(cluster.data(3)?, &moved)?;
    fs::remove_dir_all(moved)?;
    let findings = doctor.names_first("directory-missing", &[3]).await?;
    ensure!(findings.iter().all(|finding| finding["id"] != "disk-full"), "{findings:?}");
    let restart = async { cluster.kill(3).and_then(|()| block_in_place(|| cluster.start_one(3))) };
    doctor.resolve("directory-missing", restart).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn paused_broker_is_to_be_resumed() -> Result<()> {
    let fixture = fixture()?;
    let (cluster, doctor) = start(&fixture, &options(3)).await?;
    cluster.pause(2, true)?;
    let finding = doctor.finds("broker-down", "broker 2 accepts connections but does not respond").await?;
    ensure!(finding["advice"].to_string().contains("kill -CONT"), "{finding}");
    doctor.resolve("broker-down", async { cluster.pause(2, false) }).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn shared_address_and_wrong_listener_are_named() -> Result<()> {
    let fixture = fixture()?;
    let (mut cluster, doctor) = start(&fixture, &options(3)).await?;
    let usual = cluster.command_of(3)?;
    let http = cluster.broker(3)?.http_address().to_owned();
    let faults = [
        (cluster.kafka_addresses().remove(1), "brokers 2, 3 advertise the same"),
        (http, "reaches a listener for HTTP"),
    ];
    let mut restart = |command| {
        block_in_place(|| cluster.stop(3))?;
        cluster.set_command(3, command)?;
        block_in_place(|| cluster.start_one(3))
    };
    for (address, summary) in faults {
        restart(usual.clone().argument("--advertise-kafka").argument(address))?;
        doctor.finds("address-conflict", summary).await?;
        doctor.resolve("address-conflict", async { restart(usual.clone()) }).await?;
    }
    Ok(())
}

/// Starts broker 1 alone, and the others once the doctor has said that it waits for them. Returns broker 1.
async fn form(cluster: &mut Cluster, doctor: &Doctor) -> Result<cairn_tests::process::BrokerProcess> {
    let first = cluster.command_of(1)?.launch_at(&cluster.addresses()[0])?;
    let finding = doctor.finds("cluster-forming", "waits for all of its voters").await?;
    ensure!(finding["evidence"].to_string().contains("cannot be reached"), "{finding}");
    doctor.resolve("cluster-forming", async { block_in_place(|| cluster.start_some(&[2, 3])) }).await?;
    Ok(first)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_cluster_names_the_voter_that_it_waits_for() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = Cluster::stopped(&fixture, &options(3))?;
    let doctor = Doctor::new(cairn(&cluster));
    form(&mut cluster, &doctor).await.map(drop)
}

fn copy_files(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        fs::copy(from.join(&name), to.join(&name))?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn secure_cluster_names_missing_voters_and_wrong_certificates() -> Result<()> {
    let fixture = fixture()?;
    let [files, foreign, saved] = ["own", "foreign", "saved"].map(|name| fixture.path().join(name));
    let (mut cluster, admin) = secure(&fixture, 3, &files)?;
    let doctor = Doctor::new(admin);
    let _first = form(&mut cluster, &doctor).await?;
    Doctor::new(init_security(&cluster, &foreign)?)
        .finds("certificate-rejected", "is from another authority")
        .await?;

    let in_use = files.join("broker-3");
    copy_files(&in_use, &saved)?;
    block_in_place(|| cluster.stop(3))?;
    for (wrong, summary) in [
        (files.join("broker-2"), "the certificate of broker 3 is for another host"),
        (foreign.join("broker-3"), "the internal certificate of broker 3 is from another authority"),
    ] {
        copy_files(&wrong, &in_use)?;
        let third = cluster.command_of(3)?.launch_at(&cluster.addresses()[2])?;
        doctor.finds("certificate-rejected", summary).await?;
        doctor.resolve("certificate-rejected", async { copy_files(&saved, &in_use) }).await?;
        third.kill()?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_connection_memory_is_named() -> Result<()> {
    let fixture = fixture()?;
    let options = options(1).argument("--connection-memory-bytes-max", "16MiB");
    let (mut cluster, doctor) = start(&fixture, &options).await?;
    // The budget admits 528 connections. The test adds more until the finding appears, because earlier ones may still be closing.
    let connections = parking_lot::Mutex::new(Vec::new());
    let finding = cairn_tests::waiting::eventually("the finding", async || {
        let count = if connections.lock().is_empty() { 540 } else { 5 };
        for _ in 0..count {
            let mut connection = KafkaConnection::open(&cluster.kafka_addresses()[0]).await?;
            // A silent connection would give way to the next one.
            if connection.call(0, &ApiVersionsRequest::default()).await.is_ok() {
                connections.lock().push(connection);
            }
        }
        Ok(doctor.findings()?.into_iter().find(|finding| finding["id"] == "connections-exhausted"))
    })
    .await?;
    ensure!(finding["advice"].to_string().contains("connection-memory-bytes-max"), "{finding}");
    // The doctor is on the broker's host, so it still gets the report, which alone names the address.
    ensure!(finding["evidence"].to_string().contains("had the most connections"), "{finding}");
    let restart = async {
        connections.lock().clear();
        block_in_place(|| cluster.stop(1))?;
        block_in_place(|| cluster.start_one(1))
    };
    doctor.resolve("connections-exhausted", restart).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn doctor_retries_when_a_load_balancer_chooses_a_dead_broker() -> Result<()> {
    async fn balance(listener: TcpListener, target: String) -> Result<()> {
        let _unanswered = listener.accept().await?;
        let mut relays = JoinSet::new();
        loop {
            let mut client = listener.accept().await?.0;
            let mut broker = TcpStream::connect(&target).await?;
            relays.spawn(async move { copy_bidirectional(&mut client, &mut broker).await });
        }
    }
    let fixture = fixture()?;
    let (cluster, _) = start(&fixture, &options(1)).await?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let mut balancer = JoinSet::new();
    let cairn = CommandLine::new(crate::programs::cairn(), listener.local_addr()?.to_string());
    balancer.spawn(balance(listener, cluster.addresses().remove(0)));
    let findings = Doctor::new(cairn).findings()?;
    ensure!(findings.iter().all(|finding| finding["id"] != "cluster-unreachable"), "{findings:?}");
    Ok(())
}
