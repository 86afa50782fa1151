//! A Rust value as serde describes it. Unlike JSON, the tree keeps bytes, NaN, the widths of numbers, and the names of
//! types and variants, which select the branches of Avro's unions.

use std::borrow::Cow;
use std::fmt::Display;

use serde::ser::{self, Serialize};

use crate::RecordError;
use crate::error::excerpt;

type Built = Result<Datum, RecordError>;

pub(crate) enum Datum {
    Null,
    Boolean(bool),
    /// An integer whose Rust type fits in an `i32`.
    Int(i32),
    Long(i128),
    Float(f32),
    Double(f64),
    String(Cow<'static, str>),
    Bytes(Vec<u8>),
    Array(Vec<Datum>),
    /// A struct with its name, or a map with the name `map`.
    Object(&'static str, Vec<(Datum, Datum)>),
    /// The names of an enum and of its variant without data.
    Symbol(&'static str, &'static str),
    /// The name and the data of any other variant.
    Variant(&'static str, Box<Datum>),
}

impl Datum {
    pub(crate) fn new<T: Serialize + ?Sized>(value: &T) -> Built {
        value.serialize(Builder)
    }

    /// Returns the name of the Avro type that corresponds to the value.
    pub(crate) fn type_name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean(_) => "boolean",
            Self::Int(_) => "int",
            Self::Long(_) => "long",
            Self::Float(_) => "float",
            Self::Double(_) => "double",
            Self::String(_) => "string",
            Self::Bytes(_) => "bytes",
            Self::Array(_) => "array",
            Self::Object(name, _) | Self::Symbol(name, _) | Self::Variant(name, _) => name,
        }
    }

    pub(crate) fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => Some(text),
            Self::Symbol(_, symbol) => Some(symbol),
            _ => None,
        }
    }

    pub(crate) fn as_integer(&self) -> Option<i128> {
        match *self {
            Self::Int(number) => Some(number.into()),
            Self::Long(number) => Some(number),
            _ => None,
        }
    }

    /// Describes the value briefly, for a message.
    pub(crate) fn summary(&self) -> String {
        match self {
            Self::Null => "null".to_owned(),
            Self::Boolean(value) => value.to_string(),
            Self::Int(number) => number.to_string(),
            Self::Long(number) => number.to_string(),
            Self::Float(number) => format!("the f32 {number:?}"),
            Self::Double(number) => format!("the f64 {number:?}"),
            Self::String(text) => format!("{:?}", excerpt(text)),
            Self::Bytes(_) => "bytes".to_owned(),
            Self::Array(_) => "a sequence".to_owned(),
            Self::Object("map", _) => "a map".to_owned(),
            Self::Object(name, _) => format!("the struct {name}"),
            Self::Symbol(_, name) | Self::Variant(name, _) => format!("the variant {name}"),
        }
    }

    /// Rejects NaN and the infinities, which `serde_json` would write as `null`.
    pub(crate) fn check_finite(&self) -> Result<(), RecordError> {
        let is_finite = match self {
            Self::Float(number) => number.is_finite(),
            Self::Double(number) => number.is_finite(),
            Self::Variant(name, data) => return data.check_finite().map_err(|error| error.in_field(name)),
            Self::Array(items) => {
                let mut items = items.iter().enumerate();
                return items
                    .try_for_each(|(index, item)| item.check_finite().map_err(|error| error.in_item(index)));
            }
            Self::Object(_, members) => {
                return members
                    .iter()
                    .try_for_each(|(key, value)| value.check_finite().map_err(|error| key.locate(error)));
            }
            _ => true,
        };
        if is_finite { Ok(()) } else { Err(RecordError::new(format!("JSON cannot hold {}", self.summary()))) }
    }

    /// Prepends this key to the path of an error.
    pub(crate) fn locate(&self, error: RecordError) -> RecordError {
        match self.as_str() {
            Some(key) => error.in_field(key),
            None => error.in_field(&self.summary()),
        }
    }
}

impl ser::Error for RecordError {
    fn custom<T: Display>(message: T) -> Self {
        Self::new(message.to_string())
    }
}

struct Builder;

macro_rules! scalars {
    ($($method:ident($ty:ty) => $variant:ident,)*) => {
        $(fn $method(self, value: $ty) -> Built {
            Ok(Datum::$variant(value.into()))
        })*
    };
}

impl ser::Serializer for Builder {
    type Ok = Datum;
    type Error = RecordError;
    type SerializeSeq = Items;
    type SerializeTuple = Items;
    type SerializeTupleStruct = Items;
    type SerializeTupleVariant = Items;
    type SerializeMap = Members;
    type SerializeStruct = Members;
    type SerializeStructVariant = Members;

