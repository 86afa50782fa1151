//! Derives the [`Shape`] of a message.

use std::collections::HashMap;

use prost_reflect::{Kind as FieldKind, MessageDescriptor};

use super::field::Field;
use super::well_known::{self, Form};
use crate::shape::{Kind, Member, Shape};

pub(super) fn shape(message: &MessageDescriptor) -> Shape {
    let mut found = Messages::default();
    let root = found.message(message);
    let mut records = Vec::new();
    // Describing a message can find further ones.
    while let Some(message) = found.in_order.get(records.len()).cloned() {
        let member = |field: Field| Member {
            name: field.key().to_owned(),
            aliases: Vec::new(),
            kind: found.field(&field),
        };
        let members: Vec<Member> = Field::all(&message).map(member).collect();
        records.push(members);
    }
    Shape { root, records }
}

/// The messages that are a [`Kind::Record`].
#[derive(Default)]
struct Messages {
    in_order: Vec<MessageDescriptor>,
    /// The positions in `in_order`, by full name.
    indexes: HashMap<String, usize>,
}

impl Messages {
    fn field(&mut self, field: &Field) -> Kind {
        match field.map() {
            Some((_, value)) => Kind::Map(Box::new(self.single(&value))),
            None if field.is_repeated() => Kind::List(Box::new(self.single(field))),
            None => self.single(field),
        }
    }

    fn single(&mut self, field: &Field) -> Kind {
        match field.kind() {
            FieldKind::Message(message) => self.message(&message),
            other => scalar(&other),
        }
    }

    fn message(&mut self, message: &MessageDescriptor) -> Kind {
        match well_known::form(message) {
            Form::Object => {
                let index = self.indexes.entry(message.full_name().to_owned()).or_insert_with(|| {
                    self.in_order.push(message.clone());
                    self.in_order.len() - 1
                });
                Kind::Record(*index)
            }
            Form::Unwrapped(field) if !field.is_repeated() => scalar(&field.kind()),
            Form::Text(_) if message.name() == "Timestamp" => Kind::Rfc3339,
            Form::Text(_) => Kind::String,
            Form::Unwrapped(_) | Form::Value | Form::Any => Kind::Json,
        }
    }
}

fn scalar(kind: &FieldKind) -> Kind {
    match kind {
        FieldKind::Bool => Kind::Boolean,
        FieldKind::Int32 | FieldKind::Sint32 | FieldKind::Sfixed32 => Kind::Int,
        FieldKind::Uint32 | FieldKind::Fixed32 => Kind::Long,
        FieldKind::Int64 | FieldKind::Sint64 | FieldKind::Sfixed64 => Kind::Long,
        FieldKind::Uint64 | FieldKind::Fixed64 => Kind::UnsignedLong,
        FieldKind::Float => Kind::Float,
        FieldKind::Double => Kind::Double,
        FieldKind::String | FieldKind::Enum(_) => Kind::String,
        FieldKind::Bytes => Kind::Base64Bytes,
        FieldKind::Message(_) => Kind::Json,
    }
}
