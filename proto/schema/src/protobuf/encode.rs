//! Encodes JSON as a binary message. A key is a field's name or its JSON name, and `null` leaves a field unset.
//!
//! The JSON parser has limited the nesting, and with it the recursion here.

use std::collections::{BTreeMap, HashMap, HashSet};

use prost::encoding::WireType;
use prost_reflect::{Kind, MessageDescriptor};

use super::binary::Raw;
use super::field::{Field, Steps};
use super::scalar::{self, mismatch};
use super::well_known::{self, BYTES_KEY, Form, TYPE_KEY};
use crate::document::{self, Node, Value};
use crate::error::excerpt;
use crate::{Numbers, RecordError};

type Encoded = Result<(), RecordError>;
type Member = (Box<str>, Node);

pub(super) fn record(
    message: &MessageDescriptor,
    json: &str,
    numbers: Numbers,
    out: &mut Vec<u8>,
) -> Encoded {
    let node = document::parse_record(json, numbers)?;
    Encoder { steps: Steps::default() }.message(message, &node.value, out)
}

fn delimited(number: u32, bytes: &[u8], out: &mut Vec<u8>) {
    Raw { number, wire_type: WireType::LengthDelimited, bytes }.write(out);
}

fn accepts_null(field: &Field) -> bool {
    match field.kind() {
        _ if field.is_repeated() => false,
        Kind::Message(message) => matches!(well_known::form(&message), Form::Value),
        Kind::Enum(values) => values.full_name() == "google.protobuf.NullValue",
        _ => false,
    }
}

struct Encoder {
    steps: Steps,
}

impl Encoder {
    fn message(&mut self, message: &MessageDescriptor, value: &Value, out: &mut Vec<u8>) -> Encoded {
        match (well_known::form(message), value) {
            (Form::Unwrapped(field), _) => self.field(&field, value, out),
            (Form::Value, _) => {
                let name = match value {
                    Value::Null => "null_value",
                    Value::Bool(_) => "bool_value",
                    Value::Number(_) => "number_value",
                    Value::String(_) => "string_value",
                    Value::Array(_) => "list_value",
                    Value::Object(_) => "struct_value",
                };
                let field = self.find(message, name)?;
                self.tagged(&field, value, out)
            }
            (Form::Any, Value::Object(members)) => self.any(message, members, out),
            (_, Value::Object(members)) => self.members(message, &mut members.iter(), out),
            (Form::Text(example), _) => {
                let bytes =
                    if let Value::String(text) = value { well_known::from_text(message, text) } else { None };
                out.extend(bytes.ok_or_else(|| mismatch(&format!("a string such as {example:?}"), value))?);
                Ok(())
            }
            _ => Err(mismatch("an object", value)),
        }
    }

    fn find(&mut self, message: &MessageDescriptor, key: &str) -> Result<Field, RecordError> {
        if key.starts_with('[') {
            self.steps.spend(message.extensions().len())?;
            if let Some(extension) = message.get_extension_by_json_name(key) {
                return Ok(Field::Extension(extension));
            }
        }
        let field = message.get_field_by_name(key).or_else(|| message.get_field_by_json_name(key));
        field.map(Field::Own).ok_or_else(|| {
            let names: Vec<_> = message.descriptor_proto().field.iter().map(|field| field.name()).collect();
            let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            let problem = format!("`{}` has no such field; it has {}", message.full_name(), excerpt(&names));
            RecordError::new(problem).in_field(key)
        })
    }

    fn members(
        &mut self,
        message: &MessageDescriptor,
        members: &mut dyn Iterator<Item = &Member>,
        out: &mut Vec<u8>,
    ) -> Encoded {
        let mut set = BTreeMap::new();
        let mut oneofs = HashMap::new();
        for (key, Node { value, .. }) in members {
            let field = self.find(message, key)?;
            if matches!(value, Value::Null) && !accepts_null(&field) {
                continue;
            }
            let rival =
                field.field_descriptor_proto().oneof_index.and_then(|oneof| oneofs.insert(oneof, key));
            if set.insert(field.number(), (field, key, value)).is_some() {
                return Err(RecordError::new("the field is set twice").in_field(key));
            }
            if let Some(rival) = rival {
                let problem = format!("`{}` belongs to the same oneof: set only one of them", excerpt(rival));
                return Err(RecordError::new(problem).in_field(key));
            }
        }
        self.steps.spend(message.fields().len())?;
        if let Some(field) =
            message.fields().find(|field| field.is_required() && !set.contains_key(&field.number()))
        {
            return Err(RecordError::new("the required field is missing").in_field(field.name()));
        }
        set.values().try_for_each(|(field, key, value)| {
            self.field(field, value, out).map_err(|error| error.in_field(key))
        })
    }

