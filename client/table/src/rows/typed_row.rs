//! Writes a decoded record by its schema's plan, with Parquet's definition and repetition levels.
//!
//! The text is valid JSON. If it is the payload of Connect's envelope, it can differ from its schema in any way.

use super::{
    buffer::{Levels, RowBuffer, Value},
    convert::convert,
    json_text,
    misfit::{Misfit, Misfits},
    plan::{Member, Node, Plan, Step},
};
use std::{borrow::Cow, collections::HashMap};

/// The most entries in one row. A null in a list of structs has an entry in each of the struct's columns, so a small record
/// can expand to any number.
const ENTRIES_MAX: usize = 500_000;

/// Appends the values that fit to the current row, and null for the others. A row that is too large gets no entry.
pub(super) fn write(text: &str, plan: &Plan, buffer: &mut RowBuffer) -> Result<(), Misfit> {
    let mut row = TypedRow { buffer, entries: 0, misfits: Misfits::default() };
    let start = Position::default();
    let written = match plan.members.first() {
        Some(whole) if plan.is_whole_value => row.member(whole, text, start),
        _ if text == "null" => Ok(()),
        _ => row.members(&plan.members, text, start),
    };
    written.inspect_err(|_| row.buffer.discard_row())?;
    row.misfits.into_result()
}

/// Where the next value goes.
#[derive(Clone, Copy, Default)]
struct Position {
    /// The value's first Parquet column.
    leaf: usize,
    /// The levels of a null.
    levels: Levels,
    /// The number of lists and maps around the value.
    lists: u8,
}

impl Position {
    fn shifted(self, leaves: usize) -> Self {
        Self { leaf: self.leaf + leaves, ..self }
    }

    /// Enters a value that is not null. The decoder allows 64 levels, and each adds at most two.
    fn inside(mut self) -> Self {
        self.levels.definition += 1;
        self
    }

    fn first_item(self) -> Self {
        Self { lists: self.lists + 1, ..self.inside() }
    }

    fn next_item(mut self) -> Self {
        self.levels.repetition = self.lists;
        self
    }
}

/// An `Err` of its methods rejects the whole row.
struct TypedRow<'a> {
    buffer: &'a mut RowBuffer,
    entries: usize,
    /// The rejected values inside the current field.
    misfits: Misfits,
}

