//! Records of tens of megabytes, and the limits on their size.

use crate::fixture;
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use cairn_client::{Client, NewTopic, Record, StartAt};
use cairn_proto::{
    kafka::ErrorCode,
    record::{BatchOptions, Compression},
    v1,
};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    fixture::stop_cleanly,
    kafka::{Fetch, KafkaConnection, expect_code},
    process::BrokerProcess,
    process_status::peak_bytes,
    tree,
    waiting::eventually,
    wire,
};
use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::task::JoinSet;

const MIB: usize = 1 << 20;
/// The largest batch of any topic.
const BATCH_BYTES_MAX: usize = 56 * MIB;
const TOPIC: &str = "large";
const PRODUCE: i16 = 9;
const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns a value whose period is prime, so that a misplaced block changes it.
fn value(bytes: usize) -> Bytes {
    let period: Vec<u8> = (0..251).collect();
    Bytes::from(period.repeat(bytes / period.len() + 1)).slice(..bytes)
}

fn batch(compression: Compression, value: &[u8]) -> Result<Bytes> {
    Ok(wire::batch(BatchOptions { compression, ..BatchOptions::default() }, &[value])?.into())
}

fn large_topic() -> NewTopic {
    NewTopic::named(TOPIC).partitions(1).config("max.message.bytes", i32::MAX.to_string())
}

async fn connect(broker: &BrokerProcess) -> Result<Client> {
    Ok(Client::connect(broker.grpc_address()).await?)
}

/// Checks the first values of the topic.
async fn expect_values(client: &Client, values: &[&Bytes]) -> Result<()> {
    let mut consumer = client.consumer().assign(TOPIC, [0]).from(StartAt::Beginning).build().await?;
    for (index, expected) in values.iter().enumerate() {
        let record = tokio::time::timeout(TIMEOUT, consumer.next_record()).await?.context("open")??;
        ensure!(record.value.as_ref() == Some(expected), "record {index} has another value");
    }
    Ok(())
}

