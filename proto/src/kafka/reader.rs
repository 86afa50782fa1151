//! A bounds-checked frame reader. It allocates nothing that the remaining bytes cannot fill, returns record data as
//! slices of the frame, and charges the decoded message's memory against the caller's limit.

use super::{
    error::{DecodeError, DecodeProblem},
    form::Form,
    primitives::Wire,
};
use bytes::Bytes;
use cairn_record::varint::read_unsigned;

/// The protocol's longest string, in bytes.
pub(super) const STRING_BYTES_MAX: usize = 0x7fff;

/// The field name that errors use for a position outside any field.
const NO_FIELD: &str = "the frame";

/// A frame and a read position in it.
#[derive(Debug, Clone)]
pub struct Reader {
    frame: Bytes,
    position: usize,
    /// The end of the frame or of the tagged field being read, less the bytes held back for later array elements.
    end: usize,
    /// The current field's name, for errors.
    field: &'static str,
    memory_left_bytes: usize,
    tagged_fields_read: usize,
    ignores_trailing_bytes: bool,
}

impl Reader {
    /// Creates a reader for `frame`, which excludes the 4-byte length prefix. Decoded strings and arrays may use at
    /// most `memory_bytes_max` bytes; record data is sliced from the frame and does not count. Without this limit, a
    /// frame could decode to about 25 times its size (an array of empty strings).
    #[must_use]
    pub fn new(frame: Bytes, memory_bytes_max: usize) -> Self {
        let end = frame.len();
        Self {
            frame,
            position: 0,
            end,
            field: NO_FIELD,
            memory_left_bytes: memory_bytes_max,
            tagged_fields_read: 0,
            ignores_trailing_bytes: false,
        }
    }

    /// Makes the reader accept bytes after the end of a message, as a Kafka broker does.
    #[must_use]
    pub fn ignoring_trailing_bytes(self) -> Self {
        Self { ignores_trailing_bytes: true, ..self }
    }

    /// Returns the number of tagged fields read so far, including skipped ones.
    #[must_use]
    pub fn tagged_fields_read(&self) -> usize {
        self.tagged_fields_read
    }

    /// Returns the number of unread bytes.
    #[must_use]
    pub fn remaining(&self) -> usize {
        self.end.saturating_sub(self.position)
    }

    /// Returns the unread bytes as a slice of the frame.
    #[must_use]
    pub fn rest(&self) -> Bytes {
        self.frame.slice(self.position..self.end.max(self.position))
    }

    /// Checks that the whole frame has been read.
    ///
    /// # Errors
    /// Unread bytes remain, and the reader does not [ignore them](Self::ignoring_trailing_bytes).
    pub fn finish(&mut self) -> Result<(), DecodeError> {
        self.field = NO_FIELD;
        match self.remaining() {
            0 => Ok(()),
            _ if self.ignores_trailing_bytes => Ok(()),
            extra_bytes => Err(self.error(DecodeProblem::TrailingBytes { extra_bytes })),
        }
    }

    /// Reads one field. Errors carry its name.
    pub(super) fn field<T: Wire>(&mut self, name: &'static str, form: Form) -> Result<T, DecodeError> {
        self.field = name;
        T::decode(self, form)
    }

    pub(super) fn error(&self, problem: DecodeProblem) -> DecodeError {
        DecodeError { field: self.field, position: self.position, problem }
    }