impl TypedRow<'_> {
    fn node(&mut self, node: &Node, text: &str, at: Position) -> Result<(), Misfit> {
        if text == "null" {
            return self.nulls(at, node.leaves);
        }
        let inside = at.inside();
        match &node.step {
            Step::Primitive(kind, ty) => match convert(text, Some(kind), *ty, node.encoding) {
                Ok(value) => self.push(inside, Some(value)),
                Err(misfit) => self.reject(node, at, misfit),
            },
            Step::Struct(..) | Step::Map(_) if !text.starts_with('{') => {
                self.reject(node, at, Misfit::new("the value is not a JSON object"))
            }
            Step::List(_) if !text.starts_with('[') => {
                self.reject(node, at, Misfit::new("the value is not a JSON array"))
            }
            Step::Struct(members, unfilled) => {
                self.members(members, text, inside)?;
                unfilled.iter().try_for_each(|leaves| self.nulls(inside.shifted(leaves.start), leaves.len()))
            }
            Step::List(_) | Step::Map(_) if json_text::is_empty(text) => self.nulls(inside, node.leaves),
            Step::List(element) => {
                let mut next = inside.first_item();
                json_text::items(text, &mut |_, item| {
                    self.node(element, item, next)?;
                    next = next.next_item();
                    Ok(())
                })
            }
            // Some readers fail a whole query for one repeated key.
            Step::Map(_) if repeats_key(text)? => {
                self.reject(node, at, Misfit::new("the map has a key twice"))
            }
            Step::Map(value) => self.map(value, text, inside.first_item()),
            Step::Branch(name, branch) => json_text::members(text, &mut |found, value| {
                if found == *name {
                    self.node(branch, value, at)
                } else {
                    self.reject(node, at, Misfit::new("the column holds another branch of the union"))
                }
            }),
            Step::Mismatch => {
                self.reject(node, at, Misfit::new("the column has another structure than the field"))
            }
        }
    }

    /// Writes null for a value that does not fit.
    fn reject(&mut self, node: &Node, at: Position, misfit: Misfit) -> Result<(), Misfit> {
        self.misfits.add(misfit);
        self.nulls(at, node.leaves)
    }

    fn members(&mut self, members: &[Member], text: &str, at: Position) -> Result<(), Misfit> {
        let mut remaining = members.iter().peekable();
        // The members that do not follow the schema's order.
        let mut others = HashMap::new();
        json_text::members(text, &mut |name, value| {
            if others.is_empty()
                && let Some(member) = remaining.next_if(|member| member.name == name)
            {
                return self.member(member, value, at);
            }
            if others.insert(name, value).is_some() {
                self.misfits.add(Misfit::new("the object has a field twice"));
            }
            if others.len() > ENTRIES_MAX { Err(too_many_values()) } else { Ok(()) }
        })?;
        for member in remaining {
            self.member(member, others.remove(member.name.as_str()).unwrap_or("null"), at)?;
        }
        if let Some(name) = others.keys().min() {
            self.misfits.add(Misfit::new("the schema has no such field").in_field(name));
        }
        Ok(())
    }

    /// Writes a field to each of its columns. It fits if one of them holds all of it.
    fn member(&mut self, member: &Member, text: &str, at: Position) -> Result<(), Misfit> {
        let targets = match &member.targets {
            Ok(targets) => targets,
            Err(misfit) => {
                if text != "null" {
                    self.misfits.add(misfit.clone().in_field(&member.name));
                }
                return self.count_entry();
            }
        };
        let outer = std::mem::take(&mut self.misfits);
        let mut fits = false;
        for target in targets {
            self.misfits = Misfits::default();
            self.node(&target.node, text, at.shifted(target.offset))?;
            fits |= self.misfits.is_empty();
        }
        let inner = std::mem::replace(&mut self.misfits, outer);
        if !fits {
            self.misfits.add_field(&member.name, inner);
        }
        Ok(())
    }

    fn map(&mut self, node: &Node, text: &str, mut next: Position) -> Result<(), Misfit> {
        json_text::members(text, &mut |key, value| {
            // A key is required, so it adds no level.
            self.push(next, Some(Value::Bytes(Cow::Borrowed(key.as_bytes()))))?;
            self.node(node, value, next.shifted(1))?;
            next = next.next_item();
            Ok(())
        })
    }

    fn nulls(&mut self, at: Position, leaves: usize) -> Result<(), Misfit> {
        // The buffer supplies the nulls of top-level columns.
        if at.levels.definition == 0 {
            return Ok(());
        }
        (0..leaves).try_for_each(|leaf| self.push(at.shifted(leaf), None))
    }

    fn push(&mut self, at: Position, value: Option<Value<'_>>) -> Result<(), Misfit> {
        self.buffer.push(at.leaf, at.levels, value);
        self.count_entry()
    }

    fn count_entry(&mut self) -> Result<(), Misfit> {
        self.entries += 1;
        if self.entries > ENTRIES_MAX {
            return Err(too_many_values());
        }
        Ok(())
    }
}

fn too_many_values() -> Misfit {
    Misfit::new(format_args!("the row would have more than {ENTRIES_MAX} values"))
}

fn repeats_key(map: &str) -> Result<bool, Misfit> {
    let mut keys = Vec::new();
    json_text::members(map, &mut |key, _| {
        // A larger map fails the whole row anyway.
        if keys.len() < ENTRIES_MAX {
            keys.push(key);
        }
        Ok(())
    })?;
    keys.sort_unstable();
    Ok(!keys.is_sorted_by(|earlier, later| earlier < later))
}
