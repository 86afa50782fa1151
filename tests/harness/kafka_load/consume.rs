//! Consumes one partition from the beginning to its last known offset.

use super::{Phase, Shared, leader::Leader};
use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use cairn_cli::history::{Reader, Reading};
use cairn_proto::{
    kafka::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData},
    record::{Batch, DecompressLimit},
};
use std::time::Duration;
use tokio::{sync::watch, time::timeout};

const VERSION: i16 = 12;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
const WAIT_MS: i32 = 300;
const FETCH_BYTES: i32 = 1 << 20;
const RETRY_BACKOFF: Duration = Duration::from_millis(30);
const READ_UNCOMMITTED: i8 = 0;
pub(super) const READ_COMMITTED: i8 = 1;
pub(super) const DECOMPRESS_LIMIT: DecompressLimit = DecompressLimit { bytes_max: 1 << 20 };

pub(super) async fn run(
    shared: Shared,
    partition: u32,
    number: u32,
    phase: watch::Receiver<Phase>,
) -> Result<()> {
    let mut leader = shared.leader(partition);
    let mut reading = Reading::begin(Reader::Standalone(number), partition, 0);
    loop {
        let current_phase = *phase.borrow();
        let read_to = reading.read_to;
        let end = shared.recorder.known_end(partition);
        if current_phase != Phase::Sending && read_to >= end {
            shared.recorder.add_reading(reading);
            return Ok(());
        }
        ensure!(
            !current_phase.is_past_deadline(),
            "partition {partition} ends at {end}, and a Kafka consumer got no further than {read_to}"
        );
        match fetch(&mut leader, reading.read_to, READ_UNCOMMITTED).await {
            Ok(data) if data.error_code.is_none() => {
                observe_records(data.records.unwrap_or_default(), &mut reading)?;
                reading.record_high_watermark(data.high_watermark);
            }
            Ok(data) if !data.error_code.retriable() => {
                bail!(
                    "partition {partition}: a Kafka consumer at {} received an error: {data:?}",
                    reading.read_to
                )
            }
            Ok(_) | Err(_) => {
                leader.disconnect();
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
        }
    }
}

pub(super) async fn fetch(leader: &mut Leader, offset: i64, isolation_level: i8) -> Result<PartitionData> {
    leader.connection().await?;
    let wanted = FetchPartition {
        partition: i32::try_from(leader.partition)?,
        fetch_offset: offset,
        current_leader_epoch: leader.epoch(),
        last_fetched_epoch: -1,
        partition_max_bytes: FETCH_BYTES,
        ..Default::default()
    };
    let request = FetchRequest {
        max_wait_ms: WAIT_MS,
        min_bytes: 1,
        isolation_level,
        max_bytes: FETCH_BYTES,
        topics: vec![FetchTopic {
            topic: leader.topic.to_string(),
            partitions: vec![wanted],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = timeout(RESPONSE_TIMEOUT, leader.connection().await?.call(VERSION, &request)).await??;
    let topic = response.responses.into_iter().next().context("a topic")?;
    topic.partitions.into_iter().next().context("a partition")
}

/// The broker returns whole batches, so this skips the records before the fetch offset.
fn observe_records(mut records: Bytes, reading: &mut Reading) -> Result<()> {
    let from = reading.read_to;
    while let Some(batch) = Batch::split_first(&mut records)? {
        batch.check_crc()?;
        for record in batch.records(DECOMPRESS_LIMIT)? {
            let record = record?;
            if record.offset >= from {
                reading.record_read(record.offset, record.key.as_deref(), record.value.as_deref());
            }
        }
    }
    Ok(())
}
