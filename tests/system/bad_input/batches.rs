//! Batches with one defect each. The broker must return the right error and append nothing.

use super::TestServer;
use anyhow::{Context as _, Result, ensure};
use cairn_proto::{
    record::{BatchOptions, Compression},
    v1::ErrorCode::{self, BatchTooLarge, CorruptBatch, InvalidRecord, InvalidTimestamp, OutOfOrderSequence},
};
use cairn_tests::wire::{batch, end_offset, produce, produce_request, producer_id, repair_checksum};

/// Byte offsets of the batch header fields.
const BASE_OFFSET: usize = 0;
const BATCH_LENGTH: usize = 8;
const MAGIC: usize = 16;
const CHECKSUM: usize = 17;
const ATTRIBUTES: usize = 21;
const LAST_OFFSET_DELTA: usize = 23;
const BASE_TIMESTAMP: usize = 27;
const MAX_TIMESTAMP: usize = 35;
const PRODUCER_ID: usize = 43;
const PRODUCER_EPOCH: usize = 51;
const BASE_SEQUENCE: usize = 53;
const RECORD_COUNT: usize = 57;
const RECORDS: usize = 61;

/// One defect: bytes that overwrite part of a valid batch of three records.
struct Defect {
    label: &'static str,
    position: usize,
    bytes: Vec<u8>,
    expected: &'static [ErrorCode],
}

fn defect(label: &'static str, position: usize, bytes: &[u8], expected: &'static [ErrorCode]) -> Defect {
    Defect { label, position, bytes: bytes.into(), expected }
}

const MALFORMED: &[ErrorCode] = &[CorruptBatch, InvalidRecord];
const TIMESTAMP: &[ErrorCode] = &[InvalidTimestamp, InvalidRecord, CorruptBatch];

