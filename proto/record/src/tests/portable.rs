//! Compressed records that common consumers cannot read: produce rejects them, and stored ones stay readable.

use super::samples::LIMIT;
use crate::{Batch, BatchBuilder, BatchError, BatchOptions, CRC_FROM, Compression, HEADER_BYTES, crc32c};
use lz4_flex::frame::{FrameEncoder, FrameInfo};
use std::io::Write as _;

/// A batch with one record, whose body the test compresses.
struct Plain(Batch);

impl Plain {
    fn of(value: &[u8]) -> Self {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(7, None, Some(value), &[]).unwrap();
        Self(Batch::parse(builder.finish().unwrap()).unwrap())
    }

    fn records(&self) -> Vec<u8> {
        self.0.body().to_vec()
    }

    fn with_body(&self, codec: Compression, body: &[u8]) -> Batch {
        let mut bytes = [&self.0.bytes()[..HEADER_BYTES], body].concat();
        let length = u32::try_from(bytes.len() - 12).unwrap();
        bytes[8..12].copy_from_slice(&length.to_be_bytes());
        bytes[CRC_FROM + 1] = codec.id();
        let crc = crc32c(&bytes[CRC_FROM..]);
        bytes[17..CRC_FROM].copy_from_slice(&crc.to_be_bytes());
        Batch::parse(bytes.into()).unwrap()
    }

    #[track_caller]
    fn assert_accepted(&self, codec: Compression, body: &[u8]) {
        assert_eq!(self.with_body(codec, body).validate_produced(LIMIT), Ok(()));
    }

    #[track_caller]
    fn assert_rejected(&self, codec: Compression, body: &[u8], expected: &str) {
        match self.with_body(codec, body).validate_produced(LIMIT) {
            Err(BatchError::Decompress { reason, .. }) => assert!(reason.contains(expected), "{reason}"),
            other => panic!("{codec}: {other:?}"),
        }
    }

    #[track_caller]
    fn assert_rejected_but_readable(&self, codec: Compression, body: &[u8], expected: &str) {
        self.assert_rejected(codec, body, expected);
        assert_eq!(self.with_body(codec, body).plain_records(LIMIT), Ok(self.0.body()));
    }
}

fn pack(codec: Compression, plain: &[u8]) -> Vec<u8> {
    let mut packed = Vec::new();
    codec.compress(plain, &mut packed).unwrap();
    packed
}

fn lz4_frame(info: FrameInfo, plain: &[u8]) -> Vec<u8> {
    let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

/// A frame of these blocks, each with its size field.
fn lz4_blocks(blocks: &[(u32, &[u8])]) -> Vec<u8> {
    let mut frame = pack(Compression::Lz4, b"x")[..7].to_vec();
    for (flag, block) in blocks {
        frame.extend((flag | u32::try_from(block.len()).unwrap()).to_le_bytes());
        frame.extend(*block);
    }
    [frame, vec![0; 4]].concat()
}

fn zstd_without_content_size(plain: &[u8]) -> Vec<u8> {
    let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 3).unwrap();
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn lz4_checksums_are_verified() {
    let plain = Plain::of(&[b'a'; 200]);
    let records = plain.records();
    let info = FrameInfo::new().block_checksums(true).content_checksum(true);
    let frame = lz4_frame(info.content_size(Some(records.len() as u64)), &records);
    plain.assert_accepted(Compression::Lz4, &frame);
    for (position, checksum) in [(14, "header"), (frame.len() - 9, "block"), (frame.len() - 1, "content")] {
        let mut corrupt = frame.clone();
        corrupt[position] ^= 0x55;
        plain.assert_rejected_but_readable(Compression::Lz4, &corrupt, &format!("{checksum} checksum"));
    }
}

#[test]
fn lz4_empty_block_is_accepted_only_at_the_end() {
    const STORED: u32 = 1 << 31;
    let plain = Plain::of(b"value");
    let records = plain.records();
    plain.assert_accepted(Compression::Lz4, &lz4_blocks(&[(STORED, &records), (STORED, &[])]));
    let frame = lz4_blocks(&[(STORED, &[]), (STORED, &records)]);
    plain.assert_rejected_but_readable(Compression::Lz4, &frame, "empty block");
}

#[test]
fn lz4_block_must_end_with_five_literals() {
    let plain = Plain::of(&[b'a'; 20]);
    let records = plain.records();
    // The record's six bytes of framing and one 'a', a match that repeats the 'a', and the remaining literals.
    let frame = |literals: u8| {
        let tail = &records[records.len() - usize::from(literals)..];
        let block = [&[0x70 | (20 - literals - 4)], &records[..7], &[1, 0, literals << 4], tail].concat();
        lz4_blocks(&[(0, &block)])
    };
    plain.assert_accepted(Compression::Lz4, &frame(5));
    plain.assert_rejected_but_readable(Compression::Lz4, &frame(4), "five literals");
}

#[test]
fn zstd_window_is_limited_to_128_mib() {
    let plain = Plain::of(&[b'a'; 200]);
    let mut frame = zstd_without_content_size(&plain.records());
    frame[5] = (27 - 10) << 3;
    plain.assert_accepted(Compression::Zstd, &frame);
    assert!(zstd::decode_all(frame.as_slice()).is_ok());
    for descriptor in [(27 - 10) << 3 | 1, (30 - 10) << 3] {
        frame[5] = descriptor;
        assert!(zstd::decode_all(frame.as_slice()).is_err(), "libzstd's default limit has changed");
        plain.assert_rejected_but_readable(Compression::Zstd, &frame, "window log of 27");
    }
}

#[test]
fn zstd_matches_must_stay_within_the_window() {
    let mut state = 1_u32;
    let noise = std::iter::repeat_with(|| {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        state.to_be_bytes()[0]
    });
    let noise: Vec<u8> = noise.take(20_000).collect();
    let plain = Plain::of(&[noise.as_slice(), &vec![0; 900_000], &noise].concat());
    let mut frame = zstd_without_content_size(&plain.records());
    assert!(frame.len() < 30_000, "the second copy of the noise is not a match");
    frame[5] = (17 - 10) << 3;
    plain.assert_rejected_but_readable(Compression::Zstd, &frame, "beyond its declared window");

    let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 3).unwrap();
    encoder.window_log(17).unwrap();
    encoder.write_all(&plain.records()).unwrap();
    plain.assert_accepted(Compression::Zstd, &encoder.finish().unwrap());
}

