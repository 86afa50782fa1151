//! The types of Kafka Connect and Debezium, and the schemas that Connect's `JsonConverter` writes beside each payload.

use crate::avro::{big_to_text, debezium_temporal};
use crate::document::{self, Node, Value};
use crate::limits::MAX_SCHEMA_BYTES;
use crate::shape::{Kind, Member, Shape, Temporal, Unit};

/// A struct of a `scale` and the unscaled `value`.
pub(crate) const VARIABLE_DECIMAL: &str = "io.debezium.data.VariableScaleDecimal";
/// A string in the format of RFC 3339.
pub(crate) const ZONED_TIMESTAMP: &str = "io.debezium.time.ZonedTimestamp";
const DECIMAL: &str = "org.apache.kafka.connect.data.Decimal";
/// For a decimal that states no precision: the most digits that SQL engines commonly store.
const PRECISION_DEFAULT: u32 = 38;

/// Returns the types of the payloads that a Connect schema describes, or `None` if the text is no such schema.
///
/// Nothing validates a payload, so its values may have other types, and its members another order.
#[must_use]
pub fn shape(schema: &str) -> Option<Shape> {
    if schema.len() > MAX_SCHEMA_BYTES {
        return None;
    }
    let mut records = Vec::new();
    let root = kind(&document::parse(schema).ok()?, &mut records)?;
    Some(Shape { root, records })
}

/// Returns the digits of a decimal, given its unscaled value in big-endian two's complement. Returns `None` if it has no bytes, or
/// more than 200 digits.
#[must_use]
pub fn decimal_text(unscaled: &[u8], scale: i32) -> Option<String> {
    big_to_text(unscaled, scale.into()).ok().filter(|_| !unscaled.is_empty())
}

/// The parser's limit on nesting bounds the recursion.
fn kind(schema: &Node, records: &mut Vec<Vec<Member>>) -> Option<Kind> {
    let name = schema.get("name").and_then(Node::as_str).unwrap_or_default();
    Some(match (schema.get("type")?.as_str()?, name) {
        ("boolean", _) => Kind::Boolean,
        ("int32", "org.apache.kafka.connect.data.Date") => Kind::Temporal(Temporal::Date),
        ("int32", "org.apache.kafka.connect.data.Time") => Kind::Temporal(Temporal::Time(Unit::Millis)),
        ("int64", "org.apache.kafka.connect.data.Timestamp") => {
            Kind::Temporal(Temporal::Timestamp(Unit::Millis))
        }
        ("int8" | "int16" | "int32", _) => debezium_temporal("int", name).map_or(Kind::Int, Kind::Temporal),
        ("int64", _) => debezium_temporal("long", name).map_or(Kind::Long, Kind::Temporal),
        ("float", _) => Kind::Float,
        ("double", _) => Kind::Double,
        ("string", ZONED_TIMESTAMP) => Kind::Rfc3339,
        ("string", _) => Kind::String,
        ("bytes", DECIMAL) => decimal(schema)?,
        ("bytes", _) => Kind::Base64Bytes,
        ("array", _) => Kind::List(Box::new(kind(schema.get("items")?, records)?)),
        ("map", _) if schema.get("keys")?.get("type")?.as_str()? == "string" => {
            Kind::Map(Box::new(kind(schema.get("values")?, records)?))
        }
        // A map with other keys is an array of pairs.
        ("map", _) => Kind::Json,
        ("struct", _) => {
            let Value::Array(fields) = &schema.get("fields")?.value else { return None };
            let members = fields.iter().map(|field| member(field, records)).collect::<Option<_>>()?;
            let record = records.len();
            records.push(members);
            if name == VARIABLE_DECIMAL {
                Kind::VariableDecimal { record, is_base64: true }
            } else {
                Kind::Record(record)
            }
        }
        _ => return None,
    })
}

fn member(field: &Node, records: &mut Vec<Vec<Member>>) -> Option<Member> {
    let name = field.get("field")?.as_str()?.to_owned();
    Some(Member { name, aliases: Vec::new(), kind: kind(field, records)? })
}

fn decimal(schema: &Node) -> Option<Kind> {
    let parameter = |name: &str| schema.get("parameters")?.get(name)?.as_str();
    let precision = parameter("connect.decimal.precision").and_then(|text| text.parse().ok());
    Some(Kind::Base64Decimal {
        precision: precision.unwrap_or(PRECISION_DEFAULT),
        scale: parameter("scale")?.parse().ok()?,
    })
}
