//! Fetching: whole batches, size limits, long polls and sessions. Also offset lookup by position, time and epoch.

use super::{TestServer, batch};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use cairn_client::{Client, NewTopic, Record};
use cairn_proto::{
    kafka::{
        ApiKey, ErrorCode,
        fetch::{FetchPartition, ForgottenTopic, PartitionData},
        list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic},
        metadata::MetadataRequest,
        offset_for_leader_epoch::{
            OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
        },
    },
    record::{Batch, DecompressLimit},
};
use cairn_tests::{
    kafka::{Fetch, KafkaConnection, common_versions, expect_code, metadata_request},
    reading::read_all,
};
use std::time::{Duration, Instant};
use uuid::Uuid;

const TOPIC: &str = "consumed";
const FETCH: i16 = 16;
const TIMEOUT: Duration = Duration::from_secs(20);

fn fetch(topic_id: Uuid, offset: i64) -> Fetch<'static> {
    Fetch { topic: TOPIC, topic_id, offset, min_bytes: 0, max_wait_ms: 0, max_bytes: 16 << 20 }
}

fn values(data: &PartitionData) -> Result<Vec<(i64, Vec<u8>)>> {
    let mut rest = data.records.clone().context("records")?;
    let mut values = Vec::new();
    while let Some(batch) = Batch::split_first(&mut rest)? {
        batch.check_crc()?;
        for record in batch.records(DecompressLimit { bytes_max: 1 << 20 })? {
            let record = record?;
            values.push((record.offset, record.value.context("a value")?.to_vec()));
        }
    }
    Ok(values)
}

/// Trap 10.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trap_10_fetch_returns_at_least_one_whole_batch_in_every_version() -> Result<()> {
    let mut server = TestServer::start().await?;
    let topic_id = server.kafka.create_topic(TOPIC, 1).await?;
    let mut sizes = Vec::new();
    for number in 0..5_u8 {
        let records = batch(&[&[number; 1000], &[number; 1000]])?;
        sizes.push(i32::try_from(records.len())?);
        server.kafka.produce(11, TOPIC, records).await?;
    }
    let two = sizes[0] + sizes[1];
    for version in ApiKey::Fetch.served() {
        for (offset, max_bytes, expected) in [
            (0, 16 << 20, 0..10),
            // An offset in the middle of a batch returns the whole batch.
            (3, 16 << 20, 2..10),
            // At least one batch, and never a part of one.
            (4, 0, 4..6),
            (4, 1, 4..6),
            (4, two - 1, 4..6),
            (4, two, 4..8),
            (10, 16 << 20, 10..10),
        ] {
            let data = server.kafka.fetch(version, &Fetch { max_bytes, ..fetch(topic_id, offset) }).await?;
            expect_code(data.error_code, ErrorCode::NONE, "Fetch")?;
            let offsets: Vec<_> = values(&data)?.into_iter().map(|(offset, _)| offset).collect();
            let label = format!("version {version}, offset {offset}, {max_bytes} bytes");
            ensure!(offsets == expected.collect::<Vec<_>>(), "{label}: {offsets:?}");
            ensure!(data.high_watermark == 10 && data.last_stable_offset == 10, "{label}: {data:?}");
        }
        for offset in [-1, 11] {
            let data = server.kafka.fetch(version, &fetch(topic_id, offset)).await?;
            expect_code(data.error_code, ErrorCode::OFFSET_OUT_OF_RANGE, "beyond the log")?;
        }
    }
    server.stop().await
}

