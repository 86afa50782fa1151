//! Producing: ordering, acknowledgements, producer ids and rejected batches.

use super::{TestServer, batch, compressed};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use cairn_proto::{
    kafka::{
        ApiKey, ErrorCode,
        init_producer_id::InitProducerIdRequest,
        metadata::MetadataRequest,
        produce::{PartitionProduceData, ProduceRequest},
    },
    record::{Batch, BatchOptions, Compression, HEADER_BYTES},
};
use cairn_tests::{
    kafka::{Fetch, KafkaConnection, common_versions, expect_code, produce_request},
    wire,
};
use uuid::Uuid;

const TOPIC: &str = "produced";
const PRODUCE: i16 = 11;

/// Returns the high watermark and all batches of partition 0.
async fn content(kafka: &mut KafkaConnection, topic_id: Uuid) -> Result<(i64, Bytes)> {
    let fetch =
        Fetch { topic: TOPIC, topic_id, offset: 0, min_bytes: 0, max_wait_ms: 0, max_bytes: 64 << 20 };
    let data = kafka.fetch(16, &fetch).await?;
    expect_code(data.error_code, ErrorCode::NONE, "Fetch")?;
    Ok((data.high_watermark, data.records.context("records")?))
}

/// rskafka rounds the records' timestamps and the batch's differently.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_max_timestamp_is_corrected() -> Result<()> {
    const MAX_TIMESTAMP: std::ops::Range<usize> = 35..43;
    let mut server = TestServer::start().await?;
    let topic_id = server.kafka.create_topic(TOPIC, 1).await?;
    let valid = batch(&[b"one", b"two"])?;
    let mut sent = valid.to_vec();
    let later_ms = i64::from_be_bytes(sent[MAX_TIMESTAMP].try_into()?) + 1;
    sent[MAX_TIMESTAMP].copy_from_slice(&later_ms.to_be_bytes());
    wire::repair_checksum(&mut sent);
    let result = server.kafka.produce(PRODUCE, TOPIC, sent.into()).await?;
    expect_code(result.error_code, ErrorCode::NONE, "a millisecond ahead")?;
    let (high_watermark, mut stored) = content(&mut server.kafka, topic_id).await?;
    let stored = Batch::split_first(&mut stored)?.context("a batch")?;
    stored.check_crc()?;
    ensure!(high_watermark == 2 && stored.body() == valid[HEADER_BYTES..], "{stored:?}");
    ensure!(stored.header().max_timestamp_ms == later_ms - 1, "{stored:?}");
    server.stop().await
}

/// The topic's limits apply to the corrected max timestamp, so a header cannot hide records too far in the future.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn max_timestamp_cannot_hide_records_too_far_in_the_future() -> Result<()> {
    const BASE_TIMESTAMP: std::ops::Range<usize> = 27..35;
    const TWO_HOURS_MS: i64 = 2 * 60 * 60 * 1000;
    let mut server = TestServer::start().await?;
    let topic_id = server.kafka.create_topic(TOPIC, 1).await?;
    let now_ms = i64::try_from(std::time::SystemTime::UNIX_EPOCH.elapsed()?.as_millis())?;
    let mut sent = batch(&[b"one", b"two"])?.to_vec();
    sent[BASE_TIMESTAMP].copy_from_slice(&(now_ms + TWO_HOURS_MS).to_be_bytes());
    wire::repair_checksum(&mut sent);
    let result = server.kafka.produce(PRODUCE, TOPIC, sent.into()).await?;
    expect_code(result.error_code, ErrorCode::INVALID_TIMESTAMP, "two hours ahead")?;
    ensure!(content(&mut server.kafka, topic_id).await?.0 == 0, "the rejected batch was appended");
    server.stop().await
}

