//! The entry that a leaf hashes. Every offset has one, so a removed record cannot pass for a gap.
//!
//! An entry is a type (1 byte) and the offset (8). A record's entry continues with the timestamp (8), key, value, header count (4)
//! and each header's key and value. A byte string has a length (4), which is -1 for null. Numbers are big-endian.

use crate::SealError;
use bytes::{Buf as _, BufMut as _, Bytes};
use cairn_client::ConsumedRecord;

const NO_RECORD: u8 = 0;
const RECORD: u8 = 1;
const REMOVED: u8 = 2;

/// What the sealer found at one offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// The offset holds a transaction marker or an aborted record.
    NoRecord {
        /// The offset.
        offset: i64,
    },
    /// The offset holds a committed record.
    Record(EntryRecord),
    /// Retention or compaction removed the offset before the sealer read it.
    Removed {
        /// The offset.
        offset: i64,
    },
}

/// A sealed record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryRecord {
    /// The offset.
    pub offset: i64,
    /// The timestamp in milliseconds since the Unix epoch, or -1.
    pub timestamp_ms: i64,
    /// The key, if it is not null.
    pub key: Option<Bytes>,
    /// The value, if it is not null.
    pub value: Option<Bytes>,
    /// The key and value of each header, in order.
    pub headers: Vec<(Bytes, Option<Bytes>)>,
}

impl Entry {
    /// Returns the entry's offset.
    #[must_use]
    pub fn offset(&self) -> i64 {
        match self {
            Self::NoRecord { offset } | Self::Removed { offset } => *offset,
            Self::Record(record) => record.offset,
        }
    }

    /// Decodes one entry.
    ///
    /// # Errors
    /// Fails if the type is unknown, or if `bytes` is not exactly one entry.
    pub fn decode(mut bytes: Bytes) -> Result<Self, SealError> {
        let entry = match (bytes.try_get_u8(), bytes.try_get_i64()) {
            (Ok(NO_RECORD), Ok(offset)) => Some(Self::NoRecord { offset }),
            (Ok(RECORD), Ok(offset)) => decode_record(offset, &mut bytes).map(Self::Record),
            (Ok(REMOVED), Ok(offset)) => Some(Self::Removed { offset }),
            (Ok(kind), Ok(_)) => {
                let reason = format!("the entry has the unknown type {kind}: use a newer release of cairn");
                return Err(SealError::Invalid(reason));
            }
            _ => None,
        };
        entry
            .filter(|_| bytes.is_empty())
            .ok_or_else(|| SealError::Invalid("the entry is malformed".to_owned()))
    }
}

fn decode_record(offset: i64, bytes: &mut Bytes) -> Option<EntryRecord> {
    let timestamp_ms = bytes.try_get_i64().ok()?;
    let key = take_string(bytes)?;
    let value = take_string(bytes)?;
    let headers = (0..bytes.try_get_u32().ok()?).map(|_| Some((take_string(bytes)??, take_string(bytes)?)));
    Some(EntryRecord { offset, timestamp_ms, key, value, headers: headers.collect::<Option<_>>()? })
}

/// Returns `None` if the string is malformed, and `Some(None)` if it is null.
fn take_string(bytes: &mut Bytes) -> Option<Option<Bytes>> {
    match bytes.try_get_i32().ok()? {
        -1 => Some(None),
        length => {
            let length = usize::try_from(length).ok().filter(|length| *length <= bytes.len())?;
            Some(Some(bytes.split_to(length)))
        }
    }
}

/// Encodes entries into one reused buffer.
#[derive(Debug, Default)]
pub struct EntryEncoder {
    buffer: Vec<u8>,
}

impl EntryEncoder {
    /// Encodes an [`Entry::Record`].
    pub fn record(&mut self, record: &ConsumedRecord) -> &[u8] {
        self.begin(RECORD, record.offset);
        self.buffer.put_i64(record.timestamp_ms);
        self.put_string(record.key.as_deref());
        self.put_string(record.value.as_deref());
        self.put_length(record.headers.len());
        for header in record.headers.iter() {
            self.put_string(Some(&header.key));
            self.put_string(header.value.as_deref());
        }
        &self.buffer
    }

    /// Encodes an [`Entry::NoRecord`].
    pub fn no_record(&mut self, offset: i64) -> &[u8] {
        self.begin(NO_RECORD, offset)
    }

    /// Encodes an [`Entry::Removed`].
    pub fn removed(&mut self, offset: i64) -> &[u8] {
        self.begin(REMOVED, offset)
    }

    fn begin(&mut self, kind: u8, offset: i64) -> &[u8] {
        self.buffer.clear();
        self.buffer.put_u8(kind);
        self.buffer.put_i64(offset);
        &self.buffer
    }

    fn put_string(&mut self, string: Option<&[u8]>) {
        match string {
            Some(string) => {
                self.put_length(string.len());
                self.buffer.put_slice(string);
            }
            None => self.buffer.put_i32(-1),
        }
    }

    /// A batch stores its lengths as 32-bit numbers too, so every length fits.
    fn put_length(&mut self, length: usize) {
        self.buffer.put_i32(i32::try_from(length).unwrap_or(i32::MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_is_fixed_and_distinguishes_null_from_empty() {
        let mut record = ConsumedRecord::new("t", 0, 7);
        record.timestamp_ms = 9;
        record.value = Some(Bytes::new());
        let mut encoder = EntryEncoder::default();
        assert_eq!(
            encoder.record(&record),
            b"\x01\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x09\xff\xff\xff\xff\0\0\0\0\0\0\0\0"
        );
        assert_eq!(encoder.no_record(7), b"\0\0\0\0\0\0\0\0\x07");
        assert_eq!(encoder.removed(7), b"\x02\0\0\0\0\0\0\0\x07");
    }

    #[test]
    fn decoding_accepts_exactly_one_entry() {
        let bytes = b"\x01\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x09\0\0\0\x01k\xff\xff\xff\xff\0\0\0\x01\0\0\0\x01h\0\0\0\0";
        let key = Some("k".into());
        let headers = vec![("h".into(), Some(Bytes::new()))];
        let record = EntryRecord { offset: 7, timestamp_ms: 9, key, value: None, headers };
        assert_eq!(Entry::decode(Bytes::from_static(bytes)).unwrap(), Entry::Record(record));
        for length in 0..bytes.len() {
            assert!(Entry::decode(Bytes::from_static(&bytes[..length])).is_err(), "{length} bytes");
        }
        assert!(Entry::decode([&bytes[..], &[0]].concat().into()).is_err());
        assert!(Entry::decode(vec![3; 9].into()).unwrap_err().to_string().contains("newer release"));
    }
}
