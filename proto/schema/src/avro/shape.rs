//! Derives the [`Shape`] of an Avro schema.

use super::decimal::Content;
use super::model::{Body, Definition, Model, Type, is_optional};
use crate::document::{Node, Value};
use crate::shape::{Kind, Member, Shape, Temporal, Unit};

pub(super) fn shape(model: &Model) -> Shape {
    let records = model.definitions.iter().map(|definition| members(model, definition)).collect();
    Shape { root: kind(model, &model.root, model.root_temporal), records }
}

/// Returns the logical type of the `int` or `long` inside a type's arrays, maps and optional unions.
pub(super) fn temporal(node: &Node) -> Option<Temporal> {
    if let Value::Array(branches) = &node.value {
        return branches.iter().find_map(temporal);
    }
    let logical_type = node.get("logicalType").and_then(Node::as_str).unwrap_or_default();
    Some(match (node.get("type")?.as_str()?, logical_type) {
        ("array", _) => temporal(node.get("items")?)?,
        ("map", _) => temporal(node.get("values")?)?,
        ("int", "date") => Temporal::Date,
        ("int", "time-millis") => Temporal::Time(Unit::Millis),
        ("long", "time-micros") => Temporal::Time(Unit::Micros),
        ("long", "timestamp-millis") => Temporal::Timestamp(Unit::Millis),
        ("long", "timestamp-micros") => Temporal::Timestamp(Unit::Micros),
        ("long", "timestamp-nanos") => Temporal::Timestamp(Unit::Nanos),
        ("long", "local-timestamp-millis") => Temporal::LocalTimestamp(Unit::Millis),
        ("long", "local-timestamp-micros") => Temporal::LocalTimestamp(Unit::Micros),
        ("long", "local-timestamp-nanos") => Temporal::LocalTimestamp(Unit::Nanos),
        _ => return None,
    })
}

fn members(model: &Model, definition: &Definition) -> Vec<Member> {
    let Body::Record(fields) = &definition.body else { return Vec::new() };
    let entries = fields.entries().iter();
    entries
        .map(|(name, field)| Member {
            name: name.to_string(),
            aliases: field.aliases.iter().map(ToString::to_string).collect(),
            kind: kind(model, &field.ty, field.temporal),
        })
        .collect()
}

fn kind(model: &Model, ty: &Type, temporal: Option<Temporal>) -> Kind {
    // A union can have both kinds of integer, and only one of them has the logical type.
    let is_int = |temporal: &Temporal| matches!(temporal, Temporal::Date | Temporal::Time(Unit::Millis));
    match ty {
        Type::Boolean => Kind::Boolean,
        Type::Int => temporal.filter(is_int).map_or(Kind::Int, Kind::Temporal),
        Type::Long => temporal.filter(|temporal| !is_int(temporal)).map_or(Kind::Long, Kind::Temporal),
        Type::Float => Kind::Float,
        Type::Double => Kind::Double,
        Type::Bytes(content) => bytes(*content),
        Type::String => Kind::String,
        Type::Array(items) => Kind::List(Box::new(kind(model, items, temporal))),
        Type::Map(values) => Kind::Map(Box::new(kind(model, values, temporal))),
        Type::Union(branches) if is_optional(branches) => {
            let branch = branches.iter().find(|branch| **branch != Type::Null);
            branch.map_or(Kind::Json, |branch| kind(model, branch, temporal))
        }
        Type::Union(branches) => {
            let member = |branch| Member {
                name: model.name(branch).to_owned(),
                aliases: Vec::new(),
                kind: kind(model, branch, temporal),
            };
            Kind::Union(branches.iter().filter(|branch| **branch != Type::Null).map(member).collect())
        }
        Type::Null => Kind::Json,
        Type::Named(index) => match &model.definition(*index).body {
            Body::Record(_) => Kind::Record(*index),
            Body::Enum { .. } => Kind::String,
            Body::Fixed { decimal, .. } => bytes(Content::from(*decimal)),
        },
    }
}

fn bytes(content: Content) -> Kind {
    match content.decimal() {
        Some(decimal) => Kind::Decimal { precision: decimal.precision, scale: decimal.scale },
        None => Kind::Latin1Bytes,
    }
}
