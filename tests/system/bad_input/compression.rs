//! Batches that consumers cannot decompress are rejected by both listeners. The tests of `cairn-proto` cover each rule.

use super::TestServer;
use anyhow::{Result, ensure};
use cairn_proto::{
    kafka::ErrorCode as KafkaError,
    record::{BatchOptions, Compression, HEADER_BYTES},
    v1::ErrorCode,
};
use cairn_tests::{
    kafka::{KafkaConnection, expect_code},
    wire::{batch, end_offset, produce, produce_request, repair_checksum},
};

/// A valid batch whose compressed records were changed afterwards.
fn modified_batch(compression: Compression, change: impl FnOnce(&mut Vec<u8>)) -> Result<Vec<u8>> {
    let mut bytes = batch(BatchOptions { compression, ..BatchOptions::default() }, &[&[b'a'; 100]])?;
    let mut records = bytes.split_off(HEADER_BYTES);
    change(&mut records);
    bytes.extend(records);
    let length = u32::try_from(bytes.len() - 12)?;
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    repair_checksum(&mut bytes);
    Ok(bytes)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unreadable_compression_is_rejected_by_both_listeners() -> Result<()> {
    const EMPTY_GZIP_MEMBER: &[u8] = b"\x1f\x8b\x08\0\0\0\0\0\0\x03\x03\0\0\0\0\0\0\0\0\0";
    let server = TestServer::start().await?;
    let mut kafka = KafkaConnection::open(server.broker.kafka_address()).await?;
    kafka.create_topic("compressed", 1).await?;
    let cases = [
        ("header checksum", modified_batch(Compression::Lz4, |frame| frame[6] ^= 0x55)?),
        // Replaces the single-segment flag and the content size with a window of 1 GiB.
        ("window", modified_batch(Compression::Zstd, |frame| frame[4..6].copy_from_slice(&[0, 20 << 3]))?),
        ("one member", modified_batch(Compression::Gzip, |member| member.extend(EMPTY_GZIP_MEMBER))?),
        ("version 1", modified_batch(Compression::Snappy, |framed| framed[11] = 0)?),
    ];
    for (reason, bad) in cases {
        let request = produce_request(1, server.topic_id.clone(), bad.clone().into());
        let reply = produce(&server.channel, request).await?;
        ensure!(
            reply.error() == ErrorCode::CorruptBatch && reply.message.contains(reason),
            "{reason}: {reply:?}"
        );
        let result = kafka.produce(11, "compressed", bad.into()).await?;
        expect_code(result.error_code, KafkaError::INVALID_RECORD, reason)?;
    }
    ensure!(
        end_offset(&server.channel, server.topic_id.clone()).await? == 0,
        "a rejected batch was appended"
    );
    server.stop().await
}
