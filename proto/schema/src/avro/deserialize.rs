//! Decodes Avro's binary encoding into a Rust type, which takes the place of the reader's schema: serde matches fields
//! and symbols by name, skips unknown fields, and applies the type's defaults and aliases.
//!
//! Items can occupy no bytes, so a budget bounds the number of values.

use std::fmt::Display;

use serde::de::value::{SeqDeserializer, StrDeserializer};
use serde::de::{self, Deserialize, DeserializeSeed, Deserializer, IgnoredAny, Visitor};

use super::decimal::Content;
use super::decode::{Input, big_decimal};
use super::model::{Body, Field, Model, Type, is_optional};
use crate::RecordError;
use crate::limits::{MAX_DEPTH, MAX_JSON_VALUES};
use crate::numbers::{exact_f32, exact_f64};

type Read<T> = Result<T, RecordError>;

/// The type of a map's keys.
static KEY: Type = Type::String;

pub(super) fn deserialize<'de, T: Deserialize<'de>>(model: &Model, body: &'de [u8]) -> Read<T> {
    let mut reader = Reader { model, input: Input(body), depth: 0, values: MAX_JSON_VALUES + body.len() };
    let value = T::deserialize(reader.value(&model.root)?)?;
    reader.input.finish(body.len()).map(|()| value)
}

impl de::Error for RecordError {
    fn custom<T: Display>(message: T) -> Self {
        Self::new(message.to_string())
    }

    fn missing_field(field: &'static str) -> Self {
        Self::new("the record's schema lacks the field: give it #[serde(default)]").in_field(field)
    }
}

struct Reader<'m, 'de> {
    model: &'m Model,
    input: Input<'de>,
    depth: usize,
    /// The remaining budget.
    values: usize,
}

impl<'m, 'de> Reader<'m, 'de> {
    /// Starts the next value. For a union, this reads the branch.
    fn value<'r>(&'r mut self, ty: &'m Type) -> Read<Value<'r, 'm, 'de>> {
        let left = self.values.checked_sub(1);
        self.values = left.ok_or_else(|| RecordError::new("the record has too many values"))?;
        Ok(match ty {
            Type::Union(branches) => {
                let ty = self.input.select(branches, "union")?;
                Value { reader: self, ty, is_choice: !is_optional(branches) }
            }
            _ => Value { reader: self, ty, is_choice: false },
        })
    }
}

/// A value that is next in the input.
struct Value<'r, 'm, 'de> {
    reader: &'r mut Reader<'m, 'de>,
    /// Never a union.
    ty: &'m Type,
    /// Whether the type is one of several branches other than `null`.
    is_choice: bool,
}

impl<'m, 'de> Value<'_, 'm, 'de> {
    fn body(&self) -> Option<&'m Body> {
        let &Type::Named(index) = self.ty else { return None };
        Some(&self.reader.model.definition(index).body)
    }

    /// Reads a value of the type `bytes` or `fixed`. Reads nothing for other types.
    fn binary(&mut self) -> Read<Option<(&'de [u8], Content)>> {
        let (size, content) = match (self.ty, self.body()) {
            // Confluent's serializers omit the length when the whole schema is `bytes`.
            (Type::Bytes(content), _) if matches!(self.reader.model.root, Type::Bytes(_)) => {
                (self.reader.input.0.len(), *content)
            }
            (Type::Bytes(content), _) => (self.reader.input.number("length")?, *content),
            (_, Some(Body::Fixed { size, decimal })) => (*size, (*decimal).into()),
            _ => return Ok(None),
        };
        Ok(Some((self.reader.input.take(size)?, content)))
    }

    /// Reads a value that can be promoted to `bytes`. Reads nothing for other types.
    fn raw(&mut self) -> Read<Option<&'de [u8]>> {
        match self.binary()? {
            Some((bytes, Content::Raw)) => Ok(Some(bytes)),
            Some((_, content)) => {
                Err(RecordError::new(format!("a {content} is read as a string, not as bytes")))
            }
            None if *self.ty == Type::String => Ok(Some(self.reader.input.string()?.as_bytes())),
            None => Ok(None),
        }
    }

    /// Reads a number that can be promoted to `double`. Reads nothing for other types.
    fn double(&mut self) -> Read<Option<f64>> {
        let input = &mut self.reader.input;
        Ok(Some(match self.ty {
            Type::Int(_) | Type::Long(_) => {
                let number = input.long()?;
                exact_f64(number).ok_or_else(|| RecordError::new(format!("a float would round {number}")))?
            }
            Type::Float => f32::from_le_bytes(input.array()?).into(),
            Type::Double => f64::from_le_bytes(input.array()?),
            _ => return Ok(None),
        }))
    }

    /// Returns the text of a string or an enum, and the input after it, without reading them.
    fn peek_symbol<'a>(&self) -> Read<Option<(&'a str, Input<'de>)>>
    where
        'm: 'a,
        'de: 'a,
    {
        let mut input = Input(self.reader.input.0);
        let symbol = match (self.ty, self.body()) {
            (Type::String, _) => input.string()?,
            (_, Some(Body::Enum { symbols, .. })) => &input.select(symbols.entries(), "enum")?.0,
            _ => return Ok(None),
        };
        Ok(Some((symbol, input)))
    }

    fn nested<T>(self, read: impl FnOnce(&mut Reader<'m, 'de>) -> Read<T>) -> Read<T> {
        if self.reader.depth == MAX_DEPTH {
            return Err(RecordError::too_deep());
        }
        self.reader.depth += 1;
        let value = read(self.reader)?;
        self.reader.depth -= 1;
        Ok(value)
    }

    fn blocks<T>(self, ty: &'m Type, visit: impl FnOnce(&mut Blocks<'_, 'm, 'de>) -> Read<T>) -> Read<T> {
        self.nested(|reader| {
            let mut blocks = Blocks { reader, ty, left: Some(0), index: 0, key: "" };
            let value = visit(&mut blocks)?;
            if blocks.advance()? { Err(surplus()) } else { Ok(value) }
        })
    }
}