#[test]
fn concatenated_streams_are_rejected() {
    let plain = Plain::of(&[b'a'; 200]);
    let records = plain.records();
    let two = |codec| [pack(codec, &records[..50]), pack(codec, &records[50..])].concat();
    plain.assert_rejected_but_readable(Compression::Gzip, &two(Compression::Gzip), "exactly one member");
    plain.assert_rejected_but_readable(Compression::Zstd, &two(Compression::Zstd), "exactly one frame");
    plain.assert_rejected(Compression::Lz4, &two(Compression::Lz4), "follow the frame");
    plain.assert_rejected(Compression::Snappy, &two(Compression::Snappy), "longer than the input");
}

#[test]
fn skippable_frames_and_trailing_bytes_are_rejected() {
    const SKIPPABLE: &[u8] = b"\x50\x2a\x4d\x18\0\0\0\0";
    let plain = Plain::of(&[b'a'; 200]);
    for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
        let packed = pack(codec, &plain.records());
        plain.assert_accepted(codec, &packed);
        for parts in [[SKIPPABLE, &packed], [&packed, SKIPPABLE], [&packed, &[0]], [&packed, &[0; 4]]] {
            plain.assert_rejected(codec, &parts.concat(), "");
        }
    }
}

#[test]
fn frames_that_need_a_dictionary_are_rejected() {
    let plain = Plain::of(&[b'a'; 200]);
    let mut lz4 = pack(Compression::Lz4, &plain.records());
    lz4[4] |= 1;
    lz4.splice(6..6, [7, 0, 0, 0]);
    plain.assert_rejected(Compression::Lz4, &lz4, "dictionary");
    let mut zstd = zstd_without_content_size(&plain.records());
    zstd[4] |= 1;
    zstd.insert(6, 7);
    plain.assert_rejected(Compression::Zstd, &zstd, "Dictionary");
}

#[test]
fn snappy_framing_must_be_xerial_version_1() {
    let plain = Plain::of(&[b'a'; 200]);
    for (position, version) in [(11, 0), (11, 2), (15, 2)] {
        let mut framed = pack(Compression::Snappy, &plain.records());
        framed[position] = version;
        plain.assert_rejected_but_readable(Compression::Snappy, &framed, "version 1");
    }
    let mut stream = snap::write::FrameEncoder::new(Vec::new());
    stream.write_all(&plain.records()).unwrap();
    plain.assert_rejected(Compression::Snappy, &stream.into_inner().unwrap(), "");
}
