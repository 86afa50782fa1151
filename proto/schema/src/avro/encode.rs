//! Encodes JSON in Avro's binary encoding.
//!
//! Trying a union's branches and filling in nested defaults can both take exponential time, so the encoder has a
//! step budget that grows with the size of its input.

use std::borrow::Cow;
use std::mem;
use std::str::FromStr;

use super::binary::{big_decimal, pad_fixed, write_long};
use super::branches::{Branches, Precedent, Scalar};
use super::decimal::{Content, Decimal};
use super::model::{Body, Field, Model, Table, Type, is_optional, list};
use crate::document::{self, Member, Node, Value};
use crate::error::excerpt;
use crate::limits::{MAX_DEPTH, MAX_JSON_BYTES, MAX_STEPS};
use crate::numbers::{DOUBLE_DIGITS, FLOAT_DIGITS, is_non_finite, significant_digits, without_exponent};
use crate::{Numbers, RecordError};

/// The amount of text or output that counts as one step.
const BYTES_PER_STEP: usize = 8;
/// The cost of the error from a union branch that does not match.
const STEPS_PER_MISMATCH: usize = 8;

/// With `origins`, reads the bare form of unions.
pub(super) fn encode(
    model: &Model,
    json: &str,
    numbers: Numbers,
    origins: Option<&Branches>,
    out: &mut Vec<u8>,
) -> Result<(), RecordError> {
    let node = document::parse_record(json, numbers)?;
    let mut encoder =
        Encoder { numbers, steps: MAX_STEPS + 4 * json.len(), origins, ..Encoder::new(model, out) };
    match &model.root {
        // Confluent's deserializers expect no length when the whole schema is `bytes`.
        Type::Bytes(content) => encoder.bytes(&node, *content).map(|bytes| encoder.out.extend(bytes)),
        root => encoder.value(root, &node, 0),
    }
}

/// Checks that a default is a value of its type. Also returns the number of steps used.
pub(super) fn check_default(model: &Model, ty: &Type, default: &Node) -> (Result<(), RecordError>, usize) {
    let out = &mut Vec::new();
    let mut encoder = Encoder { in_default: true, ..Encoder::new(model, out) };
    (encoder.value(ty, default, 0), MAX_STEPS - encoder.steps)
}

/// Appends the default of a missing field.
pub(super) fn write_default(
    model: &Model,
    ty: &Type,
    default: &Node,
    depth: usize,
    out: &mut Vec<u8>,
) -> Result<(), RecordError> {
    Encoder::new(model, out).default(ty, default, depth)
}

struct Encoder<'a> {
    model: &'a Model,
    out: &'a mut Vec<u8>,
    numbers: Numbers,
    steps: usize,
    /// In a schema's default, a union is never wrapped, a decimal is raw bytes, and unknown fields are ignored.
    in_default: bool,
    /// The branches of the record that the JSON was computed from.
    origins: Option<&'a Branches>,
    /// The innermost field name or map key.
    field: &'a str,
}

impl<'a> Encoder<'a> {
    fn new(model: &'a Model, out: &'a mut Vec<u8>) -> Self {
        Self {
            model,
            out,
            numbers: Numbers::Quoted,
            steps: MAX_STEPS,
            in_default: false,
            origins: None,
            field: "",
        }
    }