/// Trap 10. A client allocates a buffer of the requested size and discards a response that does not fit.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trap_10_only_the_first_batch_may_exceed_max_bytes() -> Result<()> {
    let mut server = TestServer::start().await?;
    let topic_id = server.kafka.create_topic(TOPIC, 4).await?;
    let records = batch(&[&[7; 1000]])?;
    let size = i32::try_from(records.len())?;
    let mut produce = cairn_tests::kafka::produce_request(TOPIC, -1, records);
    for index in 1..4 {
        produce.topic_data[0].partition_data[0].index = index;
        server.kafka.call(11, &produce).await?;
    }
    for (max_bytes, expected) in
        [(1, 1..2), (size, 1..2), (size + 1, 1..2), (2 * size - 1, 1..2), (2 * size, 1..3), (3 * size, 1..4)]
    {
        let long = Fetch { min_bytes: 1, max_wait_ms: 60_000, max_bytes, ..fetch(topic_id, 0) };
        let mut request = long.request();
        let template = request.topics[0].partitions[0].clone();
        let entry =
            |partition| FetchPartition { partition, partition_max_bytes: 1 << 20, ..template.clone() };
        request.topics[0].partitions = (0..4).map(entry).collect();
        let response = server.kafka.call(FETCH, &request).await?;
        let partitions = response.responses[0].partitions.iter();
        let with_records =
            partitions.filter(|data| data.records.as_ref().is_some_and(|records| !records.is_empty()));
        let found: Vec<_> = with_records.map(|data| data.partition_index).collect();
        ensure!(found == expected.collect::<Vec<_>>(), "{max_bytes} bytes, batches of {size}: {found:?}");
    }
    server.stop().await
}

/// Trap 10.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trap_10_long_poll_ends_at_min_bytes_or_timeout() -> Result<()> {
    let mut server = TestServer::start().await?;
    let topic_id = server.kafka.create_topic(TOPIC, 1).await?;
    let mut producer = server.connect().await?;
    let size = i32::try_from(batch(&[b"awaited"])?.len())?;

    let started = Instant::now();
    let wait = Fetch { min_bytes: 1, max_wait_ms: 300, ..fetch(topic_id, 0) };
    let data = server.kafka.fetch(FETCH, &wait).await?;
    let waited = started.elapsed();
    ensure!(values(&data)?.is_empty() && waited >= Duration::from_millis(295), "after {waited:?}: {data:?}");
    ensure!(waited < TIMEOUT, "after {waited:?}");

    for (min_bytes, batches) in [(1, 1), (3 * size, 3), (2 * size + 1, 3)] {
        let (end, _) = end_and_epoch(&mut producer).await?;
        let long = Fetch { min_bytes, max_wait_ms: 60_000, ..fetch(topic_id, end) };
        let started = Instant::now();
        server.kafka.send(FETCH, &long.request()).await?;
        for _ in 0..batches {
            tokio::time::sleep(Duration::from_millis(50)).await;
            expect_code(
                producer.produce(11, TOPIC, batch(&[b"awaited"])?).await?.error_code,
                ErrorCode::NONE,
                "",
            )?;
        }
        let (_, response) = server.kafka.receive::<cairn_proto::kafka::fetch::FetchRequest>(FETCH).await?;
        let data = &response.responses[0].partitions[0];
        ensure!(values(data)?.len() == batches, "{min_bytes} bytes wanted: {data:?}");
        ensure!(started.elapsed() < TIMEOUT, "after {:?}", started.elapsed());
    }

    // If `min_bytes` is not reached, the available records are returned at the timeout.
    let short = Fetch { min_bytes: 1 << 20, max_wait_ms: 200, ..fetch(topic_id, 0) };
    ensure!(values(&server.kafka.fetch(FETCH, &short).await?)?.len() == 7, "seven records");
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_poll_does_not_delay_shutdown() -> Result<()> {
    let mut server = TestServer::start().await?;
    let topic_id = server.kafka.create_topic(TOPIC, 1).await?;
    let mut waiting = server.connect().await?;
    let long = Fetch { min_bytes: 1, max_wait_ms: 60_000, ..fetch(topic_id, 0) };
    waiting.send(FETCH, &long.request()).await?;
    tokio::time::sleep(Duration::from_millis(100)).await;
    let started = Instant::now();
    server.stop().await?;
    ensure!(started.elapsed() < Duration::from_secs(5), "the broker ended after {:?}", started.elapsed());
    let (_, response) = waiting.receive::<cairn_proto::kafka::fetch::FetchRequest>(FETCH).await?;
    ensure!(values(&response.responses[0].partitions[0])?.is_empty(), "{response:?}");
    Ok(())
}

