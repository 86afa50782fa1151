//! What the fixtures contain: how it is written, and how a cluster proves that it still has all of it.

use super::{
    brokers::{Brokers, Version, eventually, wait_until_in_sync},
    level_two,
};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use cairn_client::Client;
use cairn_proto::{
    kafka::{
        find_coordinator::FindCoordinatorRequest,
        init_producer_id::InitProducerIdRequest,
        join_group::{JoinGroupRequest, JoinGroupRequestProtocol},
        offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
        offset_fetch::OffsetFetchRequest,
        sync_group::{SyncGroupRequest, SyncGroupRequestAssignment},
    },
    record::BatchOptions,
};
use cairn_tests::{
    cluster::Cluster, command_line::CommandLine, kafka::KafkaConnection, reading::read_all, tree, wire,
};
use std::{collections::BTreeMap, ops::Range};

const ORDERS: usize = 400;
const PRICES: usize = 2000;
/// Batches of two records that the idempotent producer has written to the topic `numbered`.
pub(super) const BATCHES: i32 = 4;
/// The first producer id that a cluster allocates.
const PRODUCER_ID: i64 = 0;
/// Each group's committed offset in `orders`. The first uses gRPC, the second the Kafka protocol.
const GROUPS: [(&str, i64); 2] = [("billing", 150), ("shipping", 321)];

/// How the brokers that wrote a fixture ended.
#[derive(Clone, Copy, Debug)]
pub(super) enum StopMode {
    Clean,
    Killed,
}

pub(super) fn cairn(cluster: &Cluster) -> CommandLine {
    CommandLine::new(crate::programs::cairn(), cluster.addresses().join(","))
}

pub(super) fn run(cluster: &Cluster, args: &str, input: &str) -> Result<()> {
    cairn(cluster).run_with_input(args.split(' '), input.as_bytes())?.expect_code(0).map(drop)
}

fn order(number: usize) -> String {
    format!("order {number}")
}

fn price(number: usize) -> (String, String) {
    (format!("item-{}", number % 10), format!("{number:0100}"))
}

/// Records that are large enough for deferred frames.
fn clicks() -> Vec<String> {
    (0..4).map(|number| format!("{number:020000}")).collect()
}

fn produce_orders(cluster: &Cluster, numbers: Range<usize>) -> Result<()> {
    run(cluster, "produce orders", &numbers.map(|number| order(number) + "\n").collect::<String>())
}

/// Fills an empty cluster and stops it. A clean restart in the middle puts the first half into checkpoints; after a kill
/// the second half is only in the journals.
pub(super) async fn write(brokers: &mut Brokers, version: Version, stop_mode: StopMode) -> Result<()> {
    brokers.start_as(version)?;
    wait_until_in_sync(&brokers.client().await?).await?;
    let request = InitProducerIdRequest { producer_id: -1, producer_epoch: -1, ..Default::default() };
    let producer = KafkaConnection::open(&brokers.kafka_addresses()[0]).await?.call(1, &request).await?;
    ensure!(producer.error_code.is_none() && producer.producer_id == PRODUCER_ID, "{producer:?}");
    run(brokers, "topic create orders --config retention.ms=-1", "")?;
    run(brokers, "topic create numbered --config retention.ms=-1", "")?;
    produce_orders(brokers, 0..ORDERS / 2)?;
    write_compacted_topic(brokers)?;
    write_recreated_topic(brokers)?;
    for batch in 0..BATCHES / 2 {
        send_batch(brokers, batch).await?;
    }
    run(brokers, "consume orders --group billing --count 100", "")?;
    if brokers.level >= 2 {
        level_two::write_first_half(brokers).await?;
    }
    brokers.stop_all()?;

    brokers.start_as(version)?;
    wait_until_in_sync(&brokers.client().await?).await?;
    wait_for_compaction(brokers).await?;
    produce_orders(brokers, ORDERS / 2..ORDERS)?;
    run(brokers, "produce prices --key-delimiter : --null-value null", "item-3:null\n")?;
    for batch in BATCHES / 2..BATCHES {
        send_batch(brokers, batch).await?;
    }
    run(brokers, "consume orders --group billing --count 50", "")?;
    eventually("a commit over the Kafka protocol", async || join_and_commit(brokers).await).await?;
    if brokers.level >= 2 {
        level_two::write_second_half(brokers).await?;
    }
    if brokers.level >= 4 {
        // With more replicas, a killed cluster would wait for an operator's election on another machine.
        run(
            brokers,
            "topic create clicks --replication-factor 1 -c durability=async -c retention.ms=-1",
            "",
        )?;
        clicks().iter().try_for_each(|click| run(brokers, "produce clicks --compression none", click))?;
    }
    match stop_mode {
        StopMode::Clean => brokers.stop_all(),
        StopMode::Killed => brokers.kill_all(),
    }
}

