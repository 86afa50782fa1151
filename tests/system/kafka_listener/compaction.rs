//! Compacted topics from a client's view. The last record of each key keeps its offset, and reads skip the gaps.

use super::TestServer;
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use cairn_client::{Client, NewTopic, ProduceError, Record, StartAt};
use cairn_proto::{
    kafka::ErrorCode,
    record::{Batch, BatchBuilder, BatchOptions, Compression, DecompressLimit},
};
use cairn_tests::{
    http::Http,
    kafka::{Fetch, KafkaConnection, expect_code},
    process::BrokerProcess,
};
use std::{
    collections::BTreeMap,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};
use uuid::Uuid;

const TOPIC: &str = "compacted";
const FAST_COMPACTION: &[&str] = &["--compaction-interval-ms=50"];
const TIMEOUT: Duration = Duration::from_secs(30);

/// Key and value.
type Pair<'a> = (Option<&'a str>, Option<&'a str>);

fn keyed_batch(compression: Compression, pairs: &[Pair<'_>]) -> Result<Bytes> {
    let mut builder = BatchBuilder::new(BatchOptions { compression, ..BatchOptions::default() });
    let now_ms = i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis())?;
    for (key, value) in pairs {
        builder.append(now_ms, key.map(str::as_bytes), value.map(str::as_bytes), &[])?;
    }
    Ok(builder.finish()?)
}

async fn create_topic(broker: &BrokerProcess, configs: &[(&str, &str)]) -> Result<Client> {
    let client = Client::connect(broker.grpc_address()).await?;
    let topic = NewTopic::named(TOPIC)
        .config("cleanup.policy", "compact")
        .config("segment.bytes", "65536")
        .config("min.cleanable.dirty.ratio", "0.01");
    let topic = configs.iter().fold(topic, |topic, (name, value)| topic.config(*name, *value));
    client.admin().create_topic(topic).await?;
    Ok(client)
}

/// Returns the key and optional value of every record, by offset. Checks that each fetch makes progress.
async fn read_all(kafka: &mut KafkaConnection) -> Result<BTreeMap<i64, (String, Option<String>)>> {
    let mut offset = 0;
    let mut found = BTreeMap::new();
    loop {
        let fetch = Fetch {
            topic: TOPIC,
            topic_id: Uuid::nil(),
            offset,
            min_bytes: 0,
            max_wait_ms: 0,
            max_bytes: 100_000,
        };
        let data = kafka.fetch(12, &fetch).await?;
        expect_code(data.error_code, ErrorCode::NONE, "Fetch")?;
        if offset >= data.high_watermark {
            return Ok(found);
        }
        let before = offset;
        let mut rest = data.records.context("records")?;
        while let Some(batch) = Batch::split_first(&mut rest)? {
            batch.check_crc()?;
            for record in batch.records(DecompressLimit { bytes_max: 1 << 20 })? {
                let record = record?;
                let text = |bytes: Bytes| String::from_utf8(bytes.to_vec());
                let key = text(record.key.context("a key")?)?;
                found.insert(record.offset, (key, record.value.map(text).transpose()?));
            }
            offset = batch.header().next_offset();
        }
        ensure!(offset > before, "nothing is served at {before}");
    }
}

