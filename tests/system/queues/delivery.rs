//! What the leader delivers through transactions, resets, reassignments, lost records and a cut-off, and its dead letters.

use super::{GROUP, TOPIC, configure, expect_counts, produce, start, unary::Worker};
use anyhow::{Context as _, Result, ensure};
use cairn_client::{
    Client, Compression, LossyElection, NewTopic, Placement, PlacementLimits, Reassignment, Record,
    TopicAlteration,
};
use cairn_proto::v1::{self, AcknowledgementType, ErrorCode};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    reading::read_all,
    waiting::eventually,
};
use std::{cell::RefCell, collections::BTreeSet, time::Duration};
use tokio::{sync::mpsc, task::block_in_place, time::timeout};
use tokio_stream::wrappers::UnboundedReceiverStream;

const LONG_LOCKS: (&str, &str) = ("share.record.lock.duration.ms", "600000");
const NO_BACKOFF: (&str, &str) = ("share.redelivery.backoff.ms", "0");
const DEAD: &str = "dead";
const ACCEPTS_DEAD_LETTERS: &str = "errors.deadletterqueue.group.enable";

/// Takes records, and checks their offsets and delivery counts, in the order of the offsets.
async fn expect_taken(worker: &Worker, expected: &[(i64, u32)]) -> Result<Vec<v1::Receipt>> {
    let receipts = RefCell::new(Vec::new());
    eventually("the records are delivered", async || {
        let missing = expected.len() - receipts.borrow().len();
        let taken = worker.take(missing.try_into()?, 1000).await?;
        receipts.borrow_mut().extend(taken);
        Ok((receipts.borrow().len() >= expected.len()).then_some(()))
    })
    .await?;
    let mut receipts = receipts.into_inner();
    receipts.sort_by_key(|receipt| receipt.offset);
    let taken: Vec<_> = receipts.iter().map(|receipt| (receipt.offset, receipt.delivery_count)).collect();
    ensure!(taken == expected, "took {taken:?} instead of {expected:?}");
    Ok(receipts)
}

async fn expect_done(worker: &Worker, kind: AcknowledgementType, receipts: &[v1::Receipt]) -> Result<()> {
    let results = worker.send(kind, receipts).await?;
    ensure!(results.iter().all(|code| *code == ErrorCode::None), "{results:?}");
    Ok(())
}

