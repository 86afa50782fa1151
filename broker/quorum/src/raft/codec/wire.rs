//! The encoding of the quorum's log entries and messages: big-endian numbers and length-prefixed bytes. The reader
//! checks every declared length against the remaining bytes.

use bytes::{BufMut, Bytes, BytesMut};

/// The bytes cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed: {0}")]
pub(crate) struct Malformed(pub(in crate::raft) &'static str);

/// Reads values from the front of a buffer.
pub(in crate::raft) struct Reader(pub(in crate::raft) Bytes);

impl Reader {
    fn array<const LENGTH: usize>(&mut self) -> Result<[u8; LENGTH], Malformed> {
        let value = *self.0.first_chunk::<LENGTH>().ok_or(Malformed("unexpected end of data"))?;
        let _ = self.0.split_to(LENGTH);
        Ok(value)
    }

    pub(in crate::raft) fn u8(&mut self) -> Result<u8, Malformed> {
        self.array::<1>().map(|[value]| value)
    }

    pub(in crate::raft) fn flag(&mut self) -> Result<bool, Malformed> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(Malformed("a flag is neither 0 nor 1")),
        }
    }

    pub(in crate::raft) fn u32(&mut self) -> Result<u32, Malformed> {
        self.array().map(u32::from_be_bytes)
    }

    pub(in crate::raft) fn u64(&mut self) -> Result<u64, Malformed> {
        self.array().map(u64::from_be_bytes)
    }

    pub(in crate::raft) fn bytes(&mut self) -> Result<Bytes, Malformed> {
        let length = usize::try_from(self.u32()?).or(Err(Malformed("a length is out of range")))?;
        if length > self.0.len() {
            return Err(Malformed("a length exceeds the remaining bytes"));
        }
        Ok(self.0.split_to(length))
    }

    pub(in crate::raft) fn text(&mut self) -> Result<String, Malformed> {
        String::from_utf8(self.bytes()?.to_vec()).or(Err(Malformed("a text is not UTF-8")))
    }

    /// Reads a count of items, each at least `bytes_min` bytes long.
    pub(in crate::raft) fn count(&mut self, bytes_min: usize) -> Result<usize, Malformed> {
        let count = usize::try_from(self.u32()?).or(Err(Malformed("a count is out of range")))?;
        if count > self.0.len() / bytes_min.max(1) {
            return Err(Malformed("a count exceeds the remaining bytes"));
        }
        Ok(count)
    }

    pub(in crate::raft) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(in crate::raft) fn end(&self) -> Result<(), Malformed> {
        if self.0.is_empty() { Ok(()) } else { Err(Malformed("unexpected trailing bytes")) }
    }
}

/// Appends values to a buffer.
#[derive(Default)]
pub(in crate::raft) struct Writer(pub(in crate::raft) BytesMut);

impl Writer {
    pub(in crate::raft) fn u8(&mut self, value: u8) -> &mut Self {
        self.0.put_u8(value);
        self
    }

    pub(in crate::raft) fn flag(&mut self, value: bool) -> &mut Self {
        self.u8(u8::from(value))
    }

    pub(in crate::raft) fn u32(&mut self, value: u32) -> &mut Self {
        self.0.put_u32(value);
        self
    }

    pub(in crate::raft) fn u64(&mut self, value: u64) -> &mut Self {
        self.0.put_u64(value);
        self
    }

    /// Writes a length or a count. The quorum's values are far below the `u32` limit.
    pub(in crate::raft) fn count(&mut self, count: usize) -> &mut Self {
        match u32::try_from(count) {
            Ok(count) => self.u32(count),
            Err(_) => panic!("count {count} is too large for a message"),
        }
    }

    pub(in crate::raft) fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.count(bytes.len());
        self.0.put_slice(bytes);
        self
    }

    pub(in crate::raft) fn finish(&mut self) -> Bytes {
        self.0.split().freeze()
    }
}
