//! Decodes gRPC's length-prefixed messages from HTTP/2 chunks, and encodes them, without copying large fields. A
//! `bytes` field that lies within one chunk is a slice of that chunk, and the last field of a message can be sent from
//! where it is in memory.
//!
//! Invariants: a declared length alone causes no allocation; a slice keeps a chunk of at most [`SHARE_MAX`] times its
//! own length alive; many small chunks use no more memory than their bytes.
//!
//! Generated gRPC code copies each message into a new buffer, which would take most of the CPU time of a stream of batches.
//! Both programs also use mimalloc, because it reuses large buffers instead of returning them to the kernel.

use bytes::{Buf, BufMut as _, Bytes, BytesMut};
use prost::{
    DecodeError, Message,
    encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len},
};
use std::collections::VecDeque;

/// Size of the message prefix: a compression flag and a four-byte big-endian length.
pub const PREFIX_BYTES: usize = 5;
/// Chunks smaller than this are copied into one buffer.
const CHUNK_BYTES_MIN: usize = 16 << 10;
/// A field smaller than `1 / SHARE_MAX` of its chunk is copied, so that it does not keep the whole chunk alive.
pub const SHARE_MAX: usize = 4;

/// A malformed or oversized message. The stream cannot continue after it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FramingError {
    /// The message is compressed, but compression was not negotiated.
    #[error("received a compressed message, but compression was not negotiated")]
    Compressed,
    /// The compression flag is neither 0 nor 1.
    #[error("invalid compression flag {0} in a message prefix: expected 0 or 1")]
    Flag(u8),
    /// The message exceeds the size limit.
    #[error("message of {bytes} bytes exceeds the limit of {bytes_max} bytes")]
    TooLong {
        /// The declared length.
        bytes: usize,
        /// The size limit.
        bytes_max: usize,
    },
    /// The message is not valid protobuf.
    #[error(transparent)]
    Malformed(#[from] DecodeError),
}

/// A buffer of received chunks that have not been decoded yet.
#[derive(Debug, Default)]
pub struct Chunks {
    sealed: VecDeque<Chunk>,
    /// Small chunks that arrived after those in `sealed`.
    gathered: BytesMut,
    bytes: usize,
}

#[derive(Debug)]
struct Chunk {
    rest: Bytes,
    /// The chunk's original length.
    bytes: usize,
}

impl Chunks {
    /// Appends a received chunk.
    pub fn push(&mut self, chunk: Bytes) {
        self.bytes += chunk.len();
        if chunk.len() < CHUNK_BYTES_MIN {
            self.gathered.extend_from_slice(&chunk);
        } else {
            self.seal();
            self.sealed.push_back(Chunk { bytes: chunk.len(), rest: chunk });
        }
    }

    /// Whether the buffer is empty, with no partial message.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Decodes and removes the next message. Returns `None` until the message is complete.
    ///
    /// # Errors
    /// Fails if the message is compressed, malformed or longer than `bytes_max`. The length is checked as soon as the
    /// prefix arrives.
    pub fn next_message<M: Message + Default>(
        &mut self,
        bytes_max: usize,
    ) -> Result<Option<M>, FramingError> {
        let Some([flag, length @ ..]) = self.prefix() else { return Ok(None) };
        match flag {
            0 => {}
            1 => return Err(FramingError::Compressed),
            other => return Err(FramingError::Flag(other)),
        }
        let bytes = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
        if bytes > bytes_max {
            return Err(FramingError::TooLong { bytes, bytes_max });
        }
        if self.bytes - PREFIX_BYTES < bytes {
            return Ok(None);
        }
        self.seal();
        MessageBuf { chunks: self, left: PREFIX_BYTES }.advance(PREFIX_BYTES);
        Ok(Some(M::decode(&mut MessageBuf { chunks: self, left: bytes })?))
    }

    fn prefix(&self) -> Option<[u8; PREFIX_BYTES]> {
        let mut prefix = [0; PREFIX_BYTES];
        let mut bytes = self.sealed.iter().flat_map(|chunk| chunk.rest.iter()).chain(&self.gathered);
        for byte in &mut prefix {
            *byte = *bytes.next()?;
        }
        Some(prefix)
    }

    fn seal(&mut self) {
        if !self.gathered.is_empty() {
            // Keeping the spare capacity of a large buffer would keep all of it alive while the stream is idle.
            let rest = match self.gathered.capacity() > CHUNK_BYTES_MIN / 4 {
                true => std::mem::take(&mut self.gathered).freeze(),
                false => self.gathered.split().freeze(),
            };
            self.sealed.push_back(Chunk { bytes: rest.len(), rest });
        }
    }
}

/// A `Buf` over the first `left` buffered bytes, which must all be in `sealed`.
struct MessageBuf<'a> {
    chunks: &'a mut Chunks,
    left: usize,
}

impl MessageBuf<'_> {
    /// Returns the next `count` bytes as a slice, if they lie in one chunk and are a large enough part of it.
    fn share(&mut self, count: usize) -> Option<Bytes> {
        let chunk = self.chunks.sealed.front_mut()?;
        if chunk.rest.len() < count || count.saturating_mul(SHARE_MAX) < chunk.bytes {
            return None;
        }
        let shared = chunk.rest.slice(..count);
        self.advance(count);
        Some(shared)
    }
}

impl Buf for MessageBuf<'_> {
    fn remaining(&self) -> usize {
        self.left
    }

    fn chunk(&self) -> &[u8] {
        let rest = self.chunks.sealed.front().map_or(&[][..], |chunk| &chunk.rest);
        rest.get(..self.left).unwrap_or(rest)
    }

    fn advance(&mut self, count: usize) {
        assert!(count <= self.left, "cannot take {count} bytes with {} remaining", self.left);
        self.left -= count;
        self.chunks.bytes -= count;
        let mut count = count;
        while let Some(chunk) = self.chunks.sealed.front_mut() {
            let step = count.min(chunk.rest.len());
            chunk.rest.advance(step);
            count -= step;
            if chunk.rest.has_remaining() {
                break;
            }
            self.chunks.sealed.pop_front();
        }
    }

    fn copy_to_bytes(&mut self, count: usize) -> Bytes {
        assert!(count <= self.left, "cannot take {count} bytes with {} remaining", self.left);
        self.share(count).unwrap_or_else(|| {
            let mut copy = BytesMut::with_capacity(count);
            copy.put(self.take(count));
            copy.freeze()
        })
    }
}

/// Encodes a message with its prefix, except for the contents of its last field.
///
/// That field has number `tag` and type `bytes`, and must be unset in `message`. The caller sends its `field_bytes`
/// bytes after the returned ones. Returns `None` if the message exceeds 4 GiB.
#[must_use]
pub fn encode_before_last_field(message: &impl Message, tag: u32, field_bytes: usize) -> Option<Bytes> {
    let before = message.encoded_len();
    let field_head = if field_bytes == 0 { 0 } else { key_len(tag) + encoded_len_varint(field_bytes as u64) };
    let length = u32::try_from(before + field_head + field_bytes).ok()?;
    let mut head = BytesMut::with_capacity(PREFIX_BYTES + before + field_head);
    head.put_u8(0);
    head.put_u32(length);
    message.encode_raw(&mut head);
    if field_bytes > 0 {
        encode_key(tag, WireType::LengthDelimited, &mut head);
        encode_varint(field_bytes as u64, &mut head);
    }
    Some(head.freeze())
}

#[cfg(test)]
mod tests;