    /// `depth` counts the brackets around the value in the decoder's output, so that it can read what we write.
    fn value(&mut self, ty: &'a Type, node: &'a Node, depth: usize) -> Result<(), RecordError> {
        match &node.value {
            Value::String(text) | Value::Number(text) => self.spend_bytes(text.len())?,
            Value::Array(_) | Value::Object(_) if depth >= MAX_DEPTH => return Err(RecordError::too_deep()),
            _ => self.spend(1)?,
        }
        let model = self.model;
        let mismatch = || expected(&model.describe(ty), node);
        match (ty, &node.value) {
            (Type::Null, Value::Null) => {}
            (Type::Boolean, Value::Bool(value)) => self.out.push(u8::from(*value)),
            (Type::Int(_), Value::Number(text)) => self.long(self.integer::<i32>(text, node)?.into()),
            (Type::Long(_), Value::Number(text)) => self.long(self.integer(text, node)?),
            (Type::Float, _) => self.out.extend(float::<f32>(node).ok_or_else(mismatch)?.to_le_bytes()),
            (Type::Double, _) => self.out.extend(float::<f64>(node).ok_or_else(mismatch)?.to_le_bytes()),
            (Type::Bytes(content), _) => self.bytes(node, *content).map(|bytes| self.with_length(&bytes))?,
            (Type::String, Value::String(text)) => self.with_length(text.as_bytes()),
            (Type::Array(ty), Value::Array(items)) => self.block(items, |this, index, item| {
                this.value(ty, item, depth + 1).map_err(|error| error.in_item(index))
            })?,
            (Type::Map(ty), Value::Object(members)) => self.block(members, |this, _, (key, value)| {
                this.spend_bytes(key.len())?;
                this.with_length(key.as_bytes());
                this.member(key, ty, value, depth + 1).map_err(|error| error.in_field(key))
            })?,
            (Type::Union(branches), _) => self.union(ty, branches, node, depth)?,
            (Type::Named(index), value) => match (&model.definition(*index).body, value) {
                (Body::Record(fields), Value::Object(members)) => self.record(fields, members, depth + 1)?,
                (Body::Enum { symbols, .. }, _) => {
                    match node.as_str().and_then(|name| symbols.position(name)) {
                        Some(position) => self.count(position),
                        None => return Err(expected(&format!("one of {}", list(symbols.names())), node)),
                    }
                }
                (Body::Fixed { size, decimal }, _) => self.fixed(node, *size, *decimal)?,
                _ => return Err(mismatch()),
            },
            _ => return Err(mismatch()),
        }
        Ok(())
    }

    fn member(
        &mut self,
        key: &'a str,
        ty: &'a Type,
        node: &'a Node,
        depth: usize,
    ) -> Result<(), RecordError> {
        let outer = mem::replace(&mut self.field, key);
        let result = self.value(ty, node, depth);
        self.field = outer;
        result
    }

    fn record(
        &mut self,
        fields: &'a Table<Field>,
        members: &'a [Member],
        depth: usize,
    ) -> Result<(), RecordError> {
        self.spend_bytes(fields.entries().len())?;
        let mut values = vec![None; fields.entries().len()];
        for (key, node) in members {
            self.spend_bytes(key.len())?;
            let problem = match fields.position(key).and_then(|position| values.get_mut(position)) {
                Some(slot @ None) => {
                    *slot = Some(node);
                    continue;
                }
                _ if self.in_default => continue,
                Some(_) => "the field occurs twice".to_owned(),
                None => format!("the schema has no such field; its fields are [{}]", list(fields.names())),
            };
            return Err(RecordError::new(problem).in_field(key));
        }
        for ((name, field), value) in fields.entries().iter().zip(values) {
            let result = match (value, &field.default) {
                (Some(node), _) => self.member(name, &field.ty, node, depth),
                (None, Some(default)) => self.default(&field.ty, default, depth),
                (None, None) => Err(RecordError::new("the field is missing and has no default")),
            };
            result.map_err(|error| error.in_field(name))?;
        }
        Ok(())
    }

    fn default(&mut self, ty: &'a Type, default: &'a Node, depth: usize) -> Result<(), RecordError> {
        if mem::replace(&mut self.in_default, true) {
            return self.value(ty, default, depth);
        }
        let result = self.value(ty, default, depth);
        self.in_default = false;
        result.map_err(|error| {
            RecordError::new(format!("the field is missing and its default is unusable: {error}"))
        })
    }

    /// Accepts both `{"branch": value}` and a bare value, which selects the first branch that it matches. If the
    /// JSON can be read either way, the form that the decoder writes takes precedence.
    fn union(
        &mut self,
        union: &Type,
        branches: &'a [Type],
        node: &'a Node,
        depth: usize,
    ) -> Result<(), RecordError> {
        self.spend_bytes(branches.len())?;
        let model = self.model;
        let indexed = || branches.iter().enumerate();
        let wrapped = if let Value::Object(members) = &node.value
            && let [(name, inner)] = &**members
            && !self.in_default
        {
            indexed().find(|(_, ty)| model.name(ty) == &**name).map(|branch| (branch, inner))
        } else {
            None
        };
        let tries_bare = wrapped.is_none()
            || is_optional(branches)
            || (self.origins.is_some() && !model.has_several_objects(branches));
        let mut bare: Vec<_> =
            indexed().filter(|(_, ty)| tries_bare && has_json_type(model, ty, node)).collect();
        self.rank(&mut bare, node)?;
        let start = self.out.len();
        let mut attempts = 0;
        let mut last_error = None;
        for ((index, ty), value) in bare.into_iter().map(|branch| (branch, node)).chain(wrapped) {
            let depth = depth + usize::from(*ty != Type::Null && !is_optional(branches));
            if depth > MAX_DEPTH {
                return Err(RecordError::too_deep());
            }
            self.count(index);
            let Err(error) = self.value(ty, value, depth) else { return Ok(()) };
            self.spend(STEPS_PER_MISMATCH + (error.path.len() + error.message.len()) / BYTES_PER_STEP)?;
            self.out.truncate(start);
            attempts += 1;
            last_error = Some(error);
        }
        Err(match last_error {
            Some(error) if attempts == 1 || wrapped.is_some() => error,
            Some(_) if !self.in_default => RecordError::new(format!(
                "{} matches none of {}; write {{\"TYPE\": VALUE}} to select one",
                node.summary(),
                model.describe(union)
            )),
            _ => expected(&format!("one of {}", model.describe(union)), node),
        })
    }

