//! Decides whether a stored key is the key that a user typed.
//!
//! Erasure deletes what matches, so only the order of an object's members, white space and string escapes are ignored. Numbers
//! keep their digits. A plain key that is neither an object nor an array matches only byte for byte.

use crate::document::{self, Node, Value};
use crate::{Format, Numbers, RecordError, Schema};

/// A key as text: either plain, or the JSON that [`Schema::decode`] returns.
#[derive(Debug)]
pub struct KeyText {
    text: String,
    /// The text as sorted, compact JSON. Text that is not JSON becomes a string.
    json: String,
    /// Like `json`, without Kafka Connect's envelope.
    payload: String,
}

impl KeyText {
    /// Prepares a key for comparison with many stored ones.
    pub fn new(text: String) -> Self {
        let node =
            sorted(&text).unwrap_or_else(|| Node { offset: 0, value: Value::String(text.as_str().into()) });
        Self { json: node.to_string(), payload: without_envelope(&node).to_string(), text }
    }

    /// Compares the bytes of a key, without a schema.
    pub fn matches_plain(&self, stored: &[u8]) -> bool {
        if stored == self.text.as_bytes() {
            return true;
        }
        matches!(stored.trim_ascii_start().first(), Some(b'{' | b'['))
            && str::from_utf8(stored)
                .ok()
                .and_then(sorted)
                .is_some_and(|node| without_envelope(&node).to_string() == self.payload)
    }

    /// Compares the body of a key that names `schema`. A 64-bit Protobuf integer matches with and without its quotes.
    ///
    /// The work is bounded by the sizes of the body and of this key. Fails if the body does not fit the schema.
    pub fn matches_encoded(&self, schema: &Schema, body: &[u8]) -> Result<bool, RecordError> {
        let forms: &[Numbers] = match schema.format() {
            Format::Protobuf => &[Numbers::Quoted, Numbers::Bare],
            _ => &[Numbers::Quoted],
        };
        for numbers in forms {
            // Sorting keeps the length of compact JSON, so a longer text is another key.
            let Some(decoded) = schema.decode_bounded(body, self.json.len(), *numbers)? else { continue };
            if [&self.json, &self.payload].into_iter().any(|sought| is_same_json(&decoded, sought)) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Compares compact JSON with sorted, compact JSON.
fn is_same_json(compact: &str, sought: &str) -> bool {
    // The sum does not depend on the order of members. It spares most keys the parser.
    let sum = |text: &str| text.bytes().map(u64::from).sum::<u64>();
    compact.len() == sought.len()
        && sum(compact) == sum(sought)
        && sorted(compact).is_some_and(|node| node.to_string() == sought)
}

fn sorted(text: &str) -> Option<Node> {
    let mut node = document::parse(text).ok()?;
    node.sort_keys();
    Some(node)
}

/// Returns the payload if this is what Connect's `JsonConverter` writes with `schemas.enable`, or else the whole value.
fn without_envelope(node: &Node) -> &Node {
    let has_two_members = matches!(&node.value, Value::Object(members) if members.len() == 2);
    let is_schema = |schema: &Node| matches!(schema.value, Value::Null) || schema.get("type").is_some();
    let is_envelope = has_two_members && node.get("schema").is_some_and(is_schema);
    node.get("payload").filter(|_| is_envelope).unwrap_or(node)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire;

    fn matches_plain(typed: &str, stored: &str) -> bool {
        KeyText::new(typed.into()).matches_plain(stored.as_bytes())
    }

    fn matches_encoded(typed: &str, format: Format, schema: &str, stored: &str) -> bool {
        let schema = Schema::parse(format, schema, &[]).unwrap();
        let encoded = schema.encode(1, stored, None).unwrap();
        KeyText::new(typed.into()).matches_encoded(&schema, wire::split(&encoded).unwrap().1).unwrap()
    }

    #[test]
    fn layout_of_json_and_connect_envelope_are_ignored() {
        let envelope = r#"{"schema":{"type":"struct"},"payload":{"b":"x","a":1}}"#;
        for (typed, stored) in [
            ("", ""),
            (r#"{"a": 1, "b": "x"}"#, r#" {"b":"\u0078","a":1}"#),
            (r#"{"a":1,"b":"x"}"#, envelope),
            (r#"{"payload":{"a":1,"b":"x"},"schema":{"type":"struct","version":2}}"#, envelope),
            ("ada", r#"{"schema":{"type":"string"},"payload":"ada"}"#),
        ] {
            assert!(matches_plain(typed, stored), "{typed} and {stored}");
        }
    }

    #[test]
    fn different_plain_keys_do_not_match() {
        for (typed, stored) in [
            ("1.1", "1.10"),
            ("7", " 7"),
            ("7", r#""7""#),
            ("ada", r#""ada""#),
            ("[1,2]", "[2,1]"),
            (r#"{"id":7}"#, r#"{"id":"7"}"#),
            (r#"{"id":7}"#, r#"{"id":7,"shop":null}"#),
            (r#"{"id":7}"#, r#"{"id":8,"id":7}"#),
            (r#"{"id":9007199254740993}"#, r#"{"id":9007199254740992}"#),
            (r#"{"id":"a b"}"#, r#"{"id":"ab"}"#),
            (r#"{"schema":"eu","payload":7}"#, r#"{"schema":"us","payload":7}"#),
            ("7", r#"{"schema":{"type":"int32"},"payload":7,"shop":1}"#),
        ] {
            assert!(!matches_plain(typed, stored), "{typed} and {stored}");
        }
    }

    #[test]
    fn encoded_key_matches_its_json() {
        let pair = r#"{"type":"record","name":"K","fields":[{"name":"b","type":"int"},{"name":"a","type":["null","int"]}]}"#;
        let avro = |typed| matches_encoded(typed, Format::Avro, pair, r#"{"b":1,"a":2}"#);
        assert!(avro(r#"{"a": 2, "b": 1}"#));
        assert!(!avro(r#"{"a":1,"b":2}"#) && !avro(r#"{"b":1}"#));
        let string = |typed, stored| matches_encoded(typed, Format::Avro, r#""string""#, stored);
        assert!(string("ada", r#""ada""#) && string(r#""7""#, r#""7""#) && !string("7", r#""7""#));
        let message = r#"syntax = "proto3"; message K { int64 id = 1; }"#;
        let protobuf = |typed| matches_encoded(typed, Format::Protobuf, message, r#"{"id":7}"#);
        assert!(protobuf(r#"{"id":"7"}"#) && protobuf(r#"{"id":7}"#) && !protobuf(r#"{"id":70}"#));
    }

    #[test]
    fn body_that_does_not_fit_its_schema_is_an_error() {
        let schema = Schema::parse(Format::Avro, r#""long""#, &[]).unwrap();
        assert!(KeyText::new("7".into()).matches_encoded(&schema, &[14, 0]).is_err());
    }
}
