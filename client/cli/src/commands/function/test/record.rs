//! Converts the lines that `function test` reads and prints. Does no I/O.

use crate::support::{encoding::Encoding, lines::has_cr_endings};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use cairn_client::Header;
use cairn_sandbox::{Input, Output};
use cairn_values::{
    file::without_mark,
    text::{is_control, printable_json},
};
use serde::Deserialize;
use serde_json::{Value, json};

/// The value of `--input`.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(super) enum InputFormat {
    /// A record's value
    Lines,
    /// A record with its key and headers, as `cairn consume --output json` prints it
    Json,
}

#[derive(Deserialize)]
struct JsonRecord {
    #[serde(default)]
    partition: u32,
    offset: Option<i64>,
    #[serde(default)]
    timestamp: i64,
    encoding: Option<Encoding>,
    key: Option<String>,
    /// Required, so that an arbitrary JSON document does not become a tombstone.
    #[serde(deserialize_with = "Option::deserialize")]
    value: Option<String>,
    #[serde(default)]
    headers: Vec<JsonHeader>,
}

#[derive(Deserialize)]
struct JsonHeader {
    key: String,
    value: Option<String>,
}

impl InputFormat {
    /// Returns `None` for an empty line, and for a blank one of the format `json`. The default offset is the line's number, counted from 0.
    pub(super) fn parse(self, line: Bytes, number: i64) -> Result<Option<Input>, String> {
        let text = line.strip_suffix(b"\r").unwrap_or(&line);
        // The lines are payloads, which may be binary, so they follow the rule of `produce` and are not decoded.
        let text = if number == 1 { without_mark(text).map_err(|error| error.to_string())? } else { text };
        if number == 1 && has_cr_endings(text) {
            return Err("the lines of the input end in CR; save it with LF or CRLF".into());
        }
        match self {
            _ if text.is_empty() => Ok(None),
            Self::Lines => {
                Ok(Some(Input { offset: number - 1, value: Some(line.slice_ref(text)), ..Input::default() }))
            }
            Self::Json if text.trim_ascii().is_empty() => Ok(None),
            Self::Json => parse_json(text, number).map(Some),
        }
    }
}

fn parse_json(line: &[u8], number: i64) -> Result<Input, String> {
    let record: JsonRecord = serde_json::from_slice(line).map_err(|error| {
        let reason = error.to_string().replace(" at line 1 column ", " at column ");
        format!(r#"{reason}; expected an object such as {{"key":"k","value":"v"}}"#)
    })?;
    let encoding = record.encoding;
    let decode = |text: String| match encoding {
        Some(Encoding::Base64) => STANDARD
            .decode(text)
            .map(Bytes::from)
            .map_err(|error| format!(r#"invalid base64 ({error}); for plain text, add "encoding":"text""#)),
        _ => Ok(Bytes::from(text)),
    };
    let header =
        |JsonHeader { key, value }| Ok(Header { key: decode(key)?, value: value.map(decode).transpose()? });
    Ok(Input {
        partition: record.partition,
        offset: record.offset.unwrap_or(number - 1),
        timestamp_ms: record.timestamp,
        key: record.key.map(decode).transpose()?,
        value: record.value.map(decode).transpose()?,
        headers: record.headers.into_iter().map(header).collect::<Result<_, String>>()?,
    })
}

/// Returns an output as JSON. Its strings are text if all are UTF-8, and base64 otherwise.
pub(super) fn json(record: &Output, topic: &str, line: i64) -> Value {
    let fields =
        [&record.key, &record.value].into_iter().chain(record.headers.iter().map(|(_, value)| value));
    let is_text = fields.flatten().all(|bytes| str::from_utf8(bytes).is_ok());
    let encode =
        |bytes: &[u8]| if is_text { String::from_utf8_lossy(bytes).into() } else { STANDARD.encode(bytes) };
    let field = |bytes: &Option<Bytes>| bytes.as_deref().map(encode);
    let headers = record
        .headers
        .iter()
        .map(|(key, value)| json!({ "key": encode(key.as_bytes()), "value": field(value) }));
    json!({
        "line": line,
        "topic": topic,
        "encoding": if is_text { Encoding::Text } else { Encoding::Base64 },
        "key": field(&record.key),
        "value": field(&record.value),
        "headers": headers.collect::<Vec<_>>(),
    })
}

/// Appends an output's value as one line that is safe for a terminal.
pub(super) fn write_text(record: &Output, topic: Option<&str>, out: &mut Vec<u8>) {
    if let Some(topic) = topic {
        out.extend_from_slice(topic.as_bytes());
        out.push(b'\t');
    }
    match record.value.as_deref().map(|bytes| (bytes, str::from_utf8(bytes))) {
        None => out.extend_from_slice(b"(tombstone)"),
        Some((bytes, Ok(text))) if !text.contains(is_control) => out.extend_from_slice(bytes),
        Some((_, Ok(text))) if !text.contains(|character| character < ' ' && character != '\t') => {
            out.extend_from_slice(printable_json(text).as_bytes());
        }
        Some((bytes, _)) => out.extend_from_slice(format!("base64:{}", STANDARD.encode(bytes)).as_bytes()),
    }
    out.push(b'\n');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cr_line_ends_are_named() {
        for format in [InputFormat::Lines, InputFormat::Json] {
            assert!(format.parse("{}\r{}\r".into(), 1).unwrap_err().contains("end in CR"));
            assert!(format.parse("1\r2".into(), 1).unwrap_err().contains("end in CR"));
        }
        assert!(InputFormat::Lines.parse(Bytes::from_static(b"\0\0\0\0\x01}\r{"), 1).is_ok());
    }

    #[test]
    fn json_line_may_be_blank_and_the_first_may_have_a_byte_order_mark() {
        assert_eq!(InputFormat::Json.parse(" \t\r".into(), 2), Ok(None));
        let input = InputFormat::Json.parse("\u{feff}{\"value\":\"v\"}".into(), 1).unwrap().unwrap();
        assert_eq!(input.value.unwrap(), "v");
    }
}
