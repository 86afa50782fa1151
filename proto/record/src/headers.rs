//! The headers of one record, kept in encoded form. This preserves order and duplicate keys, and allocates nothing. The
//! bytes were validated when the record was read, so iteration cannot fail.

use crate::{builder::put_nullable, varint::Reader};
use bytes::Bytes;
use std::str::Utf8Error;

/// One header of a record: a key and a value that may be null.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// The key's bytes. The protocol specifies UTF-8, but nothing enforces it.
    pub key: Bytes,
    /// The value, if it is not null.
    pub value: Option<Bytes>,
}

impl Header {
    /// Returns the key as text.
    ///
    /// # Errors
    /// Fails if the producer sent a key that is not UTF-8.
    pub fn key_str(&self) -> Result<&str, Utf8Error> {
        std::str::from_utf8(&self.key)
    }
}

/// All headers of one record in their order, duplicate keys included.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Headers {
    count: usize,
    /// Exactly `count` well-formed headers.
    bytes: Bytes,
}

impl Headers {
    /// `bytes` must already be validated as exactly `count` headers.
    pub(crate) fn new(count: usize, bytes: Bytes) -> Self {
        Self { count, bytes }
    }

    /// Returns the number of headers.
    #[must_use]
    pub fn len(&self) -> usize {
        self.count
    }

    /// Returns the size of the headers in a batch, without their count.
    #[must_use]
    pub fn encoded_len(&self) -> usize {
        self.bytes.len()
    }

    /// Whether there are no headers.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Iterates over the headers in order, as slices of the batch.
    #[must_use]
    pub fn iter(&self) -> HeadersIter<'_> {
        HeadersIter { bytes: &self.bytes, position: 0, remaining: self.count }
    }

    /// Returns the last header with this key. For keys that are meant to be unique, the last one takes precedence.
    #[must_use]
    pub fn last(&self, key: &str) -> Option<Header> {
        self.iter().filter(|header| header.key == key.as_bytes()).last()
    }
}

impl FromIterator<Header> for Headers {
    fn from_iter<I: IntoIterator<Item = Header>>(headers: I) -> Self {
        let mut count = 0;
        let mut bytes = Vec::new();
        for header in headers {
            put_nullable(&mut bytes, Some(&header.key));
            put_nullable(&mut bytes, header.value.as_deref());
            count += 1;
        }
        Self::new(count, bytes.into())
    }
}

impl<'a> IntoIterator for &'a Headers {
    type Item = Header;
    type IntoIter = HeadersIter<'a>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

/// Iterates the headers of one record.
#[derive(Clone, Debug)]
pub struct HeadersIter<'a> {
    bytes: &'a Bytes,
    position: usize,
    remaining: usize,
}

impl Iterator for HeadersIter<'_> {
    type Item = Header;

    fn next(&mut self) -> Option<Header> {
        self.remaining = self.remaining.checked_sub(1)?;
        let mut reader = Reader::new(self.bytes.get(self.position..)?, self.position);
        let key_bytes = reader.length().ok()?;
        let key = self.bytes.slice_ref(reader.take(key_bytes).ok()?);
        let value = match reader.nullable_length().ok()? {
            Some(length) => Some(self.bytes.slice_ref(reader.take(length).ok()?)),
            None => None,
        };
        self.position = reader.position();
        Some(Header { key, value })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.remaining, Some(self.remaining))
    }
}

impl ExactSizeIterator for HeadersIter<'_> {}
