//! Brokers on separate hosts in a sandbox. Disconnection is silent and reversible.

use crate::fixture;
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, NewTopic, Record};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions, Host},
    sandbox,
    waiting::eventually,
};
use std::time::Duration;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(30);
const QUIET_PERIOD: Duration = Duration::from_millis(700);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_on_a_host_of_its_own_can_be_cut_off() -> Result<()> {
    if !sandbox::enter()? {
        return Ok(());
    }
    let fixture = fixture()?;
    let options = ClusterOptions { hosts: true, disk_bytes: Some(64 << 20), ..ClusterOptions::of(1) };
    let cluster = tokio::task::block_in_place(|| Cluster::start(&fixture, &options))?;
    let client = cluster.client().await?;
    client.admin().create_topic(NewTopic::named("cut")).await?;
    let producer = client.producer().build().await?;
    producer.send(Record::to("cut").value("before")).await?.await?;
    let broker = Host::Broker(1);
    let clients = Host::Clients;
    for fault in 0..3 {
        let set = |enabled| match fault {
            0 => cluster.set_link_up(1, enabled),
            1 => cluster.set_reachable(broker, clients, enabled),
            _ => cluster.set_reachable(clients, broker, enabled),
        };
        set(false)?;
        let mut sent = producer.send(Record::to("cut").value("meanwhile")).await?;
        ensure!(
            tokio::time::timeout(QUIET_PERIOD, &mut sent).await.is_err(),
            "fault {fault} cut nothing off"
        );
        set(true)?;
        tokio::time::timeout(RESPONSE_TIMEOUT, sent).await??;
    }
    Ok(())
}

/// The controller still reaches every broker and fences none. The leader must step down by itself, with default
/// settings.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_cut_off_from_its_followers_alone_is_replaced_in_time() -> Result<()> {
    if !sandbox::enter()? {
        return Ok(());
    }
    let fixture = fixture()?;
    let options = ClusterOptions { hosts: true, arguments: Vec::new(), ..ClusterOptions::of(5) };
    let cluster = tokio::task::block_in_place(|| Cluster::start(&fixture, &options.expecting_warnings()))?;
    let client = cluster.client().await?;
    client.admin().create_topic(NewTopic::named("bridge").partitions(10).replication_factor(3)).await?;
    let controller = client.admin().cluster_status().await?.controller.context("a controller")?;
    let partitions = client.admin().describe_topic("bridge").await?.partitions;
    let target = partitions.iter().find(|partition| !partition.replicas.contains(&controller));
    let target = target.context("a partition without the controller")?;
    let leader = target.leader.context("a leader")?;
    let producer = client.producer().build().await?;
    let record = || Record::to("bridge").partition(target.partition).value("x");
    producer.send(record()).await?.await?;
    for follower in target.replicas.iter().filter(|replica| **replica != leader) {
        cluster.set_reachable(
            Host::Broker(u8::try_from(*follower)?),
            Host::Broker(u8::try_from(leader)?),
            false,
        )?;
    }
    let mut sent = producer.send(record()).await?;
    ensure!(tokio::time::timeout(QUIET_PERIOD, &mut sent).await.is_err(), "nothing was cut off");
    let acknowledged = tokio::time::timeout(FAILOVER_TIMEOUT - QUIET_PERIOD, sent).await;
    ensure!(acknowledged.context("no other leader in time")??.offset == 1, "the record is there twice");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn administration_skips_a_broker_without_the_quorum() -> Result<()> {
    if !sandbox::enter()? {
        return Ok(());
    }
    let fixture = fixture()?;
    let options = ClusterOptions { hosts: true, ..ClusterOptions::of(3) }.expecting_warnings();
    let cluster = tokio::task::block_in_place(|| Cluster::start(&fixture, &options))?;
    let client = Client::connect(&cluster.addresses().remove(0)).await?;
    // The client learns the other brokers' addresses from a topic's route.
    client.admin().create_topic(NewTopic::named("route").replication_factor(3)).await?;
    client.producer().build().await?.send_and_wait(Record::to("route").value("x")).await?;
    client.admin().create_user("app", "first").await?;
    let change = async || Ok(client.admin().set_password("app", "secret").await.map(Some)?);
    for other in [2, 3] {
        cluster.set_reachable(Host::Broker(1), Host::Broker(other), false)?;
        cluster.set_reachable(Host::Broker(other), Host::Broker(1), false)?;
    }
    // The outcome of a change is unknown until broker 1 detects the cut.
    eventually("another broker accepts the change", change).await?;
    client.admin().delete_topic("route").await?;
    Ok(())
}
