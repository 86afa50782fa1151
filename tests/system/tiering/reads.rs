//! Reads across the boundary between the store and the local log.

use super::{EARLIEST, Tiered, expect_records, produce, tiered_topic, value};
use anyhow::{Context as _, Result};
use cairn_client::{Isolation, NewTopic, OffsetAt, Record, StartAt};
use cairn_proto::{
    kafka::{ErrorCode, fetch::FetchPartition},
    record::{Batch, BatchOptions},
    v1::{self, log_client::LogClient},
};
use cairn_tests::{
    http::Http,
    kafka::{Fetch, KafkaConnection},
    waiting::eventually,
    wire,
};
use std::time::Duration;
use tokio::{task::block_in_place, time::timeout};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Enough numbered records that the first [`REMOTE`] leave the disk.
const RECORDS: i64 = 80;
const REMOTE: i64 = 40;

fn fetch(topic: &str, offset: i64) -> Fetch<'_> {
    Fetch {
        topic,
        topic_id: uuid::Uuid::nil(),
        offset,
        min_bytes: 1,
        max_wait_ms: 20_000,
        max_bytes: 1 << 20,
    }
}

impl Tiered {
    /// Creates a tiered topic with [`RECORDS`] numbered records in each partition.
    async fn create_filled(&self, topic: &str, partitions: u32) -> Result<()> {
        self.client.admin().create_topic(tiered_topic(topic).partitions(partitions)).await?;
        for partition in 0..partitions {
            produce(&self.client, topic, partition, 0..RECORDS).await?;
        }
        for partition in 0..partitions {
            self.wait_remote_only(topic, partition, REMOTE).await?;
        }
        Ok(())
    }

    async fn look_up(&self, at: OffsetAt) -> Result<Option<i64>> {
        Ok(self.client.admin().list_offsets("t", &[0], at).await?[0].offset)
    }

    async fn connect_kafka(&self) -> Result<KafkaConnection> {
        KafkaConnection::open(self.cluster.broker(1)?.kafka_address()).await
    }
}

