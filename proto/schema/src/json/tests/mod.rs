//! Tests of JSON Schema through the crate's public API.

mod compatibility;
mod limits;
mod parsing;
mod records;

use crate::{Format, Level, Schema};

/// The tests write JSON with single quotes.
fn quoted(text: &str) -> String {
    text.replace('\'', "\"")
}

fn schema(text: &str) -> Schema {
    Schema::parse(Format::Json, &quoted(text), &[]).unwrap()
}

fn reasons(old: &str, new: &str, level: Level) -> Vec<String> {
    schema(new).check(&schema(old), level).iter().map(ToString::to_string).collect()
}

fn accepts(schema: &Schema, value: &str) -> bool {
    schema.encode(1, &quoted(value), None).is_ok()
}