/// Level 2 stores more about a recreated topic, and about the producers of deleted records.
fn write_recreated_topic(cluster: &Cluster) -> Result<()> {
    run(cluster, "topic create recreated", "")?;
    run(cluster, "produce recreated", "of the deleted topic\n")?;
    run(cluster, "topic delete recreated", "")?;
    run(cluster, "topic create recreated --config retention.ms=-1", "")?;
    run(cluster, "produce recreated", "deleted\n")?;
    run(cluster, "produce recreated", "kept\n")?;
    run(cluster, "topic delete-records recreated --partition 0 --before 1", "")
}

fn write_compacted_topic(cluster: &Cluster) -> Result<()> {
    let settings = "--config cleanup.policy=compact --config segment.bytes=65536";
    run(cluster, &format!("topic create prices {settings}"), "")?;
    let lines: String = (0..PRICES).map(price).map(|(key, value)| format!("{key}:{value}\n")).collect();
    run(cluster, "produce prices --key-delimiter : --batch-bytes 8192", &lines)
}

async fn wait_for_compaction(cluster: &Brokers) -> Result<()> {
    eventually("a compacted segment on every broker", async || {
        for id in cluster.ids() {
            let mut files = Vec::new();
            for directory in cluster.directories(id)? {
                files.extend(tree::files(&directory)?);
            }
            let mut names = files.iter().map(|file| file.to_string_lossy());
            ensure!(
                names.any(|name| name.ends_with(".log") && name.matches('.').count() == 2),
                "broker {id}"
            );
        }
        Ok(())
    })
    .await
}

/// Sends the producer's N-th batch, and expects it to be acknowledged at offset 2N whether it is new or a duplicate.
pub(super) async fn send_batch(cluster: &Cluster, batch: i32) -> Result<()> {
    let options = BatchOptions {
        producer_id: PRODUCER_ID,
        producer_epoch: 0,
        base_sequence: batch * 2,
        ..BatchOptions::default()
    };
    let values = [batch * 2, batch * 2 + 1].map(|number| number.to_string());
    let records = Bytes::from(wire::batch(options, &[values[0].as_bytes(), values[1].as_bytes()])?);
    let offset = eventually("the leader's acknowledgement", async || {
        let mut errors = Vec::new();
        for address in cluster.kafka_addresses() {
            let result =
                KafkaConnection::open(&address).await?.produce(9, "numbered", records.clone()).await?;
            if result.error_code.is_none() {
                return Ok(result.base_offset);
            }
            errors.push(result.error_code);
        }
        anyhow::bail!("batch {batch}: {errors:?}")
    })
    .await?;
    ensure!(offset == i64::from(batch) * 2, "batch {batch} was acknowledged at offset {offset}");
    Ok(())
}

async fn coordinator(cluster: &Cluster, group: &str) -> Result<KafkaConnection> {
    let request = FindCoordinatorRequest { key: group.into(), ..Default::default() };
    let found = KafkaConnection::open(&cluster.kafka_addresses()[0]).await?.call(3, &request).await?;
    ensure!(found.error_code.is_none(), "{found:?}");
    KafkaConnection::open(&format!("{}:{}", found.host, found.port)).await
}

