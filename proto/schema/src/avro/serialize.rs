//! Encodes a Rust value in Avro's binary encoding. A value that its type cannot hold exactly is an error.

use std::borrow::Cow;

use super::binary::{big_decimal, pad_fixed, write_long};
use super::decimal::Content;
use super::encode::write_default;
use super::model::{Body, Field, Model, Table, Type, list};
use crate::RecordError;
use crate::datum::Datum;
use crate::limits::MAX_DEPTH;
use crate::numbers::{exact_f32, exact_f64};

type Written = Result<(), RecordError>;

pub(super) fn serialize(model: &Model, datum: &Datum, out: &mut Vec<u8>) -> Written {
    match &model.root {
        // Confluent's deserializers expect no length when the whole schema is `bytes`.
        Type::Bytes(content) => bytes(datum, *content).map(|bytes| out.extend_from_slice(&bytes)),
        root => Writer { model, out }.value(root, datum, 0),
    }
}

struct Writer<'a> {
    model: &'a Model,
    out: &'a mut Vec<u8>,
}

impl Writer<'_> {
    fn value(&mut self, ty: &Type, datum: &Datum, depth: usize) -> Written {
        let model = self.model;
        let mismatch = || expected(&model.describe(ty), datum);
        match (ty, datum) {
            (_, Datum::Array(_) | Datum::Object(..)) if depth >= MAX_DEPTH => {
                return Err(RecordError::too_deep());
            }
            (Type::Union(branches), _) => self.union(ty, branches, datum, depth)?,
            (_, Datum::Variant(name, data)) if model.is_called(ty, name) => self.value(ty, data, depth)?,
            (Type::Null, Datum::Null) => {}
            (Type::Null, Datum::Symbol(_, name)) if model.is_called(ty, name) => {}
            (Type::Boolean, Datum::Boolean(value)) => self.out.push(u8::from(*value)),
            (Type::Int(_), _) => write_long(integer::<i32>(datum).ok_or_else(mismatch)?.into(), self.out),
            (Type::Long(_), _) => write_long(integer(datum).ok_or_else(mismatch)?, self.out),
            (Type::Float, _) => {
                self.out.extend(double(datum).and_then(exact_f32).ok_or_else(mismatch)?.to_le_bytes());
            }
            (Type::Double, _) => self.out.extend(double(datum).ok_or_else(mismatch)?.to_le_bytes()),
            (Type::Bytes(content), _) => self.with_length(&bytes(datum, *content)?),
            (Type::String, _) => self.with_length(datum.as_str().ok_or_else(mismatch)?.as_bytes()),
            (Type::Array(ty), Datum::Array(items)) => self.block(items, |this, index, item| {
                this.value(ty, item, depth + 1).map_err(|error| error.in_item(index))
            })?,
            (Type::Map(ty), Datum::Object(_, members)) => self.block(members, |this, _, (key, value)| {
                this.with_length(name(key)?.as_bytes());
                this.value(ty, value, depth + 1).map_err(|error| key.locate(error))
            })?,
            (Type::Named(index), _) => match (&model.definition(*index).body, datum) {
                (Body::Record(fields), Datum::Object(_, members)) => {
                    self.record(fields, members, depth + 1)?
                }
                (Body::Record(fields), Datum::Symbol(_, name)) if model.is_called(ty, name) => {
                    self.record(fields, &[], depth + 1)?;
                }
                (Body::Record(_), _) => return Err(mismatch()),
                (Body::Enum { symbols, .. }, _) => {
                    match datum.as_str().and_then(|name| symbols.position(name)) {
                        Some(position) => self.count(position),
                        None => return Err(expected(&format!("one of {}", list(symbols.names())), datum)),
                    }
                }
                (Body::Fixed { size, decimal }, _) => {
                    pad_fixed(&bytes(datum, (*decimal).into())?, *size, decimal.is_some(), self.out)?;
                }
            },
            _ => return Err(mismatch()),
        }
        Ok(())
    }

    fn record(&mut self, fields: &Table<Field>, members: &[(Datum, Datum)], depth: usize) -> Written {
        let mut values = vec![None; fields.entries().len()];
        for (key, value) in members {
            let problem = match fields.position(name(key)?).and_then(|position| values.get_mut(position)) {
                Some(slot @ None) => {
                    *slot = Some(value);
                    continue;
                }
                Some(_) => "the field occurs twice".to_owned(),
                None => format!("the schema has no such field; its fields are [{}]", list(fields.names())),
            };
            return Err(key.locate(RecordError::new(problem)));
        }
        for ((name, field), value) in fields.entries().iter().zip(values) {
            let result = match (value, &field.default) {
                (Some(value), _) => self.value(&field.ty, value, depth),
                (None, Some(default)) => write_default(self.model, &field.ty, default, depth, self.out),
                (None, None) => Err(RecordError::new("the field is missing and has no default")),
            };
            result.map_err(|error| error.in_field(name))?;
        }
        Ok(())
    }

    /// Selects the branch that has the name of the value's type or variant, or else the first one that can hold the value.
    /// Only a name selects one of several records, so no record is encoded twice.
    fn union(&mut self, union: &Type, branches: &[Type], datum: &Datum, depth: usize) -> Written {
        let model = self.model;
        let indexed = || branches.iter().enumerate();
        let mut named = indexed().filter(|(_, ty)| model.is_called(ty, datum.type_name()));
        let is_object = matches!(datum, Datum::Object(..));
        let mut candidates = match (named.next(), named.next()) {
            (Some((index, ty)), None) => {
                self.count(index);
                return self.value(ty, datum, depth);
            }
            (None, _) if !(is_object && model.has_several_objects(branches)) => Vec::from_iter(indexed()),
            _ => {
                return Err(RecordError::new(format!(
                    "{} selects no single branch of {}: give it the name of one with #[serde(rename)]",
                    datum.summary(),
                    model.describe(union)
                )));
            }
        };
        // These types also hold integers and symbols, but not as their first choice. `null` holds the symbol `NULL`.
        candidates.sort_by_key(|(_, ty)| match ty {
            Type::Null => 1,
            Type::Float | Type::Double | Type::String => 2,
            _ => 0,
        });
        let start = self.out.len();
        let mut errors = Vec::new();
        for (index, ty) in candidates {
            self.count(index);
            let Err(error) = self.value(ty, datum, depth) else { return Ok(()) };
            self.out.truncate(start);
            if *ty != Type::Null && (!is_object || model.is_object(ty)) {
                errors.push(error);
            }
        }
        let only = errors.pop().filter(|_| errors.is_empty());
        Err(only.unwrap_or_else(|| expected(&format!("one of {}", model.describe(union)), datum)))
    }

    fn block<T>(&mut self, items: &[T], write: impl Fn(&mut Self, usize, &T) -> Written) -> Written {
        if !items.is_empty() {
            self.count(items.len());
        }
        items.iter().enumerate().try_for_each(|(index, item)| write(self, index, item))?;
        self.count(0);
        Ok(())
    }

    fn with_length(&mut self, bytes: &[u8]) {
        self.count(bytes.len());
        self.out.extend_from_slice(bytes);
    }

    fn count(&mut self, count: usize) {
        write_long(count as i64, self.out);
    }
}

