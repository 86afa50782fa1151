//! Plain records: the gRPC calls that take topic names, and the Rust client's borrowed, text and JSON payloads.

use crate::fixture;
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use cairn_client::{Acks, Client, Compression, Error, NewTopic, PayloadError, ProduceError, Record, StartAt};
use cairn_proto::v1::{
    ErrorCode, NewRecord, ReadRecordsRequest, ReadRecordsResponse, RecordHeader, SendRecordsRequest,
    SendRecordsResponse, read_records_request::Start, records_client::RecordsClient,
};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    fixture::stop_cleanly,
    waiting::eventually,
    wire,
};
use std::{collections::BTreeMap, time::Duration};
use tonic::transport::Channel;

const TOPIC: &str = "plain";

/// The `Records` service of one broker.
struct Stub(RecordsClient<Channel>);

impl Stub {
    async fn connect(address: &str) -> Result<Self> {
        Ok(Self(RecordsClient::new(wire::channel(address).await?)))
    }

    async fn send(&self, topic: &str, records: Vec<NewRecord>) -> Result<SendRecordsResponse> {
        Ok(self.0.clone().send(SendRecordsRequest { topic: topic.into(), records }).await?.into_inner())
    }

    async fn read(&self, request: ReadRecordsRequest) -> Result<ReadRecordsResponse> {
        Ok(self.0.clone().read(request).await?.into_inner())
    }

    /// Reads a whole partition in pages of at most seven records.
    async fn values(&self, partition: u32) -> Result<Vec<Bytes>> {
        let mut request = ReadRecordsRequest { max_records: 7, ..from(partition, Start::Earliest(true)) };
        let mut values = Vec::new();
        loop {
            let page = self.read(request.clone()).await?;
            ensure!(page.error() == ErrorCode::None && page.records.len() <= 7, "{page:?}");
            values.extend(page.records.into_iter().filter_map(|record| record.value));
            if page.next_offset >= page.high_watermark {
                return Ok(values);
            }
            request.start = Some(Start::Offset(page.next_offset));
            request.last_epoch = page.last_epoch;
        }
    }
}

fn from(partition: u32, start: Start) -> ReadRecordsRequest {
    ReadRecordsRequest { topic: TOPIC.into(), partition, start: Some(start), ..ReadRecordsRequest::default() }
}

fn to(partition: u32, value: impl Into<Bytes>) -> NewRecord {
    NewRecord { partition: Some(partition), value: Some(value.into()), ..NewRecord::default() }
}