    scalars! {
        serialize_bool(bool) => Boolean,
        serialize_i8(i8) => Int,
        serialize_i16(i16) => Int,
        serialize_i32(i32) => Int,
        serialize_i64(i64) => Long,
        serialize_i128(i128) => Long,
        serialize_u8(u8) => Int,
        serialize_u16(u16) => Int,
        serialize_u32(u32) => Long,
        serialize_u64(u64) => Long,
        serialize_f32(f32) => Float,
        serialize_f64(f64) => Double,
        serialize_bytes(&[u8]) => Bytes,
    }

    fn serialize_u128(self, value: u128) -> Built {
        i128::try_from(value).map(Datum::Long).map_err(ser::Error::custom)
    }

    fn serialize_char(self, value: char) -> Built {
        Ok(Datum::String(value.to_string().into()))
    }

    fn serialize_str(self, value: &str) -> Built {
        Ok(Datum::String(value.to_owned().into()))
    }

    fn serialize_none(self) -> Built {
        Ok(Datum::Null)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Built {
        Datum::new(value)
    }

    fn serialize_unit(self) -> Built {
        Ok(Datum::Null)
    }

    fn serialize_unit_struct(self, _: &'static str) -> Built {
        Ok(Datum::Null)
    }

    fn serialize_unit_variant(self, name: &'static str, _: u32, variant: &'static str) -> Built {
        Ok(Datum::Symbol(name, variant))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Built {
        Datum::new(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Built {
        Ok(Datum::Variant(variant, Box::new(Datum::new(value)?)))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Items, RecordError> {
        Ok(Items::default())
    }

    fn serialize_tuple(self, _: usize) -> Result<Items, RecordError> {
        Ok(Items::default())
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Items, RecordError> {
        Ok(Items::default())
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Items, RecordError> {
        Ok(Items { variant: Some(variant), items: Vec::new() })
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Members, RecordError> {
        self.serialize_struct("map", 0)
    }

    fn serialize_struct(self, name: &'static str, count: usize) -> Result<Members, RecordError> {
        Ok(Members { name, variant: None, members: Vec::with_capacity(count) })
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        count: usize,
    ) -> Result<Members, RecordError> {
        Ok(Members { name: variant, variant: Some(variant), members: Vec::with_capacity(count) })
    }
}

fn in_variant(variant: Option<&'static str>, data: Datum) -> Datum {
    match variant {
        Some(name) => Datum::Variant(name, Box::new(data)),
        None => data,
    }
}

#[derive(Default)]
struct Items {
    variant: Option<&'static str>,
    items: Vec<Datum>,
}

macro_rules! sequences {
    ($($kind:ident::$method:ident),*) => {
        $(impl ser::$kind for Items {
            type Ok = Datum;
            type Error = RecordError;

            fn $method<T: Serialize + ?Sized>(&mut self, item: &T) -> Result<(), RecordError> {
                let item = Datum::new(item).map_err(|error| error.in_item(self.items.len()))?;
                self.items.push(item);
                Ok(())
            }

            fn end(self) -> Built {
                Ok(in_variant(self.variant, Datum::Array(self.items)))
            }
        })*
    };
}

sequences!(
    SerializeSeq::serialize_element,
    SerializeTuple::serialize_element,
    SerializeTupleStruct::serialize_field,
    SerializeTupleVariant::serialize_field
);

struct Members {
    name: &'static str,
    variant: Option<&'static str>,
    members: Vec<(Datum, Datum)>,
}

impl ser::SerializeMap for Members {
    type Ok = Datum;
    type Error = RecordError;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), RecordError> {
        self.members.push((Datum::new(key)?, Datum::Null));
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), RecordError> {
        let (key, slot) =
            self.members.last_mut().ok_or_else(|| RecordError::new("a map's value has no key"))?;
        *slot = Datum::new(value).map_err(|error| key.locate(error))?;
        Ok(())
    }

    fn end(self) -> Built {
        Ok(in_variant(self.variant, Datum::Object(self.name, self.members)))
    }
}

macro_rules! structs {
    ($($kind:ident),*) => {
        $(impl ser::$kind for Members {
            type Ok = Datum;
            type Error = RecordError;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, key: &'static str, value: &T) -> Result<(), RecordError> {
                self.members.push((Datum::String(key.into()), Datum::Null));
                ser::SerializeMap::serialize_value(self, value)
            }

            fn end(self) -> Built {
                ser::SerializeMap::end(self)
            }
        })*
    };
}

structs!(SerializeStruct, SerializeStructVariant);
