//! The table's schema while a writer extends it, with an index of its top-level columns.

use super::{
    companion, connect,
    error::WriteError,
    fixed,
    misfit::Misfit,
    names::{Names, Resolved},
    options::{Column, Encoding},
};
use crate::schema::{Field, Lineage, Primitive, Schema, Type};
use std::collections::HashMap;

/// Records add no Parquet column beyond this number.
pub(super) const LEAVES_MAX: usize = 1000;
/// Leaves room for a writer's additions below the ids that Iceberg reserves.
const LAST_ID_MAX: i32 = 2_000_000_000;

pub(super) fn too_many_columns() -> Misfit {
    Misfit::new(format_args!(
        "the table would have more than {LEAVES_MAX} columns: declare the column, or drop unused ones"
    ))
}

/// What a row needs to know about a top-level column.
#[derive(Clone, Copy)]
pub(super) struct Slot {
    /// The position of its first Parquet column.
    pub(super) leaf: usize,
    /// `None` for a struct, list or map.
    pub(super) primitive: Option<Primitive>,
    /// Whether it is an inferred `double` that has only integers and is in no file yet, so that it may still become `long`.
    pub(super) is_tentative: bool,
}

/// A field with a declared type, which overrides the type in its schema.
#[derive(Clone, Copy)]
pub(super) struct Declared {
    /// The position of the column with that type, if the field's first column has another one.
    pub(super) companion: Option<usize>,
}

pub(super) struct Columns {
    declared: HashMap<String, Declared>,
    /// The declared encodings, by the field ids of their columns.
    encodings: HashMap<i32, Encoding>,
    schema: Schema,
    last_id: i32,
    names: Names,
    /// One for each of the schema's fields.
    slots: Vec<Slot>,
    /// The number of Parquet columns.
    leaves: usize,
    fixed_leaves: [usize; 7],
}

impl Columns {
    /// Adds the fixed and the declared columns that the table lacks.
    pub(super) fn open(schema: &Schema, last_id: i32, declared: &[Column]) -> Result<Self, WriteError> {
        schema.fields.iter().try_for_each(|field| check(field, &field.name))?;
        let mut schema = schema.clone();
        let mut last_id = last_id.max(schema.highest_field_id());
        if last_id > LAST_ID_MAX {
            return Err(WriteError::schema(
                fixed::OFFSET,
                "the table has no field ids left: use another table",
            ));
        }
        let names = Names::of_struct(Lineage::ROOT, &schema.fields, &schema.lineage);
        for (name, ty) in fixed::COLUMNS {
            let id = last_id + 1;
            let wanted = ty.map_or_else(|| fixed::headers_field(id), |ty| Field::optional(id, name, ty));
            match schema.fields.iter_mut().find(|field| field.name == name) {
                Some(field) => adapt(field, &wanted.ty)?,
                None if fixed::DROPPABLE.contains(&name) && names.resolve(name) == Ok(Resolved::Dropped) => {}
                None => {
                    last_id = wanted.highest_id();
                    schema.fields.push(wanted);
                }
            }
        }
        let mut columns = Self::index(schema, last_id, HashMap::new());
        for Column { name, ty, encoding } in declared {
            if declared
                .iter()
                .any(|other| other.name == *name && !other.ty.includes(*ty) && !ty.includes(other.ty))
            {
                return Err(WriteError::schema(name, "it is declared with two types: keep one"));
            }
            let first = columns.declare(name, *ty, true)?;
            let present = first.and_then(|position| columns.slot(position)?.primitive);
            let companion = if present.is_some_and(|present| present.includes(*ty)) {
                None
            } else {
                columns.declare(&companion::name(name, *ty), *ty, first.is_some())?
            };
            for position in first.into_iter().chain(companion) {
                columns
                    .encodings
                    .extend(columns.schema.fields.get(position).map(|field| field.id).zip(*encoding));
            }
            columns.declared.insert(name.clone(), Declared { companion });
        }
        Ok(columns)
    }