/// Fetches all partitions together, and checks that each one's batches follow each other up to [`RECORDS`].
async fn expect_kafka_batches(kafka: &mut KafkaConnection, topic: &str, partitions: i32) -> Result<()> {
    let mut request = fetch(topic, 0).request();
    let first = request.topics[0].partitions[0].clone();
    request.topics[0].partitions =
        (0..partitions).map(|partition| FetchPartition { partition, ..first.clone() }).collect();
    while request.topics[0].partitions.iter().any(|position| position.fetch_offset < RECORDS) {
        let response = kafka.call(12, &request).await?.responses.remove(0);
        for (position, data) in request.topics[0].partitions.iter_mut().zip(response.partitions) {
            assert_eq!(
                (data.error_code, data.log_start_offset, data.high_watermark),
                (ErrorCode::NONE, 0, RECORDS)
            );
            assert_eq!(data.diverging_epoch.end_offset, -1);
            let mut bytes = data.records.unwrap_or_default();
            while let Some(batch) = Batch::split_first(&mut bytes)? {
                assert!(batch.crc_ok() && batch.header().base_offset == position.fetch_offset);
                position.fetch_offset = batch.header().next_offset();
                position.last_fetched_epoch = batch.header().leader_epoch;
            }
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn consumers_read_more_partitions_than_the_cache_loads_at_once() -> Result<()> {
    let tiered = Tiered::start(1, &[("--remote-cache-bytes", "8388608")]).await?;
    tiered.create_filled("kafka", 5).await?;
    timeout(TIMEOUT, expect_kafka_batches(&mut tiered.connect_kafka().await?, "kafka", 5)).await??;
    tiered.create_filled("grpc", 5).await?;
    expect_records(&tiered.client, "grpc", 0..RECORDS).await?;
    assert_eq!(tiered.offset("grpc", 0, EARLIEST).await?, 0);
    let consume = || tiered.cairn().run(["consume", "grpc", "--from", "beginning", "--exit-at-end"]);
    assert_eq!(block_in_place(consume)?.expect_code(0)?.text()?.lines().count(), 400);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn http_console_and_group_lag_read_tiered_records_of_any_leader() -> Result<()> {
    let tiered = Tiered::start(3, &[]).await?;
    tiered.create_filled("t", 3).await?;
    let http = Http::new(tiered.cluster.broker(1)?.http_address(), None);
    for partition in 0..3 {
        // The request does not wait for new records, and must still not take a cache miss for the end.
        let record = http.send(&format!("GET topics/t/partitions/{partition}/records/3/value"), "").await?;
        assert!(record.bytes().await? == value(3));
    }
    let page = http.ok("GET topics/t/records?from=@1&partitions=1&limit=1", "").await?;
    assert_eq!(page["records"][0]["offset"], 0);
    let page = http.raw("GET /console/topics/t/records?from=beginning", "\r\n").await?.bytes().await?;
    assert!(String::from_utf8(page)?.contains(str::from_utf8(&value(0)[..16])?));
    http.ok("PUT groups/g/offsets", r#"{"offsets": [{"topic": "t", "partition": 0, "offset": 1}]}"#).await?;
    eventually("the lag counts tiered records, and has their age", async || {
        let offsets = http.ok("GET groups/g/offsets", "").await?;
        let lag = &offsets[0];
        anyhow::ensure!(lag["lag"] == RECORDS - 1 && lag["lag_ms"].as_u64() > Some(0), "{offsets}");
        Ok(Some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lookups_find_times_and_epochs_that_the_local_log_has_forgotten() -> Result<()> {
    let mut tiered = Tiered::start(1, &[]).await?;
    tiered.client.admin().create_topic(tiered_topic("t").config("retention.ms", "-1")).await?;
    let producer = tiered.client.producer().build().await?;
    for timestamp_ms in [10, 900, 20] {
        producer.send_and_wait(Record::to("t").timestamp_ms(timestamp_ms)).await?;
    }
    let epoch = tiered.client.admin().list_offsets("t", &[0], OffsetAt::Timestamp(0)).await?[0]
        .leader_epoch
        .context("an epoch")?;
    block_in_place(|| tiered.cluster.stop(1).and_then(|()| tiered.cluster.start_one(1)))?;
    for number in 3..RECORDS {
        producer.send_and_wait(Record::to("t").value(value(number)).timestamp_ms(100 + number)).await?;
    }
    let local_start = tiered.wait_remote_only("t", 0, REMOTE).await?;
    assert_eq!(tiered.look_up(OffsetAt::EpochEnd(epoch)).await?, Some(3));
    assert_eq!(tiered.look_up(OffsetAt::MaxTimestamp).await?, Some(1));
    assert_eq!((tiered.offset("t", 0, 150).await?, tiered.offset("t", 0, 901).await?), (1, -1));
    let mut kafka = tiered.connect_kafka().await?;
    for (offset, divergence) in [(3, -1), (4, 3), (local_start + 1, 3)] {
        let mut request = fetch("t", offset).request();
        request.topics[0].partitions[0].last_fetched_epoch = epoch;
        let data = &kafka.call(12, &request).await?.responses[0].partitions[0];
        assert_eq!(
            (data.error_code, data.diverging_epoch.end_offset),
            (ErrorCode::NONE, divergence),
            "{offset}"
        );
    }

    Http::new(tiered.cluster.broker(1)?.http_address(), None)
        .ok("DELETE topics/t/partitions/0/records?before=2", "")
        .await?;
    assert_eq!(kafka.fetch(12, &fetch("t", 1)).await?.error_code, ErrorCode::OFFSET_OUT_OF_RANGE);
    assert_eq!(tiered.look_up(OffsetAt::MaxTimestamp).await?, Some(RECORDS - 1));
    for (timestamp_ms, offset) in [(0, 2), (110, 10), (179, 79)] {
        assert_eq!(tiered.look_up(OffsetAt::Timestamp(timestamp_ms)).await?, Some(offset));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_committed_omits_aborted_tiered_records() -> Result<()> {
    let tiered = Tiered::start(1, &[]).await?;
    tiered.client.admin().create_topic(tiered_topic("t")).await?;
    let mut producer = tiered.client.producer().transactional("p").build().await?;
    for text in ["aborted", "first", "aborted", "second"] {
        let mut transaction = producer.begin();
        transaction.send_with_delivery(Record::to("t").value(text)).await?.await?;
        if text == "aborted" { transaction.abort().await? } else { transaction.commit().await? }
    }
    produce(&tiered.client, "t", 0, 0..RECORDS).await?;
    tiered.wait_remote_only("t", 0, REMOTE).await?;
    for (isolation, offset, expected) in [
        (Isolation::ReadCommitted, 0, ["first", "second"]),
        (Isolation::ReadCommitted, 2, ["first", "second"]),
        (Isolation::ReadUncommitted, 0, ["aborted", "first"]),
    ] {
        let consumer = tiered.client.consumer().assign("t", [0]).isolation(isolation);
        let mut consumer = consumer.from(StartAt::Offset(offset)).build().await?;
        for text in expected {
            let record = timeout(TIMEOUT, consumer.next_record()).await?.context("closed")??;
            assert_eq!(record.value_str()?, Some(text));
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumers_retry_a_failed_store_and_keep_reading_local_partitions() -> Result<()> {
    let tiered = Tiered::start(1, &[]).await?;
    tiered.create_filled("t", 1).await?;
    tiered.client.admin().create_topic(NewTopic::named("local").partitions(1)).await?;
    tiered.set_store_up(false)?;
    let consumer = tiered.client.consumer().assign("t", [0]).assign("local", [0]);
    let mut consumer = consumer.from(StartAt::Beginning).build().await?;
    let mut kafka = tiered.connect_kafka().await?;
    for (version, code) in [(12, ErrorCode::KAFKA_STORAGE_ERROR), (4, ErrorCode::NOT_LEADER_OR_FOLLOWER)] {
        assert_eq!(kafka.fetch(version, &fetch("t", 0)).await?.error_code, code);
    }

    produce(&tiered.client, "local", 0, 7..8).await?;
    assert!(timeout(TIMEOUT, consumer.next_record()).await?.context("closed")??.value == Some(value(7)));
    let mut both = fetch("t", 0).request();
    both.topics.extend(fetch("local", 0).request().topics);
    for topic in kafka.call(12, &both).await?.responses {
        let data = &topic.partitions[0];
        let has_records = data.records.as_ref().is_some_and(|records| !records.is_empty());
        assert_eq!((data.error_code, has_records), (ErrorCode::NONE, topic.topic == "local"));
    }

    let mut search = std::pin::pin!(tiered.look_up(OffsetAt::Timestamp(0)));
    assert!(timeout(Duration::from_millis(200), &mut search).await.is_err(), "the search must keep retrying");
    tiered.set_store_up(true)?;
    assert_eq!(search.await?, Some(0));
    for offset in 0..RECORDS {
        assert_eq!(timeout(TIMEOUT, consumer.next_record()).await?.context("closed")??.offset, offset);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumers_that_stop_reading_lose_the_cache_to_a_batch_that_needs_all_of_it() -> Result<()> {
    let flags = [
        ("--remote-cache-bytes", "8388608"),
        ("--connection-memory-bytes-max", "268435456"),
        ("--journal-ring-bytes-max", "67108864"),
        ("--journal-file-bytes-max", "16777216"),
    ];
    let tiered = Tiered::start(1, &flags).await?;
    tiered.client.admin().create_topic(tiered_topic("t").config("max.message.bytes", "10000000")).await?;
    let broker = tiered.cluster.broker(1)?;
    let mut kafka = tiered.connect_kafka().await?;
    for bytes in [3 << 20, 3 << 20, 8 << 20, 1] {
        let batch = wire::batch(BatchOptions::default(), &[&vec![1; bytes]])?;
        assert_eq!(kafka.produce(9, "t", batch.into()).await?.error_code, ErrorCode::NONE);
    }
    tiered.wait_remote_only("t", 0, 3).await?;

    let mut stalled = tiered.connect_kafka().await?;
    stalled.send(12, &fetch("t", 0).request()).await?;
    let channel = wire::channel(broker.grpc_address()).await?;
    let topic_id = wire::topic_id(&channel, "t").await?;
    let subscribe =
        vec![v1::Subscribe { topic_id, offset: 1, leader_epoch: -1, last_epoch: -1, ..Default::default() }];
    let request = v1::FetchRequest { subscribe, unsubscribe: Vec::new(), add_credit_bytes: 1 };
    let _stalled = LogClient::new(channel.clone()).fetch(tokio_stream::once(request)).await?;
    eventually("both responses are being sent", async || {
        let metrics =
            Http::new(broker.http_address(), None).raw("GET /metrics", "\r\n").await?.bytes().await?;
        Ok(String::from_utf8(metrics)?.contains("cairn_fetch_responses_total 2\n").then_some(()))
    })
    .await?;

    eventually("the large batch arrives, and the broker has closed both connections", async || {
        let bytes =
            tiered.connect_kafka().await?.fetch(12, &fetch("t", 2)).await?.records.unwrap_or_default().len();
        Ok((bytes > 8 << 20 && broker.output().matches("has stopped reading").count() == 2).then_some(()))
    })
    .await
}