/// Reassigns a topic's only partition, and waits until all the brokers are in sync and the first one leads.
async fn place(client: &Client, topic: &str, brokers: &[u32]) -> Result<()> {
    let admin = client.admin();
    let reassignment =
        [Reassignment { topic: topic.into(), partition: 0, to: Placement::On(brokers.into()) }];
    eventually("the partition is in place", async || {
        let partition = admin.describe_topic(topic).await?.partitions.remove(0);
        if partition.replicas != brokers {
            admin.reassign(&reassignment, &PlacementLimits::default()).await?;
        }
        let is_complete = partition.replicas == brokers && partition.isr.len() == brokers.len();
        Ok((is_complete && partition.leader == Some(brokers[0])).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_resets_and_retention_decide_what_is_delivered() -> Result<()> {
    let fixture = crate::fixture()?;
    let (cluster, client) = start(&fixture, 1, 1).await?;
    let admin = client.admin();
    let worker = Worker::connect(&cluster.addresses()[0]).await?;
    configure(&client, &[LONG_LOCKS]).await?;
    let mut producer = client.producer().transactional("writer").build().await?;
    for commits in [false, true] {
        let mut transaction = producer.begin();
        transaction.send(Record::to(TOPIC).value("job")).await?;
        transaction.flush().await?;
        assert_eq!(worker.take(10, 0).await?, [], "the transaction is open");
        if commits { transaction.commit().await } else { transaction.abort().await }?;
    }
    // Offset 0 is aborted, and 1 and 3 are markers.
    expect_done(&worker, AcknowledgementType::Accept, &expect_taken(&worker, &[(2, 1)]).await?).await?;
    eventually("the last marker is finished", async || {
        assert_eq!(worker.take(10, 0).await?, []);
        Ok((admin.describe_queue(GROUP).await?.partitions[0].start_offset == 4).then_some(()))
    })
    .await?;

    // The leader still has the old state, and nothing to write.
    configure(&client, &[("share.isolation.level", "read_uncommitted")]).await?;
    let receipts = expect_taken(&worker, &[(0, 1), (2, 1)]).await?;
    assert_eq!(worker.take(10, 0).await?, [], "only a marker is left");

    // Retention takes a released record and a waiting one. A locked record can still be accepted.
    expect_done(&worker, AcknowledgementType::Release, &receipts[..1]).await?;
    produce(&client, 0, &["lost", "kept"]).await?;
    admin.delete_records(TOPIC, 0, Some(5)).await?;
    expect_done(&worker, AcknowledgementType::Accept, &expect_taken(&worker, &[(5, 1)]).await?).await?;
    expect_done(&worker, AcknowledgementType::Accept, &receipts[1..]).await?;
    expect_counts(&client, [0, 0, 0]).await?;
    assert_eq!(admin.describe_queue(GROUP).await?.partitions[0].lost, 2);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_compaction_removes_are_neither_delivered_nor_dead() -> Result<()> {
    let fixture = crate::fixture()?;
    let options = ClusterOptions::of(1)
        .expecting_warnings()
        .argument("--offsets-topic-partitions", "1")
        .argument("--compaction-interval-ms", "50");
    let cluster = block_in_place(|| Cluster::start(&fixture, &options))?;
    let client = cluster.client().await?;
    let topic = NewTopic::named(TOPIC).partitions(1).config("cleanup.policy", "compact");
    let topic = topic.config("segment.ms", "500").config("min.cleanable.dirty.ratio", "0.01");
    client.admin().create_topic(topic).await?;
    configure(&client, &[LONG_LOCKS]).await?;
    let worker = Worker::connect(&cluster.addresses()[0]).await?;
    let producer = client.producer().compression(Compression::Lz4).linger(Duration::from_millis(100));
    let producer = producer.build().await?;
    let job = |key: &'static str| Record::to(TOPIC).key(key).value("job");
    let mut deliveries = Vec::new();
    for key in ["a", "b", "c", "c", "d"] {
        deliveries.push(producer.send(job(key)).await?);
    }
    for delivery in deliveries {
        delivery.await?;
    }

    // Offset 0 is removed while it is locked, and offset 2 before its delivery.
    let removed = expect_taken(&worker, &[(0, 1)]).await?;
    eventually("the first batch is compacted", async || {
        producer.send_and_wait(job("a")).await?;
        let records = read_all(&client, TOPIC).await?;
        Ok(records.iter().map(|record| record.offset).take(3).eq([1, 3, 4]).then_some(()))
    })
    .await?;
    expect_done(&worker, AcknowledgementType::Reject, &removed).await?;
    let kept = expect_taken(&worker, &[(1, 1), (3, 1), (4, 1)]).await?;
    expect_done(&worker, AcknowledgementType::Reject, &kept).await?;
    let dead = eventually("the rejected records are finished", async || {
        let partition = client.admin().describe_queue(GROUP).await?.partitions.remove(0);
        Ok((partition.start_offset > 4).then_some(partition.dead))
    })
    .await?;
    assert_eq!(dead, 3);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_wait_for_their_topic_and_follow_a_reassignment() -> Result<()> {
    let fixture = crate::fixture()?;
    let (mut cluster, client) = start(&fixture, 3, 1).await?;
    let admin = client.admin();
    let worker = Worker::connect(&cluster.addresses()[0]).await?;
    let dead = NewTopic::named(DEAD).partitions(1).config(ACCEPTS_DEAD_LETTERS, "true");
    admin.create_topic(dead.config("min.insync.replicas", "1")).await?;
    admin.alter_topic(TopicAlteration::of(TOPIC).config("min.insync.replicas", "1")).await?;
    tokio::try_join!(place(&client, DEAD, &[3]), place(&client, TOPIC, &[1]))?;
    let settings = [
        LONG_LOCKS,
        NO_BACKOFF,
        ("share.delivery.count.limit", "2"),
        ("errors.deadletterqueue.topic.name", DEAD),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    configure(&client, &settings).await?;
    produce(&client, 0, &["rejected", "fails", "done", "later"]).await?;
    block_in_place(|| cluster.stop(3))?;

    let receipts = expect_taken(&worker, &[(0, 1), (1, 1), (2, 1)]).await?;
    expect_done(&worker, AcknowledgementType::Reject, &receipts[..1]).await?;
    expect_done(&worker, AcknowledgementType::Release, &receipts[1..2]).await?;
    expect_done(&worker, AcknowledgementType::Accept, &receipts[2..]).await?;
    expect_counts(&client, [1, 2, 0]).await?;

    // The new leader knows the count, and what was accepted or rejected.
    place(&client, TOPIC, &[2]).await?;
    let receipts = expect_taken(&worker, &[(1, 2), (3, 1)]).await?;
    expect_done(&worker, AcknowledgementType::Release, &receipts[..1]).await?;
    expect_done(&worker, AcknowledgementType::Accept, &receipts[1..]).await?;
    assert_eq!(worker.take(10, 0).await?, []);
    expect_counts(&client, [0, 2, 0]).await?;

    block_in_place(|| cluster.start_one(3))?;
    expect_counts(&client, [0, 0, 2]).await?;
    let text = |bytes: Option<bytes::Bytes>| String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned();
    let letters = read_all(&client, DEAD).await?.into_iter().map(|letter| {
        let header =
            |name| text(letter.headers.last(&format!("__dlq.errors.{name}")).and_then(|found| found.value));
        let origin = ["topic", "offset", "group", "delivery.count"].map(header).join(" ");
        format!("{} {origin}", text(letter.value.clone()))
    });
    let letters: BTreeSet<_> = letters.collect();
    assert_eq!(Vec::from_iter(letters), ["fails jobs 1 workers 2", "rejected jobs 0 workers 1"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn unclean_election_skips_no_new_record_and_a_cut_off_leader_delivers_none() -> Result<()> {
    let fixture = crate::fixture()?;
    let (mut cluster, client) = start(&fixture, 3, 1).await?;
    let admin = client.admin();
    let worker = Worker::connect(&cluster.addresses()[2]).await?;
    admin.alter_topic(TopicAlteration::of(TOPIC).config("min.insync.replicas", "1")).await?;
    // A reassignment keeps the leader if it is among the new replicas.
    place(&client, TOPIC, &[1]).await?;
    place(&client, TOPIC, &[1, 2]).await?;
    configure(&client, &[LONG_LOCKS]).await?;
    produce(&client, 0, &["kept"]).await?;
    block_in_place(|| cluster.stop(2))?;
    produce(&client, 0, &["truncated"; 2]).await?;
    let receipts = expect_taken(&worker, &[(0, 1), (1, 1), (2, 1)]).await?;
    expect_done(&worker, AcknowledgementType::Accept, &receipts).await?;

    // The new log grows past the stored end before a worker opens the queue again.
    block_in_place(|| cluster.kill(1).and_then(|()| cluster.start_one(2)))?;
    eventually("the outdated replica leads", async || {
        let partition = admin.describe_topic(TOPIC).await?.partitions.remove(0);
        if partition.leader.is_none() {
            let partition_epoch = partition.partition_epoch;
            let election = LossyElection { topic: TOPIC.into(), partition: 0, replica: 2, partition_epoch };
            admin.elect_leader_and_accept_loss(&election).await?;
        }
        Ok((partition.leader == Some(2)).then_some(()))
    })
    .await?;
    produce(&client, 0, &["new"; 5]).await?;
    expect_taken(&worker, &[(1, 1), (2, 1), (3, 1)]).await?;

    // A stream's state is loaded and checked, so only the proof can stop its next delivery.
    place(&client, TOPIC, &[2, 3]).await?;
    let (requests, stream) = mpsc::unbounded_channel();
    let add = vec![v1::TopicPartitions { topic: TOPIC.into(), partitions: vec![0] }];
    let credit = v1::ReceiveRequest { add_credit: 1, ..Default::default() };
    requests.send(v1::ReceiveRequest { group: GROUP.into(), add, ..credit.clone() })?;
    let mut at_leader = Worker::connect(cluster.broker(2)?.grpc_address()).await?;
    let mut responses = at_leader.0.receive(UnboundedReceiverStream::new(stream)).await?.into_inner();
    let mut next = async || -> Result<v1::ReceiveResponse> {
        timeout(Duration::from_secs(60), responses.message()).await??.context("the stream ended")
    };
    assert_eq!(next().await?.records.len(), 1);
    cluster.pause(3, true)?;
    requests.send(credit)?;
    let response = next().await?;
    cluster.pause(3, false)?;
    assert_eq!(response.records, []);
    assert!(
        response.removed.iter().map(v1::RemovedPartition::error).eq([ErrorCode::NotLeader]),
        "{response:?}"
    );
    Ok(())
}
