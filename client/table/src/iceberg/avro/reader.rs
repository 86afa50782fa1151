//! Reads a container file that any engine may have written.
//!
//! Time and memory are bounded whatever the file declares: the reader limits the decompressed bytes and the number of values,
//! and reserves memory for no declared count.

use std::borrow::Cow;
use std::io::Read;

use cairn_record::varint::read_varlong;

use super::types::Type;
use super::{CODEC_KEY, MAGIC, Malformed, SCHEMA_KEY, SYNC_BYTES};

/// The limit for all of a file's records after decompression.
const PLAIN_BYTES_MAX: usize = 32 << 20;
/// The limit for a file's values. A manifest list has about 20 for each manifest.
const VALUES_MAX: usize = 2 << 20;
/// Other engines fill a manifest up to 8 MiB after compression, which can be tens of millions of values.
const LARGE_FILE_FACTOR: usize = 64;
/// Nulls and records occupy no bytes, so a short file could otherwise declare any number of them.
const VALUES_PER_BYTE: usize = 4;
const HEADER_ENTRIES_MAX: usize = 256;
/// Snappy cannot compress better than this.
const SNAPPY_RATIO_MAX: usize = 32;

const TRUNCATED: Malformed = "the file is truncated";
const TOO_LARGE: Malformed = "the file is too large";
const BAD_BLOCK: Malformed = "a compressed block is corrupt";

/// A decoded value. A union is the value of its branch.
#[derive(Debug, PartialEq)]
pub(crate) enum Value<'a> {
    Null,
    Boolean(bool),
    Long(i64),
    Bytes(&'a [u8]),
    Array(Vec<Value<'a>>),
    /// The fields that have an Iceberg field id.
    Record(Vec<(i64, Value<'a>)>),
}

impl<'a> Value<'a> {
    /// Returns a record's field by its Iceberg field id, unless it is absent or null.
    pub(crate) fn field(&self, id: i64) -> Option<&Self> {
        let Self::Record(fields) = self else { return None };
        fields.iter().find(|(other, value)| *other == id && *value != Self::Null).map(|(_, value)| value)
    }

    pub(crate) fn boolean(&self, id: i64) -> Option<bool> {
        if let Self::Boolean(value) = self.field(id)? { Some(*value) } else { None }
    }

    pub(crate) fn long(&self, id: i64) -> Option<i64> {
        self.field(id)?.as_long()
    }

    pub(crate) fn as_long(&self) -> Option<i64> {
        if let Self::Long(value) = self { Some(*value) } else { None }
    }

    pub(crate) fn bytes(&self, id: i64) -> Option<&'a [u8]> {
        if let Self::Bytes(value) = self.field(id)? { Some(*value) } else { None }
    }

    pub(crate) fn array(&self, id: i64) -> Option<&[Self]> {
        if let Self::Array(items) = self.field(id)? { Some(items.as_slice()) } else { None }
    }
}

/// The bytes that remain to be decoded.
struct Cursor<'a>(&'a [u8]);

impl<'a> Cursor<'a> {
    fn take(&mut self, length: usize) -> Result<&'a [u8], Malformed> {
        let (taken, rest) = self.0.split_at_checked(length).ok_or(TRUNCATED)?;
        self.0 = rest;
        Ok(taken)
    }

    fn byte(&mut self) -> Result<u8, Malformed> {
        self.take(1)?.first().copied().ok_or(TRUNCATED)
    }

    fn long(&mut self) -> Result<i64, Malformed> {
        read_varlong(|| self.byte())?.ok_or("a number is too long")
    }

    fn length(&mut self) -> Result<usize, Malformed> {
        usize::try_from(self.long()?).or(Err("a length is negative"))
    }

    fn bytes(&mut self) -> Result<&'a [u8], Malformed> {
        let length = self.length()?;
        self.take(length)
    }

    /// Decodes the items of an array or a map.
    fn items<T>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Result<T, Malformed>,
    ) -> Result<Vec<T>, Malformed> {
        let mut items = Vec::new();
        loop {
            let count = self.long()?;
            if count == 0 {
                return Ok(items);
            }
            // The block's size in bytes follows a negative count.
            if count < 0 {
                self.long()?;
            }
            for _ in 0..count.unsigned_abs() {
                items.push(item(self)?);
            }
        }
    }

    fn value(&mut self, of_type: &Type, values_left: &mut usize) -> Result<Value<'a>, Malformed> {
        *values_left = values_left.checked_sub(1).ok_or(TOO_LARGE)?;
        Ok(match of_type {
            Type::Null => Value::Null,
            Type::Boolean => Value::Boolean(self.byte()? != 0),
            Type::Long => Value::Long(self.long()?),
            Type::Bytes => Value::Bytes(self.bytes()?),
            Type::Fixed(size) => Value::Bytes(self.take(*size)?),
            Type::Array(item) => Value::Array(self.items(|cursor| cursor.value(item, values_left))?),
            Type::Union(branches) => {
                let branch = branches.get(self.length()?).ok_or("a union has no such branch")?;
                self.value(branch, values_left)?
            }
            Type::Record(fields) => {
                let mut values = Vec::new();
                for (id, field) in fields {
                    let value = self.value(field, values_left)?;
                    values.extend(id.map(|id| (id, value)));
                }
                Value::Record(values)
            }
        })
    }
}

