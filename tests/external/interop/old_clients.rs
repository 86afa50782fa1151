//! Situations that current clients recover from and old clients do not, unless the broker behaves as Kafka does.

use super::{adapter::AdapterProcess, clients::clients_among, observer::Observer};
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Acks, Admin, Client, NewTopic, Placement, PlacementLimits, Reassignment, Record};
use cairn_proto::kafka::{
    ErrorCode,
    list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic},
};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    fixture::stop_cleanly,
    kafka::KafkaConnection,
    waiting::eventually,
};
use std::time::Duration;
use tokio::{task::block_in_place, time::sleep};

const CLIENTS: [&str; 2] = ["java-2.2", "sarama-1.27"];
const TOPIC: &str = "orders";
const RECORD_TIMEOUT: Duration = Duration::from_secs(60);
/// Much longer than a running follower takes to receive a record.
const REPLICATION_TIME: Duration = Duration::from_secs(1);
/// Long enough for every client to fetch from the new leader. sarama waits 2 s before it looks for that leader.
const WITHOUT_HIGH_WATERMARK: Duration = Duration::from_secs(8);

/// sarama's `ClusterAdmin` connects to the controller when it is created, sends nothing until its first call, and never
/// reconnects.
#[test]
fn admin_client_is_first_used_after_the_handshake_timeout() -> Result<()> {
    let clients = clients_among(&CLIENTS)?;
    if clients.is_empty() {
        return Ok(());
    }
    let fixture = crate::fixture()?;
    let broker = fixture.small_broker().argument("--handshake-timeout-ms").argument("3000").start()?;
    let bootstrap = broker.kafka_address();
    check_each(&clients, |client| {
        let topic = ["--topic", client.id, "--partitions", "3"];
        let create = [&["create", "--bootstrap", bootstrap, "--idle-ms", "6000"], &topic[..]].concat();
        client.run(&create, Vec::new())?;
        let partitions = Observer::connect(bootstrap)?.partitions(client.id)?;
        ensure!(partitions == Some(3), "{} created {partitions:?} partitions", client.id);
        Ok(())
    })?;
    stop_cleanly(broker)
}

/// A new leader has no high watermark until every ISR member has its log, which a paused follower delays. Both clients
/// pass `OFFSET_NOT_AVAILABLE` in a Fetch response to the application, and their adapters then exit. The old leader
/// keeps running, because sarama also reports a broken connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumer_continues_when_a_new_leader_has_no_high_watermark() -> Result<()> {
    let clients = block_in_place(|| clients_among(&CLIENTS))?;
    if clients.is_empty() {
        return Ok(());
    }
    let fixture = crate::fixture()?;
    // The paused follower must stay in the ISR.
    let options = ClusterOptions::of(3)
        .argument("--session-timeout-ms", "120000")
        .argument("--replica-lag-time-ms", "120000")
        .expecting_warnings();
    let cluster = block_in_place(|| Cluster::start(&fixture, &options))?;
    let client = cluster.client().await?;
    client.admin().create_topic(NewTopic::named(TOPIC).partitions(1).replication_factor(3)).await?;
    let controller =
        eventually("a controller", async || Ok(client.admin().cluster_status().await?.controller)).await?;
    client.close().await;

    let leader = u8::try_from(controller)?;
    let successor = leader % 3 + 1;
    let follower = successor % 3 + 1;
    let kafka_address = |id: u8| cluster.kafka_addresses().swap_remove(usize::from(id - 1));
    let client = Client::builder(cluster.addresses().swap_remove(usize::from(leader - 1))).build().await?;
    let admin = client.admin();
    let producer = client.producer().idempotent(false).acks(Acks::Leader).build().await?;
    let send = async |value: &'static str| {
        producer.send(Record::to(TOPIC).partition(0).value(value)).await?.await?;
        anyhow::Ok(())
    };
    elect_first(&admin, [leader, successor, follower]).await?;
    send("before").await?;

    let bootstrap = kafka_address(leader);
    let consume =
        ["consume", "--bootstrap", &bootstrap, "--topic", TOPIC, "--partitions", "1", "--count", "3"];
    let mut consumers = clients.iter().map(|client| client.start(&consume)).collect::<Result<Vec<_>>>()?;
    block_in_place(|| check_each(&mut consumers, |consumer| expect_value(consumer, "before")))?;

    cluster.pause(follower, true)?;
    send("in flight").await?;
    sleep(REPLICATION_TIME).await;
    elect_first(&admin, [successor, leader, follower]).await?;
    sleep(WITHOUT_HIGH_WATERMARK).await;
    let code = list_offsets_error(&kafka_address(successor)).await?;
    ensure!(code == ErrorCode::OFFSET_NOT_AVAILABLE, "the new leader answers ListOffsets with {code:?}");
    cluster.pause(follower, false)?;
    send("after").await?;
    client.close().await;

    block_in_place(|| {
        check_each(consumers, |mut consumer| {
            expect_value(&mut consumer, "in flight")?;
            expect_value(&mut consumer, "after")?;
            consumer.finish().map(drop)
        })
    })
}

/// Runs the check for every client, and reports all failures.
fn check_each<T>(clients: impl IntoIterator<Item = T>, check: impl Fn(T) -> Result<()>) -> Result<()> {
    let errors = clients.into_iter().filter_map(|client| check(client).err());
    let failures: Vec<String> = errors.map(|error| format!("{error:#}")).collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

fn expect_value(consumer: &mut AdapterProcess, expected: &str) -> Result<()> {
    let record =
        consumer.next_record(RECORD_TIMEOUT)?.with_context(|| format!("{expected:?} did not arrive"))?;
    ensure!(record.value.as_deref() == Some(expected.as_bytes()), "{record:?} instead of {expected:?}");
    Ok(())
}

/// Reorders the partition's replicas, and waits until all are in sync and the first one leads.
async fn elect_first(admin: &Admin, replicas: [u8; 3]) -> Result<()> {
    let replicas = replicas.map(u32::from);
    let reassignment = Reassignment { topic: TOPIC.into(), partition: 0, to: Placement::On(replicas.into()) };
    let outcomes = admin.reassign(&[reassignment], &PlacementLimits::default()).await?;
    ensure!(outcomes.iter().all(|outcome| outcome.refused.is_none()), "{outcomes:?}");
    eventually("the first replica leads", async || {
        admin.elect_preferred_leaders(&[(TOPIC.into(), 0)]).await?;
        let partition = admin.describe_topic(TOPIC).await?.partitions.remove(0);
        Ok((partition.leader == Some(replicas[0]) && partition.isr.len() == replicas.len()).then_some(()))
    })
    .await
}

/// Requests the partition's end offset, in a version that has `OFFSET_NOT_AVAILABLE`, and returns the error code.
async fn list_offsets_error(address: &str) -> Result<ErrorCode> {
    let mut kafka = KafkaConnection::open(address).await?;
    let partitions = vec![ListOffsetsPartition { timestamp: -1, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: TOPIC.into(), partitions }];
    let response =
        kafka.call(5, &ListOffsetsRequest { replica_id: -1, topics, ..Default::default() }).await?;
    let partition = response.topics.first().and_then(|topic| topic.partitions.first());
    Ok(partition.context("a partition")?.error_code)
}
