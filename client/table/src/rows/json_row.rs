//! Writes the top-level fields of a JSON object, and adds a column for each new one.
//!
//! Many programs write 10.0 as 10, and Iceberg cannot change a stored `long` to a `double`. A number without a stated type
//! therefore starts a `double` column. Until a file or a fraction is in it, an integer beyond 2^53 can still make it `long`.
//!
//! Only a declaration allows a column to round a fraction. A value of another type than its inferred column goes to a companion.

use super::{
    buffer::{Levels, RowBuffer, Value},
    columns::{Columns, too_many_columns},
    companion,
    convert::{convert, infer_type, is_number, is_rounded},
    json_text,
    misfit::{Misfit, Misfits},
    names::Resolved,
};
use crate::schema::Primitive;
use cairn_schema::limits::MAX_DEPTH;
use std::collections::HashMap;

/// The types that a JSON Schema states for its properties.
pub(super) type JsonTypes = HashMap<String, Primitive>;

/// Appends the fields that fit to the current row. A value that is not a JSON object changes neither the row nor the columns.
pub(super) fn write(
    value: &[u8],
    types: Option<&JsonTypes>,
    columns: &mut Columns,
    buffer: &mut RowBuffer,
) -> Result<(), Misfit> {
    if value.starts_with(&[0]) {
        return Err(Misfit::new(
            "the value starts with a zero byte: if a schema id follows, use the format `registry`",
        ));
    }
    let text = str::from_utf8(value).map_err(|error| Misfit::new(format_args!("invalid JSON: {error}")))?;
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    JsonRow { types, columns, buffer, final_types: Vec::new(), is_too_wide: false }.object(text)
}

struct JsonRow<'a> {
    types: Option<&'a JsonTypes>,
    columns: &'a mut Columns,
    buffer: &'a mut RowBuffer,
    /// The tentative columns whose type this record decides, if it is valid JSON.
    final_types: Vec<(usize, Primitive)>,
    /// Whether the record's new fields exceed the limit of columns.
    is_too_wide: bool,
}

