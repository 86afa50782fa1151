//! The types of `google.protobuf` that have their own JSON form.

use prost::Message;
use prost_reflect::MessageDescriptor;
use prost_types::{Duration, FieldMask, Timestamp};

use super::builtin;
use super::field::{Field, camel_case};

/// The key of an `Any`'s type URL.
pub(super) const TYPE_KEY: &str = "@type";
/// The key of an `Any`'s bytes, if the schema does not define their type.
pub(super) const BYTES_KEY: &str = "@value";
/// The longest message that is converted to a string.
pub(super) const MAX_TEXT_BYTES: usize = 1 << 16;

pub(super) enum Form {
    /// An ordinary message.
    Object,
    /// The value of the only field: a wrapper, `Struct` or `ListValue`.
    Unwrapped(Field),
    /// A string such as this example. A value that has no string form is an object.
    Text(&'static str),
    /// Any JSON value.
    Value,
    /// An object with [`TYPE_KEY`].
    Any,
}

pub(super) fn form(message: &MessageDescriptor) -> Form {
    // A schema can give these names to types with other fields.
    let name = message.full_name().strip_prefix("google.protobuf.");
    match name.filter(|_| builtin::standard(message.parent_file().name()).is_some()).unwrap_or_default() {
        "Any" => Form::Any,
        "Value" => Form::Value,
        "Timestamp" => Form::Text("2030-01-31T12:00:00Z"),
        "Duration" => Form::Text("1.5s"),
        "FieldMask" => Form::Text("id,address.postalCode"),
        "Struct" | "ListValue" | "BoolValue" | "BytesValue" | "StringValue" | "FloatValue"
        | "DoubleValue" | "Int32Value" | "Int64Value" | "UInt32Value" | "UInt64Value" => {
            Field::declared(message).next().map_or(Form::Object, Form::Unwrapped)
        }
        _ => Form::Object,
    }
}

/// Finds the type that an `Any`'s URL names, among the schema and its imports.
pub(super) fn packed_type(any: &MessageDescriptor, url: &str) -> Option<MessageDescriptor> {
    any.parent_pool().get_message_by_name(url.rsplit_once('/')?.1)
}

/// Returns the string for a message with [`Form::Text`].
pub(super) fn to_text(message: &MessageDescriptor, bytes: &[u8]) -> Option<String> {
    match message.name() {
        "Timestamp" => Timestamp::decode(bytes).ok().filter(is_valid_time).map(|time| time.to_string()),
        "Duration" => Duration::decode(bytes).ok().filter(is_valid_duration).map(|span| span.to_string()),
        _ => {
            let mask = FieldMask::decode(bytes).ok()?;
            Some(camel_case(&mask.paths.join(","))).filter(|text| field_mask(text) == mask)
        }
    }
}

/// Encodes the string of a message with [`Form::Text`].
pub(super) fn from_text(message: &MessageDescriptor, text: &str) -> Option<Vec<u8>> {
    match message.name() {
        _ if text.len() > MAX_TEXT_BYTES => None,
        "FieldMask" => Some(field_mask(text).encode_to_vec()),
        _ if !text.is_ascii() => None,
        "Duration" => text.parse().ok().filter(is_valid_duration).map(|span| span.encode_to_vec()),
        // With a sign, the year can have any number of digits.
        _ if text.starts_with(['+', '-']) => None,
        _ => text.parse().ok().filter(is_valid_time).map(|time| time.encode_to_vec()),
    }
}

/// The years 1 to 9999 are valid.
fn is_valid_time(time: &Timestamp) -> bool {
    (-62_135_596_800..253_402_300_800).contains(&time.seconds) && (0..1_000_000_000).contains(&time.nanos)
}

/// Up to 10,000 years are valid, with one sign for both parts.
fn is_valid_duration(span: &Duration) -> bool {
    span.seconds.unsigned_abs() <= 315_576_000_000
        && span.nanos.unsigned_abs() < 1_000_000_000
        && span.seconds.signum() * i64::from(span.nanos) >= 0
}

fn field_mask(text: &str) -> FieldMask {
    let snake_case =
        |c: char| c.is_ascii_uppercase().then_some('_').into_iter().chain([c.to_ascii_lowercase()]);
    FieldMask {
        paths: text.split_terminator(',').map(|path| path.chars().flat_map(snake_case).collect()).collect(),
    }
}