/// Rereads the log until `is_done` accepts its records.
async fn await_compaction(
    kafka: &mut KafkaConnection,
    is_done: impl Fn(&BTreeMap<i64, (String, Option<String>)>) -> bool,
) -> Result<BTreeMap<i64, (String, Option<String>)>> {
    let started = Instant::now();
    loop {
        let found = read_all(kafka).await?;
        if is_done(&found) {
            return Ok(found);
        }
        ensure!(started.elapsed() < TIMEOUT, "not compacted: {} records are left", found.len());
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Trap 11.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trap_11_compaction_keeps_the_last_record_per_key_and_reads_skip_gaps() -> Result<()> {
    let mut server = TestServer::start_with(FAST_COMPACTION).await?;
    let client = create_topic(&server.broker, &[]).await?;
    let mut newest = BTreeMap::new();
    for round in 0..30 {
        let compression = Compression::ALL[round % Compression::ALL.len()];
        let keys: Vec<String> = (0..20).map(|key| format!("key {}", (key * 7 + round) % 40)).collect();
        // Incompressible enough that segments fill.
        let values: Vec<String> =
            keys.iter().map(|_| (0..40).map(|_| Uuid::new_v4().to_string()).collect()).collect();
        let pairs: Vec<Pair<'_>> =
            keys.iter().zip(&values).map(|(key, value)| (Some(key.as_str()), Some(value.as_str()))).collect();
        let produced = server.kafka.produce(9, TOPIC, keyed_batch(compression, &pairs)?).await?;
        expect_code(produced.error_code, ErrorCode::NONE, "Produce")?;
        for (offset, (key, value)) in (produced.base_offset..).zip(keys.into_iter().zip(values)) {
            newest.insert(key, (offset, value));
        }
    }
    let found = await_compaction(&mut server.kafka, |found| found.len() < 300).await?;
    for (key, (offset, value)) in &newest {
        ensure!(found.get(offset) == Some(&(key.clone(), Some(value.clone()))), "{key} at {offset}");
    }
    // The Rust client reads the same records in order, and so does a Kafka client after a restart.
    let mut consumer = client.consumer().assign_all(TOPIC).from(StartAt::Beginning).build().await?;
    let mut last = -1;
    while last < 599 {
        let next =
            tokio::time::timeout(TIMEOUT, consumer.next_record()).await.context("the consumer stalled")?;
        let record = next.context("the client is closed")??;
        ensure!(record.offset > last, "offset {} arrived after {last}", record.offset);
        last = record.offset;
        let key = String::from_utf8(record.key.context("a key")?.to_vec())?;
        let (offset, _) = newest.get(&key).context("a known key")?;
        ensure!(record.offset <= *offset, "{key} at {last}");
    }
    drop(consumer);
    let TestServer { fixture, broker, kafka } = server;
    drop((kafka, client));
    let broker = tokio::task::block_in_place(|| {
        broker.kill()?;
        fixture.small_broker().start()
    })?;
    let mut server =
        TestServer { kafka: KafkaConnection::open(broker.kafka_address()).await?, fixture, broker };
    let again = read_all(&mut server.kafka).await?;
    for (key, (offset, value)) in &newest {
        ensure!(again.get(offset) == Some(&(key.clone(), Some(value.clone()))), "{key} at {offset}");
    }
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn position_from_the_end_counts_the_records_that_compaction_kept() -> Result<()> {
    let mut server = TestServer::start_with(FAST_COMPACTION).await?;
    create_topic(&server.broker, &[]).await?;
    // Only `a`, `b` and the last `filler` survive, with a gap before the second and the third.
    let mut pairs = Vec::new();
    for key in ["a", "b"] {
        pairs.push((Some(key), Some("")));
        pairs.extend([(Some("filler"), Some("")); 99]);
    }
    // Each of these needs a new segment, and so closes the one before it.
    let padding = "x".repeat(65_000);
    for pairs in [pairs, vec![(Some("y"), Some(padding.as_str()))], vec![(Some("z"), Some(padding.as_str()))]]
    {
        let produced = server.kafka.produce(9, TOPIC, keyed_batch(Compression::None, &pairs)?).await?;
        expect_code(produced.error_code, ErrorCode::NONE, "Produce")?;
    }
    await_compaction(&mut server.kafka, |found| found.len() == 5).await?;
    let cairn = server.fixture.cairn(&server.broker);
    let consume = |options: &str| -> Result<String> {
        let command = format!("consume {TOPIC} -e -f %k {options}");
        let printed = tokio::task::block_in_place(|| cairn.run(command.split(' ')))?;
        Ok(printed.expect_code(0)?.text()?.to_owned())
    };
    assert_eq!(consume("--from -5 --until -3")?, "ab");
    let http = Http::new(server.broker.http_address(), None);
    for (count, expected) in [(3, "filleryz"), (4, "bfilleryz"), (5, "abfilleryz"), (6, "abfilleryz")] {
        assert_eq!(consume(&format!("--from -{count}"))?, expected, "{count}");
        let mut keys = String::new();
        let mut start = format!("from=-{count}");
        // A page can end with its segment.
        loop {
            let page = http.ok(&format!("GET topics/{TOPIC}/records?{start}"), "").await?;
            let Some(records) = page["records"].as_array().filter(|records| !records.is_empty()) else {
                break;
            };
            keys.extend(records.iter().filter_map(|record| record["key"]["text"].as_str()));
            start = format!("cursor={}", page["cursor"].as_str().unwrap_or_default());
        }
        assert_eq!(keys, expected, "{count}");
    }
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tombstone_deletes_its_key_and_then_expires() -> Result<()> {
    let mut server = TestServer::start_with(FAST_COMPACTION).await?;
    create_topic(&server.broker, &[("delete.retention.ms", "0")]).await?;
    let padding = "x".repeat(10_000);
    let mut reader = server.connect().await?;
    let started = Instant::now();
    let mut produce = async |pairs: &[Pair<'_>]| -> Result<i64> {
        let produced = server.kafka.produce(9, TOPIC, keyed_batch(Compression::None, pairs)?).await?;
        expect_code(produced.error_code, ErrorCode::NONE, "Produce")?;
        Ok(produced.base_offset)
    };
    let value = produce(&[(Some("deleted"), Some("value"))]).await?;
    let tombstone = produce(&[(Some("deleted"), None)]).await?;
    loop {
        for _ in 0..20 {
            produce(&[(Some("other"), Some(&padding))]).await?;
        }
        let found = read_all(&mut reader).await?;
        let is_present = |offset: i64| found.contains_key(&offset);
        ensure!(is_present(tombstone) || !is_present(value), "the value outlived its tombstone");
        if !is_present(tombstone) {
            break;
        }
        ensure!(started.elapsed() < TIMEOUT, "the tombstone did not expire");
    }
    server.stop().await
}

/// Trap 20.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trap_20_keyless_records_are_rejected_individually() -> Result<()> {
    let mut server = TestServer::start().await?;
    let client = create_topic(&server.broker, &[]).await?;
    let pairs = [(Some("a"), Some("1")), (None, Some("2")), (Some(""), None), (None, None)];
    for version in [3, 7, 8, 9, 11] {
        let produced = server.kafka.produce(version, TOPIC, keyed_batch(Compression::Lz4, &pairs)?).await?;
        expect_code(produced.error_code, ErrorCode::INVALID_RECORD, "a record without a key")?;
        let named: Vec<i32> = produced.record_errors.iter().map(|record| record.batch_index).collect();
        let expected: &[i32] = if version >= 8 { &[1, 3] } else { &[] };
        ensure!(named == expected, "version {version}: {named:?}");
    }
    let producer = client.producer().build().await?;
    let rejected = producer.send(Record::to(TOPIC).value("without a key")).await?.await;
    ensure!(matches!(rejected, Err(ProduceError::InvalidRecord { .. })), "{rejected:?}");
    ensure!(read_all(&mut server.kafka).await?.is_empty(), "a rejected record is in the log");
    let produced =
        server.kafka.produce(9, TOPIC, keyed_batch(Compression::None, &[(Some(""), None)])?).await?;
    expect_code(produced.error_code, ErrorCode::NONE, "an empty key is valid")?;
    // Both records share a batch, but only the invalid one must fail.
    let producer = client.producer().linger(Duration::from_millis(200)).build().await?;
    let keyless = producer.send(Record::to(TOPIC).partition(0).value("without a key")).await?;
    let keyed = producer.send(Record::to(TOPIC).partition(0).key("a").value("with one")).await?;
    let rejected = keyless.await;
    ensure!(matches!(rejected, Err(ProduceError::InvalidRecord { .. })), "{rejected:?}");
    keyed.await?;
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_timestamps_are_rejected_when_the_topic_sets_a_limit() -> Result<()> {
    let mut server = TestServer::start().await?;
    let configs = [("cleanup.policy", "delete"), ("message.timestamp.before.max.ms", "60000")];
    create_topic(&server.broker, &configs).await?;
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(1_000, None, Some(b"1970"), &[])?;
    let produced = server.kafka.produce(9, TOPIC, builder.finish()?).await?;
    expect_code(produced.error_code, ErrorCode::INVALID_TIMESTAMP, "a record of 1970")?;
    let produced =
        server.kafka.produce(9, TOPIC, keyed_batch(Compression::None, &[(None, Some("now"))])?).await?;
    expect_code(produced.error_code, ErrorCode::NONE, "a current record")?;
    server.stop().await
}