    /// Orders the branches that could hold a number or a string. One that had the value in the decoded record comes first, and one
    /// that would round a bare number comes last. Among the others, the field keeps its branch.
    fn rank(&self, candidates: &mut [(usize, &Type)], node: &Node) -> Result<(), RecordError> {
        let (scalar, digits) = match &node.value {
            _ if candidates.len() < 2 => return Ok(()),
            Value::Number(text) if self.has_bare_numbers() => {
                (Scalar::Number(text), significant_digits(text))
            }
            Value::Number(text) => (Scalar::Number(text), 0),
            Value::String(text) => (Scalar::String(text), 0),
            _ => return Ok(()),
        };
        // A float prints like the double 0.1, but its readers get another value.
        let needs_double = self.has_bare_numbers()
            && matches!(scalar, Scalar::Number(_))
            && float::<f32>(node).map(|value| f64::from(value).to_bits())
                != float::<f64>(node).map(f64::to_bits);
        let origins = self.origins.filter(|_| !self.in_default);
        let precedent = |ty: &Type| {
            origins
                .map_or(Precedent::None, |origins| origins.precedent(self.field, scalar, self.model.name(ty)))
        };
        candidates.sort_by_cached_key(|&(_, ty)| {
            let precedent = precedent(ty);
            let lost_digits = match ty {
                _ if precedent.has_same_value() => 0,
                Type::Float => digits.saturating_sub(FLOAT_DIGITS).max(usize::from(needs_double)),
                Type::Double => digits.saturating_sub(DOUBLE_DIGITS),
                _ => 0,
            };
            (lost_digits, precedent)
        });
        match *candidates {
            [(_, first), (_, second), ..]
                if precedent(first).has_same_value() && precedent(first) == precedent(second) =>
            {
                Err(RecordError::new(format!(
                    "the input has {} in both branches {} and {} of a union; write {{\"TYPE\": VALUE}} to select one",
                    node.summary(),
                    self.model.describe(first),
                    self.model.describe(second)
                )))
            }
            _ => Ok(()),
        }
    }

