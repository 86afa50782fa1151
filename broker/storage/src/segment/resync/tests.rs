//! Tests where reading resumes after corruption in each byte of a batch.

use super::*;
use bytes::Bytes;
use cairn_disk::DiskResult;
use cairn_record::{Batch, BatchBuilder, BatchOptions};

/// A segment in memory.
struct MemorySegment(Vec<u8>);

impl Pages for MemorySegment {
    fn len(&self) -> DiskResult<u64> {
        Ok(self.0.len() as u64)
    }
    fn slice(&self, position: u64, length: usize) -> DiskResult<Bytes> {
        let from = usize::try_from(position).expect("small");
        Ok(Bytes::copy_from_slice(&self.0[from..from + length]))
    }
    fn is_resident(&self, _position: u64, _length: usize) -> DiskResult<bool> {
        Ok(true)
    }
    fn prefault(&self, _position: u64, _length: usize) -> DiskResult<()> {
        Ok(())
    }
}

fn batch(base: i64, records: usize, value: &[u8]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for _ in 0..records {
        builder.append(1_000, None, Some(value), &[]).expect("fits");
    }
    let batch = Batch::parse(builder.finish().expect("a batch")).expect("parses");
    batch.stamp(base, 3, None).to_bytes().to_vec()
}

fn segment(batches: &[Vec<u8>], end: i64, gapless: bool) -> (MemorySegment, ByteRange) {
    let bytes = batches.concat();
    let byte_range = ByteRange {
        position: 0,
        offset: Offset(0),
        limit: bytes.len() as u64,
        trusted_from: u64::MAX,
        gapless,
        end: Offset(end),
        paging: Paging::Read,
    };
    (MemorySegment(bytes), byte_range)
}

/// Returns the position of the first corruption, and the offset and position where reading resumes.
fn find_corruption(file: &MemorySegment, byte_range: ByteRange) -> Option<(u64, (Offset, u64))> {
    let mut walk = Walk::new(file, byte_range);
    loop {
        match walk.peek_verified() {
            Ok(Some(header)) => walk.advance(&header),
            Ok(None) => return None,
            Err(crate::segment::scan::WalkError::Bad(bad)) => {
                return Some((
                    bad.position,
                    find_next_readable(file, byte_range, &bad, |_| Ok(None)).expect("readable"),
                ));
            }
            Err(error) => panic!("{error:?}"),
        }
    }
}

#[test]
fn flipped_bit_at_any_position_loses_only_one_batch() {
    // A record value that is itself a batch must not be mistaken for one.
    let inner = batch(5, 1, b"inner");
    let batches = [batch(0, 2, b"a"), batch(2, 3, &inner), batch(5, 1, b"c"), batch(6, 4, b"d")];
    let from = batches[0].len();
    let resume_position = (batches[0].len() + batches[1].len()) as u64;
    let (mut file, byte_range) = segment(&batches, 10, true);
    assert!(find_corruption(&file, byte_range).is_none());
    for at in from..from + batches[1].len() {
        for bit in [0, 3, 7] {
            file.0[at] ^= 1 << bit;
            match find_corruption(&file, byte_range) {
                // No checksum covers the leader epoch; the log's epoch cache detects that corruption.
                None => assert!((from + 12..from + 16).contains(&at), "byte {at}, bit {bit}"),
                Some(found) => {
                    assert_eq!(found, (from as u64, (Offset(5), resume_position)), "byte {at}, bit {bit}");
                }
            }
            file.0[at] ^= 1 << bit;
        }
    }
}

#[test]
fn reading_resumes_at_segment_end_if_no_intact_batch_follows() {
    let batches = [batch(0, 2, b"a"), batch(2, 3, b"b"), batch(5, 1, b"c")];
    let (mut file, byte_range) = segment(&batches, 6, true);
    let from = batches[0].len();
    file.0[from..].fill(0);
    assert_eq!(find_corruption(&file, byte_range), Some((from as u64, (Offset(6), byte_range.limit))));
}

#[test]
fn reading_resumes_across_an_offset_gap_after_corruption() {
    let batches = [batch(1, 2, b"a"), batch(7, 3, b"b"), batch(20, 1, b"c"), batch(24, 1, b"d")];
    let (mut file, byte_range) = segment(&batches, 30, false);
    let from = batches[0].len();
    let resume_position = (batches[0].len() + batches[1].len()) as u64;
    // A checksum does not show which field is corrupt, so the batch may have had any offset up to the next batch.
    for at in [from + 9, from + 26, from + 50, from + 65] {
        file.0[at] ^= 2;
        assert_eq!(
            find_corruption(&file, byte_range),
            Some((from as u64, (Offset(20), resume_position))),
            "byte {at}"
        );
        file.0[at] ^= 2;
    }
}

#[test]
fn reading_resumes_at_a_last_batch_without_records() {
    let emptied = Batch::parse(batch(5, 1, b"b").into()).expect("parses").emptied();
    let batches = [batch(0, 2, b"a"), emptied.bytes().to_vec()];
    let (mut file, byte_range) = segment(&batches, 6, false);
    file.0[MAGIC.0] = 0;
    assert_eq!(find_corruption(&file, byte_range), Some((0, (Offset(5), batches[0].len() as u64))));
}
