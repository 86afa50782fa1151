//! The template of `consume --format`. It is parsed once; rendering copies byte fields straight into the output buffer.

use crate::support::{
    escape::{self, EscapeError},
    values,
};
use bytes::Bytes;
use cairn_values::text::printable_lines;
use std::io::Write;

/// The fields of a record that a template can print. A null key or value prints as empty, and its size as -1.
#[derive(Debug)]
pub(crate) struct RecordFields<'a, H> {
    /// The topic's name.
    pub(crate) topic: &'a str,
    /// The partition's number.
    pub(crate) partition: u32,
    /// The record's offset.
    pub(crate) offset: i64,
    /// Milliseconds since the Unix epoch.
    pub(crate) timestamp_ms: i64,
    /// The key, if not null.
    pub(crate) key: Option<&'a [u8]>,
    /// The value, if not null.
    pub(crate) value: Option<&'a [u8]>,
    /// Key and value of each header, in order.
    pub(crate) headers: H,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Literal(Vec<u8>),
    Topic,
    Partition,
    Offset,
    Timestamp,
    Date,
    Key,
    KeySize,
    Value,
    ValueSize,
    /// The value's size, written as `%s`. In kcat that is the value itself.
    LowercaseValueSize,
    Headers,
}

/// The field letters that may follow `%`.
const FIELDS: &[(char, Part)] = &[
    ('t', Part::Topic),
    ('p', Part::Partition),
    ('o', Part::Offset),
    ('T', Part::Timestamp),
    ('d', Part::Date),
    ('k', Part::Key),
    ('K', Part::KeySize),
    ('v', Part::Value),
    ('S', Part::ValueSize),
    ('s', Part::LowercaseValueSize),
    ('h', Part::Headers),
];

/// The help text of `--format`.
pub(crate) const HELP: &str = "Output template for each record: %t topic, %p partition, %o offset, %T timestamp in \
    milliseconds since the Unix epoch, %d timestamp in RFC 3339 format, %k key, %v value, %h headers as k=v,k=v, %K and %S key and value size in bytes (-1 for null), %s the same as %S, \
    %% a percent sign; supports the escapes \\n \\t \\\\ \\xHH";

/// Why a template is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TemplateError {
    /// An unknown field letter after `%`.
    #[error("unknown field '%{0}': expected one of %t %p %o %T %d %k %K %v %S %s %h %%")]
    Field(String),
    /// An invalid backslash escape.
    #[error(transparent)]
    Escape(#[from] EscapeError),
}

/// A parsed template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Template(Vec<Part>);

impl std::str::FromStr for Template {
    type Err = TemplateError;

    fn from_str(text: &str) -> Result<Self, TemplateError> {
        let mut parts = Vec::new();
        let mut rest = text;
        while let Some((literal, after)) = rest.split_once('%') {
            push_literal(&mut parts, escape::unescape(literal)?);
            let mut letters = after.chars();
            match letters.next() {
                Some('%') => push_literal(&mut parts, vec![b'%']),
                letter => {
                    let field = FIELDS.iter().find(|(known, _)| Some(*known) == letter);
                    let unknown = || TemplateError::Field(letter.map(String::from).unwrap_or_default());
                    parts.push(field.ok_or_else(unknown)?.1.clone());
                }
            }
            rest = letters.as_str();
        }
        push_literal(&mut parts, escape::unescape(rest)?);
        Ok(Self(parts))
    }
}

fn push_literal(parts: &mut Vec<Part>, bytes: Vec<u8>) {
    if bytes.is_empty() {
        return;
    }
    if let Some(Part::Literal(before)) = parts.last_mut() {
        before.extend(bytes);
    } else {
        parts.push(Part::Literal(bytes));
    }
}

impl Template {
    /// The default template: the value and a newline.
    pub(crate) fn value_line() -> Self {
        Self(vec![Part::Value, Part::Literal(vec![b'\n'])])
    }

    /// Returns whether the template has `%s` but no `%v`, so that its author may expect kcat's meaning of `%s`.
    pub(crate) fn may_expect_kcat_value(&self) -> bool {
        self.0.contains(&Part::LowercaseValueSize) && !self.0.contains(&Part::Value)
    }