/// Returns the end offset and current leader epoch of partition 0.
async fn end_and_epoch(kafka: &mut KafkaConnection) -> Result<(i64, i32)> {
    let result = list_offset(kafka, 9, -1).await?;
    Ok((result.offset, result.leader_epoch))
}

async fn list_offset(
    kafka: &mut KafkaConnection,
    version: i16,
    timestamp: i64,
) -> Result<cairn_proto::kafka::list_offsets::ListOffsetsPartitionResponse> {
    let partitions = vec![ListOffsetsPartition { timestamp, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: TOPIC.into(), partitions }];
    let response =
        kafka.call(version, &ListOffsetsRequest { replica_id: -1, topics, ..Default::default() }).await?;
    response
        .topics
        .into_iter()
        .next()
        .and_then(|topic| topic.partitions.into_iter().next())
        .context("an answer")
}

/// One fetch covers many partitions, and only one of them receives a record.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_poll_wakes_for_any_of_its_partitions() -> Result<()> {
    let mut server = TestServer::start().await?;
    let topic_id = server.kafka.create_topic(TOPIC, 50).await?;
    let mut producer = server.connect().await?;
    let mut request = Fetch { min_bytes: 1, max_wait_ms: 60_000, ..fetch(topic_id, 0) }.request();
    let template = request.topics[0].partitions[0].clone();
    let entry = |partition| FetchPartition { partition, ..template.clone() };
    request.topics[0].partitions = (0..50).map(entry).collect();
    server.kafka.send(FETCH, &request).await?;
    tokio::time::sleep(Duration::from_millis(100)).await;
    let mut produce = cairn_tests::kafka::produce_request(TOPIC, -1, batch(&[b"here"])?);
    produce.topic_data[0].partition_data[0].index = 37;
    producer.call(11, &produce).await?;
    let (_, response) = server.kafka.receive::<cairn_proto::kafka::fetch::FetchRequest>(FETCH).await?;
    for data in &response.responses[0].partitions {
        expect_code(data.error_code, ErrorCode::NONE, "Fetch")?;
        ensure!(values(data)?.len() == usize::from(data.partition_index == 37), "{data:?}");
    }
    // Deleting the topic ends the long poll immediately with an error.
    request.topics[0].partitions[37].fetch_offset = 1;
    server.kafka.send(FETCH, &request).await?;
    tokio::time::sleep(Duration::from_millis(100)).await;
    Client::connect(server.broker.grpc_address()).await?.admin().delete_topic(TOPIC).await?;
    let (_, response) = server.kafka.receive::<cairn_proto::kafka::fetch::FetchRequest>(FETCH).await?;
    let reported = response.responses[0].partitions.iter().any(|data| !data.error_code.is_none());
    ensure!(reported, "no partition reported the deletion");
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_listeners_have_the_same_records() -> Result<()> {
    let mut server = TestServer::start().await?;
    let client = Client::connect(server.broker.grpc_address()).await?;
    client.admin().create_topic(NewTopic::named(TOPIC)).await?;
    let producer = client.producer().build().await?;
    producer.send(Record::to(TOPIC).value("by gRPC")).await?.await?;
    let metadata = server.kafka.call(12, &metadata_request(TOPIC, false)).await?;
    let topic_id = metadata.topics[0].topic_id;
    server.kafka.produce(11, TOPIC, batch(&[b"by Kafka"])?).await?;
    producer.send(Record::to(TOPIC).value("by gRPC again")).await?.await?;
    let data = server.kafka.fetch(FETCH, &fetch(topic_id, 0)).await?;
    let expected: [(i64, &[u8]); 3] = [(0, b"by gRPC"), (1, b"by Kafka"), (2, b"by gRPC again")];
    let read = values(&data)?;
    ensure!(read.iter().map(|(offset, value)| (*offset, value.as_slice())).eq(expected), "{read:?}");
    let read = read_all(&client, TOPIC).await?;
    ensure!(read.len() == 3, "{read:?}");
    drop((producer, client));
    server.stop().await
}