    /// Finds or adds the column with a declared type, promotes it if Iceberg can, and returns its position.
    fn declare(&mut self, name: &str, ty: Primitive, may_add: bool) -> Result<Option<usize>, WriteError> {
        Ok(match self.names.resolve(name).map_err(|misfit| WriteError::schema(name, misfit.to_string()))? {
            Resolved::Existing(position) => {
                if self
                    .slot(position)
                    .and_then(|slot| slot.primitive)
                    .is_some_and(|present| present.promotes_to(ty))
                {
                    self.finalize_type(position, ty);
                }
                Some(position)
            }
            Resolved::New(column) if may_add => Some(self.push(column, ty, false)),
            Resolved::New(_) | Resolved::Dropped => None,
        })
    }

    fn index(schema: Schema, last_id: i32, declared: HashMap<String, Declared>) -> Self {
        let mut slots = Vec::new();
        let mut leaves = 0;
        for field in &schema.fields {
            let primitive = if let Type::Primitive(primitive) = field.ty { Some(primitive) } else { None };
            slots.push(Slot { leaf: leaves, primitive, is_tentative: false });
            leaves += field.ty.leaves();
        }
        let fixed_leaves = fixed::COLUMNS.map(|(name, _)| {
            let found = schema.fields.iter().zip(&slots).find(|(field, _)| field.name == name);
            found.map_or(fixed::DROPPED, |(_, slot)| slot.leaf)
        });
        let names = Names::of_table(&schema.fields, &schema.lineage);
        Self { declared, encodings: HashMap::new(), names, schema, last_id, slots, leaves, fixed_leaves }
    }

    pub(super) fn schema(&self) -> &Schema {
        &self.schema
    }

    pub(super) fn last_id(&self) -> i32 {
        self.last_id
    }

    pub(super) fn names(&self) -> &Names {
        &self.names
    }

    pub(super) fn leaves(&self) -> usize {
        self.leaves
    }

    pub(super) fn fixed_leaves(&self) -> [usize; 7] {
        self.fixed_leaves
    }

    pub(super) fn slot(&self, position: usize) -> Option<Slot> {
        self.slots.get(position).copied()
    }

    /// Returns the declaration that names a field, or its column at `position`.
    pub(super) fn declared(&self, field: &str, position: Option<usize>) -> Option<Declared> {
        let column = || self.schema.fields.get(position?).filter(|column| column.name != field);
        self.declared.get(field).or_else(|| self.declared.get(&column()?.name)).copied()
    }

    pub(super) fn encoding(&self, column: &Field) -> Option<Encoding> {
        self.encodings.get(&column.id).copied()
    }

    /// Returns whether the payloads of Connect's envelopes fill the columns. A table that stores them as text goes on doing so.
    pub(super) fn unwraps_envelopes(&self) -> bool {
        self.schema.lineage.unwraps_envelopes
            || matches!(self.names.resolve(connect::PAYLOAD), Ok(Resolved::New(_)))
    }

    /// Keeps [`unwraps_envelopes`](Self::unwraps_envelopes) true, whichever fields the payloads have.
    pub(super) fn keep_unwrapping_envelopes(&mut self) {
        self.schema.lineage.unwraps_envelopes = true;
    }

    /// Returns the Parquet column of the decoded keys, and adds it if necessary. Returns `None` if another engine has dropped
    /// it or `_key`.
    pub(super) fn decoded_key_leaf(&mut self) -> Option<usize> {
        self.schema.field(fixed::KEY)?;
        if self.schema.lineage.decoded_key.is_none() {
            let mut name = fixed::DECODED_KEY.to_owned();
            let name = loop {
                match self.names.resolve(&name).ok()? {
                    Resolved::New(name) => break name,
                    Resolved::Existing(_) | Resolved::Dropped => name.push('_'),
                }
            };
            self.push(name, Primitive::String, false);
            self.schema.lineage.decoded_key = Some(self.last_id);
            self.names = Names::of_table(&self.schema.fields, &self.schema.lineage);
        }
        let id = self.schema.lineage.decoded_key?;
        Some(self.slot(self.schema.fields.iter().position(|field| field.id == id)?)?.leaf)
    }

