//! A parsed schema of any format. Applies the common limits and calls the format's [`Language`].

mod typed;

use std::fmt;

use crate::avro::{Avro, Branches};
use crate::compatibility::Check;
use crate::format::Language;
use crate::json::JsonSchema;
use crate::limits::{MAX_JSON_BYTES, MAX_REFERENCES, MAX_SCHEMA_BYTES, MAX_TOTAL_BYTES};
use crate::output::Output;
use crate::protobuf::Protobuf;
use crate::shape::Shape;
use crate::{
    Dependency, Form, Format, Incompatibility, Level, Match, Numbers, RecordError, SchemaError, wire,
};

/// A valid schema with its references resolved.
pub struct Schema {
    parsed: Parsed,
    canonical: String,
}

enum Parsed {
    Avro(Box<Avro>),
    Protobuf(Box<Protobuf>),
    Json(Box<JsonSchema>),
}

macro_rules! dispatch {
    ($parsed:expr, $method:ident($($argument:expr),*)) => {
        match &$parsed {
            Parsed::Avro(schema) => schema.$method($($argument),*),
            Parsed::Protobuf(schema) => schema.$method($($argument),*),
            Parsed::Json(schema) => schema.$method($($argument),*),
        }
    };
}

impl Schema {
    /// Parses a schema. A Protobuf schema is either source text or a file descriptor in base64.
    ///
    /// `dependencies` lists the direct and indirect references, each after those that it refers to. If a name
    /// occurs more than once, its first text applies.
    pub fn parse(format: Format, text: &str, dependencies: &[Dependency<'_>]) -> Result<Self, SchemaError> {
        let text = prepare(text)?;
        let dependencies = prepare_dependencies(text.len(), dependencies)?;
        let parsed = match format {
            Format::Avro => Parsed::Avro(Box::new(Avro::parse(text, &dependencies)?)),
            Format::Protobuf => Parsed::Protobuf(Box::new(Protobuf::parse(text, &dependencies)?)),
            Format::Json => Parsed::Json(Box::new(JsonSchema::parse(text, &dependencies)?)),
        };
        let canonical = dispatch!(parsed, canonical());
        // The registry parses the stored text again, and that text can be longer than the input.
        prepare_dependencies(prepare(&canonical)?.len(), &dependencies)?;
        Ok(Self { parsed, canonical })
    }

    /// Returns the schema's language.
    pub fn format(&self) -> Format {
        match self.parsed {
            Parsed::Avro(_) => Format::Avro,
            Parsed::Protobuf(_) => Format::Protobuf,
            Parsed::Json(_) => Format::Json,
        }
    }

    /// Returns the text that the registry stores and serves. With the format and the references, it is the
    /// schema's identity. It does not depend on the input's layout, and parsing it gives the same text again.
    pub fn canonical(&self) -> &str {
        &self.canonical
    }

    /// Returns the canonical text with everything sorted whose order has no meaning, and with `map<key, value>` in
    /// place of Protobuf's explicit map entries.
    pub fn normalized(&self) -> String {
        match &self.parsed {
            Parsed::Protobuf(schema) => schema.normalized(),
            _ => self.sorted(),
        }
    }

    pub(crate) fn sorted(&self) -> String {
        dispatch!(self.parsed, sorted())
    }

    pub(crate) fn key(&self, form: Form) -> Option<String> {
        dispatch!(self.parsed, key(form != Form::Canonical))
    }

    /// Returns the canonical text. For a Protobuf descriptor, the map entries that a message follows are explicit.
    pub(crate) fn with_entries(&self) -> &str {
        match &self.parsed {
            Parsed::Protobuf(schema) => schema.with_entries().unwrap_or(self.canonical()),
            _ => self.canonical(),
        }
    }

    /// Tells whether a client that sent this schema can write its message indexes with the id of `stored`, which has
    /// the same key.
    pub(crate) fn match_indexes(&self, stored: &Self, form: Form) -> Match {
        match (&self.parsed, &stored.parsed) {
            (Parsed::Protobuf(sent), Parsed::Protobuf(stored)) => sent.match_indexes(stored, form),
            _ => Match::Equivalent,
        }
    }

    /// Returns a Protobuf schema's file descriptor in base64, or `None` for the other formats.
    pub fn serialized(&self) -> Option<String> {
        match &self.parsed {
            Parsed::Protobuf(schema) => Some(schema.serialized()),
            _ => None,
        }
    }

    /// Returns the reasons why this schema cannot follow `old`, or nothing if it can. For a
    /// [transitive](Level::is_transitive) level, the caller repeats the check with every version.
    pub fn check(&self, old: &Self, level: Level) -> Vec<Incompatibility> {
        let mut reasons = Vec::new();
        for &direction in level.directions() {
            let mut check = Check::new(direction, level.is_transitive());
            match check.pick((&self.parsed, &old.parsed), (&old.parsed, &self.parsed)) {
                (Parsed::Avro(reader), Parsed::Avro(writer)) => reader.check_reads(writer, &mut check),
                (Parsed::Protobuf(reader), Parsed::Protobuf(writer)) => {
                    reader.check_reads(writer, &mut check)
                }
                (Parsed::Json(reader), Parsed::Json(writer)) => reader.check_reads(writer, &mut check),
                _ => check.report(
                    "",
                    format!("the schema type changed from {} to {}", old.format(), self.format()),
                    "use another subject, or set this subject's compatibility level to NONE",
                ),
            }
            reasons.append(&mut check.finish());
        }
        reasons
    }

    /// Decodes the body that [`wire::split`] returns into one line of JSON, which [`encode`](Self::encode)
    /// accepts. Fails if the JSON would exceed `max_bytes` or [`MAX_JSON_BYTES`].
    pub fn decode(&self, body: &[u8], max_bytes: usize) -> Result<String, RecordError> {
        self.decode_with(body, max_bytes, Numbers::Quoted)
    }

    /// Like [`decode`](Self::decode), but returns `None` instead of an error if the JSON is too large.
    pub fn decode_within(&self, body: &[u8], max_bytes: usize) -> Result<Option<String>, RecordError> {
        self.decode_bounded(body, max_bytes, Numbers::Quoted)
    }

    pub(crate) fn decode_bounded(
        &self,
        body: &[u8],
        max_bytes: usize,
        numbers: Numbers,
    ) -> Result<Option<String>, RecordError> {
        let mut out = Output::with_numbers(max_bytes.min(MAX_JSON_BYTES), numbers);
        let decoded = dispatch!(self.parsed, decode(body, &mut out));
        if out.is_full() {
            return Ok(None);
        }
        decoded?;
        out.finish().map(Some)
    }

    /// Like [`decode`](Self::decode), with a choice of the form of numbers.
    pub fn decode_with(
        &self,
        body: &[u8],
        max_bytes: usize,
        numbers: Numbers,
    ) -> Result<String, RecordError> {
        let mut out = Output::with_numbers(max_bytes.min(MAX_JSON_BYTES), numbers);
        dispatch!(self.parsed, decode(body, &mut out))?;
        out.finish()
    }

    /// Like [`decode_with`](Self::decode_with), but writes the value of an Avro union without the object that names its branch,
    /// unless it is one of several records or maps. Also returns those branches.
    pub fn decode_bare(
        &self,
        body: &[u8],
        max_bytes: usize,
        numbers: Numbers,
    ) -> Result<(String, Branches), RecordError> {
        let mut out = Output::with_numbers(max_bytes.min(MAX_JSON_BYTES), numbers);
        let mut origins = Branches::default();
        match &self.parsed {
            Parsed::Avro(schema) => schema.decode_bare(body, &mut out, &mut origins)?,
            other => dispatch!(*other, decode(body, &mut out))?,
        }
        Ok((out.finish()?, origins))
    }

    /// Returns the full name of the message type that a Protobuf body selects. Returns `None` for the other
    /// formats, and for an invalid body.
    pub fn message_name(&self, body: &[u8]) -> Option<String> {
        self.split_message(body).ok().map(|(name, _)| name)
    }

    /// Returns the types in the text that [`decode`](Self::decode) returns for this body. They are the same for all
    /// bodies with the same [`message_name`](Self::message_name). A JSON Schema is a record of its top-level
    /// properties that state a type, in the order of their names. Its bodies may differ, because decoding does not validate.
    pub fn shape(&self, body: &[u8]) -> Result<Shape, RecordError> {
        match &self.parsed {
            Parsed::Avro(schema) => Ok(schema.shape()),
            Parsed::Protobuf(schema) => schema.shape(body),
            Parsed::Json(schema) => Ok(schema.shape()),
        }
    }

    /// Encodes JSON as a key or value, including the header with `id`. `message` selects a Protobuf message type;
    /// the default is the first one in the file.
    pub fn encode(&self, id: i32, json: &str, message: Option<&str>) -> Result<Vec<u8>, RecordError> {
        self.encode_with(id, json, message, Numbers::Quoted)
    }

    /// Like [`encode`](Self::encode), for the text that [`decode_with`](Self::decode_with) returns. A string of digits
    /// is valid for a 64-bit Protobuf integer and for an Avro decimal in either form.
    pub fn encode_with(
        &self,
        id: i32,
        json: &str,
        message: Option<&str>,
        numbers: Numbers,
    ) -> Result<Vec<u8>, RecordError> {
        self.encode_from(id, json, message, numbers, None)
    }

    /// Like [`encode_with`](Self::encode_with). With `origins`, the JSON was computed from the text that
    /// [`decode_bare`](Self::decode_bare) returned with them, and each unchanged value of an Avro union keeps its branch.
    /// Fails if that text had the value in several branches, and the field's name does not decide.
    pub fn encode_from(
        &self,
        id: i32,
        json: &str,
        message: Option<&str>,
        numbers: Numbers,
        origins: Option<&Branches>,
    ) -> Result<Vec<u8>, RecordError> {
        if json.len() > MAX_JSON_BYTES {
            return Err(RecordError::new(format!("the JSON is larger than {MAX_JSON_BYTES} bytes")));
        }
        if message.is_some() && self.format() != Format::Protobuf {
            return Err(RecordError::new("only Protobuf schemas have message types: omit the message name"));
        }
        let mut out = wire::header(id).to_vec();
        // The JSON is a record's payload, such as the input of `produce --input whole`, and nothing has decoded it.
        let json = json.strip_prefix('\u{feff}').unwrap_or(json);
        match (&self.parsed, origins) {
            (Parsed::Avro(schema), Some(origins)) => schema.encode_bare(json, numbers, origins, &mut out)?,
            _ => dispatch!(self.parsed, encode(json, message, numbers, &mut out))?,
        }
        Ok(out)
    }
}

impl fmt::Debug for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Schema").field(&self.format()).field(&self.canonical).finish()
    }
}

