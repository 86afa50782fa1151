//! Encodes Avro values, and wraps records in a container. Its codec is deflate, which every Avro reader must support.

use std::io::Write as _;

use bytes::Bytes;
use cairn_record::varint::put_varlong;
use flate2::{Compression, write::DeflateEncoder};
use uuid::Uuid;

use super::{CODEC_KEY, MAGIC, SCHEMA_KEY};

/// Appends values in Avro's binary encoding.
#[derive(Default)]
pub(crate) struct Encoder(pub(crate) Vec<u8>);

impl Encoder {
    /// Also encodes an `int`.
    pub(crate) fn long(&mut self, value: i64) {
        put_varlong(&mut self.0, value);
    }

    pub(crate) fn boolean(&mut self, value: bool) {
        self.0.push(u8::from(value));
    }

    /// Also encodes a `string`.
    pub(crate) fn bytes(&mut self, value: &[u8]) {
        self.length(value.len());
        self.0.extend_from_slice(value);
    }

    /// Encodes a union of `null` and another type, in that order.
    pub(crate) fn optional<T>(&mut self, value: Option<T>, encode: impl FnOnce(&mut Self, T)) {
        self.long(i64::from(value.is_some()));
        if let Some(value) = value {
            encode(self, value);
        }
    }

    /// Encodes the first branch of such a union.
    pub(crate) fn null(&mut self) {
        self.long(0);
    }

    /// Encodes an array or a map as one block.
    pub(crate) fn items<T>(&mut self, items: &[T], encode: impl Fn(&mut Self, &T)) {
        if !items.is_empty() {
            self.length(items.len());
        }
        for item in items {
            encode(self, item);
        }
        self.long(0);
    }

    fn length(&mut self, length: usize) {
        self.long(i64::try_from(length).unwrap_or(i64::MAX));
    }
}

/// Returns a file with `count` encoded `records`. Its header has `properties` besides Avro's own keys.
pub(crate) fn container(schema: &str, properties: &[(&str, &[u8])], count: usize, records: &[u8]) -> Bytes {
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::default());
    match encoder.write_all(records).and_then(|()| encoder.finish()) {
        Ok(block) => with_block(schema, properties, count, "deflate", &block),
        Err(_) => with_block(schema, properties, count, "null", records),
    }
}

/// Like [`container`], for records that `codec` has already compressed.
pub(super) fn with_block(
    schema: &str,
    properties: &[(&str, &[u8])],
    count: usize,
    codec: &str,
    block: &[u8],
) -> Bytes {
    let sync = Uuid::new_v4().into_bytes();
    let mut header = vec![(SCHEMA_KEY, schema.as_bytes()), (CODEC_KEY, codec.as_bytes())];
    header.extend_from_slice(properties);
    let mut file = Encoder(MAGIC.to_vec());
    file.items(&header, |file, (key, value)| {
        file.bytes(key.as_bytes());
        file.bytes(value);
    });
    file.0.extend_from_slice(&sync);
    if count > 0 {
        file.length(count);
        file.bytes(block);
        file.0.extend_from_slice(&sync);
    }
    file.0.into()
}
