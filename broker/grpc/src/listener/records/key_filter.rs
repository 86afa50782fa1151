//! Selects the records of one key from fetched batches. Does no I/O.
//!
//! A key that names a schema can be compared only once the caller has fetched that schema, so [`scan`] returns such records as
//! candidates. The caller decides on those of each schema with [`decide`].

use super::decode::{self, Bounds, Page, Unreadable};
use bytes::Bytes;
use cairn_proto::{
    record::{
        Record,
        schema_id::{Framed, Part, SchemaId},
    },
    v1,
};
use cairn_schema::{KeyText, Schema};
use cairn_service::leaders::Position;
use std::{
    borrow::Cow,
    collections::BTreeMap,
    ops::ControlFlow::{Break, Continue},
};

/// A scan ends after this many decompressed bytes.
pub(super) const SCAN_BYTES_MAX: usize = 8 << 20;
/// What a record counts for in addition to its key and value. It is about the memory of a candidate.
const RECORD_BYTES: usize = 192;
/// The most schemas of one scan. Binary keys can appear to name any number of them.
const SCHEMAS_MAX: usize = 16;

/// The key to find.
#[derive(Debug)]
pub(super) enum Sought {
    Bytes(Bytes),
    Text { key: KeyText, bytes: usize },
}

/// The offset and the body of each key that names one schema.
pub(super) type Candidates = Vec<(i64, Bytes)>;

/// The result of [`scan`].
pub(super) struct Scan {
    /// The matches and the candidates.
    pub(super) page: Page,
    pub(super) candidates: BTreeMap<SchemaId, Candidates>,
}

/// The keys that [`decide`] could not decode.
#[derive(Debug, Default)]
pub(super) struct Undecoded {
    pub(super) offsets: Vec<i64>,
    /// The reason for the first one.
    pub(super) reason: String,
}

/// Scans the records from `start` to just before `end`, or fewer. Fails only if the first of them is unreadable.
pub(super) fn scan(
    sought: &Sought,
    fetched: v1::FetchResponse,
    start: Position,
    end: i64,
) -> Result<Scan, Unreadable> {
    let mut candidates = BTreeMap::<SchemaId, Candidates>::new();
    let mut scanned = 0;
    let select = |record: &Record| {
        if record.offset >= end || scanned >= SCAN_BYTES_MAX {
            return Break(());
        }
        let size = |part: &Option<Bytes>| part.as_ref().map_or(0, Bytes::len);
        scanned += RECORD_BYTES + size(&record.key) + size(&record.value) + record.headers.encoded_len();
        let Some(stored) = &record.key else { return Continue(false) };
        let (key, bytes) = match sought {
            Sought::Bytes(bytes) => return Continue(stored == bytes),
            Sought::Text { key, bytes } => (key, bytes),
        };
        let header = record.headers.last(Part::Key.header()).and_then(|header| header.value);
        // No schema has the id 0, which every small 64-bit integer seems to start with.
        let framed = Framed::parse(header.as_deref(), stored);
        let Some(framed) = framed.filter(|framed| !matches!(framed.id, SchemaId::Number(..=0))) else {
            return Continue(key.matches_plain(stored));
        };
        if candidates.len() == SCHEMAS_MAX && !candidates.contains_key(&framed.id) {
            return Break(());
        }
        // Decoding writes up to the length of the sought key.
        scanned += bytes;
        let body = match framed.body() {
            Cow::Borrowed(body) => stored.slice_ref(body),
            Cow::Owned(body) => body.into(),
        };
        candidates.entry(framed.id).or_default().push((record.offset, body));
        Continue(true)
    };
    let bounds = Bounds { records_max: usize::MAX, bytes_max: usize::MAX };
    let page = decode::selected(fetched.batches, &fetched.aborted, start, bounds, select)?;
    Ok(Scan { page, candidates })
}

/// Compares candidates by their schema, and removes those that do not match from `records`. The error in `schema` is why there
/// is none.
pub(super) fn decide(
    sought: &Sought,
    schema: &Result<Schema, String>,
    candidates: Candidates,
    records: &mut Vec<v1::StoredRecord>,
) -> Undecoded {
    let mut undecoded = Undecoded::default();
    let mut rejected = Vec::with_capacity(candidates.len());
    for (offset, body) in candidates {
        let outcome = match (sought, schema) {
            (Sought::Bytes(_), _) => Ok(false),
            (Sought::Text { key, .. }, Ok(schema)) => {
                key.matches_encoded(schema, &body).map_err(|error| error.to_string())
            }
            (Sought::Text { .. }, Err(reason)) => Err(reason.clone()),
        };
        if outcome != Ok(true) {
            rejected.push(offset);
        }
        if let Err(reason) = outcome {
            if undecoded.offsets.is_empty() {
                undecoded.reason = reason;
            }
            undecoded.offsets.push(offset);
        }
    }
    // Both are in offset order.
    let mut rejected = rejected.into_iter().peekable();
    records.retain(|record| rejected.next_if_eq(&record.offset).is_none());
    undecoded
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_proto::record::{BatchBuilder, BatchOptions, Compression};

    /// Returns the selected offsets, the next offset and the number of schemas.
    fn scan_for_ada(keys: &[Vec<u8>], value: &[u8], end: i64) -> (Vec<i64>, i64, usize) {
        let options = BatchOptions { compression: Compression::Lz4, ..BatchOptions::default() };
        let mut builder = BatchBuilder::new(options);
        for key in keys {
            builder.append(1, Some(key), Some(value), &[]).unwrap();
        }
        let fetched = v1::FetchResponse { batches: builder.finish().unwrap(), ..Default::default() };
        let sought = Sought::Text { key: KeyText::new("ada".into()), bytes: 3 };
        let Scan { page, candidates } =
            scan(&sought, fetched, Position { offset: 0, last_epoch: None }, end).unwrap();
        (page.records.iter().map(|record| record.offset).collect(), page.next.offset, candidates.len())
    }

    #[test]
    fn scan_selects_matches_and_candidates_before_the_end() {
        let keys = [b"bob".to_vec(), b"ada".to_vec(), vec![0; 8], vec![0, 0, 0, 0, 1, 2], b"ada".to_vec()];
        assert_eq!(scan_for_ada(&keys, b"", 4), (vec![1, 3], 4, 1));
    }

    #[test]
    fn scan_is_bounded_by_schemas_and_decompressed_bytes() {
        let keys = Vec::from_iter((1..=20).map(|id| vec![0, 0, 0, 0, id]));
        assert_eq!(scan_for_ada(&keys, b"", 20), (Vec::from_iter(0..16), 16, SCHEMAS_MAX));
        let keys = vec![b"bob".to_vec(); 3];
        assert_eq!(scan_for_ada(&keys, &vec![0; SCAN_BYTES_MAX / 2], 3), (vec![], 2, 0));
    }
}