/// Trap 12.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_by_position_time_and_epoch() -> Result<()> {
    let mut server = TestServer::start().await?;
    let topic_id = server.kafka.create_topic(TOPIC, 1).await?;
    server.kafka.produce(11, TOPIC, batch(&[b"a", b"b", b"c"])?).await?;
    let data = server.kafka.fetch(FETCH, &fetch(topic_id, 0)).await?;
    let header = *Batch::parse(data.records.context("records")?)?.header();
    let first_ms = header.base_timestamp_ms;
    for version in common_versions(ApiKey::ListOffsets) {
        for (timestamp, expected) in
            [(-1, 3), (-2, 0), (0, 0), (first_ms, 0), (first_ms + 1, 1), (first_ms + 3, -1)]
        {
            let result = list_offset(&mut server.kafka, version, timestamp).await?;
            expect_code(result.error_code, ErrorCode::NONE, "ListOffsets")?;
            ensure!(result.offset == expected, "version {version}, {timestamp}: {result:?}");
        }
        let tiered = list_offset(&mut server.kafka, version, -5).await?;
        let expected = if version < 9 { ErrorCode::UNSUPPORTED_VERSION } else { ErrorCode::NONE };
        expect_code(tiered.error_code, expected, "-5")?;
        ensure!((tiered.offset, tiered.timestamp) == (-1, -1), "{tiered:?}");
        let max_timestamp = list_offset(&mut server.kafka, version, -3).await?;
        match version {
            ..7 => expect_code(max_timestamp.error_code, ErrorCode::UNSUPPORTED_VERSION, "-3")?,
            _ => ensure!(
                (max_timestamp.offset, max_timestamp.timestamp) == (2, first_ms + 2),
                "{max_timestamp:?}"
            ),
        }
    }
    let (_, epoch) = end_and_epoch(&mut server.kafka).await?;
    ensure!(epoch == header.leader_epoch, "epoch {epoch}, the batch has {}", header.leader_epoch);
    for version in common_versions(ApiKey::OffsetForLeaderEpoch) {
        for (requested, current, expected) in [
            (epoch, -1, Ok((epoch, 3))),
            (epoch, epoch, Ok((epoch, 3))),
            (epoch + 1, -1, Ok((-1, -1))),
            (epoch, epoch + 1, Err(ErrorCode::UNKNOWN_LEADER_EPOCH)),
        ] {
            let partition = OffsetForLeaderPartition {
                partition: 0,
                current_leader_epoch: current,
                leader_epoch: requested,
            };
            let topics = vec![OffsetForLeaderTopic { topic: TOPIC.into(), partitions: vec![partition] }];
            let request = OffsetForLeaderEpochRequest { replica_id: -1, topics };
            let response = server.kafka.call(version, &request).await?;
            let found = &response.topics[0].partitions[0];
            let outcome = if found.error_code.is_none() {
                Ok((found.leader_epoch, found.end_offset))
            } else {
                Err(found.error_code)
            };
            ensure!(outcome == expected, "epoch {requested}, current {current}: {found:?}");
        }
    }
    server.stop().await
}

/// KIP-227: the client lists its partitions once, and responses omit unchanged partitions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fetch_session_returns_only_changed_partitions() -> Result<()> {
    let mut server = TestServer::start().await?;
    let topic_id = server.kafka.create_topic(TOPIC, 3).await?;
    for version in [7, 12, 13, 16] {
        let mut request = fetch(topic_id, 0).request();
        let template = request.topics[0].partitions[0].clone();
        request.topics[0].partitions =
            (0..3).map(|partition| FetchPartition { partition, ..template.clone() }).collect();
        request.session_epoch = 0;
        request.min_bytes = 1;
        request.max_wait_ms = 100;
        let (end, _) = end_and_epoch(&mut server.kafka).await?;
        request.topics[0].partitions[0].fetch_offset = end;
        let response = server.kafka.call(version, &request).await?;
        ensure!(response.session_id > 0 && response.responses[0].partitions.len() == 3, "{response:?}");

        request.topics.clear();
        request.session_id = response.session_id;
        request.session_epoch = 1;
        let response = server.kafka.call(version, &request).await?;
        ensure!(response.session_id == request.session_id && response.responses.is_empty(), "{response:?}");

        server.kafka.produce(11, TOPIC, batch(&[b"new"])?).await?;
        request.session_epoch = 2;
        let response = server.kafka.call(version, &request).await?;
        ensure!(response.responses.len() == 1, "{response:?}");
        let partitions = &response.responses[0].partitions;
        ensure!(
            partitions.len() == 1 && values(&partitions[0])? == [(end, b"new".to_vec())],
            "{partitions:?}"
        );

        request.session_epoch = 2;
        let response = server.kafka.call(version, &request).await?;
        expect_code(response.error_code, ErrorCode::INVALID_FETCH_SESSION_EPOCH, "a repeated session epoch")?;
    }
    server.stop().await
}