/// Trap 7.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trap_07_replies_come_in_the_order_of_the_requests() -> Result<()> {
    let mut server = TestServer::start().await?;
    server.kafka.create_topic(TOPIC, 1).await?;
    let mut sent = Vec::new();
    let mut request = produce_request(TOPIC, -1, Bytes::new());
    for number in 0..300 {
        if number % 50 == 7 {
            sent.push((server.kafka.send(12, &MetadataRequest::default()).await?, None));
        }
        let value = number.to_string();
        let records = batch(&[value.as_bytes()])?;
        request.topic_data[0].partition_data =
            vec![PartitionProduceData { index: 0, records: Some(records) }];
        // Mix requests that fail immediately with those that wait for a sync.
        let unknown = number % 10 == 3;
        request.topic_data[0].name = if unknown { "unknown".into() } else { TOPIC.into() };
        sent.push((server.kafka.send(PRODUCE, &request).await?, Some(unknown)));
    }
    let mut next_offset = 0;
    for (correlation_id, produced) in sent {
        let Some(unknown) = produced else {
            let (received, _) = server.kafka.receive::<MetadataRequest>(12).await?;
            ensure!(received == correlation_id, "{received} overtook {correlation_id}");
            continue;
        };
        let (received, response) = server.kafka.receive::<ProduceRequest>(PRODUCE).await?;
        ensure!(received == correlation_id, "{received} overtook {correlation_id}");
        let result = &response.responses[0].partition_responses[0];
        if unknown {
            expect_code(result.error_code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "unknown")?;
            continue;
        }
        expect_code(result.error_code, ErrorCode::NONE, "produce")?;
        ensure!(result.base_offset == next_offset, "{result:?}, expected offset {next_offset}");
        next_offset += 1;
    }
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_codec_round_trips_unchanged_in_every_version() -> Result<()> {
    let mut server = TestServer::start().await?;
    let topic_id = server.kafka.create_topic(TOPIC, 1).await?;
    let long = vec![b'x'; 30_000];
    let mut expected = Vec::new();
    for version in common_versions(ApiKey::Produce) {
        for codec in
            [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd]
        {
            let records = compressed(codec, &[b"short", &long, b""])?;
            let result = server.kafka.produce(version, TOPIC, records.clone()).await?;
            if codec == Compression::Zstd && version < 7 {
                expect_code(result.error_code, ErrorCode::UNSUPPORTED_COMPRESSION_TYPE, "zstd")?;
                continue;
            }
            expect_code(result.error_code, ErrorCode::NONE, &format!("{codec} in version {version}"))?;
            expected.push((result.base_offset, records));
        }
    }
    let (end, mut content) = content(&mut server.kafka, topic_id).await?;
    ensure!(end == i64::try_from(expected.len())? * 3, "the end is {end}");
    for (base_offset, sent) in expected {
        let found = content.split_to(sent.len());
        // The broker sets the base offset and leader epoch, which the checksum does not cover.
        ensure!(found[..8] == base_offset.to_be_bytes(), "at offset {base_offset}");
        ensure!(found[8..12] == sent[8..12] && found[16..] == sent[16..], "at offset {base_offset}");
    }
    ensure!(content.is_empty(), "{} bytes more", content.len());
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acks_0_gets_no_response_and_an_error_closes_the_connection() -> Result<()> {
    let mut server = TestServer::start().await?;
    let topic_id = server.kafka.create_topic(TOPIC, 1).await?;
    for _ in 0..10 {
        server.kafka.send(PRODUCE, &produce_request(TOPIC, 0, batch(&[b"quiet"])?)).await?;
    }
    // The next response belongs to the next request that expects one.
    let result = server.kafka.produce(PRODUCE, TOPIC, batch(&[b"loud"])?).await?;
    expect_code(result.error_code, ErrorCode::NONE, "acks=all")?;
    ensure!(result.base_offset == 10, "{result:?}");
    server.kafka.send(PRODUCE, &produce_request("unknown", 0, batch(&[b"lost"])?)).await?;
    let (_, rest) = server.kafka.wait_for_close(std::time::Duration::from_secs(10)).await?;
    ensure!(rest.is_empty(), "unexpected response {rest:?}");
    server.kafka = server.connect().await?;
    ensure!(content(&mut server.kafka, topic_id).await?.0 == 11, "eleven records");
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_batches_are_rejected_and_not_appended() -> Result<()> {
    let mut server = TestServer::start().await?;
    let topic_id = server.kafka.create_topic(TOPIC, 1).await?;
    let good = batch(&[b"good"])?;
    let changed = |at: usize, byte: u8| {
        let mut bytes = good.to_vec();
        bytes[at] = byte;
        Bytes::from(bytes)
    };
    let repaired = |at: usize, byte: u8| {
        let mut bytes = changed(at, byte).to_vec();
        wire::repair_checksum(&mut bytes);
        Bytes::from(bytes)
    };
    let two = Bytes::from([&good[..], &good[..]].concat());
    let transactional = BatchOptions {
        producer_id: 1,
        producer_epoch: 0,
        base_sequence: 0,
        transactional: true,
        ..BatchOptions::default()
    };
    let rows = [
        ("nothing", Bytes::new(), ErrorCode::INVALID_RECORD),
        ("two batches", two, ErrorCode::INVALID_RECORD),
        ("message format 0", changed(16, 0), ErrorCode::INVALID_RECORD),
        ("message format 1", changed(16, 1), ErrorCode::INVALID_RECORD),
        ("message format 3", changed(16, 3), ErrorCode::CORRUPT_MESSAGE),
        ("a flipped bit", changed(65, 0x55), ErrorCode::CORRUPT_MESSAGE),
        ("cut short", good.slice(..good.len() - 1), ErrorCode::INVALID_RECORD),
        ("noise", Bytes::from_static(b"this is no batch"), ErrorCode::INVALID_RECORD),
        ("invalid gzip", repaired(22, 1), ErrorCode::INVALID_RECORD),
        ("a record longer than its batch", repaired(61, 120), ErrorCode::INVALID_RECORD),
        ("too large", batch(&[&vec![7; 2 << 20]])?, ErrorCode::MESSAGE_TOO_LARGE),
        ("a transaction", wire::batch(transactional, &[b"x"])?.into(), ErrorCode::INVALID_TXN_STATE),
    ];
    for (label, records, expected) in rows {
        let result = server.kafka.produce(PRODUCE, TOPIC, records).await?;
        expect_code(result.error_code, expected, label)?;
        ensure!(result.base_offset == -1 && result.error_message.is_some(), "{label}: {result:?}");
    }
    for (acks, partition, topic, expected) in [
        (2, 0, TOPIC, ErrorCode::INVALID_REQUIRED_ACKS),
        (-1, 1, TOPIC, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        (-1, -1, TOPIC, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        (-1, 0, "other", ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
    ] {
        let mut request = produce_request(topic, acks, good.clone());
        request.topic_data[0].partition_data[0].index = partition;
        let response = server.kafka.call(PRODUCE, &request).await?;
        expect_code(response.responses[0].partition_responses[0].error_code, expected, topic)?;
    }
    ensure!(content(&mut server.kafka, topic_id).await?.0 == 0, "a rejected batch was appended");
    server.stop().await
}

/// Trap 8.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trap_08_five_idempotent_batches_in_flight_are_deduplicated() -> Result<()> {
    let mut server = TestServer::start().await?;
    let topic_id = server.kafka.create_topic(TOPIC, 1).await?;
    let mut seen = std::collections::BTreeSet::new();
    for version in ApiKey::InitProducerId.served() {
        for transactional_id in [None, Some("named".to_owned())] {
            let request = InitProducerIdRequest {
                transactional_id,
                transaction_timeout_ms: 60_000,
                ..Default::default()
            };
            let response = server.kafka.call(version, &request).await?;
            expect_code(response.error_code, ErrorCode::NONE, "InitProducerId")?;
            let is_new = seen.insert(response.producer_id);
            // A transactional id keeps its producer id, and each call raises the epoch.
            let epoch = if request.transactional_id.is_some() { version } else { 0 };
            ensure!(response.producer_epoch == epoch && is_new == (epoch == 0), "{response:?}");
        }
    }
    let producer_id = *seen.first().context("an id")?;
    let idempotent = |producer_id: i64, sequence: i32| {
        let options = BatchOptions {
            producer_id,
            producer_epoch: 0,
            base_sequence: sequence,
            ..BatchOptions::default()
        };
        wire::batch(options, &[b"once"]).map(Bytes::from)
    };
    // Five in flight, all of them again, and then one that leaves a gap.
    for sequence in (0..5).chain(0..5) {
        server.kafka.send(PRODUCE, &produce_request(TOPIC, -1, idempotent(producer_id, sequence)?)).await?;
    }
    for expected in (0..5).chain(0..5) {
        let (_, response) = server.kafka.receive::<ProduceRequest>(PRODUCE).await?;
        let result = &response.responses[0].partition_responses[0];
        expect_code(result.error_code, ErrorCode::NONE, "idempotent")?;
        ensure!(result.base_offset == expected, "{result:?}, expected offset {expected}");
    }
    let gap = server.kafka.produce(PRODUCE, TOPIC, idempotent(producer_id, 7)?).await?;
    expect_code(gap.error_code, ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER, "a gap")?;
    // This can follow topic recreation. Clients get a new id and continue, provided that they learn the log start
    // offset.
    let unknown = server.kafka.produce(PRODUCE, TOPIC, idempotent(producer_id + 1_000_000, 5)?).await?;
    expect_code(unknown.error_code, ErrorCode::UNKNOWN_PRODUCER_ID, "a producer that the log does not know")?;
    ensure!(unknown.log_start_offset == 0, "{unknown:?}");
    ensure!(content(&mut server.kafka, topic_id).await?.0 == 5, "five records");
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn init_producer_id_rejects_partial_identity_and_invalid_timeout() -> Result<()> {
    let mut server = TestServer::start().await?;
    let named = Some("named".to_owned());
    for (transactional_id, producer_id, producer_epoch, transaction_timeout_ms, expected) in [
        (None, 5, -1, 0, ErrorCode::INVALID_REQUEST),
        (None, -1, 0, 0, ErrorCode::INVALID_REQUEST),
        (named.clone(), -1, 0, 60_000, ErrorCode::INVALID_REQUEST),
        (named.clone(), -1, -1, 0, ErrorCode::INVALID_TRANSACTION_TIMEOUT),
        (named.clone(), -1, -1, -1, ErrorCode::INVALID_TRANSACTION_TIMEOUT),
        (named.clone(), -1, -1, 3_600_001, ErrorCode::INVALID_TRANSACTION_TIMEOUT),
        (named, -1, -1, 3_600_000, ErrorCode::NONE),
        (None, -1, -1, 0, ErrorCode::NONE),
    ] {
        let request =
            InitProducerIdRequest { transactional_id, transaction_timeout_ms, producer_id, producer_epoch };
        let response = server.kafka.call(5, &request).await?;
        expect_code(response.error_code, expected, &format!("{request:?}"))?;
    }
    server.stop().await
}

/// By default, franz-go sends requests as large as a Kafka broker accepts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_multi_partition_request_is_accepted() -> Result<()> {
    let mut server = TestServer::start().await?;
    server.kafka.create_topic(TOPIC, 50).await?;
    let records = batch(&[&vec![7; 900 << 10]])?;
    let entry = |index| PartitionProduceData { index, records: Some(records.clone()) };
    let mut request = produce_request(TOPIC, -1, Bytes::new());
    request.topic_data[0].partition_data = (0..50).map(entry).collect();
    let response = server.kafka.call(PRODUCE, &request).await?;
    for result in &response.responses[0].partition_responses {
        expect_code(result.error_code, ErrorCode::NONE, "Produce")?;
    }
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oversized_request_is_logged_once() -> Result<()> {
    let mut server = TestServer::start_with(&["--kafka-request-bytes-max", "65536"]).await?;
    server.kafka.create_topic(TOPIC, 1).await?;
    server.broker.expect_warning("kafka-request-bytes-max is 65536");
    for _ in 0..2 {
        let mut producer = server.connect().await?;
        // The broker may close the connection during the write.
        let _ = producer.send(PRODUCE, &produce_request(TOPIC, -1, batch(&[&[7; 65536]])?)).await;
        producer.wait_for_close(std::time::Duration::from_secs(20)).await?;
    }
    let count = server.broker.output().matches("kafka-request-bytes-max is").count();
    ensure!(count == 1, "logged {count} times");
    server.stop().await
}
