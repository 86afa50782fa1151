//! Reads the envelope of Kafka Connect's `JsonConverter`, and the decimals of Connect and Debezium.

use super::{
    convert::{bytes_of, is_number},
    json_text,
    misfit::Misfit,
};
use cairn_schema::{connect::decimal_text, shape::Kind};

/// The name of the envelope's member with the data.
pub(super) const PAYLOAD: &str = "payload";
const SCHEMA: &str = "schema";

/// A JSON object with exactly the members `schema` and `payload`. It is Connect's if its schema is null or valid.
#[derive(Clone, Copy)]
pub(super) struct Envelope<'a> {
    /// `None` for data without a schema.
    pub(super) schema: Option<&'a str>,
    pub(super) payload: &'a str,
}

impl<'a> Envelope<'a> {
    pub(super) fn parse(bytes: &'a [u8]) -> Option<Self> {
        // Other records must not pay for a second pass.
        let first = bytes.trim_ascii_start().strip_prefix(b"{")?.trim_ascii_start().strip_prefix(b"\"")?;
        if !first.starts_with(b"schema\"") && !first.starts_with(b"payload\"") {
            return None;
        }
        let mut schema = None;
        let mut payload = None;
        let parsed = json_text::members(str::from_utf8(bytes).ok()?, &mut |name, value| {
            match &*name {
                SCHEMA if schema.is_none() => schema = Some(value),
                PAYLOAD if payload.is_none() => payload = Some(value),
                _ => return Err(Misfit::new("the object has another member")),
            }
            Ok(())
        });
        parsed.ok()?;
        Some(Self { schema: Some(schema?).filter(|schema| *schema != "null"), payload: payload? })
    }
}

pub(super) fn is_encoded_decimal(kind: &Kind) -> bool {
    matches!(kind, Kind::Base64Decimal { .. } | Kind::VariableDecimal { .. })
}

/// Returns a decimal of these kinds as a JSON number, or `None` if it is invalid.
pub(super) fn decimal(text: &str, kind: &Kind) -> Option<String> {
    match *kind {
        // The converter writes numbers with `decimal.format=NUMERIC`.
        Kind::Base64Decimal { .. } | Kind::VariableDecimal { .. } if is_number(text) => Some(text.to_owned()),
        Kind::Base64Decimal { scale, .. } => decimal_text(&bytes_of(&json_text::string(text)?, true)?, scale),
        Kind::VariableDecimal { is_base64, .. } => {
            let mut scale = None;
            let mut value = None;
            let parsed = json_text::members(text, &mut |name, member| {
                match &*name {
                    "scale" => scale = member.parse().ok(),
                    "value" => value = json_text::string(member),
                    _ => {}
                }
                Ok(())
            });
            parsed.ok()?;
            decimal_text(&bytes_of(&value?, is_base64)?, scale?)
        }
        _ => None,
    }
}
