//! Converts scalars and enum values between the binary format and JSON.

use std::borrow::Cow;
use std::str::FromStr;

use base64::Engine;
use prost::encoding::{WireType, encode_varint};
use prost_reflect::Kind;

use super::binary::{unzigzag, zigzag};
use super::field::type_name;
use super::source::BASE64;
use crate::RecordError;
use crate::document::Value;
use crate::error::excerpt;
use crate::numbers::{is_non_finite, without_exponent};

/// A scalar in JSON.
pub(super) enum Scalar<'a> {
    /// A number or Boolean.
    Bare(String),
    /// A number whose form depends on [`Numbers`](crate::Numbers).
    Number(String),
    /// The content of a string.
    Quoted(Cow<'a, str>),
}

/// Decodes a value whose wire type matches `kind`. Empty `bytes` give the type's zero value.
pub(super) fn decode<'a>(kind: &Kind, bytes: &'a [u8]) -> Result<Scalar<'a>, RecordError> {
    let digits = bytes.iter().rev().map(|&byte| u64::from(byte));
    let long = match kind.wire_type() {
        WireType::LengthDelimited => 0,
        WireType::Varint => digits.fold(0, |bits, byte| bits << 7 | byte & 0x7f),
        _ => digits.fold(0, |bits, byte| bits << 8 | byte),
    };
    let short = (long & 0xffff_ffff) as u32;
    let quoted = |text: String| Scalar::Quoted(text.into());
    let float = |text: String| match text.as_str() {
        "NaN" | "inf" | "-inf" => Scalar::Number(text.replace("inf", "Infinity")),
        _ => Scalar::Bare(text),
    };
    Ok(match kind {
        Kind::Bool => Scalar::Bare((long != 0).to_string()),
        Kind::Int32 | Kind::Sfixed32 => Scalar::Bare(short.cast_signed().to_string()),
        Kind::Uint32 | Kind::Fixed32 => Scalar::Bare(short.to_string()),
        Kind::Sint32 => Scalar::Bare(unzigzag(short.into()).to_string()),
        Kind::Int64 | Kind::Sfixed64 => Scalar::Number(long.cast_signed().to_string()),
        Kind::Uint64 | Kind::Fixed64 => Scalar::Number(long.to_string()),
        Kind::Sint64 => Scalar::Number(unzigzag(long).to_string()),
        Kind::Float => float(format!("{:?}", f32::from_bits(short))),
        Kind::Double => float(format!("{:?}", f64::from_bits(long))),
        Kind::String => Scalar::Quoted(utf8(bytes)?.into()),
        Kind::Bytes | Kind::Message(_) => quoted(BASE64.encode(bytes)),
        Kind::Enum(values) => match values.get_value(short.cast_signed()) {
            Some(value) => quoted(value.name().to_owned()),
            None => Scalar::Bare(short.cast_signed().to_string()),
        },
    })
}

pub(super) fn utf8(bytes: &[u8]) -> Result<&str, RecordError> {
    str::from_utf8(bytes).map_err(|error| RecordError::new(format!("the string is not UTF-8: {error}")))
}

/// Appends a value without its tag and length.
pub(super) fn encode(kind: &Kind, value: &Value, out: &mut Vec<u8>) -> Result<(), RecordError> {
    try_encode(kind, value, out).ok_or_else(|| match kind {
        Kind::Bytes => mismatch("bytes in base64", value),
        Kind::Enum(values) => {
            let names: Vec<_> =
                values.enum_descriptor_proto().value.iter().map(|value| value.name()).collect();
            mismatch(&format!("one of {}", excerpt(&names.join(", "))), value)
        }
        _ => mismatch(&type_name(kind), value),
    })
}

pub(super) fn mismatch(expected: &str, found: &Value) -> RecordError {
    let found = match found {
        Value::Null => "null".to_owned(),
        Value::Bool(value) => value.to_string(),
        Value::Number(text) => excerpt(text).into_owned(),
        Value::String(text) => format!("{:?}", excerpt(text)),
        Value::Array(_) => "an array".to_owned(),
        Value::Object(_) => "an object".to_owned(),
    };
    RecordError::new(format!("expected {expected}, found {found}"))
}

fn try_encode(kind: &Kind, value: &Value, out: &mut Vec<u8>) -> Option<()> {
    match (kind, value) {
        (Kind::Bool, Value::Bool(value)) => out.push((*value).into()),
        (Kind::String, Value::String(text)) => out.extend_from_slice(text.as_bytes()),
        (Kind::Bytes, Value::String(text)) => {
            BASE64.decode_vec(text.replace('-', "+").replace('_', "/"), out).ok()?
        }
        (Kind::Enum(values), Value::Null) if values.full_name() == "google.protobuf.NullValue" => out.push(0),
        (Kind::Enum(values), Value::String(name)) => {
            encode_varint(i64::from(values.get_value_by_name(name)?.number()).cast_unsigned(), out);
        }
        (_, Value::Number(text) | Value::String(text)) => number(kind, text, out)?,
        _ => return None,
    }
    Some(())
}

fn number(kind: &Kind, text: &str, out: &mut Vec<u8>) -> Option<()> {
    let special = is_non_finite(text);
    match kind {
        Kind::Int32 | Kind::Enum(_) => encode_varint(i64::from(integer::<i32>(text)?).cast_unsigned(), out),
        Kind::Int64 => encode_varint(integer::<i64>(text)?.cast_unsigned(), out),
        Kind::Uint32 => encode_varint(integer::<u32>(text)?.into(), out),
        Kind::Uint64 => encode_varint(integer(text)?, out),
        Kind::Sint32 => encode_varint(zigzag(integer::<i32>(text)?.into()), out),
        Kind::Sint64 => encode_varint(zigzag(integer(text)?), out),
        Kind::Fixed32 => out.extend(integer::<u32>(text)?.to_le_bytes()),
        Kind::Fixed64 => out.extend(integer::<u64>(text)?.to_le_bytes()),
        Kind::Sfixed32 => out.extend(integer::<i32>(text)?.to_le_bytes()),
        Kind::Sfixed64 => out.extend(integer::<i64>(text)?.to_le_bytes()),
        Kind::Float => {
            out.extend(text.parse().ok().filter(|x: &f32| special || x.is_finite())?.to_le_bytes())
        }
        Kind::Double => {
            out.extend(text.parse().ok().filter(|x: &f64| special || x.is_finite())?.to_le_bytes())
        }
        Kind::Bool | Kind::String | Kind::Bytes | Kind::Message(_) => return None,
    }
    Some(())
}

/// Also accepts `5.0` and `1e3`. Never rounds.
fn integer<T: FromStr>(text: &str) -> Option<T> {
    let plain = without_exponent(text);
    let text = plain.as_deref().unwrap_or(text);
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    whole.parse().ok().filter(|_| fraction.bytes().all(|digit| digit == b'0'))
}