impl JsonRow<'_> {
    fn object(mut self, text: &str) -> Result<(), Misfit> {
        let known = self.columns.schema().fields.len();
        let mut misfits = Misfits::default();
        let parsed = json_text::members(text, &mut |name, value| {
            if let Err(misfit) = self.member(&name, value) {
                misfits.add(misfit.in_field(&name));
            }
            Ok(())
        });
        // One wide record must not use up the table's columns, so a second pass fills only the existing ones.
        if parsed.is_err() || (self.is_too_wide && self.columns.schema().fields.len() > known) {
            self.buffer.discard_row();
            self.columns.truncate(known);
            self.final_types.clear();
            return parsed.and_then(|()| self.object(text));
        }
        for (position, ty) in self.final_types {
            self.columns.finalize_type(position, ty);
        }
        misfits.into_result()
    }

    fn member(&mut self, name: &str, text: &str) -> Result<(), Misfit> {
        // A null has no type, so it adds no column.
        if text == "null" {
            let slot = self.columns.names().position(name).and_then(|position| self.columns.slot(position));
            return slot.map_or(Ok(()), |slot| self.check_unused(slot.leaf));
        }
        if text.len() >= 2 * MAX_DEPTH && text.starts_with(['{', '[']) && json_text::depth(text) >= MAX_DEPTH
        {
            return Err(Misfit::new(format_args!("the record is nested more than {MAX_DEPTH} levels deep")));
        }
        let in_schema = self.types.and_then(|types| types.get(name).copied());
        let position = match self.columns.names().resolve(name)? {
            Resolved::Existing(position) => Some(position),
            Resolved::New(column) => Some(self.add(column, in_schema, text)?),
            Resolved::Dropped => None,
        };
        let declared = self.columns.declared(name, position);
        let may_round = declared.is_some();
        let first = position.map(|position| self.fill(position, text, may_round));
        if let Some((position, Err(misfit))) = position.zip(first.as_ref())
            && declared.is_none()
            && in_schema.is_none()
        {
            return self.fill_other_type(name, position, text).unwrap_or_else(|| Err(misfit.clone()));
        }
        let companion = match (declared, in_schema) {
            (Some(declared), _) => declared.companion,
            (None, Some(ty)) => self.companion(name, position, ty, text),
            (None, None) => None,
        };
        let second = companion.map(|position| self.fill(position, text, may_round));
        first.into_iter().chain(second).reduce(Result::or).unwrap_or(Ok(()))
    }

    /// Writes a value that its inferred column has rejected to a companion. Returns `None` if no companion takes it.
    ///
    /// A sum of a numeric column must not lack a number silently. One in a string therefore also fills that column, and one
    /// that the column cannot hold remains a misfit.
    fn fill_other_type(&mut self, name: &str, first: usize, text: &str) -> Option<Result<(), Misfit>> {
        use Primitive::{Decimal, Double, Float, Int, Long};
        let slot = self.columns.slot(first).filter(|slot| !self.buffer.has_entry(slot.leaf))?;
        let ty = infer_type(text);
        // A companion that stayed empty would only use up a column.
        exact(text, convert(text, None, ty, None).ok()?, ty).ok()?;
        let companion = self.companion(name, Some(first), ty, text)?;
        self.fill(companion, text, false).ok()?;
        let is_numeric = matches!(slot.primitive, Some(Int | Long | Float | Double | Decimal { .. }));
        Some(number(text).filter(|_| is_numeric).map_or(Ok(()), |number| self.fill(first, number, false)))
    }

    /// Returns the companion of a field whose first column does not suit the type `ty`.
    fn companion(&mut self, name: &str, first: Option<usize>, ty: Primitive, text: &str) -> Option<usize> {
        let present = first.and_then(|position| self.columns.slot(position)?.primitive);
        if present.is_some_and(|present| companion::holds(present, ty)) {
            return None;
        }
        match self.columns.names().resolve(&companion::name(name, ty)).ok()? {
            Resolved::Existing(position) => Some(position),
            Resolved::New(column) if first.is_some() => self.add(column, Some(ty), text).ok(),
            Resolved::New(_) | Resolved::Dropped => None,
        }
    }

    fn add(&mut self, column: String, stated: Option<Primitive>, text: &str) -> Result<usize, Misfit> {
        if self.is_too_wide {
            return Err(too_many_columns());
        }
        let ty = stated.unwrap_or_else(|| infer_type(text));
        let is_tentative = stated.is_none() && ty == Primitive::Double;
        self.columns.add(column, ty, is_tentative).inspect_err(|_| self.is_too_wide = true)
    }

    fn fill(&mut self, position: usize, text: &str, may_round: bool) -> Result<(), Misfit> {
        let nested =
            || Misfit::new("the column is a struct, list or map, which only a record with a schema can fill");
        let slot = self.columns.slot(position).ok_or_else(nested)?;
        let ty = slot.primitive.ok_or_else(nested)?;
        self.check_unused(slot.leaf)?;
        let value = if !slot.is_tentative {
            let column = self.columns.schema().fields.get(position);
            let value = convert(text, None, ty, column.and_then(|column| self.columns.encoding(column)))?;
            if may_round { value } else { exact(text, value, ty)? }
        } else if let Ok(integer) = text.parse::<i64>() {
            if infer_type(text) == Primitive::Long {
                self.final_types.push((position, Primitive::Long));
            }
            Value::Integer(integer.into())
        } else {
            exact(text, convert(text, None, ty, None)?, ty)
                .inspect(|_| self.final_types.push((position, ty)))?
        };
        self.buffer.push(slot.leaf, Levels { definition: 1, repetition: 0 }, Some(value));
        Ok(())
    }

    fn check_unused(&self, leaf: usize) -> Result<(), Misfit> {
        if self.buffer.has_entry(leaf) {
            return Err(Misfit::new("an earlier field of the record fills the same column"));
        }
        Ok(())
    }
}

/// Rejects a float that does not have the digits of `text`.
fn exact<'a>(text: &str, value: Value<'a>, ty: Primitive) -> Result<Value<'a>, Misfit> {
    match value {
        Value::Float(float) if is_rounded(text, float, ty) => Err(Misfit::new(format_args!(
            "the column's type {ty} would round this number: declare the column as decimal(P,S) or string to keep its \
             digits, or as {ty} to round it"
        ))),
        _ => Ok(value),
    }
}

/// Returns a JSON number, also from inside a string such as `"12.50"`.
fn number(text: &str) -> Option<&str> {
    let content = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(text);
    let is_bare = is_number(content) && content.ends_with(|last: char| last.is_ascii_digit());
    (is_bare && serde_json::from_str::<serde::de::IgnoredAny>(content).is_ok()).then_some(content)
}