async fn start_three(fixture: &cairn_tests::fixture::Fixture) -> Result<(Cluster, Client, Vec<Stub>)> {
    let cluster = Cluster::start(fixture, &ClusterOptions::of(3).expecting_warnings())?;
    let client = cluster.client().await?;
    client.admin().create_topic(NewTopic::named(TOPIC).partitions(3).replication_factor(3)).await?;
    let mut stubs = Vec::new();
    for address in cluster.addresses() {
        stubs.push(Stub::connect(&address).await?);
    }
    Ok((cluster, client, stubs))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_broker_serves_every_partition_before_and_after_a_failover() -> Result<()> {
    let fixture = fixture()?;
    let (mut cluster, client, stubs) = start_three(&fixture).await?;
    let producer = client.producer().compression(Compression::Zstd).build().await?;
    let mut expected = BTreeMap::<u32, Vec<Bytes>>::new();
    for (broker, stub) in stubs.iter().enumerate() {
        let keys: Vec<Bytes> = (0..12).map(|number| format!("key {broker} {number}").into()).collect();
        let keyed = |key: &Bytes| NewRecord { key: Some(key.clone()), partition: None, ..to(0, key.clone()) };
        let response = stub.send(TOPIC, keys.iter().map(keyed).collect()).await?;
        ensure!(response.error() == ErrorCode::None && response.results.len() == 12, "{response:?}");
        for (key, result) in keys.iter().zip(&response.results) {
            let log = expected.entry(result.partition).or_default();
            assert_eq!(result.offset, i64::try_from(log.len())?);
            log.push(key.clone());
        }
        for (key, result) in keys.iter().zip(&response.results).take(4) {
            let delivered = producer.send_and_wait(Record::to(TOPIC).key_copy(key).value_copy(key)).await?;
            assert_eq!(delivered.partition, result.partition, "both producers hash keys alike");
            expected.entry(delivered.partition).or_default().push(key.clone());
        }
    }
    assert_eq!(expected.len(), 3);
    for stub in &stubs {
        for (partition, values) in &expected {
            assert_eq!(&stub.values(*partition).await?, values);
        }
        let beyond = stub.read(from(0, Start::Offset(1000))).await?;
        let end = i64::try_from(expected[&0].len())?;
        assert_eq!((beyond.error(), beyond.next_offset), (ErrorCode::OffsetOutOfRange, 1000));
        assert_eq!((beyond.log_start_offset, beyond.high_watermark), (0, end));

        let waiting = stub.read(ReadRecordsRequest { wait_ms: 20_000, ..from(0, Start::Offset(end)) });
        let late = async {
            tokio::time::sleep(Duration::from_millis(200)).await;
            stub.send(TOPIC, vec![to(0, "late")]).await
        };
        let (page, _) = tokio::try_join!(waiting, late)?;
        assert_eq!(page.records.first().and_then(|record| record.value.clone()), Some("late".into()));
        expected.entry(0).or_default().push("late".into());
    }

    let leader = client.admin().describe_topic(TOPIC).await?.partitions[0].leader.context("a leader")?;
    cluster.kill(u8::try_from(leader)?)?;
    let survivor = &stubs[usize::try_from(leader % 3)?];
    let response = survivor.send(TOPIC, vec![to(0, "after the failover")]).await?;
    ensure!(response.error() == ErrorCode::None, "{response:?}");
    expected.entry(0).or_default().push("after the failover".into());
    assert_eq!(survivor.values(0).await?, expected[&0]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unacknowledged_batch_is_reported_as_unknown_and_is_not_resent() -> Result<()> {
    let fixture = fixture()?;
    let (cluster, client, stubs) = start_three(&fixture).await?;
    let leader = client.admin().describe_topic(TOPIC).await?.partitions[0].leader.context("a leader")?;
    let local = &stubs[usize::try_from(leader - 1)?];
    let remote = &stubs[usize::try_from(leader % 3)?];
    ensure!(remote.send(TOPIC, vec![to(0, "first")]).await?.error() == ErrorCode::None);

    // With both followers paused, the leader appends a batch but cannot commit it.
    let followers = || cluster.ids().into_iter().filter(|id| u32::from(*id) != leader);
    followers().try_for_each(|id| cluster.pause(id, true))?;
    let mut request =
        tonic::Request::new(SendRecordsRequest { topic: TOPIC.into(), records: vec![to(0, "once")] });
    request.set_timeout(Duration::from_secs(5));
    let response = local.0.clone().send(request).await;
    followers().try_for_each(|id| cluster.pause(id, false))?;
    let response = response?.into_inner();
    assert_eq!((response.error(), response.results[0].offset), (ErrorCode::OutcomeUnknown, -1));
    assert!(response.message.contains("may duplicate"), "{response:?}");

    let marker = async || Ok((remote.send(TOPIC, vec![to(0, "last")]).await?.error == 0).then_some(()));
    eventually("the partition accepts records again", marker).await?;
    assert!(remote.values(0).await?.iter().filter(|value| *value == "once").count() <= 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejections_are_reported_and_responses_are_bounded() -> Result<()> {
    let fixture = fixture()?;
    let broker = fixture.small_broker().start()?;
    let client = Client::connect(broker.grpc_address()).await?;
    let topic = NewTopic::named(TOPIC).partitions(2).config("max.message.bytes", "100000");
    client.admin().create_topic(topic).await?;
    let stub = Stub::connect(broker.grpc_address()).await?;

    let many_headers = NewRecord { headers: vec![RecordHeader::default(); 50_001], ..to(0, "") };
    for (topic, records, code, text) in [
        ("missing", vec![to(0, "a")], ErrorCode::UnknownTopicOrPartition, "missing"),
        (TOPIC, vec![to(0, "a"), to(2, "b")], ErrorCode::UnknownTopicOrPartition, "records[1]"),
        (TOPIC, Vec::new(), ErrorCode::InvalidRequest, "at least one"),
        (TOPIC, vec![NewRecord::default(); 10_001], ErrorCode::InvalidRequest, "10001 records"),
        (TOPIC, vec![many_headers; 2], ErrorCode::InvalidRequest, "100002 headers"),
    ] {
        let response = stub.send(topic, records).await?;
        assert!(response.error() == code && response.message.contains(text), "{response:?}");
        assert!(response.results.is_empty());
    }
    let response = stub.send(TOPIC, vec![to(1, "a"), to(0, "b"), to(0, vec![0; 100_000])]).await?;
    let results: Vec<_> = response.results.iter().map(|result| (result.error(), result.offset)).collect();
    assert_eq!(
        results,
        [(ErrorCode::None, 0), (ErrorCode::BatchTooLarge, -1), (ErrorCode::BatchTooLarge, -1)]
    );
    assert_eq!(response.error(), ErrorCode::BatchTooLarge);
    assert!(stub.values(0).await?.is_empty());

    let base_ms = response.results[0].timestamp_ms;
    let timed = |step| NewRecord { timestamp_ms: Some(base_ms + step), ..to(0, vec![0; 1000]) };
    ensure!(stub.send(TOPIC, (0..10).map(timed).collect()).await?.error() == ErrorCode::None);
    for (start, max_bytes, offsets) in [
        (Start::Offset(3), 2500, 3..5),
        (Start::Offset(3), 1, 3..4),
        (Start::TimestampMs(base_ms + 8), 0, 8..10),
        (Start::TimestampMs(base_ms + 10), 0, 10..10),
        (Start::Latest(true), 0, 10..10),
    ] {
        let page = stub.read(ReadRecordsRequest { max_bytes, ..from(0, start) }).await?;
        assert_eq!((page.error(), page.next_offset), (ErrorCode::None, offsets.end));
        assert!(page.records.iter().map(|record| record.offset).eq(offsets), "{start:?}");
    }
    client.admin().delete_records(TOPIC, 0, Some(4)).await?;
    let deleted = stub.read(from(0, Start::Offset(3))).await?;
    assert_eq!((deleted.error(), deleted.log_start_offset), (ErrorCode::OffsetOutOfRange, 4));
    assert_eq!(stub.values(0).await?.len(), 6);
    assert_eq!(stub.read(from(2, Start::Offset(0))).await?.error(), ErrorCode::UnknownTopicOrPartition);
    assert_eq!(stub.read(from(0, Start::Offset(-1))).await?.error(), ErrorCode::InvalidRequest);
    client.close().await;
    stop_cleanly(broker)
}

/// The calls that wait for memory share a connection with the one that has it, and fill its flow-control window.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_large_sends_succeed_and_an_oversized_one_is_rejected() -> Result<()> {
    const MIB: usize = 1 << 20;
    let fixture = fixture()?;
    let broker = fixture.broker().argument("--request-bytes-max").argument("16MiB").start()?;
    let client = Client::connect(broker.grpc_address()).await?;
    let topic = NewTopic::named(TOPIC).partitions(1).config("max.message.bytes", "16000000");
    client.admin().create_topic(topic).await?;
    let stub = Stub::connect(broker.grpc_address()).await?;

    let send = |bytes| stub.send(TOPIC, vec![to(0, vec![7; bytes])]);
    let (first, second, third) = tokio::try_join!(send(9 * MIB), send(9 * MIB), send(9 * MIB))?;
    let mut offsets = [first, second, third].map(|response| response.results[0].offset);
    offsets.sort_unstable();
    assert_eq!(offsets, [0, 1, 2]);
    let error = send(17 * MIB).await.expect_err("the request is too large");
    assert!(error.to_string().contains("request-bytes-max"), "{error}");
    client.close().await;
    stop_cleanly(broker)
}

#[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
struct Order<'a> {
    item: &'a str,
    count: u32,
}

/// Uses every kind of operation with one error type.
async fn exchange_payloads(address: &str, id: &str, payload: &[u8]) -> Result<(), Error> {
    let client = Client::connect(address).await?;
    client.admin().create_topic(NewTopic::named(TOPIC).partitions(1)).await?;
    let producer = client.producer().build().await?;
    let order = Order { item: "box", count: 2 };
    let json = Record::to(TOPIC).key_json(&7)?.header_copy("id", id).value_json(&order)?;
    for (offset, record) in
        (0..).zip([json, Record::to(TOPIC).key_copy(id).value_copy(payload), Record::to(TOPIC)])
    {
        assert_eq!(producer.send_and_wait(record).await?.offset, offset);
    }
    let unconfirmed = client.producer().acks(Acks::None).idempotent(false).build().await?;
    let rejected = unconfirmed.send_and_wait(Record::to(TOPIC)).await;
    assert!(matches!(rejected, Err(ProduceError::InvalidOptions(_))), "{rejected:?}");
    let unencodable = Record::to(TOPIC).value_json(&BTreeMap::from([((1, 2), 3)]));
    assert!(matches!(unencodable, Err(PayloadError::Encode { part: "value", .. })));

    let mut consumer = client.consumer().assign_all(TOPIC).from(StartAt::Beginning).build().await?;
    let json = consumer.next_record().await.expect("the client is open")?;
    assert_eq!((json.key_json::<u8>()?, json.value_json::<Order<'_>>()?), (7, order));
    assert_eq!(json.value_str()?, Some(r#"{"item":"box","count":2}"#));
    assert_eq!((json.header_string("id")?.as_deref(), json.header_string("other")?), (Some(id), None));
    let binary = consumer.next_record().await.expect("the client is open")?;
    assert_eq!((binary.key_str()?, binary.value.as_deref()), (Some(id), Some(payload)));
    let error = Error::from(binary.value_str().expect_err("the value is not UTF-8"));
    assert!(error.to_string().contains("value of the record at offset 1 of plain/0") && !error.retryable());
    let tombstone = consumer.next_record().await.expect("the client is open")?;
    assert_eq!((tombstone.value_str()?, tombstone.value_json::<Option<Order<'_>>>()?), (None, None));
    assert!(tombstone.value_json::<Order<'_>>().is_err());
    client.close().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rust_client_exchanges_borrowed_text_and_json_payloads() -> Result<()> {
    let fixture = fixture()?;
    let broker = fixture.small_broker().start()?;
    exchange_payloads(broker.grpc_address(), "customer 7", &[0xff, 0]).await?;
    stop_cleanly(broker)
}
