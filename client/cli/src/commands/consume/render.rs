//! Renders a consumed record with a template, or as one line of JSON.

use super::decode::{Decoded, DecodedRecord, Decoder};
use crate::support::{
    encoding::Encoding,
    failure::Failure,
    format::{RecordFields, Template},
    output::{Output, json_line},
};
use base64::{display::Base64Display, engine::general_purpose::STANDARD};
use bytes::Bytes;
use cairn_client::ConsumedRecord;
use serde::{Serialize, Serializer};
use std::cmp::Ordering;

/// The most keys, and the most values, whose failed decoding gets a warning.
const WARNINGS_MAX: u8 = 5;

/// The value of `--encoding`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum EncodingOption {
    /// Text if the whole record is valid UTF-8, otherwise base64.
    Auto,
    /// Text; bytes that are not UTF-8 are replaced with U+FFFD.
    Text,
    /// Base64.
    Base64,
}

/// How records are printed.
#[derive(Debug)]
pub(super) struct Renderer {
    layout: Layout,
    output: Output,
    decoder: Option<Decoder>,
    /// Counts the keys and the values that could not be decoded.
    warnings: [u8; 2],
    /// Whether control characters in records are replaced. A pipe or a file gets the exact bytes.
    is_terminal: bool,
    /// The delivery count of the next record, if it comes from a queue.
    pub(super) delivery_count: Option<u32>,
}

#[derive(Debug)]
enum Layout {
    /// With a `--format` template.
    Template(Template),
    /// As JSON.
    Json(EncodingOption),
}

impl Renderer {
    /// Uses JSON if the output format is JSON, otherwise the template. The default template is the value and a newline.
    pub(super) fn new(
        output: Output,
        template: Option<Template>,
        encoding: Option<EncodingOption>,
        is_terminal: bool,
    ) -> Self {
        let layout = if output.is_json() {
            Layout::Json(encoding.unwrap_or(EncodingOption::Base64))
        } else {
            Layout::Template(template.unwrap_or_else(Template::value_line))
        };
        Self { layout, output, decoder: None, warnings: [0; 2], is_terminal, delivery_count: None }
    }

    /// Decodes keys and values by their schemas.
    pub(super) fn decoder(mut self, decoder: Option<Decoder>) -> Self {
        self.decoder = decoder;
        self
    }

    /// Appends the record. Appends nothing if it is cancelled, or if a schema lookup fails.
    pub(super) async fn render(
        &mut self,
        record: &ConsumedRecord,
        into: &mut Vec<u8>,
    ) -> Result<(), Failure> {
        let decoded = match &mut self.decoder {
            Some(decoder) => decoder.decode(record).await?,
            None => DecodedRecord::default(),
        };
        self.warn_of_failures(record, &decoded);
        self.append(record, decoded, into)
    }

    /// Warns of the first keys and values that could not be decoded. JSON output has the reason in each record instead.
    fn warn_of_failures(&mut self, record: &ConsumedRecord, decoded: &DecodedRecord) {
        let ConsumedRecord { topic, partition, offset, .. } = record;
        let parts = [("key", &decoded.key, "value"), ("value", &decoded.value, "key")];
        for ((part, decoded, other), warnings) in parts.into_iter().zip(&mut self.warnings) {
            let Some(Decoded::Failed { error, .. }) = decoded else { continue };
            *warnings = warnings.saturating_add(1);
            match (*warnings).cmp(&(WARNINGS_MAX + 1)) {
                Ordering::Less => self.output.print_note(&format!(
                    "warning: cannot decode the {part} at offset {offset} of {topic}/{partition}: {error}"
                )),
                Ordering::Equal => self.output.print_note(&format!(
                    "warning: more {part}s cannot be decoded, and are printed as they are without a warning. --output json gives \
                     each reason, and --decode {other}-schema decodes only {other}s"
                )),
                Ordering::Greater => {}
            }
        }
    }