/// Returns the segment files of at least `bytes_min`, in offset order.
fn segments(directory: &Path, bytes_min: usize) -> Result<Vec<PathBuf>> {
    let data = directory.join("data");
    let is_match = |file: &PathBuf| {
        file.extension().is_some_and(|kind| kind == "log")
            && fs::metadata(file).is_ok_and(|file| file.len() >= bytes_min as u64)
    };
    Ok(tree::files(&data)?.into_iter().map(|file| data.join(file)).filter(is_match).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_records_of_every_client_survive_a_kill_with_default_configuration() -> Result<()> {
    let fixture = fixture()?;
    let broker = fixture.broker().start()?;
    let client = connect(&broker).await?;
    client.admin().create_topic(large_topic()).await?;
    let framing_bytes = batch(Compression::None, &value(50 * MIB))?.len() - 50 * MIB;
    let largest = value(BATCH_BYTES_MAX - framing_bytes);
    let large = value(50 * MIB);

    let mut kafka = KafkaConnection::open(broker.kafka_address()).await?;
    let too_large = batch(Compression::None, &value(largest.len() + 1))?;
    let rejected = kafka.produce(PRODUCE, TOPIC, too_large).await?;
    expect_code(rejected.error_code, ErrorCode::MESSAGE_TOO_LARGE, "one byte more")?;
    ensure!(rejected.error_message.is_some_and(|text| text.contains("no topic accepts larger batches")));
    let stored = kafka.produce(PRODUCE, TOPIC, batch(Compression::None, &largest)?).await?;
    expect_code(stored.error_code, ErrorCode::NONE, "the largest batch")?;
    let producer = client.producer().build().await?;
    producer.send(Record::to(TOPIC).value(large.clone())).await?.await?;
    fixture.cairn(&broker).run_with_input(["produce", TOPIC, "--input", "whole"], &large)?.expect_code(0)?;
    client.close().await;
    broker.kill()?;

    let broker = fixture.broker().start()?;
    let client = connect(&broker).await?;
    expect_values(&client, &[&largest, &large, &large]).await?;
    let topic_id = Default::default();
    let fetch = Fetch { topic: TOPIC, topic_id, offset: 0, min_bytes: 0, max_wait_ms: 0, max_bytes: 1 << 20 };
    let fetched = KafkaConnection::open(broker.kafka_address()).await?.fetch(12, &fetch).await?;
    ensure!(fetched.records.is_some_and(|records| records.len() == BATCH_BYTES_MAX), "not the first batch");
    client.close().await;
    stop_cleanly(broker)?;
    fixture.verify_clean()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn large_record_is_replicated_compacted_scrubbed_and_repaired() -> Result<()> {
    let fixture = fixture()?;
    let mut options = ClusterOptions { arguments: Vec::new(), ..ClusterOptions::of(3) }
        .expecting_warnings()
        .argument("--compaction-interval-ms", "100")
        .argument("--scrub-bytes-per-second", "1GiB");
    options.expected_warnings.push("damaged batches are quarantined".into());
    let mut cluster = Cluster::start(&fixture, &options)?;
    let client = cluster.client().await?;
    let topic = large_topic()
        .replication_factor(3)
        .config("cleanup.policy", "compact")
        .config("min.cleanable.dirty.ratio", "0")
        .config("segment.bytes", "1048576");
    client.admin().create_topic(topic).await?;
    let large = value(50 * MIB);
    let small = value(MIB);
    // The first two records share a batch, which compaction must rewrite. Each later one closes a segment.
    let producer = client.producer().batch_bytes(BATCH_BYTES_MAX).linger(TIMEOUT).build().await?;
    let record = |key: &'static str, value: &Bytes| Record::to(TOPIC).key(key).value(value.clone());
    let _superseded = producer.send(record("small", &value(1))).await?;
    for (key, value) in [("large", &large), ("small", &small), ("last", &small)] {
        let delivery = producer.send(record(key, value)).await?;
        producer.flush().await?;
        delivery.await?;
    }
    eventually("compaction", async || expect_values(&client, &[&large]).await.map(Some)).await?;

    let partitions = client.admin().describe_topic(TOPIC).await?.partitions;
    let leader = u8::try_from(partitions[0].leader.context("a leader")?)?;
    let follower = leader % 3 + 1;
    let directory = cluster.data(follower)?;
    let compacted = eventually("the follower's compacted segment", async || {
        let is_rewritten = |file: &PathBuf| file.file_stem().is_some_and(|stem| stem.len() > 20);
        Ok(segments(&directory, 50 * MIB)?.first().filter(|file| is_rewritten(file)).cloned())
    })
    .await?;
    cluster.stop(follower)?;
    tree::flip_bit(&compacted, 30 << 20, 3)?;
    let scrubbing = cluster.command_of(follower)?.argument("--scrub-interval-ms").argument("200");
    cluster.set_command(follower, scrubbing)?;
    cluster.start_one(follower)?;
    // The repaired segment is a new file.
    eventually("a repaired segment", async || Ok((!compacted.exists()).then_some(()))).await?;
    cluster.stop(follower)?;
    let report = tree::verify_directory(&directory)?;
    ensure!(report.damage.is_empty() && !segments(&directory, 50 * MIB)?.is_empty(), "{report:?}");
    client.close().await;
    Ok(())
}

/// Sends one batch on each channel at the same time. The topic's default limit rejects them, so nothing is stored.
async fn send_concurrently(channels: Vec<tonic::transport::Channel>, bytes: usize) -> Result<()> {
    let topic_id = wire::topic_id(&channels[0], TOPIC).await?;
    let request = wire::produce_request(1, topic_id, batch(Compression::None, &value(bytes))?);
    let mut sends = JoinSet::new();
    for channel in channels {
        let request = request.clone();
        sends.spawn(async move { wire::produce(&channel, request).await });
    }
    for response in sends.join_all().await {
        let response = response?;
        ensure!(response.message.contains("(max.message.bytes)"), "{response:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn concurrent_large_grpc_requests_share_bounded_memory() -> Result<()> {
    const STREAMS: usize = 16;
    const BYTES: usize = 20 * MIB;
    let fixture = fixture()?;
    let broker = fixture
        .broker()
        .argument("--kafka-request-bytes-max")
        .argument("32MiB")
        .argument("--connection-memory-bytes-max=128MiB")
        .start()?;
    KafkaConnection::open(broker.kafka_address()).await?.create_topic(TOPIC, 1).await?;
    let mut channels = Vec::new();
    for _ in 0..STREAMS {
        channels.push(wire::channel(broker.grpc_address()).await?);
    }
    let before = peak_bytes(broker.id())?;
    send_concurrently(channels.clone(), BYTES).await?;
    let growth = peak_bytes(broker.id())? - before;
    println!("the broker grew by {} MiB", growth >> 20);
    ensure!(growth < (STREAMS * BYTES * 3 / 4) as u64, "the broker grew by {growth} bytes");
    // Streams that wait for memory fill the window of their shared connection, which must not deadlock them.
    send_concurrently(vec![channels[0].clone(); 6], BYTES).await?;

    let topic_id = wire::topic_id(&channels[0], TOPIC).await?;
    let request = wire::produce_request(1, topic_id, batch(Compression::None, &value(33 * MIB))?);
    let rejected = wire::produce(&channels[0], request).await?;
    ensure!(rejected.error() == v1::ErrorCode::BatchTooLarge, "{rejected:?}");
    ensure!(rejected.message.contains("(request-memory-bytes-max)"), "{rejected:?}");
    drop(channels);
    stop_cleanly(broker)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batch_above_the_decompressed_limit_gets_a_size_error() -> Result<()> {
    let fixture = fixture()?;
    let plain = value(127 * MIB);
    let packed = batch(Compression::Zstd, &plain)?;
    let broker = fixture.broker().start()?;
    let mut kafka = KafkaConnection::open(broker.kafka_address()).await?;
    kafka.create_topic(TOPIC, 1).await?;
    expect_code(kafka.produce(PRODUCE, TOPIC, packed.clone()).await?.error_code, ErrorCode::NONE, "default")?;
    stop_cleanly(broker)?;

    let broker = fixture.broker().argument("--decompressed-bytes-max").argument("100MiB").start()?;
    let mut kafka = KafkaConnection::open(broker.kafka_address()).await?;
    let rejected = kafka.produce(PRODUCE, TOPIC, packed.clone()).await?;
    expect_code(rejected.error_code, ErrorCode::MESSAGE_TOO_LARGE, "a lower limit")?;
    let channel = wire::channel(broker.grpc_address()).await?;
    let request = wire::produce_request(1, wire::topic_id(&channel, TOPIC).await?, packed);
    let rejected = wire::produce(&channel, request).await?;
    ensure!(rejected.error() == v1::ErrorCode::BatchTooLarge, "{rejected:?}");
    ensure!(rejected.message.contains("decompressed-bytes-max"), "{rejected:?}");
    // The limit does not apply to stored batches.
    let client = connect(&broker).await?;
    expect_values(&client, &[&plain]).await?;
    client.close().await;
    stop_cleanly(broker)
}
