//! Addresses that lead to the wrong broker or cluster, as stale DNS names do. Relays stand in for the names: an open connection
//! keeps its target when the relay gets a new one.

use super::{TIMEOUT, create_replicated, fixture};
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, NewTopic, Record, StartAt};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    relay::Relay,
    waiting::eventually,
};
use std::time::Duration;
use tokio::time::timeout;

const MISMATCH: &str = "the address leads to broker";

/// Points each relay at the target that is `shift` positions after its own.
fn point(relays: &[Relay], targets: &[String], shift: usize) -> Result<()> {
    let mut pairs = relays.iter().zip(targets.iter().cycle().skip(shift));
    Ok(pairs.try_for_each(|(relay, target)| relay.set_target(target))?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_names_the_wrong_broker_and_reconnects() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = Cluster::stopped(&fixture, &ClusterOptions::of(3).expecting_warnings())?;
    let relays = [Relay::start()?, Relay::start()?, Relay::start()?];
    for (id, relay) in (1..).zip(&relays) {
        let command = cluster.command_of(id)?.argument(format!("--advertise-grpc={}", relay.address()));
        cluster.set_command(id, command)?;
    }
    point(&relays, &cluster.addresses(), 1)?;
    cluster.start_all()?;
    let client = cluster.client().await?;
    create_replicated(&client, "t", 1).await?;

    let problems = client.admin().cluster_status().await?.problems;
    ensure!(problems.iter().any(|problem| problem.contains(MISMATCH)), "{problems:?}");
    // Without idempotence, the producer retries only a batch that certainly was not appended.
    let producer = client.producer().idempotent(false).build().await?;
    let delivery = producer.send(Record::to("t").value("kept")).await?;
    let impatient = client.producer().delivery_timeout(Duration::from_secs(3)).build().await?;
    let error =
        impatient.send(Record::to("t").value("late")).await?.await.err().context("no leader was reached")?;
    ensure!(error.to_string().contains(MISMATCH), "{error}");

    point(&relays, &cluster.addresses(), 0)?;
    assert_eq!(timeout(TIMEOUT, delivery).await??.offset, 0);
    let mut consumer = client.consumer().assign("t", [0]).from(StartAt::Beginning).build().await?;
    timeout(TIMEOUT, consumer.next_record()).await?.context("a record")??;
    client.admin().set_group_offsets("g", [("t".to_owned(), 0, 1)]).await?;
    cluster.kill_all()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn brokers_with_exchanged_addresses_reconnect() -> Result<()> {
    let fixture = fixture()?;
    let options = ClusterOptions { round_trip: Some(Duration::ZERO), ..ClusterOptions::of(3) };
    let mut cluster = Cluster::start(&fixture, &options.expecting_warnings())?;
    cluster.kill_all()?;
    let internal: Vec<String> =
        cluster.addresses().iter().map(|address| address.replace(":9095", ":9096")).collect();
    point(cluster.relays(), &internal, 1)?;
    let launched =
        (1..).zip(cluster.addresses()).map(|(id, address)| cluster.command_of(id)?.launch_at(&address));
    let brokers = launched.collect::<Result<Vec<_>>>()?;
    eventually("every broker logs the mismatch", async || {
        Ok(brokers.iter().all(|broker| broker.output().contains(MISMATCH)).then_some(()))
    })
    .await?;

    point(cluster.relays(), &internal, 0)?;
    let client = cluster.client().await?;
    eventually("all brokers are up", async || create_replicated(&client, "t", 1).await.map(Some)).await?;
    let producer = client.producer().build().await?;
    timeout(TIMEOUT, producer.send(Record::to("t").value("v")).await?).await??;
    brokers.into_iter().try_for_each(cairn_tests::process::BrokerProcess::kill)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_changes_clusters_only_with_half_of_its_bootstrap_addresses() -> Result<()> {
    let fixture = fixture()?;
    let own = fixture.broker().start()?;
    let other = fixture.broker_on(fixture.path().join("other")).start()?;
    Client::connect(other.grpc_address()).await?.admin().create_topic(NewTopic::named("foreign")).await?;
    let relays = [Relay::start()?, Relay::start()?, Relay::start()?];
    point(&relays, &[own.grpc_address().to_owned()], 0)?;
    let addresses: Vec<String> = relays.iter().map(|relay| relay.address().to_string()).collect();
    let admin = Client::connect(addresses.clone()).await?.admin();
    let writer = Client::connect(addresses).await?;
    let producer = writer.producer().build().await?;

    own.kill()?;
    relays[2].set_target(other.grpc_address())?;
    eventually("the error names the mismatch", async || match admin.list_topics().await {
        Ok(topics) => panic!("one stale address moved the client: {topics:?}"),
        Err(error) => Ok(error.to_string().contains("another cluster").then_some(())),
    })
    .await?;

    relays[1].set_target(other.grpc_address())?;
    ensure!(admin.list_topics().await?.iter().any(|topic| topic.name == "foreign"));
    // This client learns of the change from its routing watch.
    timeout(TIMEOUT, producer.send(Record::to("foreign").value("v")).await?).await??;
    other.kill()
}
