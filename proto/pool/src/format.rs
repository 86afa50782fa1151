//! Stores a value as a JSON object with a format number.
//!
//! Readers ignore unknown fields. A field that changes what a worker does therefore needs a new format number.

use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// The format of every record that needs no later one.
pub(crate) const FIRST: u32 = 1;
/// A definition whose jq code reads the numbers of schemas as numbers. A reader of [`FIRST`] would give it strings.
pub(crate) const TYPED_NUMBERS: u32 = 2;
/// A definition whose jq code reads the bare values of Avro unions. A reader of an earlier format would wrap them.
pub(crate) const BARE_UNIONS: u32 = 3;

/// Why a record of a pool's topic cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unreadable {
    /// A later release wrote the record.
    #[error("the record has format {0}, which needs a newer version of cairn")]
    Newer(u32),
    /// The record is malformed, or breaks a limit.
    #[error("the record is invalid: {0}")]
    Invalid(String),
}

#[derive(Serialize)]
struct Stored<'a, T> {
    format: u32,
    #[serde(flatten)]
    value: &'a T,
}

#[derive(Deserialize)]
struct Header {
    format: u32,
}

pub(crate) fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    encode_as(FIRST, value)
}

pub(crate) fn encode_as<T: Serialize>(format: u32, value: &T) -> Vec<u8> {
    // Serializing cannot fail: every stored type is a struct, and every map has string keys.
    serde_json::to_vec(&Stored { format, value }).unwrap_or_default()
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Unreadable> {
    decode_up_to(FIRST, bytes)
}

pub(crate) fn decode_up_to<T: DeserializeOwned>(format_max: u32, bytes: &[u8]) -> Result<T, Unreadable> {
    // The parser's message can quote a string of any length.
    let invalid =
        |error: serde_json::Error| Unreadable::Invalid(error.to_string().chars().take(200).collect());
    match serde_json::from_slice::<Header>(bytes).map_err(invalid)?.format {
        format if format > format_max => Err(Unreadable::Newer(format)),
        _ => serde_json::from_slice(bytes).map_err(invalid),
    }
}