/// A container file whose header has been parsed.
pub(crate) struct Container<'a> {
    header: Vec<(&'a [u8], &'a [u8])>,
    sync: &'a [u8],
    blocks: &'a [u8],
}

impl<'a> Container<'a> {
    pub(crate) fn parse(file: &'a [u8]) -> Result<Self, Malformed> {
        let mut cursor = Cursor(file.strip_prefix(MAGIC).ok_or("the file is not an Avro container")?);
        let mut entries_left = HEADER_ENTRIES_MAX;
        let header = cursor.items(|cursor| {
            entries_left = entries_left.checked_sub(1).ok_or(TOO_LARGE)?;
            Ok((cursor.bytes()?, cursor.bytes()?))
        })?;
        let sync = cursor.take(SYNC_BYTES)?;
        Ok(Self { header, sync, blocks: cursor.0 })
    }

    /// Returns a value of the header.
    pub(crate) fn property(&self, key: &str) -> Option<&'a [u8]> {
        self.header.iter().find(|(other, _)| *other == key.as_bytes()).map(|(_, value)| *value)
    }

    /// Returns a file with the first block's records and no compression, in which a fuzzer can change single values.
    pub(crate) fn uncompressed(&self) -> Option<Vec<u8>> {
        let schema = str::from_utf8(self.property(SCHEMA_KEY)?).ok()?;
        let mut blocks = Cursor(self.blocks);
        let count = blocks.length().ok()?;
        let plain = decompress(self.property(CODEC_KEY)?, blocks.bytes().ok()?, PLAIN_BYTES_MAX).ok()?;
        Some(super::writer::with_block(schema, &[], count, "null", &plain).to_vec())
    }

    /// Calls `visit` with each record.
    pub(crate) fn for_each(
        &self,
        visit: impl FnMut(&Value<'_>) -> Result<(), Malformed>,
    ) -> Result<(), Malformed> {
        self.read(1, visit)
    }

    /// Like [`for_each`](Self::for_each), for a caller that keeps little of each record.
    pub(crate) fn for_each_of_large_file(
        &self,
        visit: impl FnMut(&Value<'_>) -> Result<(), Malformed>,
    ) -> Result<(), Malformed> {
        self.read(LARGE_FILE_FACTOR, visit)
    }

    /// The limits apply to each block, and their product with `factor` to the file.
    fn read(
        &self,
        factor: usize,
        mut visit: impl FnMut(&Value<'_>) -> Result<(), Malformed>,
    ) -> Result<(), Malformed> {
        let record = Type::parse(self.property(SCHEMA_KEY).unwrap_or_default())?;
        let codec = self.property(CODEC_KEY).unwrap_or(b"null");
        let mut blocks = Cursor(self.blocks);
        let mut bytes_left = PLAIN_BYTES_MAX * factor;
        let mut values_left = VALUES_MAX * factor;
        while !blocks.0.is_empty() {
            let count = blocks.length()?;
            let packed = blocks.bytes()?;
            if blocks.take(SYNC_BYTES)? != self.sync {
                return Err("a block has the wrong sync marker");
            }
            let plain = decompress(codec, packed, bytes_left.min(PLAIN_BYTES_MAX))?;
            bytes_left = bytes_left.checked_sub(plain.len()).ok_or(TOO_LARGE)?;
            let allowed = values_left.min(VALUES_MAX).min(plain.len() * VALUES_PER_BYTE);
            let mut unused = allowed;
            let mut records = Cursor(&plain);
            for _ in 0..count {
                let value = records.value(&record, &mut unused)?;
                visit(&value)?;
            }
            if !records.0.is_empty() {
                return Err("a block is longer than its records");
            }
            values_left -= allowed - unused;
        }
        Ok(())
    }
}

/// Returns more than `limit` bytes, or an error, if the block is larger than that.
fn decompress<'a>(codec: &[u8], packed: &'a [u8], limit: usize) -> Result<Cow<'a, [u8]>, Malformed> {
    let plain = match codec {
        b"null" => return Ok(Cow::Borrowed(packed)),
        b"deflate" => read_at_most(flate2::bufread::DeflateDecoder::new(packed), limit + 1)?,
        b"zstandard" => {
            read_at_most(zstd::stream::read::Decoder::with_buffer(packed).or(Err(BAD_BLOCK))?, limit + 1)?
        }
        b"snappy" => {
            let (body, checksum) = packed.split_last_chunk::<4>().ok_or(TRUNCATED)?;
            let declared = snap::raw::decompress_len(body).or(Err(BAD_BLOCK))?;
            if declared > limit.min(body.len().saturating_mul(SNAPPY_RATIO_MAX)) {
                return Err(TOO_LARGE);
            }
            let plain = snap::raw::Decoder::new().decompress_vec(body).or(Err(BAD_BLOCK))?;
            let mut crc = flate2::Crc::new();
            crc.update(&plain);
            if crc.sum() != u32::from_be_bytes(*checksum) {
                return Err(BAD_BLOCK);
            }
            plain
        }
        _ => return Err("the Avro codec is not null, deflate, snappy or zstandard"),
    };
    Ok(Cow::Owned(plain))
}

fn read_at_most(decoder: impl Read, limit: usize) -> Result<Vec<u8>, Malformed> {
    let mut plain = Vec::new();
    decoder.take(limit as u64).read_to_end(&mut plain).or(Err(BAD_BLOCK))?;
    Ok(plain)
}