    fn append(
        &self,
        record: &ConsumedRecord,
        decoded: DecodedRecord,
        into: &mut Vec<u8>,
    ) -> Result<(), Failure> {
        match &self.layout {
            Layout::Template(template) => {
                let headers = record.headers.iter().map(|header| (header.key, header.value));
                let fields = RecordFields {
                    topic: &record.topic,
                    partition: record.partition,
                    offset: record.offset,
                    timestamp_ms: record.timestamp_ms,
                    key: decoded.key.as_ref().and_then(Decoded::json).or(record.key.as_deref()),
                    value: decoded.value.as_ref().and_then(Decoded::json).or(record.value.as_deref()),
                    headers,
                };
                match self.is_terminal {
                    true => template.render_printable(&fields, into),
                    false => template.render(&fields, into),
                }
                Ok(())
            }
            Layout::Json(encoding) if self.is_terminal => {
                into.extend(json_line(&JsonRecord::new(record, decoded, *encoding, self.delivery_count))?);
                Ok(())
            }
            Layout::Json(encoding) => {
                serde_json::to_writer(
                    &mut *into,
                    &JsonRecord::new(record, decoded, *encoding, self.delivery_count),
                )
                .map_err(|error| Failure::failed(format!("cannot write the record as JSON: {error}")))?;
                into.push(b'\n');
                Ok(())
            }
        }
    }
}

/// The JSON form of a record. Null stays null in every encoding.
#[derive(Serialize)]
struct JsonRecord<'a> {
    topic: &'a str,
    partition: u32,
    offset: i64,
    /// Milliseconds since the Unix epoch; null if the record has no timestamp.
    timestamp: Option<i64>,
    encoding: Encoding,
    key: Option<Encoded>,
    value: Option<Encoded>,
    headers: Vec<JsonHeader>,
    #[serde(skip_serializing_if = "Option::is_none")]
    delivery_count: Option<u32>,
    #[serde(flatten)]
    decoded: DecodedRecord,
}

impl<'a> JsonRecord<'a> {
    fn new(
        record: &'a ConsumedRecord,
        decoded: DecodedRecord,
        option: EncodingOption,
        delivery_count: Option<u32>,
    ) -> Self {
        let encoding = match option {
            EncodingOption::Text => Encoding::Text,
            EncodingOption::Auto if is_text(record) => Encoding::Text,
            EncodingOption::Auto | EncodingOption::Base64 => Encoding::Base64,
        };
        let encode = |bytes| Encoded(bytes, encoding);
        let headers = record.headers.iter();
        Self {
            topic: &record.topic,
            partition: record.partition,
            offset: record.offset,
            timestamp: Some(record.timestamp_ms).filter(|timestamp_ms| *timestamp_ms != -1),
            encoding,
            key: record.key.clone().map(encode),
            value: record.value.clone().map(encode),
            headers: headers
                .map(|header| JsonHeader { key: encode(header.key), value: header.value.map(encode) })
                .collect(),
            delivery_count,
            decoded,
        }
    }
}

/// Returns whether the key, the value and all headers are valid UTF-8.
fn is_text(record: &ConsumedRecord) -> bool {
    let headers = record.headers.iter().flat_map(|header| [Some(header.key), header.value]);
    let fields = [record.key.clone(), record.value.clone()].into_iter().chain(headers);
    fields.flatten().all(|bytes| str::from_utf8(&bytes).is_ok())
}

#[derive(Serialize)]
struct JsonHeader {
    key: Encoded,
    value: Option<Encoded>,
}

/// Bytes that serialize as a string.
struct Encoded(Bytes, Encoding);

impl Serialize for Encoded {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.1 {
            Encoding::Base64 => serializer.collect_str(&Base64Display::new(&self.0, &STANDARD)),
            Encoding::Text => serializer.serialize_str(&String::from_utf8_lossy(&self.0)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::output::OutputFormat;

    fn record() -> ConsumedRecord {
        let mut record = ConsumedRecord::new("t", 1, 42);
        record.value = Some(vec![0xff, 0, b'\n'].into());
        record
    }

    #[test]
    fn json_is_a_line_with_base64_and_nulls() {
        let mut line = Vec::new();
        Renderer::new(Output::new(OutputFormat::Json), None, None, false)
            .append(&record(), DecodedRecord::default(), &mut line)
            .unwrap();
        let expected = r#"{"topic":"t","partition":1,"offset":42,"timestamp":null,"encoding":"base64","key":null,"value":"/wAK","headers":[]}"#;
        assert_eq!(String::from_utf8(line).unwrap(), format!("{expected}\n"));
    }

    #[test]
    fn default_output_is_the_raw_value_and_a_newline() {
        let mut line = Vec::new();
        let renderer = Renderer::new(Output::new(OutputFormat::Table), None, None, false);
        renderer.append(&record(), DecodedRecord::default(), &mut line).unwrap();
        assert_eq!(line, b"\xff\0\n\n");
    }
}
