//! Turns a record's key into JSON text that does not depend on the key's schema id, its spaces or the order of its fields.

use super::{
    connect::{self, Envelope},
    json_text,
};
use cairn_schema::{
    Numbers, Schema,
    shape::{Kind, Shape},
};
use std::{borrow::Cow, collections::HashMap};

/// A larger key stays bytes, as does one with larger JSON.
pub(super) const KEY_BYTES_MAX: usize = 64 << 10;

/// Decodes a key that names a registered schema.
pub(super) fn from_registered(body: &[u8], schema: &Schema) -> Option<String> {
    // A Protobuf field that grows from 32 to 64 bits must not gain quotes.
    let text = schema.decode_with(body, KEY_BYTES_MAX, Numbers::Bare).ok()?;
    normalize(text.trim(), None)
}

/// Decodes a JSON object, or the payload of Connect's envelope. Any other JSON is as readable in `_key`.
pub(super) fn from_json(key: &[u8]) -> Option<String> {
    if let Some(Envelope { schema, payload }) = Envelope::parse(key) {
        let shape = schema.and_then(cairn_schema::connect::shape);
        if schema.is_none() || shape.is_some() {
            return normalize(payload, shape.as_ref());
        }
    }
    let object = Some(key.trim_ascii()).filter(|key| key.starts_with(b"{"))?;
    normalize(str::from_utf8(object).ok()?, None)
}

/// Sorts the members of an object, and decodes Connect's decimals. Returns `None` for null, and for an invalid object.
fn normalize(text: &str, shape: Option<&Shape>) -> Option<String> {
    let decoded = |text: &str, kind: Option<&Kind>| {
        kind.and_then(|kind| connect::decimal(text, kind)).unwrap_or_else(|| json_text::compact(text))
    };
    let root = shape.map(|shape| &shape.root);
    if !text.starts_with('{') || root.is_some_and(connect::is_encoded_decimal) {
        return (text != "null").then(|| decoded(text, root));
    }
    let fields = match shape {
        Some(Shape { root: Kind::Record(index), records }) => records.get(*index),
        _ => None,
    };
    let kinds: HashMap<_, _> =
        fields.into_iter().flatten().map(|field| (field.name.as_str(), &field.kind)).collect();
    let mut members: Vec<(Cow<'_, str>, &str)> = Vec::new();
    let parsed = json_text::members(text, &mut |name, value| {
        members.push((name, value));
        Ok(())
    });
    parsed.ok()?;
    members.sort_by(|left, right| left.0.cmp(&right.0));
    let member = |(name, value): &(Cow<'_, str>, &str)| {
        format!("{}:{}", serde_json::Value::from(&**name), decoded(value, kinds.get(&**name).copied()))
    };
    Some(format!("{{{}}}", members.iter().map(member).collect::<Vec<_>>().join(",")))
}
