//! A record to send. Owned buffers are not copied until they are encoded into a batch.

use bytes::Bytes;
use cairn_proto::record::Header;
use std::sync::Arc;

/// A record to send, built with chained calls.
///
/// ```
/// use cairn_client::Record;
///
/// let record = Record::to("orders").key("customer 7").value("two boxes").header("source", "shop");
/// assert_eq!(record.topic(), "orders");
/// assert_eq!(record.payload_bytes(), 10 + 9 + 6 + 4);
/// ```
///
/// `key`, `value` and `header` take owned buffers and literals without copying them. For borrowed data, which they
/// reject with "borrowed data escapes", use [`key_copy`](Self::key_copy), [`value_copy`](Self::value_copy) and
/// [`header_copy`](Self::header_copy):
///
/// ```
/// # use cairn_client::Record;
/// fn order(id: &str, payload: &[u8]) -> Record {
///     Record::to("orders").key_copy(id).value_copy(payload)
/// }
/// assert_eq!(order("7", b"box"), Record::to("orders").key("7").value("box"));
/// ```
// One method cannot accept both every `Into<Bytes>` and slices of any lifetime: `&'static str` is `Into<Bytes>`, and
// trait selection ignores lifetimes. Narrowing the bound would break callers that are generic over `Into<Bytes>`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub(crate) topic: Arc<str>,
    pub(crate) partition: Option<u32>,
    pub(crate) timestamp_ms: Option<i64>,
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Option<Bytes>,
    pub(crate) headers: Vec<(Arc<[u8]>, Option<Bytes>)>,
}

impl Record {
    /// Creates a record for this topic, with no key and no value. Pass clones of one `Arc<str>` to avoid copying the
    /// name.
    #[must_use]
    pub fn to(topic: impl Into<Arc<str>>) -> Self {
        Self {
            topic: topic.into(),
            partition: None,
            timestamp_ms: None,
            key: None,
            value: None,
            headers: Vec::new(),
        }
    }

    /// Sets the key. Records with the same key go to the same partition, which the producer's
    /// [`Partitioner`](crate::Partitioner) chooses.
    #[must_use]
    pub fn key(mut self, key: impl Into<Bytes>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Sets the key to a copy of borrowed text or bytes.
    #[must_use]
    pub fn key_copy(self, key: impl AsRef<[u8]>) -> Self {
        self.key(Bytes::copy_from_slice(key.as_ref()))
    }

    /// Sets the value.
    #[must_use]
    pub fn value(mut self, value: impl Into<Bytes>) -> Self {
        self.value = Some(value.into());
        self
    }

    /// Sets the value to a copy of borrowed text or bytes.
    #[must_use]
    pub fn value_copy(self, value: impl AsRef<[u8]>) -> Self {
        self.value(Bytes::copy_from_slice(value.as_ref()))
    }

    /// Sets the value to null, as in a new record. In a compacted topic this is a tombstone, which deletes the key.
    #[must_use]
    pub fn null_value(mut self) -> Self {
        self.value = None;
        self
    }

    /// Adds a header. Header order and duplicate keys are preserved.
    #[must_use]
    pub fn header(mut self, key: impl Into<Arc<str>>, value: impl Into<Bytes>) -> Self {
        self.headers.push((key.into().into(), Some(value.into())));
        self
    }

    /// Adds a header whose value is a copy of borrowed text or bytes.
    #[must_use]
    pub fn header_copy(self, key: impl Into<Arc<str>>, value: impl AsRef<[u8]>) -> Self {
        self.header(key, Bytes::copy_from_slice(value.as_ref()))
    }

    /// Adds a header with a null value.
    #[must_use]
    pub fn null_header(mut self, key: impl Into<Arc<str>>) -> Self {
        self.headers.push((key.into().into(), None));
        self
    }

    /// Adds a header of a consumed record as it is, even if its key is not UTF-8. A conditional append rejects such a key.
    #[must_use]
    pub fn raw_header(mut self, header: Header) -> Self {
        self.headers.push((Arc::from(&*header.key), header.value));
        self
    }

    /// Returns the timestamp that [`timestamp_ms`](Self::timestamp_ms) has set, if any.
    #[must_use]
    pub fn explicit_timestamp_ms(&self) -> Option<i64> {
        self.timestamp_ms
    }

    /// Sets the timestamp, in milliseconds since the Unix epoch. The default is the time of the send.
    #[must_use]
    pub fn timestamp_ms(mut self, timestamp_ms: i64) -> Self {
        self.timestamp_ms = Some(timestamp_ms);
        self
    }

    /// Sends the record to this partition, regardless of its key.
    #[must_use]
    pub fn partition(mut self, partition: u32) -> Self {
        self.partition = Some(partition);
        self
    }

    /// Returns the topic name.
    #[must_use]
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// Returns the combined size of the key, value and headers in bytes.
    #[must_use]
    pub fn payload_bytes(&self) -> usize {
        let bytes = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers = self.headers.iter().map(|(key, value)| key.len() + bytes(value)).sum::<usize>();
        bytes(&self.key) + bytes(&self.value) + headers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn borrowed_data_is_copied() {
        let text = String::from("a");
        let number = 98_u8.to_be_bytes();
        let record = Record::to("t").key_copy(&text).value_copy(&number[..]).header_copy("h", text.as_str());
        drop(text);
        assert_eq!(record, Record::to("t").key("a").value(vec![98]).header("h", "a"));
    }

    #[test]
    fn any_into_bytes_value_is_taken_without_a_copy() {
        fn address(value: impl Into<Bytes>) -> Option<*const u8> {
            Record::to("t").value(value).value.map(|value| value.as_ptr())
        }
        let literal = "a";
        let text = String::from("a");
        let before = [Some(literal.as_ptr()), Some(text.as_ptr())];
        assert_eq!([address(literal), address(text)], before);
    }
}
