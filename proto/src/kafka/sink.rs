//! The encoder's output buffer. Small values are appended to a buffer; large ones (record data) become separate chunks
//! and are never copied. The sink tracks the total length for the frame's length prefix.

use super::{
    error::{EncodeError, EncodeProblem},
    error_code::ErrorCode,
    form::Form,
    frame::Frame,
    primitives::Wire,
};
use bytes::{BufMut, Bytes, BytesMut};
use cairn_record::varint::write_unsigned;

/// Byte strings of at least this size get their own chunk. Copying a shorter one is cheaper than an extra chunk.
pub const OWN_CHUNK_BYTES_MIN: usize = 1024;

/// Size of a frame's length prefix.
const FRAME_LENGTH_BYTES: usize = 4;

/// An encoded part of a message.
#[derive(Debug, Default)]
pub struct Sink {
    /// The bytes before the first large chunk. They stay mutable so that the length prefix can be filled in.
    head: Option<BytesMut>,
    chunks: Vec<Bytes>,
    /// The bytes after the last large chunk.
    tail: BytesMut,
    /// Total size of `head` and `chunks`.
    sealed_bytes: usize,
    field: &'static str,
    /// The first error among the codes written so far, outside tagged fields.
    first_error: Option<ErrorCode>,
}

impl Sink {
    /// Creates a sink with space for the length prefix. Finish it with [`Sink::into_frame`].
    pub(super) fn for_frame() -> Self {
        let mut tail = BytesMut::with_capacity(256);
        tail.put_bytes(0, FRAME_LENGTH_BYTES);
        Self { tail, ..Self::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.sealed_bytes + self.tail.len()
    }

    /// Writes one field. Errors carry its name.
    pub(super) fn field<T: Wire>(
        &mut self,
        name: &'static str,
        value: &T,
        form: Form,
    ) -> Result<(), EncodeError> {
        self.field = name;
        value.encode(self, form)
    }

    pub(super) fn error(&self, problem: EncodeProblem) -> EncodeError {
        EncodeError { field: self.field, problem }
    }

    /// Records an error code that is being written, for [`Frame::first_error`].
    pub(super) fn record_error_code(&mut self, code: ErrorCode) {
        if !code.is_none() {
            self.first_error.get_or_insert(code);
        }
    }

    pub(super) fn put(&mut self, bytes: &[u8]) {
        self.tail.put_slice(bytes);
    }

    /// Appends bytes, without copying them if they are large.
    pub(super) fn put_bytes(&mut self, bytes: Bytes) {
        if bytes.len() < OWN_CHUNK_BYTES_MIN {
            return self.put(&bytes);
        }
        let before = self.tail.split();
        self.sealed_bytes += before.len() + bytes.len();
        if self.head.is_none() {
            self.head = Some(before);
        } else if !before.is_empty() {
            self.chunks.push(before.freeze());
        }
        self.chunks.push(bytes);
    }

    /// Writes an unsigned varint: 7 bits per byte, lowest first.
    pub(super) fn put_varint(&mut self, value: u32) {
        write_unsigned(value.into(), |byte| self.tail.put_u8(byte));
    }

    /// Writes a 2-byte length. `None` is -1.
    pub(super) fn put_short_length(&mut self, length: Option<usize>) -> Result<(), EncodeError> {
        let length = length.map_or(Ok(-1), |length| i16::try_from(length).or(Err(length)));
        let length = length.map_err(|length| self.too_long(length, i16::MAX as usize))?;
        self.put(&length.to_be_bytes());
        Ok(())
    }

    /// Writes a 4-byte length. `None` is -1.
    pub(super) fn put_long_length(&mut self, length: Option<usize>) -> Result<(), EncodeError> {
        let length = length.map_or(Ok(-1), |length| i32::try_from(length).or(Err(length)));
        let length = length.map_err(|length| self.too_long(length, i32::MAX as usize))?;
        self.put(&length.to_be_bytes());
        Ok(())
    }

    /// Writes a compact length: the length plus 1, or 0 for `None`.
    pub(super) fn put_compact_length(&mut self, length: Option<usize>) -> Result<(), EncodeError> {
        let raw = length.map_or(Ok(0), |length| i32::try_from(length).or(Err(length)).map(|fits| fits + 1));
        let raw = raw.map_err(|length| self.too_long(length, i32::MAX as usize))?;
        self.put_varint(raw.cast_unsigned());
        Ok(())
    }

    pub(super) fn too_long(&self, length: usize, length_max: usize) -> EncodeError {
        self.error(EncodeProblem::TooLong { length, length_max })
    }

    /// Writes the tagged fields that end a struct.
    pub(super) fn put_tagged_fields(&mut self, fields: TaggedFields) {
        self.put_varint(fields.count);
        self.append(fields.sink);
    }

    fn append(&mut self, other: Self) {
        let head = other.head.map(BytesMut::freeze);
        for chunk in head.into_iter().chain(other.chunks) {
            self.put_bytes(chunk);
        }
        self.put(&other.tail);
    }

    /// Finishes a frame that was started with [`Sink::for_frame`].
    pub(super) fn into_frame(mut self) -> Result<Frame, EncodeError> {
        self.field = "the frame";
        let content_bytes = self.len() - FRAME_LENGTH_BYTES;
        let Ok(length) = i32::try_from(content_bytes) else {
            return Err(self.too_long(content_bytes, i32::MAX as usize));
        };
        let tail = std::mem::take(&mut self.tail);
        let (mut head, tail) = match self.head.take() {
            Some(head) => (head, tail),
            None => (tail, BytesMut::new()),
        };
        if let Some(front) = head.first_chunk_mut::<FRAME_LENGTH_BYTES>() {
            *front = length.to_be_bytes();
        }
        let mut chunks = Vec::with_capacity(self.chunks.len() + 2);
        chunks.push(head.freeze());
        chunks.append(&mut self.chunks);
        if !tail.is_empty() {
            chunks.push(tail.freeze());
        }
        Ok(Frame::new(chunks, self.first_error))
    }
}

/// The encoded tagged fields of one struct, in tag order. Callers add only fields that differ from their default.
#[derive(Debug, Default)]
pub(super) struct TaggedFields {
    count: u32,
    sink: Sink,
}

impl TaggedFields {
    pub(super) fn add<T: Wire>(
        &mut self,
        tag: u32,
        name: &'static str,
        value: &T,
        form: Form,
    ) -> Result<(), EncodeError> {
        let mut content = Sink::default();
        content.field(name, value, form)?;
        self.sink.put_varint(tag);
        let size = content.len();
        let Ok(declared) = u32::try_from(size) else {
            return Err(content.too_long(size, u32::MAX as usize));
        };
        self.sink.put_varint(declared);
        self.sink.append(content);
        self.count += 1;
        Ok(())
    }
}
