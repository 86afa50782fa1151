//! Transactions in both versions of Kafka's protocol, through `kill -9` and compaction.

use super::TestServer;
use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use cairn_client::{Client, NewTopic};
use cairn_proto::{
    kafka::{
        ErrorCode, RequestBody, ResponseBody,
        fetch::FetchRequest,
        init_producer_id::InitProducerIdRequest,
        offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic},
        produce::ProduceRequest,
        transactions::*,
    },
    record::{Batch, BatchBuilder, BatchOptions, DecompressLimit},
    v1::{ReadRecordsRequest, read_records_request::Start, records_client::RecordsClient},
};
use cairn_tests::{
    fixture::stop_cleanly,
    kafka::{Fetch, KafkaConnection, produce_request},
    tree, wire,
};
use std::{
    collections::BTreeSet,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};
use tokio::task::block_in_place;

const TOPIC: &str = "payments";
const GROUP: &str = "readers";
const ID: &str = "writer";
const TIMEOUT: Duration = Duration::from_secs(30);
/// The errors after which a client repeats its request.
const RETRIABLE: [ErrorCode; 5] = [
    ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode::COORDINATOR_NOT_AVAILABLE,
    ErrorCode::NOT_COORDINATOR,
    ErrorCode::NOT_ENOUGH_REPLICAS,
    ErrorCode::CONCURRENT_TRANSACTIONS,
];

