//! Converts a line to a record: splits off the key and recognizes the null value. Without a schema, key and value are
//! slices of the input.

use super::{
    encode::{Encoder, Encoders},
    json::{self, JsonInput},
};
use bytes::Bytes;
use cairn_client::Record;
use std::sync::Arc;

/// Why a line cannot be converted to a record.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum LineError {
    /// `--key-delimiter` is set, but the line does not contain the delimiter.
    #[error("the line has no key delimiter '{delimiter}'")]
    NoDelimiter {
        /// The delimiter, escaped for display.
        delimiter: String,
    },
    /// The first line shows that the input is text whose lines cannot be split at LF.
    #[error("{0}, or use --raw to send its bytes unchanged")]
    Text(String),
    /// With `--input json`, the line does not describe a record.
    #[error("cannot read the JSON record: {0}")]
    Json(String),
    /// The key or value does not match its schema.
    #[error("{0}")]
    Schema(String),
}

/// Converts lines to records.
#[derive(Debug)]
pub(super) struct LineParser {
    topic: Arc<str>,
    json: Option<JsonInput>,
    encoders: Encoders,
    key: Option<Bytes>,
    key_delimiter: Option<Bytes>,
    null_value: Option<Bytes>,
    headers: Vec<(Arc<str>, Bytes)>,
    partition: Option<u32>,
}

impl LineParser {
    /// Creates a parser that uses the whole line as the value.
    pub(super) fn new(topic: &str) -> Self {
        let topic = topic.into();
        Self {
            topic,
            json: None,
            encoders: Encoders::default(),
            key: None,
            key_delimiter: None,
            null_value: None,
            headers: Vec::new(),
            partition: None,
        }
    }

    /// Reads each line as a JSON record.
    pub(super) fn json(mut self, json: Option<JsonInput>) -> Self {
        self.json = json;
        self
    }

    /// Encodes keys and values with schemas.
    pub(super) fn encoders(mut self, encoders: Encoders) -> Self {
        self.encoders = encoders;
        self
    }

    /// Gives this key to every record.
    pub(super) fn key(mut self, key: Option<&str>) -> Self {
        self.key = key.map(|key| Bytes::copy_from_slice(key.as_bytes()));
        self
    }

    /// Returns whether the line is blank although lines have a structure, so that it cannot be a record.
    pub(super) fn is_blank(&self, line: &Bytes) -> bool {
        if self.json.is_some() || self.key_delimiter.is_some() {
            // The delimiter may be white space itself.
            return line.trim_ascii().is_empty()
                && (self.json.is_some() || self.split(line.clone()).is_err());
        }
        self.encoders.value.is_some()
            && line.trim_ascii().is_empty()
            && self.null_value.as_ref() != Some(line)
    }

    /// Uses the bytes before the first delimiter as the key.
    pub(super) fn key_delimiter(mut self, delimiter: Option<Bytes>) -> Self {
        self.key_delimiter = delimiter;
        self
    }

    /// Sends values equal to this text as null.
    pub(super) fn null_value(mut self, text: Option<&str>) -> Self {
        self.null_value = text.map(|text| Bytes::copy_from_slice(text.as_bytes()));
        self
    }

    /// Adds these headers to every record.
    pub(super) fn headers(mut self, headers: &[(String, String)]) -> Self {
        let shared = |(key, value): &(String, String)| (Arc::from(key.as_str()), Bytes::from(value.clone()));
        self.headers = headers.iter().map(shared).collect();
        self
    }

    /// Sends all records to this partition.
    pub(super) fn partition(mut self, partition: Option<u32>) -> Self {
        self.partition = partition;
        self
    }