fn prepare(text: &str) -> Result<&str, SchemaError> {
    if text.len() > MAX_SCHEMA_BYTES {
        return Err(SchemaError::new(format!(
            "the schema has {} bytes, and the limit is {MAX_SCHEMA_BYTES}: move some types into references",
            text.len()
        )));
    }
    // An adopted registry keeps its texts as they are, so a stored schema may start with a byte order mark.
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    if text.trim().is_empty() { Err(SchemaError::new("the schema is empty")) } else { Ok(text) }
}

fn prepare_dependencies<'a>(
    mut bytes: usize,
    all: &[Dependency<'a>],
) -> Result<Vec<Dependency<'a>>, SchemaError> {
    let mut distinct = Vec::<Dependency<'a>>::new();
    for &Dependency { name, text } in all {
        if distinct.iter().any(|earlier| earlier.name == name) {
            continue;
        }
        distinct.push(Dependency { name, text: prepare(text).map_err(|error| error.in_reference(name))? });
        bytes += text.len();
        if distinct.len() > MAX_REFERENCES {
            return Err(SchemaError::new(format!(
                "the schema has more than {MAX_REFERENCES} direct and indirect references"
            )));
        }
        if bytes > MAX_TOTAL_BYTES {
            return Err(SchemaError::new(format!(
                "the schema and its references are larger than {MAX_TOTAL_BYTES} bytes together"
            )));
        }
    }
    Ok(distinct)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_schema_and_its_reference_may_start_with_a_byte_order_mark() {
        for (format, text, reference) in [
            (Format::Avro, r#"{"type":"array","items":"R"}"#, r#"{"type":"fixed","name":"R","size":1}"#),
            (Format::Json, r#"{"$ref":"R"}"#, r#"{"type":"integer"}"#),
            (
                Format::Protobuf,
                r#"syntax = "proto3"; import "R"; message M { R r = 1; }"#,
                r#"syntax = "proto3"; message R {}"#,
            ),
        ] {
            let canonical = |mark: &str| {
                let reference = format!("{mark}{reference}");
                let dependencies = [Dependency { name: "R", text: &reference }];
                Schema::parse(format, &format!("{mark}{text}"), &dependencies).unwrap().canonical().to_owned()
            };
            assert_eq!(canonical("\u{feff}"), canonical(""));
        }
    }
}