/// Leaves a member in the group, so that the fixture has a group record as well as offsets.
async fn join_and_commit(cluster: &Cluster) -> Result<()> {
    let (group, offset) = GROUPS[1];
    let mut kafka = coordinator(cluster, group).await?;
    let metadata = Bytes::from_static(b"\0\0\0\0\0\x01\0\x06orders\xff\xff\xff\xff");
    let join = JoinGroupRequest {
        group_id: group.into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".into(), metadata }],
        ..Default::default()
    };
    let joined = kafka.call(3, &join).await?;
    ensure!(joined.error_code.is_none(), "{joined:?}");
    let assignment = Bytes::from_static(b"\0\0\0\0\0\x01\0\x06orders\0\0\0\x01\0\0\0\0\xff\xff\xff\xff");
    let sync = SyncGroupRequest {
        group_id: group.into(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        assignments: vec![SyncGroupRequestAssignment { member_id: joined.member_id.clone(), assignment }],
        ..Default::default()
    };
    ensure!(kafka.call(3, &sync).await?.error_code.is_none(), "SyncGroup failed");
    let partitions = vec![OffsetCommitRequestPartition { committed_offset: offset, ..Default::default() }];
    let commit = OffsetCommitRequest {
        group_id: group.into(),
        generation_id_or_member_epoch: joined.generation_id,
        member_id: joined.member_id,
        topics: vec![OffsetCommitRequestTopic { name: "orders".into(), partitions, ..Default::default() }],
        ..Default::default()
    };
    let committed = kafka.call(5, &commit).await?;
    ensure!(committed.topics[0].partitions[0].error_code.is_none(), "{committed:?}");
    Ok(())
}

fn text(bytes: Option<&[u8]>) -> Option<String> {
    bytes.map(|bytes| String::from_utf8_lossy(bytes).into_owned())
}

async fn values(client: &Client, topic: &str) -> Result<Vec<String>> {
    Ok(read_all(client, topic).await?.iter().filter_map(|record| text(record.value.as_deref())).collect())
}

/// Checks the records of the topic `orders`.
pub(super) async fn check_orders(client: &Client) -> Result<()> {
    ensure!(values(client, "orders").await? == (0..ORDERS).map(order).collect::<Vec<_>>(), "orders differ");
    Ok(())
}

/// Checks records, committed offsets and duplicate detection. The producer has written `batches` by now.
pub(super) async fn check(cluster: &Brokers, batches: i32) -> Result<()> {
    let client = cluster.client().await?;
    wait_until_in_sync(&client).await?;
    check_orders(&client).await?;
    ensure!(values(&client, "recreated").await? == ["kept"], "the recreated topic differs");
    ensure!(cluster.level < 4 || values(&client, "clicks").await? == clicks(), "the async topic differs");

    let prices = read_all(&client, "prices").await?;
    ensure!(prices.len() < PRICES, "prices is not compacted");
    let latest: BTreeMap<_, _> =
        prices.iter().map(|record| (text(record.key.as_deref()), text(record.value.as_deref()))).collect();
    let latest: Vec<_> = latest.into_iter().filter_map(|(key, value)| key.zip(value)).collect();
    let expected: Vec<_> = (PRICES - 10..PRICES).map(price).filter(|(key, _)| key != "item-3").collect();
    ensure!(latest == expected, "{latest:?}");

    for batch in 0..batches {
        send_batch(cluster, batch).await?;
    }
    let numbered = values(&client, "numbered").await?;
    ensure!(
        numbered == (0..batches * 2).map(|number| number.to_string()).collect::<Vec<_>>(),
        "{numbered:?}"
    );

    let mut groups = GROUPS.to_vec();
    if cluster.level >= 2 {
        level_two::check(cluster, &client).await?;
        groups.push(level_two::GROUP);
    }
    for (group, expected) in groups {
        let fetched = eventually("the group's coordinator", async || {
            let request = OffsetFetchRequest { group_id: group.into(), topics: None, ..Default::default() };
            let fetched = coordinator(cluster, group).await?.call(5, &request).await?;
            ensure!(fetched.error_code.is_none(), "{fetched:?}");
            Ok(fetched)
        })
        .await?;
        let committed = fetched.topics.first().and_then(|topic| topic.partitions.first()).context(group)?;
        ensure!(committed.committed_offset == expected, "{group}: {committed:?}");
    }
    client.close().await;
    Ok(())
}
