//! A record to send. Its bytes are shared and are not copied until they are encoded into a batch.

use bytes::Bytes;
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
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub(crate) topic: Arc<str>,
    pub(crate) partition: Option<u32>,
    pub(crate) timestamp_ms: Option<i64>,
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Option<Bytes>,
    pub(crate) headers: Vec<(Arc<str>, Option<Bytes>)>,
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

    /// Sets the key. Records with the same key go to the same partition, the one that Kafka's clients would choose.
    #[must_use]
    pub fn key(mut self, key: impl Into<Bytes>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Sets the value.
    #[must_use]
    pub fn value(mut self, value: impl Into<Bytes>) -> Self {
        self.value = Some(value.into());
        self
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
        self.headers.push((key.into(), Some(value.into())));
        self
    }

    /// Adds a header with a null value.
    #[must_use]
    pub fn null_header(mut self, key: impl Into<Arc<str>>) -> Self {
        self.headers.push((key.into(), None));
        self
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