fn defects() -> Vec<Defect> {
    vec![
        defect("base offset 77", BASE_OFFSET, &77_i64.to_be_bytes(), MALFORMED),
        defect("base offset -1", BASE_OFFSET, &(-1_i64).to_be_bytes(), MALFORMED),
        defect("base offset max", BASE_OFFSET, &i64::MAX.to_be_bytes(), MALFORMED),
        defect("length negative", BATCH_LENGTH, &(-1_i32).to_be_bytes(), MALFORMED),
        defect("length 0", BATCH_LENGTH, &0_i32.to_be_bytes(), MALFORMED),
        defect("length 2 GiB", BATCH_LENGTH, &i32::MAX.to_be_bytes(), MALFORMED),
        defect("length a byte short", BATCH_LENGTH, &48_i32.to_be_bytes(), MALFORMED),
        defect("magic 0", MAGIC, &[0], MALFORMED),
        defect("magic 1", MAGIC, &[1], MALFORMED),
        defect("magic 3", MAGIC, &[3], MALFORMED),
        defect("magic -1", MAGIC, &[255], MALFORMED),
        defect(
            "codec 5",
            ATTRIBUTES,
            &[0, 5],
            &[ErrorCode::UnsupportedCompression, InvalidRecord, CorruptBatch],
        ),
        defect("invalid gzip", ATTRIBUTES, &[0, 1], MALFORMED),
        defect("invalid snappy", ATTRIBUTES, &[0, 2], MALFORMED),
        defect("invalid lz4", ATTRIBUTES, &[0, 3], MALFORMED),
        defect("invalid zstd", ATTRIBUTES, &[0, 4], MALFORMED),
        defect("append time bit", ATTRIBUTES, &[0, 1 << 3], MALFORMED),
        defect("transactional without a producer", ATTRIBUTES, &[0, 1 << 4], MALFORMED),
        defect("control bit", ATTRIBUTES, &[0, 1 << 5], MALFORMED),
        defect("unknown attribute bits", ATTRIBUTES, &[0x80, 0], MALFORMED),
        defect("last offset delta 0", LAST_OFFSET_DELTA, &0_i32.to_be_bytes(), MALFORMED),
        defect("last offset delta -1", LAST_OFFSET_DELTA, &(-1_i32).to_be_bytes(), MALFORMED),
        defect("last offset delta max", LAST_OFFSET_DELTA, &i32::MAX.to_be_bytes(), MALFORMED),
        defect("base timestamp +∞", BASE_TIMESTAMP, &i64::MAX.to_be_bytes(), TIMESTAMP),
        // The broker corrects a max timestamp that is lower than the records' (see the Kafka listener tests).
        defect("max timestamp +∞", MAX_TIMESTAMP, &i64::MAX.to_be_bytes(), TIMESTAMP),
        defect("producer id without a sequence", PRODUCER_ID, &7_i64.to_be_bytes(), MALFORMED),
        defect("producer id -2", PRODUCER_ID, &(-2_i64).to_be_bytes(), MALFORMED),
        defect("producer epoch without an id", PRODUCER_EPOCH, &7_i16.to_be_bytes(), MALFORMED),
        defect("sequence without a producer id", BASE_SEQUENCE, &7_i32.to_be_bytes(), MALFORMED),
        defect("record count 0", RECORD_COUNT, &0_i32.to_be_bytes(), MALFORMED),
        defect("record count -1", RECORD_COUNT, &(-1_i32).to_be_bytes(), MALFORMED),
        defect("record count 2", RECORD_COUNT, &2_i32.to_be_bytes(), MALFORMED),
        defect("record count max", RECORD_COUNT, &i32::MAX.to_be_bytes(), MALFORMED),
        defect("record length negative", RECORDS, &[1], MALFORMED),
        defect("record length beyond the batch", RECORDS, &[0xfe, 0xff, 0xff, 0xff, 0x0f], MALFORMED),
        defect("record length without an end", RECORDS, &[0xff; 12], MALFORMED),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batch_with_one_defect_is_rejected() -> Result<()> {
    let server = TestServer::start().await?;
    let valid = batch(BatchOptions::default(), &[b"one", b"two", b"three"])?;
    for defect in defects() {
        let mut bad = valid.clone();
        bad.get_mut(defect.position..defect.position + defect.bytes.len())
            .context("within the batch")?
            .copy_from_slice(&defect.bytes);
        repair_checksum(&mut bad);
        expect_rejected(&server, defect.label, bad, defect.expected).await?;
    }
    let mut bad_checksum = valid.clone();
    bad_checksum[CHECKSUM] ^= 1;
    expect_rejected(&server, "checksum", bad_checksum, &[CorruptBatch]).await?;
    expect_rejected(&server, "nothing", Vec::new(), MALFORMED).await?;
    for length in [1, 11, 12, 60, 61, valid.len() - 1] {
        expect_rejected(&server, "cut short", valid[..length].to_vec(), MALFORMED).await?;
    }
    expect_rejected(&server, "a byte too many", [valid.as_slice(), b"x"].concat(), MALFORMED).await?;
    expect_rejected(&server, "two batches", [valid.as_slice(), &valid].concat(), MALFORMED).await?;
    let large = batch(BatchOptions::default(), &[&vec![7; 2 << 20]])?;
    expect_rejected(&server, "above max.message.bytes", large, &[BatchTooLarge]).await?;
    ensure!(
        end_offset(&server.channel, server.topic_id.clone()).await? == 0,
        "a rejected batch was appended"
    );
    let accepted =
        produce(&server.channel, produce_request(1, server.topic_id.clone(), valid.into())).await?;
    ensure!(accepted.error() == ErrorCode::None && accepted.base_offset == 0, "{accepted:?}");
    server.stop().await
}

async fn expect_rejected(
    server: &TestServer,
    label: &str,
    bad: Vec<u8>,
    expected: &[ErrorCode],
) -> Result<()> {
    let request = produce_request(9, server.topic_id.clone(), bad.into());
    let reply = produce(&server.channel, request).await.with_context(|| label.to_owned())?;
    ensure!(reply.request_id == 9, "{label}: {reply:?}");
    ensure!(expected.contains(&reply.error()), "{label}: {:?}: {}", reply.error(), reply.message);
    ensure!(!reply.message.is_empty(), "{label}: no message");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn decompression_bomb_is_rejected_with_bounded_memory() -> Result<()> {
    // The allocator may still hold the previous bomb's buffer, and two of the default size exceed the canary's limit.
    let server = TestServer::start_with(&["--decompressed-bytes-max=32MiB"]).await?;
    let zeros = vec![0; 256 << 20];
    for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
        let bomb = batch(BatchOptions { compression: codec, ..BatchOptions::default() }, &[&zeros])?;
        if codec == Compression::Snappy {
            // Snappy compresses at most 20:1, so this batch already exceeds the size limit.
            expect_rejected(&server, "snappy", bomb, &[BatchTooLarge]).await?;
        } else {
            let expected = &[BatchTooLarge, CorruptBatch, InvalidRecord];
            expect_rejected(&server, &format!("{codec:?} {} bytes", bomb.len()), bomb, expected).await?;
        }
    }
    ensure!(
        end_offset(&server.channel, server.topic_id.clone()).await? == 0,
        "a rejected batch was appended"
    );
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactional_and_control_batches_of_a_real_producer_are_rejected() -> Result<()> {
    const TRANSACTIONAL: u8 = 1 << 4;
    const CONTROL: u8 = 1 << 5;
    let server = TestServer::start().await?;
    let (producer_id, producer_epoch) = producer_id(&server.channel).await?;
    let options = BatchOptions { producer_id, producer_epoch, base_sequence: 0, ..BatchOptions::default() };
    for attributes in [TRANSACTIONAL, CONTROL, TRANSACTIONAL | CONTROL] {
        let mut bytes = batch(options, &[b"one"])?;
        bytes[ATTRIBUTES + 1] |= attributes;
        repair_checksum(&mut bytes);
        expect_rejected(&server, &format!("attributes {attributes:#x}"), bytes, &[InvalidRecord]).await?;
    }
    ensure!(
        end_offset(&server.channel, server.topic_id.clone()).await? == 0,
        "a rejected batch was appended"
    );
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn producer_sequence_order_is_enforced() -> Result<()> {
    let server = TestServer::start().await?;
    let (producer_id, producer_epoch) = producer_id(&server.channel).await?;
    let batch_at = |base_sequence, producer_epoch| {
        let options = BatchOptions { producer_id, producer_epoch, base_sequence, ..BatchOptions::default() };
        batch(options, &[b"one", b"two"])
    };
    let send = async |batch: Vec<u8>| {
        produce(&server.channel, produce_request(3, server.topic_id.clone(), batch.into())).await
    };
    expect_rejected(&server, "first sequence 5", batch_at(5, producer_epoch)?, &[OutOfOrderSequence]).await?;
    expect_rejected(&server, "wrap at once", batch_at(i32::MAX, producer_epoch)?, &[OutOfOrderSequence])
        .await?;
    let first = send(batch_at(0, producer_epoch)?).await?;
    ensure!(first.error() == ErrorCode::None && first.base_offset == 0, "{first:?}");
    let duplicate = send(batch_at(0, producer_epoch)?).await?;
    ensure!(duplicate.error() == ErrorCode::None && duplicate.base_offset == 0, "a duplicate: {duplicate:?}");
    expect_rejected(&server, "a gap", batch_at(3, producer_epoch)?, &[OutOfOrderSequence]).await?;
    expect_rejected(&server, "half a duplicate", batch_at(1, producer_epoch)?, &[OutOfOrderSequence]).await?;
    let newer = send(batch_at(0, producer_epoch + 1)?).await?;
    ensure!(newer.error() == ErrorCode::None && newer.base_offset == 2, "{newer:?}");
    expect_rejected(&server, "an old epoch", batch_at(2, producer_epoch)?, &[ErrorCode::ProducerFenced])
        .await?;
    expect_rejected(
        &server,
        "a new epoch with a nonzero sequence",
        batch_at(7, producer_epoch + 2)?,
        &[OutOfOrderSequence],
    )
    .await?;
    ensure!(
        end_offset(&server.channel, server.topic_id.clone()).await? == 4,
        "a rejected batch was appended"
    );
    server.stop().await
}