    /// Converts one line. It has one record, unless it is a response of the HTTP API.
    pub(super) fn records(&self, line: Bytes) -> Result<impl Iterator<Item = Record> + use<>, LineError> {
        // A single record needs no allocation.
        let mut single = None;
        let mut several = Vec::new();
        match self.json.and_then(|_| json::page(&line)) {
            Some(page) => {
                for json in page.map_err(LineError::Json)? {
                    several.push(self.record(line.slice_ref(json.get().as_bytes()))?);
                }
            }
            None => single = Some(self.record(line)?),
        }
        Ok(single.into_iter().chain(several))
    }

    fn record(&self, line: Bytes) -> Result<Record, LineError> {
        let mut record = Record::to(Arc::clone(&self.topic));
        if let Some(json) = self.json {
            record = json.fill(record, &line, &self.encoders).map_err(LineError::Json)?;
        } else {
            let (key, value) = self.split(line)?;
            if let Some(key) = key {
                record = record.key(encode(self.encoders.key.as_ref(), key)?);
            }
            if self.null_value.as_ref() != Some(&value) {
                record = record.value(encode(self.encoders.value.as_ref(), value)?);
            }
        }
        for (key, value) in &self.headers {
            record = record.header(Arc::clone(key), value.clone());
        }
        if let Some(partition) = self.partition {
            record = record.partition(partition);
        }
        Ok(record)
    }

    fn split(&self, line: Bytes) -> Result<(Option<Bytes>, Bytes), LineError> {
        let Some(delimiter) = &self.key_delimiter else { return Ok((self.key.clone(), line)) };
        match line.windows(delimiter.len()).position(|window| window == delimiter) {
            Some(at) => Ok((Some(line.slice(..at)), line.slice(at + delimiter.len()..))),
            None => {
                let delimiter = String::from_utf8_lossy(delimiter).escape_debug().to_string();
                Err(LineError::NoDelimiter { delimiter })
            }
        }
    }
}

fn encode(encoder: Option<&Encoder>, bytes: Bytes) -> Result<Bytes, LineError> {
    match encoder {
        Some(encoder) => encoder.encode(&bytes, None).map_err(LineError::Schema),
        None => Ok(bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parser() -> LineParser {
        LineParser::new("t")
    }

    fn delimiter(text: &'static str) -> Option<Bytes> {
        Some(Bytes::from_static(text.as_bytes()))
    }

    #[test]
    fn whole_line_is_the_value_even_if_empty() {
        let record = parser().record("a:b\r".into()).unwrap();
        assert_eq!(record, Record::to("t").value("a:b\r"));
        assert_eq!(parser().record(Bytes::new()).unwrap(), Record::to("t").value(""));
    }

    #[test]
    fn the_first_delimiter_ends_the_key() {
        let parser = parser().key_delimiter(delimiter(":"));
        assert_eq!(parser.record("k:v:w".into()).unwrap(), Record::to("t").key("k").value("v:w"));
        assert_eq!(parser.record(":".into()).unwrap(), Record::to("t").key("").value(""));
        let error = parser.record("kv".into()).unwrap_err();
        assert_eq!(error, LineError::NoDelimiter { delimiter: ":".into() });
        assert!(parser.record(Bytes::new()).is_err());
    }

    #[test]
    fn multibyte_delimiter_works_and_is_escaped_in_errors() {
        let parser = parser().key_delimiter(delimiter("\t="));
        assert_eq!(parser.record("k\t=v".into()).unwrap(), Record::to("t").key("k").value("v"));
        assert_eq!(
            parser.record("k".into()).unwrap_err().to_string(),
            "the line has no key delimiter '\\t='"
        );
    }

    #[test]
    fn null_values_headers_and_partition() {
        let headers = [("a".into(), "1".into()), ("a".into(), String::new())];
        let parser = parser()
            .key_delimiter(delimiter(":"))
            .null_value(Some("NULL"))
            .headers(&headers)
            .partition(Some(3));
        let expected = Record::to("t").key("k").header("a", "1").header("a", "").partition(3);
        assert_eq!(parser.record("k:NULL".into()).unwrap(), expected);
        assert_eq!(parser.record("k:null".into()).unwrap(), expected.value("null"));
    }
}