    /// The next `N` bytes.
    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let range = self.claim(N)?;
        let found = self.frame.get(range).and_then(|bytes| bytes.first_chunk::<N>());
        found.copied().ok_or_else(|| self.truncated(N))
    }

    /// The next `length` bytes, as a slice of the frame.
    pub(super) fn slice(&mut self, length: usize) -> Result<Bytes, DecodeError> {
        let range = self.claim(length)?;
        Ok(self.frame.slice(range))
    }

    /// Copies the next `length` bytes into a string, so that a short name does not keep a large frame alive.
    pub(super) fn string(&mut self, length: usize) -> Result<String, DecodeError> {
        if length > STRING_BYTES_MAX {
            return Err(self.error(DecodeProblem::StringTooLong { bytes: length }));
        }
        let begin = self.position;
        let range = self.claim(length)?;
        self.charge(length)?;
        let bytes = self.frame.get(range).unwrap_or_default();
        let Ok(text) = std::str::from_utf8(bytes) else {
            return Err(DecodeError { field: self.field, position: begin, problem: DecodeProblem::NotUtf8 });
        };
        Ok(text.to_owned())
    }

    /// Advances past the next `length` bytes and returns their range.
    fn claim(&mut self, length: usize) -> Result<std::ops::Range<usize>, DecodeError> {
        if length > self.remaining() {
            return Err(self.truncated(length));
        }
        let begin = self.position;
        self.position += length;
        Ok(begin..self.position)
    }

    fn truncated(&self, wanted_bytes: usize) -> DecodeError {
        self.error(DecodeProblem::Truncated { wanted_bytes, remaining_bytes: self.remaining() })
    }

    /// Makes the last `bytes` of the [remaining](Self::remaining) ones unreadable until they are released.
    pub(super) fn hold_back(&mut self, bytes: usize) {
        self.end -= bytes;
    }

    /// Makes `bytes` that were held back readable again.
    pub(super) fn release(&mut self, bytes: usize) {
        self.end += bytes;
    }

    /// Charges an upcoming allocation against the memory limit.
    pub(super) fn charge(&mut self, wanted_bytes: usize) -> Result<(), DecodeError> {
        let allowed_bytes = self.memory_left_bytes;
        let Some(left) = allowed_bytes.checked_sub(wanted_bytes) else {
            return Err(self.error(DecodeProblem::Memory { wanted_bytes, allowed_bytes }));
        };
        self.memory_left_bytes = left;
        Ok(())
    }

    /// Reads a 2-byte length. -1 is `None`.
    pub(super) fn short_length(&mut self) -> Result<Option<usize>, DecodeError> {
        let length = i16::from_be_bytes(self.array()?);
        self.length(i32::from(length))
    }

    /// Reads a 4-byte length. -1 is `None`.
    pub(super) fn long_length(&mut self) -> Result<Option<usize>, DecodeError> {
        let length = i32::from_be_bytes(self.array()?);
        self.length(length)
    }

    fn length(&self, length: i32) -> Result<Option<usize>, DecodeError> {
        match usize::try_from(length) {
            Ok(length) => Ok(Some(length)),
            Err(_) if length == -1 => Ok(None),
            Err(_) => Err(self.error(DecodeProblem::NegativeLength { length })),
        }
    }

    /// Reads a compact length, which is encoded as the length plus 1. 0 is `None`.
    pub(super) fn compact_length(&mut self) -> Result<Option<usize>, DecodeError> {
        Ok((self.varint()? as usize).checked_sub(1))
    }

    /// Reads an unsigned varint of at most five bytes: 7 bits per byte, lowest first.
    pub(super) fn varint(&mut self) -> Result<u32, DecodeError> {
        let value = read_unsigned(32, || self.array().map(|[byte]| byte))?;
        value
            .and_then(|value| u32::try_from(value).ok())
            .ok_or_else(|| self.error(DecodeProblem::VarintTooLong))
    }

    /// Reads the tagged fields at the end of the struct `name`. `known` reads the value of a tag that it recognizes and
    /// returns `true`; other tags are skipped. Tags must ascend, each size must fit in the remaining bytes, and a known
    /// value must use its whole size.
    pub(super) fn tagged_fields(
        &mut self,
        name: &'static str,
        mut known: impl FnMut(&mut Self, u32) -> Result<bool, DecodeError>,
    ) -> Result<(), DecodeError> {
        self.field = name;
        let count = self.varint()?;
        let mut previous = None;
        for _ in 0..count {
            self.field = name;
            let tag = self.varint()?;
            if let Some(previous) = previous
                && tag <= previous
            {
                return Err(self.error(DecodeProblem::TagOrder { tag, previous }));
            }
            previous = Some(tag);
            self.tagged_fields_read += 1;
            let size = self.varint()? as usize;
            self.tagged_field(size, |reader| known(reader, tag))?;
        }
        Ok(())
    }

    fn tagged_field(
        &mut self,
        size: usize,
        known: impl FnOnce(&mut Self) -> Result<bool, DecodeError>,
    ) -> Result<(), DecodeError> {
        let value = self.claim(size)?;
        let after = self.position;
        let end = self.end;
        self.position = value.start;
        self.end = value.end;
        if known(self)? && self.remaining() > 0 {
            return Err(self.error(DecodeProblem::TaggedFieldSize { extra_bytes: self.remaining() }));
        }
        self.position = after;
        self.end = end;
        Ok(())
    }
}