/// A fetch with an unknown session id or topic id gets an error.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_fetch_session_or_topic_id_is_rejected() -> Result<()> {
    let mut server = TestServer::start().await?;
    let topic_id = server.kafka.create_topic(TOPIC, 1).await?;
    let mut request = fetch(topic_id, 0).request();
    request.session_id = 5;
    request.session_epoch = 1;
    let response = server.kafka.call(FETCH, &request).await?;
    expect_code(response.error_code, ErrorCode::FETCH_SESSION_ID_NOT_FOUND, "a session")?;
    for id in [Uuid::new_v4(), Uuid::nil()] {
        let data = server.kafka.fetch(FETCH, &fetch(id, 0)).await?;
        expect_code(data.error_code, ErrorCode::UNKNOWN_TOPIC_ID, "an unknown id")?;
        ensure!(data.records == Some(Bytes::new()), "{data:?}");
    }
    let _ = server.kafka.call(12, &MetadataRequest::default()).await?;
    server.stop().await
}

/// KIP-320 and KIP-595: a consumer past the end of its epoch receives that epoch's end offset instead of
/// `OFFSET_OUT_OF_RANGE`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fetch_past_the_epoch_end_returns_the_diverging_epoch() -> Result<()> {
    let mut server = TestServer::start().await?;
    let topic_id = server.kafka.create_topic(TOPIC, 1).await?;
    server.kafka.produce(11, TOPIC, batch(&[b"a", b"b", b"c"])?).await?;
    let (_, epoch) = end_and_epoch(&mut server.kafka).await?;
    for (last_fetched_epoch, offset, expected, diverging) in [
        (epoch, 3, ErrorCode::NONE, -1),
        (epoch, 8, ErrorCode::NONE, 3),
        (-1, 8, ErrorCode::OFFSET_OUT_OF_RANGE, -1),
    ] {
        let mut request = fetch(topic_id, offset).request();
        request.topics[0].partitions[0].last_fetched_epoch = last_fetched_epoch;
        let response = server.kafka.call(FETCH, &request).await?;
        let data = &response.responses[0].partitions[0];
        expect_code(data.error_code, expected, &format!("offset {offset}"))?;
        ensure!(data.diverging_epoch.end_offset == diverging, "offset {offset}: {data:?}");
    }
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fetch_session_ends_with_its_last_partition() -> Result<()> {
    let mut server = TestServer::start().await?;
    let topic_id = server.kafka.create_topic(TOPIC, 1).await?;
    let mut request = fetch(topic_id, 0).request();
    request.session_epoch = 0;
    let opened = server.kafka.call(FETCH, &request).await?;
    ensure!(opened.session_id > 0, "{opened:?}");
    request.topics.clear();
    request.session_id = opened.session_id;
    request.session_epoch = 1;
    let topic = String::new();
    request.forgotten_topics_data = vec![ForgottenTopic { topic, topic_id, partitions: vec![0] }];
    let last = server.kafka.call(FETCH, &request).await?;
    ensure!(last.error_code.is_none() && last.session_id == 0, "{last:?}");
    request.forgotten_topics_data.clear();
    request.session_epoch = 2;
    let gone = server.kafka.call(FETCH, &request).await?;
    expect_code(gone.error_code, ErrorCode::FETCH_SESSION_ID_NOT_FOUND, "after its end")?;
    server.stop().await
}