fn integer<T: TryFrom<i128>>(datum: &Datum) -> Option<T> {
    datum.as_integer()?.try_into().ok()
}

fn double(datum: &Datum) -> Option<f64> {
    match *datum {
        Datum::Float(number) => Some(number.into()),
        Datum::Double(number) => Some(number),
        _ => integer(datum).and_then(exact_f64),
    }
}

fn bytes(datum: &Datum, content: Content) -> Result<Cow<'_, [u8]>, RecordError> {
    match (content, datum) {
        (Content::Raw, Datum::Bytes(bytes)) => Ok(bytes.into()),
        // Serde describes `Vec<u8>` and `[u8; N]` as sequences.
        (Content::Raw, Datum::Array(items)) => {
            let bytes: Option<Vec<u8>> = items.iter().map(integer).collect();
            bytes.map(Cow::Owned).ok_or_else(|| expected("bytes", datum))
        }
        (Content::Raw, _) => Err(expected("bytes", datum)),
        (Content::Decimal(decimal), Datum::String(text)) => decimal.to_bytes(text).map(Cow::Owned),
        (Content::BigDecimal, Datum::String(text)) => Ok(big_decimal(text)?.into()),
        _ => Err(expected(&format!("a {content} as a string of digits"), datum)),
    }
}

fn name(key: &Datum) -> Result<&str, RecordError> {
    key.as_str().ok_or_else(|| expected("a string as the key", key))
}

fn expected(wanted: &str, datum: &Datum) -> RecordError {
    RecordError::new(format!("expected {wanted}, found {}", datum.summary()))
}