impl<'de> Deserializer<'de> for Value<'_, '_, 'de> {
    type Error = RecordError;

    fn deserialize_any<V: Visitor<'de>>(mut self, visitor: V) -> Read<V::Value> {
        match self.binary()? {
            Some((bytes, Content::Raw)) => return visitor.visit_borrowed_bytes(bytes),
            Some((bytes, Content::Decimal(decimal))) => return visitor.visit_string(decimal.to_text(bytes)?),
            Some((bytes, Content::BigDecimal)) => return visitor.visit_string(big_decimal(bytes)?),
            None => {}
        }
        let body = self.body();
        let input = &mut self.reader.input;
        match (self.ty, body) {
            (Type::Boolean, _) => visitor.visit_bool(input.boolean()?),
            (Type::Int(_), _) => visitor.visit_i32(input.number("int")?),
            (Type::Long(_), _) => visitor.visit_i64(input.long()?),
            (Type::Float, _) => visitor.visit_f32(f32::from_le_bytes(input.array()?)),
            (Type::Double, _) => visitor.visit_f64(f64::from_le_bytes(input.array()?)),
            (Type::String, _) => visitor.visit_borrowed_str(input.string()?),
            (Type::Array(items), _) => self.blocks(items, |blocks| visitor.visit_seq(blocks)),
            (Type::Map(values), _) => self.blocks(values, |blocks| visitor.visit_map(blocks)),
            (_, Some(Body::Enum { symbols, .. })) => {
                visitor.visit_str(&input.select(symbols.entries(), "enum")?.0)
            }
            (_, Some(Body::Record(fields))) => self.nested(|reader| {
                let mut fields = Fields { reader, left: fields.entries() };
                let value = visitor.visit_map(&mut fields)?;
                if fields.left.is_empty() { Ok(value) } else { Err(surplus()) }
            }),
            // Only `null` remains.
            _ => visitor.visit_unit(),
        }
    }

    // Serde's own conversions to floats round.
    fn deserialize_f32<V: Visitor<'de>>(mut self, visitor: V) -> Read<V::Value> {
        let Some(number) = self.double()? else { return self.deserialize_any(visitor) };
        visitor.visit_f32(
            exact_f32(number).ok_or_else(|| RecordError::new(format!("an f32 would round {number}")))?,
        )
    }

    fn deserialize_f64<V: Visitor<'de>>(mut self, visitor: V) -> Read<V::Value> {
        let Some(number) = self.double()? else { return self.deserialize_any(visitor) };
        visitor.visit_f64(number)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
        if *self.ty == Type::Null { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Read<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_bytes<V: Visitor<'de>>(mut self, visitor: V) -> Read<V::Value> {
        let Some(bytes) = self.raw()? else { return self.deserialize_any(visitor) };
        visitor.visit_borrowed_bytes(bytes)
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_seq<V: Visitor<'de>>(mut self, visitor: V) -> Read<V::Value> {
        let Some(bytes) = self.raw()? else { return self.deserialize_any(visitor) };
        SeqDeserializer::new(bytes.iter().copied()).deserialize_any(visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Read<V::Value> {
        self.deserialize_seq(visitor)
    }

    /// A variant is a symbol of an Avro enum, the text of a string, or the name of a union's branch.
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Read<V::Value> {
        let model = self.reader.model;
        let branch = variants.iter().copied().find(|variant| model.is_called(self.ty, variant));
        match self.peek_symbol()? {
            Some((symbol, rest)) if branch.is_none() || (!self.is_choice && variants.contains(&symbol)) => {
                self.reader.input = rest;
                visitor.visit_enum(StrDeserializer::new(symbol))
            }
            _ => visitor.visit_enum(Branch { name: branch.unwrap_or(model.name(self.ty)), value: self }),
        }
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 char str string unit unit_struct tuple_struct map struct
        identifier ignored_any
    }
}

fn surplus() -> RecordError {
    RecordError::new("the value has more items than the Rust type")
}

/// The items of an array, or the entries of a map.
struct Blocks<'r, 'm, 'de> {
    reader: &'r mut Reader<'m, 'de>,
    ty: &'m Type,
    /// The unread items of the current block. `None` after the last block.
    left: Option<u64>,
    index: usize,
    key: &'de str,
}