    fn field(&mut self, field: &Field, value: &Value, out: &mut Vec<u8>) -> Encoded {
        match (field.map(), value) {
            (Some((key_field, value_field)), Value::Object(entries)) => {
                let mut keys = HashSet::new();
                entries.iter().try_for_each(|(name, node)| {
                    let entry = self.entry(&key_field, &value_field, name, &node.value, &mut keys);
                    delimited(field.number(), &entry.map_err(|error| error.in_field(name))?, out);
                    Ok(())
                })
            }
            (Some(_), _) => Err(mismatch("an object", value)),
            (None, Value::Array(items)) if field.is_repeated() => self.items(field, items, out),
            _ if field.is_repeated() => Err(mismatch("an array", value)),
            _ if field.supports_presence() => self.tagged(field, value, out),
            _ => {
                // Serializers omit zero values. A key must have their bytes, or it would go to another partition.
                let wire_type = field.wire_type();
                let mut bytes = Vec::new();
                scalar::encode(&field.kind(), value, &mut bytes)?;
                if bytes.iter().any(|&byte| byte != 0 || wire_type == WireType::LengthDelimited) {
                    Raw { number: field.number(), wire_type, bytes: &bytes }.write(out);
                }
                Ok(())
            }
        }
    }

    fn tagged(&mut self, field: &Field, value: &Value, out: &mut Vec<u8>) -> Encoded {
        let mut bytes = Vec::new();
        match field.kind() {
            Kind::Message(message) => self.message(&message, value, &mut bytes)?,
            kind => scalar::encode(&kind, value, &mut bytes)?,
        }
        Raw { number: field.number(), wire_type: field.wire_type(), bytes: &bytes }.write(out);
        Ok(())
    }

    fn items(&mut self, field: &Field, items: &[Node], out: &mut Vec<u8>) -> Encoded {
        let kind = field.kind();
        let mut packed = Vec::new();
        for (index, Node { value, .. }) in items.iter().enumerate() {
            let encoded = if field.is_packed() {
                scalar::encode(&kind, value, &mut packed)
            } else {
                self.tagged(field, value, out)
            };
            encoded.map_err(|error| error.in_item(index))?;
        }
        if !packed.is_empty() {
            delimited(field.number(), &packed, out);
        }
        Ok(())
    }

    fn entry(
        &mut self,
        key_field: &Field,
        value_field: &Field,
        key: &str,
        value: &Value,
        encoded_keys: &mut HashSet<Vec<u8>>,
    ) -> Result<Vec<u8>, RecordError> {
        let key = match (key_field.kind(), key.parse()) {
            (Kind::Bool, Ok(key)) => Value::Bool(key),
            _ => Value::String(key.into()),
        };
        let mut entry = Vec::new();
        self.tagged(key_field, &key, &mut entry)?;
        if !encoded_keys.insert(entry.clone()) {
            return Err(RecordError::new("the key occurs twice"));
        }
        self.tagged(value_field, value, &mut entry)?;
        Ok(entry)
    }

    fn any(&mut self, any: &MessageDescriptor, members: &[Member], out: &mut Vec<u8>) -> Encoded {
        if members.is_empty() {
            return Ok(());
        }
        let (urls, rest): (Vec<_>, Vec<_>) = members.iter().partition(|(key, _)| &**key == TYPE_KEY);
        let [(_, Node { value: Value::String(url), .. })] = urls.as_slice() else {
            return Err(RecordError::new(format!("an Any needs its type URL in `{TYPE_KEY}`")));
        };
        let mut bytes = Vec::new();
        match (well_known::packed_type(any, url), rest.as_slice()) {
            (Some(message), _) if matches!(well_known::form(&message), Form::Object) => {
                self.members(&message, &mut rest.iter().copied(), &mut bytes)?;
            }
            (Some(message), [(key, node)]) if &**key == "value" => {
                self.message(&message, &node.value, &mut bytes)?
            }
            (Some(_), _) => return Err(RecordError::new("an Any of this type needs its content in `value`")),
            (None, [(key, node)]) if &**key == BYTES_KEY => {
                scalar::encode(&Kind::Bytes, &node.value, &mut bytes)?
            }
            (None, _) => {
                return Err(RecordError::new(format!(
                    "the schema does not define `{}`: give the encoded message in `{BYTES_KEY}`, in base64",
                    excerpt(url)
                )));
            }
        }
        for (number, bytes) in [(1, url.as_bytes()), (2, &bytes)] {
            if !bytes.is_empty() {
                delimited(number, bytes, out);
            }
        }
        Ok(())
    }
}
