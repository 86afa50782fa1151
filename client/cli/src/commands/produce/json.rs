//! Converts a line of JSON, as `consume --output json` writes it, to a record. Does no I/O.

use crate::support::encoding::Encoding;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use cairn_client::Record;
use serde::{Deserialize, de::IgnoredAny};

/// Unknown fields are rejected and `value` is required, so that an arbitrary JSON document does not become a tombstone.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonRecord {
    #[serde(rename = "topic")]
    _topic: Option<IgnoredAny>,
    partition: Option<u32>,
    offset: Option<i64>,
    timestamp: Option<i64>,
    encoding: Option<Encoding>,
    key: Option<String>,
    #[serde(deserialize_with = "Option::deserialize")]
    value: Option<String>,
    #[serde(default)]
    headers: Vec<JsonHeader>,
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
    pub(super) fn fill(self, mut record: Record, line: &[u8]) -> Result<Record, String> {
        let json: JsonRecord = serde_json::from_slice(line).map_err(|error| {
            let reason = error.to_string().replace(" at line 1 column ", " at column ");
            format!(r#"{reason}; expected an object such as {{"key":"k","value":"v"}}"#)
        })?;
        // Many words are valid base64, so the content cannot decide. A line with an offset comes from `consume`, whose
        // default is base64.
        let encoding = json.encoding.or(self.encoding).or(json.offset.map(|_| Encoding::Base64));
        let encoding = encoding
            .ok_or("its strings could be text or base64; add --encoding text or --encoding base64")?;
        let decode = |field: &str, text: String| match encoding {
            Encoding::Text => Ok(Bytes::from(text)),
            Encoding::Base64 => STANDARD.decode(text).map(Bytes::from).map_err(|error| {
                format!("the {field} is not base64 ({error}); for plain text use --encoding text")
            }),
        };
        if let Some(key) = json.key {
            record = record.key(decode("key", key)?);
        }
        if let Some(value) = json.value {
            record = record.value(decode("value", value)?);
        }
        for header in json.headers {
            let key = String::from_utf8(decode("header key", header.key)?.into())
                .map_err(|error| format!("a header key is not UTF-8: {error}"))?;
            record = match header.value {
                Some(value) => record.header(key, decode("header value", value)?),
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
