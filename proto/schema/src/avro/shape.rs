//! Derives the [`Shape`] of an Avro schema.

use super::decimal::Content;
use super::model::{Body, Definition, Model, Type, is_optional};
use super::temporal::Annotation;
use crate::connect::VARIABLE_DECIMAL;
use crate::shape::{Kind, Member, Shape};

pub(super) fn shape(model: &Model) -> Shape {
    let records = model.definitions.iter().map(|definition| members(model, definition)).collect();
    Shape { root: kind(model, &model.root, false), records }
}

fn members(model: &Model, definition: &Definition) -> Vec<Member> {
    let Body::Record(fields) = &definition.body else { return Vec::new() };
    let entries = fields.entries().iter();
    entries
        .map(|(name, field)| Member {
            name: name.to_string(),
            aliases: field.aliases.iter().map(ToString::to_string).collect(),
            kind: kind(model, &field.ty, field.is_zoned_timestamp),
        })
        .collect()
}

fn kind(model: &Model, ty: &Type, is_zoned_timestamp: bool) -> Kind {
    match ty {
        Type::Boolean => Kind::Boolean,
        Type::Int(annotation) => annotation.map(Annotation::meaning).map_or(Kind::Int, Kind::Temporal),
        Type::Long(annotation) => annotation.map(Annotation::meaning).map_or(Kind::Long, Kind::Temporal),
        Type::Float => Kind::Float,
        Type::Double => Kind::Double,
        Type::Bytes(content) => bytes(*content),
        Type::String if is_zoned_timestamp => Kind::Rfc3339,
        Type::String => Kind::String,
        Type::Array(items) => Kind::List(Box::new(kind(model, items, is_zoned_timestamp))),
        Type::Map(values) => Kind::Map(Box::new(kind(model, values, is_zoned_timestamp))),
        Type::Union(branches) if is_optional(branches) => {
            let branch = branches.iter().find(|branch| **branch != Type::Null);
            branch.map_or(Kind::Json, |branch| kind(model, branch, is_zoned_timestamp))
        }
        Type::Union(branches) => {
            let member = |branch| Member {
                name: model.name(branch).to_owned(),
                aliases: Vec::new(),
                kind: kind(model, branch, false),
            };
            Kind::Union(branches.iter().filter(|branch| **branch != Type::Null).map(member).collect())
        }
        Type::Null => Kind::Json,
        Type::Named(index) => match &model.definition(*index).body {
            Body::Record(_) if model.definition(*index).full_name == VARIABLE_DECIMAL => {
                Kind::VariableDecimal { record: *index, is_base64: false }
            }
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
