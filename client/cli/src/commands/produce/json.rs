//! Converts JSON, as `cairn` or the HTTP API prints it, to a record. Does no I/O.

use super::encode::{Encoder, Encoders};
use crate::support::encoding::Encoding;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use cairn_client::Record;
use cairn_values::text::pasted_character_advice;
use serde::{Deserialize, Deserializer, de::IgnoredAny};
use serde_json::value::RawValue;

const EXPECTED: &str = r#"expected an object such as {"key":"k","value":"v"} on one line, optionally with headers, timestamp and encoding"#;
const INCOMPLETE: &str = "each record must be complete on one line; convert indented JSON with `jq -c .`, or a list with `jq -c '.[]'`";

/// Unknown fields are rejected and `value` is required, so that an arbitrary JSON document does not become a tombstone.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonRecord<'a> {
    topic: Option<IgnoredAny>,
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
    #[serde(borrow, default)]
    headers: Vec<JsonHeader<'a>>,
    /// Only the HTTP API prints this field, and it always does.
    #[serde(default, deserialize_with = "present")]
    timestamp_ms: Option<HttpTimestamp>,
    // What a queue adds.
    delivery_count: Option<IgnoredAny>,
    receipt: Option<IgnoredAny>,
    lock_ms: Option<IgnoredAny>,
    // What `function test` adds.
    line: Option<IgnoredAny>,
    // What `seal check` adds.
    origin: Option<IgnoredAny>,
    tree_size: Option<IgnoredAny>,
    cosignatures: Option<IgnoredAny>,
}

impl JsonRecord<'_> {
    /// Returns a field that is ignored in a dump, if the line is not from that dump. There it is probably the user's data.
    fn stray_field(&self) -> Option<&'static str> {
        let fields = [
            ("receipt", self.receipt, self.delivery_count),
            ("lock_ms", self.lock_ms, self.delivery_count),
            ("line", self.line, self.topic),
            ("origin", self.origin, self.tree_size),
            ("cosignatures", self.cosignatures, self.tree_size),
        ];
        fields
            .into_iter()
            .find(|(_, field, companion)| field.is_some() && companion.is_none())
            .map(|(name, ..)| name)
    }
}

#[derive(Deserialize)]
struct HttpTimestamp(Option<i64>);

/// A key or value of the HTTP API.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum HttpPayload {
    Text(String),
    Base64(String),
}

/// How a record's JSON represents bytes.
#[derive(Clone, Copy)]
enum Form {
    /// As strings, whose encoding may be unknown.
    Strings(Option<Encoding>),
    /// As [`HttpPayload`], except for a header's key, which is text.
    Http,
}

/// What `consume --decode` adds for a key or value.
#[derive(Deserialize)]
struct Decoded {
    /// `None` if decoding failed. A decoded `null` is a value like any other.
    #[serde(default, deserialize_with = "present")]
    json: Option<Box<RawValue>>,
    message: Option<String>,
}

fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
    Deserialize::deserialize(deserializer).map(Some)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonHeader<'a> {
    key: String,
    /// The HTTP API prints this for a key that is not UTF-8.
    #[serde(borrow)]
    raw_key: Option<&'a RawValue>,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
}

/// Returns the JSON of each record, if the line is a response of the HTTP API.
pub(super) fn page(line: &[u8]) -> Option<Result<Vec<&RawValue>, String>> {
    /// Unknown fields are rejected, so that a user's own document with a list called `records` is not dropped.
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Page<'a> {
        #[serde(borrow)]
        records: Vec<&'a RawValue>,
        #[serde(rename = "cursor")]
        _cursor: Option<IgnoredAny>,
        // What a search by key adds.
        remaining: Option<IgnoredAny>,
        #[serde(rename = "complete")]
        _complete: Option<IgnoredAny>,
        #[serde(rename = "undecoded")]
        _undecoded: Option<IgnoredAny>,
    }
    let fields = line.trim_ascii_start().strip_prefix(b"{")?.trim_ascii_start();
    // The other fields come first once a tool has sorted them.
    let is_page = [r#""records""#, r#""cursor""#, r#""complete""#]
        .iter()
        .any(|name| fields.starts_with(name.as_bytes()));
    is_page.then(|| match serde_json::from_slice(line) {
        Ok(Page { records, remaining: None, .. }) => Ok(records),
        // In this order, the key's oldest value would become its latest.
        Ok(_) => {
            Err("a search lists the newest record first; reverse it with: jq -c '.records[]' | tac".into())
        }
        Err(error) => Err(explain(&error, line)),
    })
}

