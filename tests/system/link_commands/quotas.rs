//! A quota on the source slows `verify` down, and does not fail it.

use super::{Pair, TOPIC};
use anyhow::{Result, ensure};
use bytes::Buf as _;
use cairn_client::{NewTopic, QuotaEntity, QuotaKey};
use cairn_proto::kafka::{ApiKey, Reader, RequestHeader, ResponseBody, fetch::FetchResponse};
use cairn_tests::mirror::write;
use std::{
    sync::{
        Arc,
        atomic::{AtomicI32, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    task::JoinSet,
};

/// Copies records of 10,000 bytes, and stops the link.
async fn copy(pair: &Pair, count: u64) -> Result<()> {
    pair.source.admin().create_topic(NewTopic::named(TOPIC).partitions(1)).await?;
    write(&pair.source, TOPIC, 0..count, 10_000).await?;
    let link = pair.run_link(TOPIC)?;
    pair.wait_for_equal_records().await?;
    link.kill()
}

/// Expects that `verify` compares this many offsets, and returns how long it took.
fn verify(pair: &Pair, count: u64) -> Result<Duration> {
    let started = Instant::now();
    let report = pair.command("verify old", 0)?.json()?;
    ensure!(
        report["topics"][0]["result"] == "verified" && report["topics"][0]["offsets"] == count,
        "{report}"
    );
    Ok(started.elapsed())
}

/// Returns a frame with its length prefix.
async fn read_frame(stream: &mut TcpStream) -> Result<Vec<u8>> {
    let length = stream.read_u32().await?;
    let mut frame = length.to_be_bytes().to_vec();
    stream.take(length.into()).read_to_end(&mut frame).await?;
    Ok(frame)
}

/// Relays one connection. Once `throttle_ms` is set, it responds to one fetch as Kafka does, with that time and no partitions.
async fn relay(mut client: TcpStream, broker: String, throttle_ms: Arc<AtomicI32>) -> Result<()> {
    let mut broker = TcpStream::connect(broker).await?;
    loop {
        let request = read_frame(&mut client).await?;
        let header = RequestHeader::decode(&mut Reader::new(request[4..].to_vec().into(), usize::MAX))?;
        let is_fetch = header.api() == Some(ApiKey::Fetch);
        let throttle_time_ms = if is_fetch { throttle_ms.swap(0, Ordering::SeqCst) } else { 0 };
        if throttle_time_ms > 0 {
            let response = ResponseBody::from(FetchResponse { throttle_time_ms, ..FetchResponse::default() });
            let mut frame = response.frame(header.correlation_id, header.api_version)?;
            client.write_all(&frame.copy_to_bytes(frame.remaining())).await?;
        } else {
            broker.write_all(&request).await?;
            client.write_all(&read_frame(&mut broker).await?).await?;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verify_waits_for_a_throttled_kafka_longer_than_for_a_failing_one() -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let pair = Pair::start_with(true, &[format!("--advertise-kafka={}", listener.local_addr()?)]).await?;
    let broker = pair.source_broker.kafka_address().to_owned();
    let throttle_ms = Arc::new(AtomicI32::new(0));
    let shared = Arc::clone(&throttle_ms);
    let mut tasks = JoinSet::new();
    tasks.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((client, _)) = listener.accept().await {
            connections.spawn(relay(client, broker.clone(), Arc::clone(&shared)));
        }
    });
    copy(&pair, 3).await?;
    // A reader gives up on a source that has failed for this long.
    throttle_ms.store(30_000, Ordering::SeqCst);
    ensure!(verify(&pair, 3)? >= Duration::from_secs(30), "verify has not paused");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verify_keeps_to_the_quota_of_a_cairn_source() -> Result<()> {
    for uses_kafka in [false, true] {
        let pair = Pair::start(uses_kafka).await?;
        copy(&pair, 60).await?;
        let quota = [(QuotaKey::ConsumerByteRate, 100_000.0)];
        pair.source.admin().alter_quotas(&QuotaEntity::user("ANONYMOUS"), &quota, &[]).await?;
        let elapsed = verify(&pair, 60)?;
        ensure!(elapsed >= Duration::from_secs(2), "the quota has not applied: {elapsed:?}");
    }
    Ok(())
}
