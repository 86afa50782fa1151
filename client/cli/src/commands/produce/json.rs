//! Converts a line of JSON, as `consume --output json` writes it, to a record. Does no I/O.

use super::encode::{Encoder, Encoders};
use crate::support::encoding::Encoding;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use cairn_client::Record;
use serde::{Deserialize, Deserializer, de::IgnoredAny};
use serde_json::value::RawValue;

/// Unknown fields are rejected and `value` is required, so that an arbitrary JSON document does not become a tombstone.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonRecord<'a> {
    #[serde(rename = "topic")]
    _topic: Option<IgnoredAny>,
    partition: Option<u32>,
    #[serde(rename = "offset")]
    _offset: Option<i64>,
    timestamp: Option<i64>,
    encoding: Option<Encoding>,
    #[serde(borrow)]
    key: Option<&'a RawValue>,
    #[serde(borrow, deserialize_with = "Option::deserialize")]
    value: Option<&'a RawValue>,
    decoded_key: Option<Decoded>,
    decoded_value: Option<Decoded>,
    #[serde(default)]
    headers: Vec<JsonHeader>,
}

/// What `consume --decode` adds for a key or value.
#[derive(Deserialize)]
struct Decoded {
    /// `None` if decoding failed. A decoded `null` is a value like any other.
    #[serde(default, deserialize_with = "present")]
    json: Option<Box<RawValue>>,
    message: Option<String>,
}

fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Deserialize::deserialize(deserializer).map(Some)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonHeader {
    key: String,
    value: Option<String>,
}

/// The options of `--input json`.
#[derive(Clone, Copy, Debug)]
pub(super) struct JsonInput {
    /// The encoding of lines that have no `encoding` field.
    pub(super) encoding: Option<Encoding>,
    /// Whether a line's `partition` field selects the partition.
    pub(super) keeps_partitions: bool,
}

impl JsonInput {
    /// Sets the fields of `record` from the line.
    pub(super) fn fill(self, mut record: Record, line: &[u8], encoders: &Encoders) -> Result<Record, String> {
        let json: JsonRecord<'_> = serde_json::from_slice(line).map_err(|error| {
            let reason = error.to_string().replace(" at line 1 column ", " at column ");
            format!(r#"{reason}; expected an object such as {{"key":"k","value":"v"}}"#)
        })?;
        let encoding = json.encoding.or(self.encoding);
        if let Some(key) = json.key {
            record = record.key(payload("key", key, json.decoded_key, encoding, encoders.key.as_ref())?);
        }
        if let Some(value) = json.value {
            record =
                record.value(payload("value", value, json.decoded_value, encoding, encoders.value.as_ref())?);
        }
        for header in json.headers {
            let key = String::from_utf8(decode("header key", header.key, encoding)?.into())
                .map_err(|error| format!("a header key is not UTF-8: {error}"))?;
            record = match header.value {
                _ if encoders.outdates_header(&key) => record,
                Some(value) => record.header(key, decode("header value", value, encoding)?),
                None => record.null_header(key),
            };
        }
        if let Some(timestamp_ms) = json.timestamp {
            record = record.timestamp_ms(timestamp_ms);
        }
        if self.keeps_partitions {
            record = record.partition(json.partition.ok_or("--keep-partitions needs the field `partition`")?);
        }
        Ok(record)
    }
}

/// Returns the bytes of a key or value. An encoder takes the decoded JSON if the line has it, or else the field itself.
fn payload(
    field: &str,
    raw: &RawValue,
    decoded: Option<Decoded>,
    encoding: Option<Encoding>,
    encoder: Option<&Encoder>,
) -> Result<Bytes, String> {
    let bytes = || match serde_json::from_str(raw.get()) {
        Ok(text) => decode(field, text, encoding),
        Err(_) => Err(format!("the {field} must be a valid string or null, unless a schema encodes it")),
    };
    match (encoder, decoded) {
        (None, _) => bytes(),
        (Some(encoder), Some(Decoded { json: Some(json), message })) => {
            encoder.encode(json.get().as_bytes(), message.as_deref())
        }
        (Some(encoder), _) if raw.get().starts_with('"') => encoder.encode(&bytes()?, None),
        (Some(encoder), _) => encoder.encode(raw.get().as_bytes(), None),
    }
}

fn decode(field: &str, text: String, encoding: Option<Encoding>) -> Result<Bytes, String> {
    match encoding.ok_or("its strings could be text or base64; add --encoding text or --encoding base64")? {
        Encoding::Text => Ok(Bytes::from(text)),
        Encoding::Base64 => STANDARD.decode(text).map(Bytes::from).map_err(|error| {
            format!("the {field} is not base64 ({error}); for plain text use --encoding text")
        }),
    }
}