fn explain(error: &serde_json::Error, line: &[u8]) -> String {
    let reason = error.to_string().replace(" at line 1 column ", " at column ");
    // The parser's list of fields is mostly those that are ignored.
    let reason = reason.split(", expected one of").next().unwrap_or_default();
    let advice = match str::from_utf8(line) {
        Err(_) => Some("the line is not valid UTF-8; save the input as UTF-8".to_owned()),
        Ok(_) if error.is_eof() => Some(INCOMPLETE.to_owned()),
        Ok(text) => pasted_character_advice(text, 0).filter(|_| error.is_syntax()),
    };
    format!("{reason}; {}", advice.as_deref().unwrap_or(EXPECTED))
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
        let json: JsonRecord<'_> = serde_json::from_slice(line).map_err(|error| explain(&error, line))?;
        if let Some(name) = json.stray_field() {
            return Err(format!("unknown field `{name}`; {EXPECTED}"));
        }
        let (form, timestamp_ms) = match json.timestamp_ms {
            Some(_) if json.encoding.is_some() || json.timestamp.is_some() => {
                return Err(
                    "timestamp_ms marks a record of the HTTP API, which has neither encoding nor timestamp"
                        .into(),
                );
            }
            Some(HttpTimestamp(timestamp_ms)) => (Form::Http, timestamp_ms),
            None => (Form::Strings(json.encoding.or(self.encoding)), json.timestamp),
        };
        if let Some(key) = json.key {
            record = record.key(payload("key", key, json.decoded_key, form, encoders.key.as_ref())?);
        }
        if let Some(value) = json.value {
            record =
                record.value(payload("value", value, json.decoded_value, form, encoders.value.as_ref())?);
        }
        for header in json.headers {
            let key = match (header.raw_key, form) {
                (Some(raw_key), _) => form.bytes("header key", raw_key)?,
                (None, Form::Http) => decode("header key", header.key, Some(Encoding::Text))?,
                (None, Form::Strings(encoding)) => decode("header key", header.key, encoding)?,
            };
            let key = String::from_utf8(key.into())
                .map_err(|error| format!("a header key is not UTF-8: {error}"))?;
            record = match header.value {
                _ if encoders.outdates_header(&key) => record,
                Some(value) => record.header(key, form.bytes("header value", value)?),
                None => record.null_header(key),
            };
        }
        if let Some(timestamp_ms) = timestamp_ms {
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
    form: Form,
    encoder: Option<&Encoder>,
) -> Result<Bytes, String> {
    let bytes = || form.bytes(field, raw);
    match (encoder, decoded) {
        (None, _) => bytes(),
        (Some(encoder), Some(Decoded { json: Some(json), message })) => {
            encoder.encode(json.get().as_bytes(), message.as_deref())
        }
        (Some(encoder), _) if matches!(form, Form::Http) || raw.get().starts_with('"') => {
            encoder.encode(&bytes()?, None)
        }
        (Some(encoder), _) => encoder.encode(raw.get().as_bytes(), None),
    }
}

impl Form {
    fn bytes(self, field: &str, raw: &RawValue) -> Result<Bytes, String> {
        match (self, serde_json::from_str(raw.get())) {
            (Self::Strings(encoding), Ok(text)) => decode(field, text, encoding),
            (Self::Strings(_), Err(_)) => {
                Err(format!("the {field} must be a valid string or null, unless a schema encodes it"))
            }
            (Self::Http, _) => match serde_json::from_str(raw.get()) {
                Ok(HttpPayload::Text(text)) => Ok(Bytes::from(text)),
                Ok(HttpPayload::Base64(text)) => decode(field, text, Some(Encoding::Base64)),
                Err(_) => Err(format!(
                    "with timestamp_ms, the {field} must be an object with either `text` or `base64`"
                )),
            },
        }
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
