//! Reads keys, values and headers as text, and converts keys and values to and from JSON.

use crate::ConsumedRecord;
use std::sync::Arc;

/// A key, value or header could not be converted. The consumer is not affected and continues with the next record.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PayloadError {
    /// A part of a consumed record is not UTF-8, or is not JSON of the requested type.
    #[error("cannot decode the {part} of the record at offset {offset} of {topic}/{partition}: {reason}")]
    #[non_exhaustive]
    Decode {
        /// The topic name.
        topic: Arc<str>,
        /// The partition number.
        partition: u32,
        /// The record's offset.
        offset: i64,
        /// `key`, `value`, or `header "NAME"`.
        part: String,
        /// The decoder's error message.
        reason: String,
    },
    /// A value could not be serialized as JSON, for example a map whose keys are not strings.
    #[error("cannot encode the record's {part} as JSON: {reason}")]
    #[non_exhaustive]
    Encode {
        /// `key` or `value`.
        part: &'static str,
        /// The serializer's error message.
        reason: String,
    },
}

impl ConsumedRecord {
    /// Returns the key as text, or `None` if it is null.
    ///
    /// # Errors
    /// Fails if the key is not UTF-8.
    pub fn key_str(&self) -> Result<Option<&str>, PayloadError> {
        text(self.key.as_deref()).map_err(|reason| self.decode_error("key", reason))
    }

    /// Returns the value as text, or `None` if it is null.
    ///
    /// # Errors
    /// Fails if the value is not UTF-8.
    pub fn value_str(&self) -> Result<Option<&str>, PayloadError> {
        text(self.value.as_deref()).map_err(|reason| self.decode_error("value", reason))
    }

    /// Returns the value of the last header with this key as text, or `None` if the header is missing or null.
    ///
    /// # Errors
    /// Fails if the header's value is not UTF-8.
    pub fn header_string(&self, key: &str) -> Result<Option<String>, PayloadError> {
        let value = self.headers.last(key).and_then(|header| header.value);
        match text(value.as_deref()) {
            Ok(text) => Ok(text.map(str::to_owned)),
            Err(reason) => Err(self.decode_error(&format!("header {key:?}"), reason)),
        }
    }

    fn decode_error(&self, part: &str, reason: String) -> PayloadError {
        let Self { topic, partition, offset, .. } = self;
        let topic = Arc::clone(topic);
        let part = part.to_owned();
        PayloadError::Decode { topic, partition: *partition, offset: *offset, part, reason }
    }
}

fn text(bytes: Option<&[u8]>) -> Result<Option<&str>, String> {
    bytes.map(str::from_utf8).transpose().map_err(|error| error.to_string())
}

#[cfg(feature = "serde")]
mod json {
    use crate::{ConsumedRecord, PayloadError, Record};
    use serde::{Deserialize, Serialize};

    impl Record {
        /// Sets the key to the JSON form of `key`. A string keeps its quotes, so it may map to another partition than
        /// the same string passed to [`key`](Self::key). Requires the `serde` feature.
        ///
        /// # Errors
        /// Fails if `key` cannot be serialized as JSON.
        pub fn key_json<T: Serialize + ?Sized>(self, key: &T) -> Result<Self, PayloadError> {
            Ok(self.key(encode("key", key)?))
        }

        /// Sets the value to the JSON form of `value`. `None` becomes the text `null`; for a tombstone, use
        /// [`null_value`](Self::null_value). Requires the `serde` feature.
        ///
        /// # Errors
        /// Fails if `value` cannot be serialized as JSON.
        pub fn value_json<T: Serialize + ?Sized>(self, value: &T) -> Result<Self, PayloadError> {
            Ok(self.value(encode("value", value)?))
        }
    }

    impl ConsumedRecord {
        /// Parses the key as JSON. A null key is read as JSON `null`. Requires the `serde` feature.
        ///
        /// # Errors
        /// Fails if the key is not JSON of type `T`.
        pub fn key_json<'a, T: Deserialize<'a>>(&'a self) -> Result<T, PayloadError> {
            decode(self.key.as_deref()).map_err(|reason| self.decode_error("key", reason))
        }

        /// Parses the value as JSON. A null value is read as JSON `null`, so an `Option` accepts tombstones. Requires
        /// the `serde` feature.
        ///
        /// # Errors
        /// Fails if the value is not JSON of type `T`.
        pub fn value_json<'a, T: Deserialize<'a>>(&'a self) -> Result<T, PayloadError> {
            decode(self.value.as_deref()).map_err(|reason| self.decode_error("value", reason))
        }
    }

    fn encode<T: Serialize + ?Sized>(part: &'static str, value: &T) -> Result<Vec<u8>, PayloadError> {
        serde_json::to_vec(value).map_err(|error| PayloadError::Encode { part, reason: error.to_string() })
    }

    fn decode<'a, T: Deserialize<'a>>(bytes: Option<&'a [u8]>) -> Result<T, String> {
        serde_json::from_slice(bytes.unwrap_or(b"null")).map_err(|error| error.to_string())
    }
}
