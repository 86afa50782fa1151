//! The frame that indexes, manifests and pages share: magic, format number, body, CRC-32. Numbers are little-endian.

use bytes::{BufMut, Bytes};
use cairn_base::ids::Offset;
use uuid::Uuid;

/// The only format so far.
const FORMAT: u32 = 1;

/// Why an object cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    /// The bytes are not what a broker wrote.
    #[error("{0}")]
    Corrupt(&'static str),
    /// The object is intact, and a later version wrote it.
    #[error("format {0} needs a newer version of Cairn: upgrade this broker")]
    Unsupported(u32),
}

const TRUNCATED: FormatError = FormatError::Corrupt("unexpected end of data");

/// Fails with `problem` unless `condition` holds.
pub(super) fn require(condition: bool, problem: &'static str) -> Result<(), FormatError> {
    if condition { Ok(()) } else { Err(FormatError::Corrupt(problem)) }
}

/// Frames the body that `write` appends.
pub(super) fn encode(magic: [u8; 4], write: impl FnOnce(&mut Vec<u8>)) -> Bytes {
    let mut out = magic.to_vec();
    out.put_u32_le(FORMAT);
    write(&mut out);
    out.put_u32_le(crc32fast::hash(&out));
    out.into()
}

/// Appends a count and the items.
pub(super) fn put_list<T>(out: &mut Vec<u8>, items: &[T], write: impl Fn(&T, &mut Vec<u8>)) {
    out.put_u64_le(items.len() as u64);
    for item in items {
        write(item, out);
    }
}

/// Checks a frame, and passes its body to `read`, which must consume all of it.
pub(super) fn decode<T>(
    magic: [u8; 4],
    bytes: &[u8],
    read: impl FnOnce(&mut Cursor<'_>) -> Result<T, FormatError>,
) -> Result<T, FormatError> {
    let (framed, crc) = bytes.split_last_chunk().ok_or(TRUNCATED)?;
    require(crc32fast::hash(framed) == u32::from_le_bytes(*crc), "checksum mismatch")?;
    let mut cursor = Cursor(framed);
    require(cursor.array::<4>()? == magic, "wrong kind of object")?;
    let format = cursor.u32()?;
    if format != FORMAT {
        return Err(FormatError::Unsupported(format));
    }
    let value = read(&mut cursor)?;
    require(cursor.0.is_empty(), "unexpected bytes after the end")?;
    Ok(value)
}

/// The unread part of a body.
pub(super) struct Cursor<'a>(&'a [u8]);

impl<'a> Cursor<'a> {
    fn array<const N: usize>(&mut self) -> Result<[u8; N], FormatError> {
        let (taken, rest) = self.0.split_first_chunk().ok_or(TRUNCATED)?;
        self.0 = rest;
        Ok(*taken)
    }

    pub(super) fn rest(&mut self) -> &'a [u8] {
        std::mem::take(&mut self.0)
    }

    pub(super) fn bool(&mut self) -> Result<bool, FormatError> {
        let [byte] = self.array()?;
        require(byte <= 1, "invalid flag").map(|()| byte == 1)
    }

    pub(super) fn u32(&mut self) -> Result<u32, FormatError> {
        self.array().map(u32::from_le_bytes)
    }

    pub(super) fn i32(&mut self) -> Result<i32, FormatError> {
        self.array().map(i32::from_le_bytes)
    }

    pub(super) fn u64(&mut self) -> Result<u64, FormatError> {
        self.array().map(u64::from_le_bytes)
    }

    pub(super) fn i64(&mut self) -> Result<i64, FormatError> {
        self.array().map(i64::from_le_bytes)
    }

    pub(super) fn uuid(&mut self) -> Result<Uuid, FormatError> {
        self.array().map(Uuid::from_bytes)
    }

    pub(super) fn offset(&mut self) -> Result<Offset, FormatError> {
        let offset = self.i64()?;
        require(offset >= 0, "negative offset").map(|()| Offset(offset))
    }

    /// Reads a count and that many items of `item_bytes` each. Allocates only if the input can hold them.
    pub(super) fn list<T>(
        &mut self,
        item_bytes: usize,
        mut read: impl FnMut(&mut Self) -> Result<T, FormatError>,
    ) -> Result<Vec<T>, FormatError> {
        let count = usize::try_from(self.u64()?).unwrap_or(usize::MAX);
        require(count <= self.0.len() / item_bytes, "a count exceeds the data")?;
        let mut items = Vec::with_capacity(count);
        for _ in 0..count {
            items.push(read(self)?);
        }
        Ok(items)
    }
}