    fn block<T>(
        &mut self,
        items: &'a [T],
        encode: impl Fn(&mut Self, usize, &'a T) -> Result<(), RecordError>,
    ) -> Result<(), RecordError> {
        if !items.is_empty() {
            self.count(items.len());
        }
        items.iter().enumerate().try_for_each(|(index, item)| encode(self, index, item))?;
        self.count(0);
        Ok(())
    }

    fn fixed(&mut self, node: &Node, size: usize, decimal: Option<Decimal>) -> Result<(), RecordError> {
        let bytes = self.bytes(node, decimal.into())?;
        let is_decimal = decimal.is_some() && !self.in_default;
        if is_decimal && bytes.len() < size {
            self.spend_bytes(size)?;
        }
        pad_fixed(&bytes, size, is_decimal, self.out)
    }

    fn bytes(&mut self, node: &Node, content: Content) -> Result<Vec<u8>, RecordError> {
        let content = match content {
            _ if self.in_default => Content::Raw,
            Content::BigDecimal if self.numbers == Numbers::Quoted => Content::Raw,
            other => other,
        };
        match (content, &node.value) {
            (Content::Decimal(decimal), Value::String(text) | Value::Number(text)) => {
                let bytes = decimal.to_bytes(&self.plain(text)?)?;
                self.spend(bytes.len()).map(|()| bytes)
            }
            (Content::Decimal(decimal), _) => Err(expected(&decimal.to_string(), node)),
            (Content::BigDecimal, Value::String(text) | Value::Number(text)) => {
                let bytes = big_decimal(&self.plain(text)?)?;
                self.spend(bytes.len()).map(|()| bytes)
            }
            (Content::BigDecimal, _) => Err(expected("a big-decimal", node)),
            (Content::Raw, _) => node
                .as_str()
                .and_then(|text| text.chars().map(|c| u8::try_from(c).ok()).collect())
                .ok_or_else(|| expected("bytes as a string of the characters \\u0000 to \\u00ff", node)),
        }
    }

    /// A schema's default means the same in either form.
    fn has_bare_numbers(&self) -> bool {
        self.numbers == Numbers::Bare && !self.in_default
    }

    /// With [`Numbers::Bare`], removes the exponent that a computed number such as `1e-5` has.
    fn plain<'t>(&self, text: &'t str) -> Result<Cow<'t, str>, RecordError> {
        if !self.has_bare_numbers() || !text.contains(['e', 'E']) {
            return Ok(Cow::Borrowed(text));
        }
        without_exponent(text).map(Cow::Owned).ok_or_else(|| {
            RecordError::new(format!(
                "expected an exact number, found {}: round a float to at most {DOUBLE_DIGITS} digits, or compute with integers",
                excerpt(text)
            ))
        })
    }

    /// Accepts `12.0` in a record, because some tools export a column with nulls as floats.
    fn integer<T: FromStr>(&self, text: &str, node: &Node) -> Result<T, RecordError> {
        let plain = self.plain(text)?;
        let text = &*plain;
        let whole = text.trim_end_matches('0').strip_suffix('.').filter(|_| !self.in_default);
        let number = whole.unwrap_or(text).parse().ok();
        number.ok_or_else(|| expected(&format!("a {}-bit integer", 8 * size_of::<T>()), node))
    }

    fn with_length(&mut self, bytes: &[u8]) {
        self.count(bytes.len());
        self.out.extend_from_slice(bytes);
    }

    fn count(&mut self, count: usize) {
        self.long(count as i64);
    }

    fn long(&mut self, value: i64) {
        write_long(value, self.out);
    }

    /// Charges for reading or writing `bytes`, and limits the size of the output.
    fn spend_bytes(&mut self, bytes: usize) -> Result<(), RecordError> {
        let fits = self.out.len() + bytes <= MAX_JSON_BYTES;
        self.spend(if fits { 1 + bytes / BYTES_PER_STEP } else { usize::MAX })
    }

    /// Fails on every call once the budget is exhausted, so no other union branch is tried.
    fn spend(&mut self, steps: usize) -> Result<(), RecordError> {
        self.steps = self.steps.saturating_sub(steps);
        match self.steps {
            0 => Err(RecordError::new("the record is too large or too complex to encode")),
            _ => Ok(()),
        }
    }
}

/// Returns whether some values of `ty` have the JSON type of `node`.
fn has_json_type(model: &Model, ty: &Type, node: &Node) -> bool {
    match (ty, &node.value) {
        (Type::Float | Type::Double, Value::String(text)) => is_non_finite(text),
        (Type::Named(index), value) => matches!(
            (&model.definition(*index).body, value),
            (Body::Record(_), Value::Object(_))
                | (Body::Enum { .. } | Body::Fixed { .. }, Value::String(_))
                | (Body::Fixed { decimal: Some(_), .. }, Value::Number(_))
        ),
        (Type::Null, Value::Null)
        | (Type::Boolean, Value::Bool(_))
        | (Type::Int(_) | Type::Long(_) | Type::Float | Type::Double, Value::Number(_))
        | (Type::Bytes(Content::Decimal(_) | Content::BigDecimal), Value::Number(_))
        | (Type::String | Type::Bytes(_), Value::String(_))
        | (Type::Array(_), Value::Array(_))
        | (Type::Map(_), Value::Object(_)) => true,
        _ => false,
    }
}

fn float<T: FromStr + Into<f64> + Copy>(node: &Node) -> Option<T> {
    match &node.value {
        Value::String(text) | Value::Number(text) if is_non_finite(text) => text.parse().ok(),
        _ => node.as_number().filter(|&value: &T| value.into().is_finite()),
    }
}

fn expected(wanted: &str, node: &Node) -> RecordError {
    RecordError::new(format!("expected {wanted}, found {}", node.summary()))
}
