//! Brokers whose advertised gRPC addresses do not work where the client runs. A relay simulates a mapped port.

use super::TIMEOUT;
use crate::fixture;
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, GroupError, NewTopic, Record};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    command_line::CommandLine,
    fixture::stop_cleanly,
    relay::Relay,
    waiting::eventually,
};
use std::time::Duration;
use tokio::{task::block_in_place, time::timeout};

/// Nothing listens here.
const CLOSED: &str = "127.0.0.1:1";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_broker_is_used_through_the_given_address() -> Result<()> {
    let fixture = fixture()?;
    let broker = fixture.small_broker().argument(format!("--advertise-grpc={CLOSED}")).start()?;
    let relay = Relay::start()?;
    relay.set_target(broker.grpc_address())?;
    let addresses = format!("127.0.0.1:2,{}", relay.address());

    let admin = Client::builder(addresses.as_str()).request_timeout(TIMEOUT / 3).build().await?.admin();
    assert!(admin.list_groups().await?.is_empty());
    assert!(admin.list_transactions().await?.is_empty());
    assert!(matches!(admin.delete_group("g").await, Err(GroupError::Unknown { .. })));
    assert_eq!(admin.cluster_status().await?.brokers[0].grpc_address, CLOSED);

    let cairn = CommandLine::new(crate::programs::cairn(), addresses);
    cairn.run_with_input(["produce", "t", "--create"], b"mapped\n")?.expect_code(0)?;
    let read = cairn.run(["consume", "t", "--group", "g", "--from", "beginning", "--exit-at-end"])?;
    assert_eq!(read.expect_code(0)?.text()?, "mapped\n");
    let report = CommandLine::new(crate::programs::cairn(), relay.address().to_string()).run(["doctor"])?;
    ensure!(!report.text()?.contains("address-unreachable"), "{}", report.text()?);
    drop(relay);
    stop_cleanly(broker)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_of_the_only_broker_find_a_second_one() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = Cluster::stopped(&fixture, &ClusterOptions::of(2))?;
    let addresses = cluster.addresses();
    let internal = |id: u8| addresses[usize::from(id) - 1].replace(":9095", ":9096");
    for id in cluster.ids() {
        let command = fixture
            .broker_on(cluster.data(id)?)
            .internal_address(internal(id))
            .argument(format!("--broker-id={id}"))
            .argument(format!("--quorum=1@{}", internal(1)))
            .argument("--offsets-topic-partitions=4")
            .expecting_warning(r#""level":"WARN""#);
        cluster.set_command(id, command)?;
    }
    block_in_place(|| cluster.start_one(1))?;
    let relay = Relay::start()?;
    relay.set_target(&addresses[0])?;
    let connect = || Client::builder(relay.address().to_string()).wait_for_broker(TIMEOUT).build();
    let without_watch = connect().await?.admin();
    let client = connect().await?;
    client.admin().create_topic(NewTopic::named("before")).await?;
    let producer = client.producer().build().await?;
    timeout(TIMEOUT, producer.send(Record::to("before").value("v")).await?).await??;

    block_in_place(|| cluster.start_one(2))?;
    eventually("the second broker takes a replica", async || {
        let topic = NewTopic::named("after").partitions(2).replication_factor(2);
        Ok(client.admin().create_topic(topic).await.ok())
    })
    .await?;
    for partition in 0..2 {
        timeout(TIMEOUT, producer.send(Record::to("after").partition(partition).value("v")).await?).await??;
    }
    for group in 0..12 {
        let result = without_watch.delete_group(&format!("group-{group}")).await;
        ensure!(matches!(result, Err(GroupError::Unknown { .. })), "{result:?}");
    }
    cluster.kill_all()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn unreachable_leader_is_reported_only_while_it_runs() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = Cluster::stopped(&fixture, &ClusterOptions::of(3).expecting_warnings())?;
    cluster.set_command(3, cluster.command_of(3)?.argument(format!("--advertise-grpc={CLOSED}")))?;
    block_in_place(|| cluster.start_all())?;
    let client = cluster.client().await?;
    let admin = client.admin();
    eventually("every broker takes a replica", async || {
        Ok(admin.create_topic(NewTopic::named("t").partitions(3).replication_factor(3)).await.ok())
    })
    .await?;
    let cairn = CommandLine::new(crate::programs::cairn(), cluster.addresses()[0].clone());
    for command in ["produce", "consume"] {
        let errors = block_in_place(|| cairn.run([command, "t"]))?.errors;
        ensure!(
            errors.contains("broker 3 is running") && errors.contains("CAIRN_ADVERTISE_GRPC"),
            "{errors}"
        );
        ensure!(errors.matches("advertise-grpc").count() == 1, "{errors}");
    }

    let partitions = admin.describe_topic("t").await?.partitions;
    let hidden = partitions.iter().find(|entry| entry.leader == Some(3)).context("broker 3 leads")?.partition;
    admin.check_leader_addresses("t", Some((hidden + 1) % 3)).await?;
    let record = || Record::to("t").partition(hidden).value("v");
    let impatient = client.producer().delivery_timeout(Duration::from_secs(2)).build().await?;
    let error = impatient.send(record()).await?.await.err().context("the leader is unreachable")?;
    ensure!(error.to_string().contains("advertise-grpc"), "{error}");

    let arguments = ["produce", "t", "--partition", &hidden.to_string(), "--delivery-timeout", "2s"];
    let errors = block_in_place(|| cairn.run_with_input(arguments, b"v\n"))?.errors;
    ensure!(errors.contains("advertise-grpc") && !errors.contains("broker 3 is running"), "{errors}");

    let producer = client.producer().build().await?;
    let delivery = producer.send(record()).await?;
    cluster.kill(3)?;
    admin.check_leader_addresses("t", None).await?;
    assert_eq!(timeout(TIMEOUT, delivery).await??.offset, 0);
    cluster.kill_all()
}
