//! Entry points for fuzz targets and property tests. Each accepts arbitrary bytes, must not panic, and returns whether
//! anything decoded.
//!
//! Each decodes the input as is, and again with a valid magic and checksum, to reach the code after those checks. A
//! decoded value must survive an encode/decode round trip and hold no more entries than the input has room for.

pub use crate::journal::fuzz_journal_frame;

use crate::{
    LogOptions,
    decode::{Cursor, append_checksum},
    segment::index::{ENTRY_BYTES, Index},
    state::{LogState, checkpoint::Checkpoint, producers::Producers},
};
use cairn_base::ids::Offset;
use std::path::Path;

const INDEX_INTERVAL_BYTES: u64 = 4096;
/// Magic and version of an index file and of a producer snapshot. In both, the offset from the file name follows.
const INDEX_HEAD: &[u8; 5] = b"CIDX\x01";
const GAPS_INDEX_HEAD: &[u8; 5] = b"CIDX\x02";
const PRODUCERS_HEAD: &[u8; 5] = b"CPRD\x01";
/// Realistic offsets: no log comes close to `i64::MAX`.
const OFFSETS: std::ops::Range<i64> = 0..1 << 62;

/// Decodes `data` as an index file.
pub fn index(data: &[u8]) -> bool {
    let mut decoded = false;
    for file in
        [data.to_vec(), with_valid_checksum(INDEX_HEAD, data), with_valid_checksum(GAPS_INDEX_HEAD, data)]
    {
        let Some(base) = offset_of(&file) else { continue };
        let Ok((index, segment_bytes)) = Index::decode_file(&file, base, INDEX_INTERVAL_BYTES) else {
            continue;
        };
        assert!(
            index.encode_file(segment_bytes) == file,
            "an index must encode to the bytes it was decoded from"
        );
        assert!(index.len() * ENTRY_BYTES <= file.len(), "an index holds more entries than bytes");
        for wanted in [i64::MIN, 0, base.get(), base.get() + 1000, i64::MAX] {
            let found = [index.lookup(Offset(wanted)), index.lookup_timestamp(wanted)];
            for (offset, position) in found {
                assert!(
                    offset >= base && position < segment_bytes.max(1),
                    "a lookup points outside the segment"
                );
            }
        }
        decoded = true;
    }
    decoded
}

/// Decodes `data` as a producer snapshot.
pub fn producer_snapshot(data: &[u8]) -> bool {
    let mut decoded = false;
    for file in [data.to_vec(), with_valid_checksum(PRODUCERS_HEAD, data)] {
        let Some(end) = offset_of(&file) else { continue };
        let Ok(producers) = Producers::decode_snapshot(&file, end) else { continue };
        let round_tripped = Producers::decode_snapshot(&producers.encode_snapshot(end), end);
        assert_eq!(round_tripped, Ok(producers), "a producer snapshot must survive a round trip");
        decoded = true;
    }
    decoded
}

/// Decodes `data` as a checkpoint file, as the content of one copy, and as one log's entry.
pub fn checkpoint(data: &[u8]) -> bool {
    let mut decoded = log_entry(data);
    // Half of the file is one copy: a header, then the content.
    let content = data.get(24..data.len() / 2).unwrap_or_default();
    for file in [data.to_vec(), Checkpoint::encode_copies(data), Checkpoint::encode_copies(content)] {
        let path = Path::new("checkpoint");
        let Ok(found) = Checkpoint::decode_file(path, &file) else { continue };
        let checkpoint = found.checkpoint;
        assert!(checkpoint.logs.len() * 12 <= file.len(), "a checkpoint holds more logs than bytes");
        decoded |= checkpoint.logs.values().filter(|entry| log_entry(entry)).count() > 0;
        let round_tripped =
            Checkpoint::decode_file(path, &checkpoint.encode_file()).map(|found| found.checkpoint);
        assert!(
            round_tripped.is_ok_and(|round_tripped| round_tripped == checkpoint),
            "a checkpoint must survive a round trip"
        );
    }
    decoded
}

/// Round-trips a log entry. `LogState` has no `PartialEq`, so this compares the encodings.
fn log_entry(entry: &[u8]) -> bool {
    let Some(state) = log_state(entry) else { return false };
    let written = state.encode();
    let round_tripped = log_state(&written).map(|round_tripped| round_tripped.encode());
    assert_eq!(round_tripped, Some(written), "a log's entry must survive a round trip");
    true
}

/// Decodes an entry and applies its producers to an empty snapshot.
fn log_state(entry: &[u8]) -> Option<LogState> {
    let (mut state, producer_delta) =
        LogState::decode(entry, LogOptions::default(), INDEX_INTERVAL_BYTES).ok()?;
    if state.snapshot_base.is_some() {
        let mut bytes = Cursor::new(&producer_delta);
        state.producers.decode_onto(&mut bytes).ok()?;
        bytes.finish().ok()?;
    }
    Some(state)
}

/// Returns `data` with the given magic and version and a valid checksum.
fn with_valid_checksum(head: &[u8; 5], data: &[u8]) -> Vec<u8> {
    let without_checksum = data.get(head.len()..data.len().saturating_sub(4)).unwrap_or_default();
    append_checksum([head.as_slice(), without_checksum].concat())
}

/// Returns the offset stored in the file, which must match the file's name.
fn offset_of(file: &[u8]) -> Option<Offset> {
    let bytes = file.get(INDEX_HEAD.len()..)?.first_chunk()?;
    Some(i64::from_le_bytes(*bytes)).filter(|offset| OFFSETS.contains(offset)).map(Offset)
}
