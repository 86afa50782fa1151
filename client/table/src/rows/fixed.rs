//! The columns that every row has, whatever the format.

use super::{
    buffer::{Levels, RowBuffer, Value},
    convert::valid_timestamp,
    misfit::Misfit,
};
use crate::schema::{Field, Primitive, Type};
use bytes::Bytes;
use cairn_client::{ConsumedRecord, Headers};
use cairn_record::varint::put_varlong;
use std::borrow::Cow;

/// The name of the column of offsets.
pub(super) const OFFSET: &str = "_offset";
pub(super) const KEY: &str = "_key";
/// The name of the column of decoded keys, unless a field has taken it.
pub(super) const DECODED_KEY: &str = "_key_json";
const HEADERS: &str = "_headers";
/// The fixed columns that another engine may drop. The others identify a row, or keep what does not fit.
pub(super) const DROPPABLE: [&str; 2] = [KEY, HEADERS];
/// Takes the place of the Parquet column of a dropped one.
pub(super) const DROPPED: usize = usize::MAX;

/// The names and types in order. `None` is the type of the headers.
pub(super) const COLUMNS: [(&str, Option<Primitive>); 7] = [
    ("_topic_partition", Some(Primitive::Int)),
    (OFFSET, Some(Primitive::Long)),
    ("_timestamp", Some(Primitive::Timestamptz)),
    (KEY, Some(Primitive::Binary)),
    (HEADERS, None),
    ("_value", Some(Primitive::Binary)),
    ("_error", Some(Primitive::String)),
];

/// The Parquet encoder needs all values of a row at once, and 36 bytes for each.
pub(super) const HEADERS_MAX: usize = 100_000;
/// The key of the only entry in `_headers` if the real ones do not fit.
const ENCODED_HEADERS: &str = "cairn.encoded-headers";

const PRESENT: Levels = Levels { definition: 1, repetition: 0 };

/// Returns the column `_headers`, with four ids that start at `id`.
pub(super) fn headers_field(id: i32) -> Field {
    let key = Field::optional(id + 2, "key", Primitive::String);
    let value = Field::optional(id + 3, "value", Primitive::Binary);
    let element = Field::optional(id + 1, "element", Type::Struct(vec![key, value]));
    Field::optional(id, HEADERS, Type::List(Box::new(element)))
}

/// Writes the fixed columns of a record's row.
pub(super) struct FixedRow<'a> {
    pub(super) buffer: &'a mut RowBuffer,
    /// The first Parquet column of each of the [`COLUMNS`].
    pub(super) leaves: [usize; 7],
    /// Bytes of at least this size are not copied. The caller must then encode the buffer at once, because they keep the
    /// record's whole batch in memory.
    pub(super) shared_from: usize,
    /// Whether `_value` is also set in a row without an error.
    pub(super) keeps_value: bool,
}

impl FixedRow<'_> {
    /// Writes the decoded key to its Parquet column.
    pub(super) fn write_decoded_key(&mut self, leaf: usize, key: &str) {
        self.buffer.push(leaf, PRESENT, Some(Value::Bytes(Cow::Borrowed(key.as_bytes()))));
    }

    /// `misfit` is the problem of the record's value. Returns the row's `_error`.
    pub(super) fn write(mut self, record: &ConsumedRecord, misfit: Option<Misfit>) -> Option<String> {
        let [partition, offset, timestamp, key, headers, value, error] = self.leaves;
        self.buffer.push(partition, PRESENT, Some(Value::Integer(record.partition.into())));
        self.buffer.push(offset, PRESENT, Some(Value::Integer(record.offset.into())));
        let timestamp_misfit = self.timestamp(timestamp, record.timestamp_ms);
        if let Some(bytes) = record.key.as_ref().filter(|_| key != DROPPED) {
            self.bytes(key, PRESENT, bytes);
        }
        let headers_misfit = if headers == DROPPED { None } else { self.headers(headers, &record.headers) };
        let misfits = [misfit, timestamp_misfit, headers_misfit].into_iter().flatten();
        let reason = misfits.map(|misfit| misfit.to_string()).reduce(|all, next| format!("{all}; {next}"));
        if let Some(reason) = &reason {
            self.buffer.push(error, PRESENT, Some(Value::Bytes(Cow::Borrowed(reason.as_bytes()))));
        } else if !self.keeps_value {
            return None;
        }
        if let Some(bytes) = &record.value {
            self.bytes(value, PRESENT, bytes);
        }
        reason
    }

    fn bytes(&mut self, leaf: usize, levels: Levels, bytes: &Bytes) {
        let is_shared = bytes.len() >= self.shared_from;
        let value =
            if is_shared { Value::Shared(bytes) } else { Value::Bytes(Cow::Borrowed(bytes.as_ref())) };
        self.buffer.push(leaf, levels, Some(value));
    }

    fn timestamp(&mut self, leaf: usize, timestamp_ms: i64) -> Option<Misfit> {
        if timestamp_ms == -1 {
            return None;
        }
        let Some(micros) = valid_timestamp(i128::from(timestamp_ms) * 1000) else {
            return Some(Misfit::new(format_args!(
                "the timestamp {timestamp_ms} is outside the years 1 to 9999"
            )));
        };
        self.buffer.push(leaf, PRESENT, Some(Value::Integer(micros)));
        None
    }

    fn headers(&mut self, leaf: usize, headers: &Headers) -> Option<Misfit> {
        let problem = if headers.len() > HEADERS_MAX {
            format!("the record has more than {HEADERS_MAX} headers")
        } else if headers.iter().any(|header| header.key_str().is_err()) {
            "a header's key is not UTF-8".to_owned()
        } else {
            if headers.is_empty() {
                self.buffer.push(leaf, PRESENT, None);
                self.buffer.push(leaf + 1, PRESENT, None);
            }
            for (index, header) in headers.iter().enumerate() {
                self.header(leaf, u8::from(index > 0), &header.key, header.value.as_ref());
            }
            return None;
        };
        self.header(leaf, 0, &Bytes::from_static(ENCODED_HEADERS.as_bytes()), Some(&encode(headers)));
        Some(Misfit::new(format_args!("{problem}, so the header `{ENCODED_HEADERS}` holds all of them")))
    }

    fn header(&mut self, leaf: usize, repetition: u8, key: &Bytes, value: Option<&Bytes>) {
        // The list, its item, the struct and the member are present.
        let levels = Levels { definition: 4, repetition };
        self.bytes(leaf, levels, key);
        match value {
            Some(value) => self.bytes(leaf + 1, levels, value),
            None => self.buffer.push(leaf + 1, Levels { definition: 3, repetition }, None),
        }
    }
}

/// Encodes headers as a Kafka record does: each key and value follows its length as a zigzag varint, which is -1 for null.
fn encode(headers: &Headers) -> Bytes {
    let mut encoded = Vec::new();
    for part in headers.iter().flat_map(|header| [Some(header.key), header.value]) {
        let length = part.as_ref().map_or(-1, |bytes| i64::try_from(bytes.len()).unwrap_or(i64::MAX));
        put_varlong(&mut encoded, length);
        encoded.extend_from_slice(part.as_deref().unwrap_or_default());
    }
    encoded.into()
}
