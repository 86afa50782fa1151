//! JSON values as JSON Schema classifies and compares them.

use std::collections::{BTreeMap, BTreeSet};

use super::number::Number;
use crate::RecordError;
use crate::document::{Node, Value};

/// Every value has exactly one kind. The type `number` covers `Integer` and `Fraction`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Object,
    Array,
    String,
    Integer,
    Fraction,
    Boolean,
    Null,
}

impl Kind {
    pub(super) const ALL: [Self; 7] =
        [Self::Object, Self::Array, Self::String, Self::Integer, Self::Fraction, Self::Boolean, Self::Null];

    pub(super) fn of(node: &Node) -> Self {
        match &node.value {
            Value::Object(_) => Self::Object,
            Value::Array(_) => Self::Array,
            Value::String(_) => Self::String,
            Value::Number(text) if Number::new(text).is_integer() => Self::Integer,
            Value::Number(_) => Self::Fraction,
            Value::Bool(_) => Self::Boolean,
            Value::Null => Self::Null,
        }
    }

    /// Returns the narrowest type that covers the kind.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Object => "object",
            Self::Array => "array",
            Self::String => "string",
            Self::Integer => "integer",
            Self::Fraction => "number",
            Self::Boolean => "boolean",
            Self::Null => "null",
        }
    }

    pub(super) fn is_number(self) -> bool {
        matches!(self, Self::Integer | Self::Fraction)
    }
}

/// Names the types that cover `kinds`, for a message.
pub(super) fn type_names(kinds: &[Kind]) -> String {
    let named = kinds.iter().filter(|&&kind| kind != Kind::Integer || !kinds.contains(&Kind::Fraction));
    named.map(|kind| kind.name()).collect::<Vec<_>>().join(" or ")
}

pub(super) type Members<'a> = BTreeMap<&'a str, &'a Node>;

/// Returns an object's members, or nothing for another value. The last of a repeated name applies.
pub(super) fn members(node: &Node) -> Members<'_> {
    let mut sorted = Members::new();
    if let Value::Object(members) = &node.value {
        sorted.extend(members.iter().map(|(name, member)| (&**name, member)));
    }
    sorted
}

/// Rejects a record with a repeated name, because readers disagree about which of its values applies.
pub(super) fn check_unique_names(node: &Node) -> Result<(), RecordError> {
    match &node.value {
        Value::Array(items) => (items.iter().enumerate())
            .try_for_each(|(index, item)| check_unique_names(item).map_err(|error| error.in_item(index))),
        Value::Object(members) => {
            let mut names = BTreeSet::new();
            members.iter().try_for_each(|(name, member)| {
                if !names.insert(name) {
                    return Err(RecordError::new("the property occurs twice").in_field(name));
                }
                check_unique_names(member).map_err(|error| error.in_field(name))
            })
        }
        _ => Ok(()),
    }
}

/// Returns JSON that is the same for equal values, whatever their order of members and notation of numbers.
pub(super) fn literal(node: &Node) -> String {
    let mut text = String::new();
    write_literal(node, &mut text);
    text
}

fn write_literal(node: &Node, out: &mut String) {
    let comma = |index| if index == 0 { "" } else { "," };
    match &node.value {
        Value::Number(text) => out.push_str(&Number::new(text).to_string()),
        Value::Array(items) => {
            out.push('[');
            for (index, item) in items.iter().enumerate() {
                out.push_str(comma(index));
                write_literal(item, out);
            }
            out.push(']');
        }
        Value::Object(_) => {
            out.push('{');
            for (index, (name, member)) in members(node).into_iter().enumerate() {
                out.extend([comma(index), &string(name).to_string(), ":"]);
                write_literal(member, out);
            }
            out.push('}');
        }
        _ => out.push_str(&node.to_string()),
    }
}

pub(super) fn string(text: &str) -> Node {
    Node { offset: 0, value: Value::String(text.into()) }
}
