//! Finds the boundaries of gRPC's length-prefixed messages in a byte stream, without buffering it.

use cairn_proto::framing::PREFIX_BYTES;

/// The position within the current message.
#[derive(Default)]
pub(super) struct Boundaries {
    prefix_bytes_seen: usize,
    /// The last four bytes of prefixes, which are the length once a prefix is complete.
    length: u32,
    /// The bytes that the current message still lacks. Zero within a prefix.
    pub(super) missing: usize,
}

impl Boundaries {
    /// The length of the message that has begun and is not complete.
    pub(super) fn incomplete_length(&self) -> Option<usize> {
        (self.missing > 0).then_some(self.length as usize)
    }

    /// Moves past the next bytes of the stream.
    pub(super) fn advance(&mut self, mut bytes: &[u8]) {
        while let Some([byte, rest @ ..]) = bytes.get(self.missing..) {
            self.length = self.length << 8 | u32::from(*byte);
            self.prefix_bytes_seen = (self.prefix_bytes_seen + 1) % PREFIX_BYTES;
            self.missing = if self.prefix_bytes_seen == 0 { self.length as usize } else { 0 };
            bytes = rest;
        }
        self.missing -= bytes.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn position_does_not_depend_on_the_chunk_size() {
        let stream = [0, 0, 0, 0, 2, 9, 9, 0, 0, 0, 0, 0, 1, 0, 0, 1, 0, 9, 9, 9];
        for size in 1..=stream.len() {
            let mut boundaries = Boundaries::default();
            stream.chunks(size).for_each(|chunk| boundaries.advance(chunk));
            assert_eq!((boundaries.incomplete_length(), boundaries.missing), (Some(256), 253));
            boundaries.advance(&[9; 255]);
            assert_eq!(boundaries.incomplete_length(), None);
        }
    }
}