/// Repeats `attempt` until it returns a value.
async fn retry<T>(mut attempt: impl AsyncFnMut() -> Result<Option<T>>) -> Result<T> {
    let started = Instant::now();
    loop {
        if let Some(value) = attempt().await? {
            return Ok(value);
        }
        ensure!(started.elapsed() < TIMEOUT, "no result within {TIMEOUT:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn call(
    kafka: &mut KafkaConnection,
    version: i16,
    request: impl Into<RequestBody>,
) -> Result<(ErrorCode, ResponseBody)> {
    let request = request.into();
    retry(async || {
        let response = kafka.call_any(version, request.clone()).await?;
        let code = response.frame(0, version)?.first_error().unwrap_or(ErrorCode::NONE);
        Ok((!RETRIABLE.contains(&code)).then_some((code, response)))
    })
    .await
}

struct Producer {
    is_version_2: bool,
    id: i64,
    epoch: i16,
    sequence: i32,
}

impl Producer {
    async fn init(kafka: &mut KafkaConnection, is_version_2: bool) -> Result<Self> {
        let transactional_id = Some(ID.to_owned());
        let request =
            InitProducerIdRequest { transactional_id, transaction_timeout_ms: 60_000, ..Default::default() };
        let response = retry(async || {
            Ok(Some(kafka.call(4, &request).await?)
                .filter(|response| !RETRIABLE.contains(&response.error_code)))
        })
        .await?;
        ensure!(response.error_code.is_none(), "{response:?}");
        Ok(Self { is_version_2, id: response.producer_id, epoch: response.producer_epoch, sequence: 0 })
    }

    /// Adds the partition to the transaction if the protocol requires it, and writes a record.
    async fn write(&mut self, kafka: &mut KafkaConnection, key: &str, value: &str) -> Result<()> {
        if !self.is_version_2 {
            let topics = vec![TransactionTopic { name: TOPIC.into(), partitions: vec![0] }];
            let transactional_id = ID.into();
            let producer_id = self.id;
            let producer_epoch = self.epoch;
            let add = AddPartitionsToTxnRequest { transactional_id, producer_id, producer_epoch, topics };
            assert_eq!(call(kafka, 3, add).await?.0, ErrorCode::NONE);
        }
        assert_eq!(self.produce(kafka, key, value).await?, ErrorCode::NONE);
        self.sequence += 1;
        Ok(())
    }

    async fn produce(&self, kafka: &mut KafkaConnection, key: &str, value: &str) -> Result<ErrorCode> {
        let producer_id = self.id;
        let producer_epoch = self.epoch;
        let base_sequence = self.sequence;
        let options = BatchOptions { producer_id, producer_epoch, base_sequence, ..BatchOptions::default() };
        let batch = keyed_batch(BatchOptions { transactional: true, ..options }, key, value)?;
        let request =
            ProduceRequest { transactional_id: Some(ID.into()), ..produce_request(TOPIC, -1, batch) };
        retry(async || {
            let response = kafka.call(if self.is_version_2 { 12 } else { 9 }, &request).await?;
            Ok(Some(response.responses[0].partition_responses[0].error_code)
                .filter(|code| !RETRIABLE.contains(code)))
        })
        .await
    }

    async fn commit_offset(&self, kafka: &mut KafkaConnection, committed_offset: i64) -> Result<()> {
        let producer_id = self.id;
        let producer_epoch = self.epoch;
        let transactional_id = ID.to_owned();
        let group_id = GROUP.to_owned();
        let add = AddOffsetsToTxnRequest { transactional_id, producer_id, producer_epoch, group_id };
        if !self.is_version_2 {
            assert_eq!(call(kafka, 3, add.clone()).await?.0, ErrorCode::NONE);
        }
        let partitions = vec![TxnOffsetCommitRequestPartition { committed_offset, ..Default::default() }];
        let commit = TxnOffsetCommitRequest {
            transactional_id: add.transactional_id,
            group_id: add.group_id,
            producer_id,
            producer_epoch,
            topics: vec![TxnOffsetCommitRequestTopic {
                name: TOPIC.into(),
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        };
        assert_eq!(call(kafka, if self.is_version_2 { 5 } else { 3 }, commit).await?.0, ErrorCode::NONE);
        Ok(())
    }

    async fn end(&mut self, kafka: &mut KafkaConnection, committed: bool) -> Result<ErrorCode> {
        let transactional_id = ID.into();
        let producer_id = self.id;
        let producer_epoch = self.epoch;
        let request = EndTxnRequest { transactional_id, producer_id, producer_epoch, committed };
        let (code, response) = call(kafka, if self.is_version_2 { 5 } else { 3 }, request).await?;
        let ResponseBody::EndTxn(response) = response else { bail!("{response:?}") };
        if self.is_version_2 && code.is_none() {
            self.id = response.producer_id;
            self.epoch = response.producer_epoch;
            self.sequence = 0;
        }
        Ok(code)
    }
}

fn keyed_batch(options: BatchOptions, key: &str, value: &str) -> Result<Bytes> {
    let mut builder = BatchBuilder::new(options);
    let now_ms = i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis())?;
    builder.append(now_ms, Some(key.as_bytes()), Some(value.as_bytes()), &[])?;
    Ok(builder.finish()?)
}

/// Reads as a Kafka consumer does. Returns the values, and whether a transaction hides the end of the log.
async fn read(kafka: &mut KafkaConnection, is_committed: bool) -> Result<(Vec<String>, bool)> {
    let mut offset = 0;
    let mut values = Vec::new();
    loop {
        let topic_id = uuid::Uuid::nil();
        let fetch =
            Fetch { topic: TOPIC, topic_id, offset, min_bytes: 0, max_wait_ms: 0, max_bytes: 1 << 20 };
        let request = FetchRequest { isolation_level: is_committed.into(), ..fetch.request() };
        let data = kafka.call(12, &request).await?.responses.remove(0).partitions.remove(0);
        ensure!(data.error_code.is_none(), "{data:?}");
        let mut batches = data.records.unwrap_or_default();
        if batches.is_empty() {
            return Ok((values, data.last_stable_offset < data.high_watermark));
        }
        let mut aborted = data.aborted_transactions.unwrap_or_default();
        let mut aborting = BTreeSet::new();
        while let Some(batch) = Batch::split_first(&mut batches)? {
            let header = batch.header();
            offset = header.next_offset();
            aborting.extend(
                aborted.extract_if(.., |next| next.first_offset < offset).map(|next| next.producer_id),
            );
            if header.is_control() {
                aborting.remove(&header.producer_id);
            } else if !(header.is_transactional() && aborting.contains(&header.producer_id)) {
                for record in batch.records(DecompressLimit { bytes_max: 1 << 20 })? {
                    values.push(String::from_utf8(record?.value.context("a value")?.to_vec())?);
                }
            }
        }
    }
}

/// Returns the committed values once no transaction is open.
async fn read_stable(kafka: &mut KafkaConnection) -> Result<Vec<String>> {
    retry(async || read(kafka, true).await.map(|(values, is_open)| (!is_open).then_some(values))).await
}

/// Returns the values that the `Records` service reads.
async fn read_over_grpc(address: &str) -> Result<Vec<Bytes>> {
    let mut records = RecordsClient::new(wire::channel(address).await?);
    let mut values = Vec::new();
    let mut request =
        ReadRecordsRequest { topic: TOPIC.into(), start: Some(Start::Offset(0)), ..Default::default() };
    retry(async || {
        let page = records.read(request.clone()).await?.into_inner();
        request.start = Some(Start::Offset(page.next_offset));
        values.extend(page.records.into_iter().filter_map(|record| record.value));
        Ok((page.next_offset == page.high_watermark).then(|| values.clone()))
    })
    .await
}

async fn stable_offset(kafka: &mut KafkaConnection) -> Result<(ErrorCode, i64)> {
    let topics = Some(vec![OffsetFetchRequestTopic { name: TOPIC.into(), partition_indexes: vec![0] }]);
    let request =
        OffsetFetchRequest { group_id: GROUP.into(), topics, require_stable: true, ..Default::default() };
    retry(async || {
        let response = kafka.call(7, &request).await?;
        let found = response.topics.first().filter(|_| response.error_code.is_none());
        Ok(found.map(|topic| (topic.partitions[0].error_code, topic.partitions[0].committed_offset)))
    })
    .await
}

async fn kill_and_restart(server: TestServer) -> Result<TestServer> {
    let TestServer { fixture, broker, .. } = server;
    let broker = block_in_place(|| {
        broker.kill()?;
        fixture.small_broker().start()
    })?;
    Ok(TestServer { kafka: KafkaConnection::open(broker.kafka_address()).await?, fixture, broker })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_and_offsets_commit_together_across_kills() -> Result<()> {
    for is_version_2 in [false, true] {
        let mut server = TestServer::start().await?;
        server.kafka.create_topic(TOPIC, 1).await?;
        let mut producer = Producer::init(&mut server.kafka, is_version_2).await?;
        for (offset, value, commits) in [(1, "first", true), (2, "aborted", false)] {
            producer.write(&mut server.kafka, "key", value).await?;
            producer.commit_offset(&mut server.kafka, offset).await?;
            assert_eq!(producer.end(&mut server.kafka, commits).await?, ErrorCode::NONE);
        }
        assert_eq!(read_stable(&mut server.kafka).await?, ["first"]);
        producer.write(&mut server.kafka, "key", "open").await?;
        producer.commit_offset(&mut server.kafka, 3).await?;

        let mut server = kill_and_restart(server).await?;
        assert_eq!(stable_offset(&mut server.kafka).await?.0, ErrorCode::UNSTABLE_OFFSET_COMMIT);
        assert_eq!(read(&mut server.kafka, true).await?, (vec!["first".to_owned()], true));
        assert_eq!(read(&mut server.kafka, false).await?.0, ["first", "aborted", "open"]);
        producer.write(&mut server.kafka, "key", "last").await?;
        assert_eq!(producer.end(&mut server.kafka, true).await?, ErrorCode::NONE);

        let mut server = kill_and_restart(server).await?;
        assert_eq!(read_stable(&mut server.kafka).await?, ["first", "open", "last"]);
        retry(async || Ok((stable_offset(&mut server.kafka).await? == (ErrorCode::NONE, 3)).then_some(())))
            .await?;
        assert_eq!(read_over_grpc(server.broker.grpc_address()).await?, ["first", "open", "last"]);
        server.stop().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_instance_fences_one_that_a_restored_directory_has_forgotten() -> Result<()> {
    let fixture = crate::fixture()?;
    let broker = block_in_place(|| fixture.broker().start())?;
    let mut kafka = KafkaConnection::open(broker.kafka_address()).await?;
    kafka.create_topic(TOPIC, 1).await?;
    Producer::init(&mut kafka, false).await?;
    drop(kafka);
    block_in_place(|| stop_cleanly(broker))?;
    let copy = fixture.path().join("copy");
    tree::copy(&fixture.data(), &copy)?;

    let broker = block_in_place(|| fixture.broker().start())?;
    let mut old = Producer::init(&mut KafkaConnection::open(broker.kafka_address()).await?, false).await?;
    block_in_place(|| stop_cleanly(broker))?;

    let broker = block_in_place(|| fixture.broker_on(copy).start())?;
    let mut kafka = KafkaConnection::open(broker.kafka_address()).await?;
    let mut new = Producer::init(&mut kafka, false).await?;
    new.write(&mut kafka, "key", "new").await?;
    assert_eq!(old.produce(&mut kafka, "key", "old").await?, ErrorCode::INVALID_PRODUCER_EPOCH);
    assert_eq!(old.end(&mut kafka, true).await?, ErrorCode::PRODUCER_FENCED);
    assert_eq!(new.end(&mut kafka, true).await?, ErrorCode::NONE);
    assert_eq!(read_stable(&mut kafka).await?, ["new"]);
    drop(kafka);
    block_in_place(|| stop_cleanly(broker))?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_batch_opens_no_transaction() -> Result<()> {
    let mut server = TestServer::start().await?;
    let kafka = &mut server.kafka;
    kafka.create_topic(TOPIC, 1).await?;
    let mut old = Producer::init(kafka, false).await?;
    assert_eq!(old.produce(kafka, "key", "not registered").await?, ErrorCode::INVALID_TXN_STATE);
    old.write(kafka, "key", "aborted").await?;
    assert_eq!(old.end(kafka, false).await?, ErrorCode::NONE);
    read_stable(kafka).await?;
    assert_eq!(old.produce(kafka, "key", "after the marker").await?, ErrorCode::INVALID_TXN_STATE);
    old.write(kafka, "key", "fenced").await?;
    Producer::init(kafka, true).await?;
    assert_eq!(old.produce(kafka, "key", "after fencing").await?, ErrorCode::INVALID_PRODUCER_EPOCH);
    assert_eq!(old.end(kafka, true).await?, ErrorCode::PRODUCER_FENCED);
    assert_eq!(read(kafka, true).await?, (vec![], false));
    assert_eq!(read(kafka, false).await?.0, ["aborted", "fenced"]);
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compaction_removes_aborted_records_and_keeps_the_committed_value() -> Result<()> {
    let mut server = TestServer::start_with(&["--compaction-interval-ms=50"]).await?;
    let topic = NewTopic::named(TOPIC).config("cleanup.policy", "compact").config("segment.bytes", "65536");
    let client = Client::connect(server.broker.grpc_address()).await?;
    client.admin().create_topic(topic.config("min.cleanable.dirty.ratio", "0.01")).await?;
    drop(client);
    let mut producer = Producer::init(&mut server.kafka, true).await?;
    for (value, commits) in [("replaced", true), ("kept", true), ("aborted", false)] {
        producer.write(&mut server.kafka, "key", value).await?;
        assert_eq!(producer.end(&mut server.kafka, commits).await?, ErrorCode::NONE);
    }
    let filler = "x".repeat(20_000);
    let without_filler =
        |values: Vec<String>| values.into_iter().filter(|value| *value != filler).collect::<Vec<_>>();
    retry(async || {
        server.kafka.produce(9, TOPIC, keyed_batch(BatchOptions::default(), "filler", &filler)?).await?;
        Ok((without_filler(read(&mut server.kafka, false).await?.0) == ["kept"]).then_some(()))
    })
    .await?;
    let mut server = kill_and_restart(server).await?;
    // The kill may undo the compaction.
    let values = without_filler(read_stable(&mut server.kafka).await?);
    assert!(values == ["kept"] || values == ["replaced", "kept"], "{values:?}");
    server.stop().await
}