    /// Appends one record, with its bytes unchanged.
    pub(crate) fn render<H>(&self, record: &RecordFields<'_, H>, into: &mut Vec<u8>)
    where
        H: Iterator<Item = (Bytes, Option<Bytes>)> + Clone,
    {
        self.0.iter().for_each(|part| part.render(record, into));
    }

    /// Appends one record for a terminal. Only the template's own text may contain control characters.
    pub(crate) fn render_printable<H>(&self, record: &RecordFields<'_, H>, into: &mut Vec<u8>)
    where
        H: Iterator<Item = (Bytes, Option<Bytes>)> + Clone,
    {
        for part in &self.0 {
            let start = into.len();
            part.render(record, into);
            if !matches!(part, Part::Literal(_)) {
                let field = into.split_off(start);
                into.extend(printable_lines(&String::from_utf8_lossy(&field)).bytes());
            }
        }
    }
}

impl Part {
    fn render<H>(&self, record: &RecordFields<'_, H>, into: &mut Vec<u8>)
    where
        H: Iterator<Item = (Bytes, Option<Bytes>)> + Clone,
    {
        match self {
            Part::Literal(bytes) => into.extend_from_slice(bytes),
            Part::Topic => into.extend_from_slice(record.topic.as_bytes()),
            Part::Partition => number(i64::from(record.partition), into),
            Part::Offset => number(record.offset, into),
            Part::Timestamp => number(record.timestamp_ms, into),
            Part::Date => date(record.timestamp_ms, into),
            Part::Key => into.extend_from_slice(record.key.unwrap_or_default()),
            Part::KeySize => number(size(record.key), into),
            Part::Value => into.extend_from_slice(record.value.unwrap_or_default()),
            Part::ValueSize | Part::LowercaseValueSize => number(size(record.value), into),
            Part::Headers => headers(record.headers.clone(), into),
        }
    }
}

fn number(value: i64, into: &mut Vec<u8>) {
    // Writing into a Vec cannot fail.
    let _ = write!(into, "{value}");
}

/// A record without a timestamp has -1.
fn date(timestamp_ms: i64, into: &mut Vec<u8>) {
    if timestamp_ms != -1 {
        into.extend_from_slice(values::format_timestamp(timestamp_ms).as_bytes());
    }
}

fn size(field: Option<&[u8]>) -> i64 {
    field.map_or(-1, |bytes| i64::try_from(bytes.len()).unwrap_or(i64::MAX))
}

fn headers(headers: impl Iterator<Item = (Bytes, Option<Bytes>)>, into: &mut Vec<u8>) {
    for (index, (key, value)) in headers.enumerate() {
        if index > 0 {
            into.push(b',');
        }
        into.extend_from_slice(&key);
        into.push(b'=');
        into.extend_from_slice(&value.unwrap_or_default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Pair = (&'static [u8], Option<&'static [u8]>);

    const HEADERS: [Pair; 3] = [(b"a", Some(b"1")), (b"a", Some(b"\xff")), (b"n", None)];

    fn fields(
        headers: &'static [Pair],
    ) -> RecordFields<'static, impl Iterator<Item = (Bytes, Option<Bytes>)> + Clone> {
        let headers =
            headers.iter().map(|(key, value)| (Bytes::from_static(key), value.map(Bytes::from_static)));
        let key = Some(&b"k"[..]);
        let value = Some(&b"va\0\xfel"[..]);
        RecordFields { topic: "orders", partition: 3, offset: 42, timestamp_ms: 1_000, key, value, headers }
    }

    fn render(template: &str) -> Vec<u8> {
        let mut into = b">".to_vec();
        template.parse::<Template>().unwrap().render(&fields(&HEADERS), &mut into);
        into
    }

    #[test]
    fn every_field_is_rendered() {
        assert_eq!(render(r"%t %p %o %T %K %s\n"), b">orders 3 42 1000 1 5\n");
        assert_eq!(render(r"%k=%v"), b">k=va\0\xfel");
        assert_eq!(render("%d"), b">1970-01-01T00:00:01.000Z");
        assert_eq!(render("%h"), b">a=1,a=\xff,n=");
        assert_eq!(render(r"100%%\t%%t\\n%p"), b">100%\t%t\\n3");
        assert_eq!(render("é"), ">é".as_bytes());
        assert_eq!(render(""), b">");
    }

    #[test]
    fn null_prints_as_empty_with_size_minus_one() {
        let record = RecordFields { key: None, value: None, ..fields(&[]) };
        let mut into = Vec::new();
        "[%k %v %h] %K %s".parse::<Template>().unwrap().render(&record, &mut into);
        assert_eq!(into, b"[  ] -1 -1");
    }

    #[test]
    fn the_default_is_the_value_and_a_newline() {
        assert_eq!(r"%v\n".parse(), Ok(Template::value_line()));
    }

    #[test]
    fn unknown_fields_and_escapes_are_rejected() {
        assert_eq!("%q".parse::<Template>(), Err(TemplateError::Field("q".into())));
        assert_eq!("a%".parse::<Template>(), Err(TemplateError::Field(String::new())));
        assert!(matches!(r"\q".parse::<Template>(), Err(TemplateError::Escape(_))));
    }

    #[test]
    fn the_help_names_every_field() {
        for (letter, _) in FIELDS {
            assert!(HELP.contains(&format!("%{letter} ")), "%{letter}");
        }
    }
}