    /// Appends a column, and returns its position. The other Parquet columns keep theirs.
    pub(super) fn add(&mut self, name: String, ty: Primitive, is_tentative: bool) -> Result<usize, Misfit> {
        if self.leaves >= LEAVES_MAX {
            return Err(too_many_columns());
        }
        Ok(self.push(name, ty, is_tentative))
    }

    fn push(&mut self, name: String, ty: Primitive, is_tentative: bool) -> usize {
        let position = self.slots.len();
        self.last_id += 1;
        self.names.insert(&name, position);
        self.schema.fields.push(Field::optional(self.last_id, name, ty));
        self.slots.push(Slot { leaf: self.leaves, primitive: Some(ty), is_tentative });
        self.leaves += 1;
        position
    }

    /// Undoes the calls of [`add`](Self::add) since the table had this number of top-level columns.
    pub(super) fn truncate(&mut self, count: usize) {
        self.slots.truncate(count);
        for field in self.schema.fields.drain(count..) {
            self.names.remove(&field.name);
            self.last_id -= 1;
            self.leaves -= 1;
        }
    }

    /// Sets the final type of a primitive column.
    pub(super) fn finalize_type(&mut self, position: usize, ty: Primitive) {
        if let Some((field, slot)) = self.schema.fields.get_mut(position).zip(self.slots.get_mut(position)) {
            field.ty = Type::Primitive(ty);
            slot.primitive = Some(ty);
            slot.is_tentative = false;
        }
    }

    /// Makes the types of the tentative columns final.
    pub(super) fn finalize_types(&mut self) {
        for slot in &mut self.slots {
            slot.is_tentative = false;
        }
    }

    /// Replaces the schema by an extension of it. This can move any Parquet column.
    pub(super) fn replace(&mut self, schema: Schema, last_id: i32) {
        let encodings = std::mem::take(&mut self.encodings);
        *self = Self { encodings, ..Self::index(schema, last_id, std::mem::take(&mut self.declared)) };
    }
}

/// Rejects what another engine can declare, but a row of nulls cannot satisfy.
fn check(field: &Field, column: &str) -> Result<(), WriteError> {
    if field.required {
        let reason = format!("`{}` is required, but a record may lack it: make it optional", field.name);
        return Err(WriteError::schema(column, reason));
    }
    check_type(&field.ty, column)
}

fn check_type(ty: &Type, column: &str) -> Result<(), WriteError> {
    match ty {
        Type::Struct(fields) if fields.is_empty() => {
            Err(WriteError::schema(column, "Parquet cannot store a struct without members: drop it"))
        }
        Type::Map(entry) => {
            let [key, value] = &**entry;
            check_type(&key.ty, column).and_then(|()| check(value, column))
        }
        _ => ty.children().iter().try_for_each(|child| check(child, column)),
    }
}

/// Promotes a fixed column to the wanted type, unless it can already hold all values of that type.
fn adapt(field: &mut Field, wanted: &Type) -> Result<(), WriteError> {
    let reason = match (&field.ty, wanted) {
        _ if holds(&field.ty, wanted) => return Ok(()),
        (Type::Primitive(present), Type::Primitive(wider)) if present.promotes_to(*wider) => {
            field.ty = wanted.clone();
            return Ok(());
        }
        (Type::Primitive(present), Type::Primitive(other)) => {
            format!("Iceberg cannot change its type from {present} to {other}")
        }
        _ => "it has another structure than the worker needs".to_owned(),
    };
    Err(WriteError::schema(&field.name, format!("{reason}: rename or drop the column, or use another table")))
}

fn holds(present: &Type, wanted: &Type) -> bool {
    match (present, wanted) {
        (Type::Primitive(present), Type::Primitive(wanted)) => present.includes(*wanted),
        (Type::List(_), Type::List(_)) | (Type::Struct(_), Type::Struct(_)) => {
            let mut pairs = present.children().iter().zip(wanted.children());
            present.children().len() == wanted.children().len()
                && pairs
                    .all(|(present, wanted)| present.name == wanted.name && holds(&present.ty, &wanted.ty))
        }
        _ => false,
    }
}