impl Blocks<'_, '_, '_> {
    /// Returns whether another item follows.
    fn advance(&mut self) -> Read<bool> {
        if self.left == Some(0) {
            self.left = Some(self.reader.input.block()?);
        }
        self.left = self.left.and_then(|left| left.checked_sub(1));
        Ok(self.left.is_some())
    }
}

impl<'de> de::SeqAccess<'de> for Blocks<'_, '_, 'de> {
    type Error = RecordError;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Read<Option<S::Value>> {
        if !self.advance()? {
            return Ok(None);
        }
        self.index += 1;
        let item = self.reader.value(self.ty).and_then(|value| seed.deserialize(value));
        item.map(Some).map_err(|error| error.in_item(self.index - 1))
    }
}

impl<'de> de::MapAccess<'de> for Blocks<'_, '_, 'de> {
    type Error = RecordError;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Read<Option<S::Value>> {
        if !self.advance()? {
            return Ok(None);
        }
        self.key = Input(self.reader.input.0).string()?;
        seed.deserialize(self.reader.value(&KEY)?).map(Some).map_err(|error| error.in_field(self.key))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Read<S::Value> {
        let value = self.reader.value(self.ty).and_then(|value| seed.deserialize(value));
        value.map_err(|error| error.in_field(self.key))
    }
}

struct Fields<'r, 'm, 'de> {
    reader: &'r mut Reader<'m, 'de>,
    left: &'m [(Box<str>, Field)],
}

impl<'de> de::MapAccess<'de> for Fields<'_, '_, 'de> {
    type Error = RecordError;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Read<Option<S::Value>> {
        self.left.first().map(|(name, _)| seed.deserialize(StrDeserializer::new(name))).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Read<S::Value> {
        let next = self.left.split_off_first();
        let (name, field) = next.ok_or_else(|| RecordError::new("the record has no further field"))?;
        let value = self.reader.value(&field.ty).and_then(|value| seed.deserialize(value));
        value.map_err(|error| error.in_field(name))
    }
}

/// A union's branch as the variant of a Rust enum.
struct Branch<'r, 'm, 'de> {
    name: &'m str,
    value: Value<'r, 'm, 'de>,
}

impl<'r, 'm, 'de> de::EnumAccess<'de> for Branch<'r, 'm, 'de> {
    type Error = RecordError;
    type Variant = Value<'r, 'm, 'de>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Read<(S::Value, Self::Variant)> {
        let variant = seed.deserialize(StrDeserializer::<RecordError>::new(self.name))?;
        Ok((variant, Value { is_choice: false, ..self.value }))
    }
}

impl<'de> de::VariantAccess<'de> for Value<'_, '_, 'de> {
    type Error = RecordError;

    /// Skips the value, as `#[serde(other)]` needs.
    fn unit_variant(self) -> Read<()> {
        IgnoredAny::deserialize(self).map(|_| ())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Read<S::Value> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Read<V::Value> {
        self.deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, _: &'static [&'static str], visitor: V) -> Read<V::Value> {
        self.deserialize_any(visitor)
    }
}
