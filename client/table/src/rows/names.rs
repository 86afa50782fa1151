//! Chooses the column for a field's name.
//!
//! One unsuitable name would make a whole table unreadable, so the name of a new column has no dot, is not reserved, and
//! differs from its siblings in more than case. A name stays taken after its column is dropped or renamed, so the
//! search for a field always ends at the same column.

use super::{fixed, misfit::Misfit};
use crate::schema::{Field, Lineage};
use std::collections::{HashMap, HashSet};

pub(super) const NAME_BYTES_MAX: usize = 255;
/// The most underscores that a name gets in order to be unique.
const SUFFIXES_MAX: usize = 8;

/// The metadata columns of Iceberg's Java library and of PyArrow, in lower case.
const READERS_COLUMNS: [&str; 14] = [
    "_file",
    "_pos",
    "_deleted",
    "_spec_id",
    "_partition",
    "_row_id",
    "_last_updated_sequence_number",
    "_change_type",
    "_change_ordinal",
    "_commit_snapshot_id",
    "__filename",
    "__fragment_index",
    "__batch_index",
    "__last_in_fragment",
];

/// Iceberg's Java library cannot load a table in which a column has the name of a partition field.
const PARTITION_FIELDS: [&str; 2] = ["_timestamp_day", "_timestamp_hour"];

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Resolved {
    /// The column at this position.
    Existing(usize),
    /// The caller must add a column with this name.
    New(String),
    /// Another engine has dropped the column, so the table omits the field.
    Dropped,
}

/// The names of a table's top-level columns, or of the members of one struct.
#[derive(Default)]
pub(super) struct Names {
    /// The positions of the columns that a field may fill.
    positions: HashMap<String, usize>,
    /// The unavailable names, in lower case.
    taken: HashSet<String>,
    /// Former names and aliases, with the column's position unless it was dropped. A current name takes precedence.
    former: HashMap<String, Option<usize>>,
    /// The keys of `former`, in lower case.
    formerly_taken: HashSet<String>,
}

impl Names {
    pub(super) fn of_struct(id: i32, fields: &[Field], lineage: &Lineage) -> Self {
        let mut names = Self::default();
        for (position, field) in fields.iter().enumerate() {
            names.insert(&field.name, position);
        }
        for (name, id) in lineage.names.get(&id).into_iter().flatten() {
            names.former.insert(name.clone(), fields.iter().position(|field| field.id == *id));
            names.formerly_taken.insert(name.to_lowercase());
        }
        names
    }

    pub(super) fn of_table(fields: &[Field], lineage: &Lineage) -> Self {
        let mut names = Self::of_struct(Lineage::ROOT, fields, lineage);
        for name in fixed::COLUMNS.into_iter().map(|(name, _)| name).chain(READERS_COLUMNS) {
            if let Some(reserved) = names.positions.remove(name) {
                names.former.retain(|_, position| *position != Some(reserved));
            }
            names.former.remove(name);
            names.taken.insert(name.to_owned());
        }
        if let Some(id) = lineage.decoded_key {
            let reserved = fields.iter().position(|field| field.id == id);
            names.positions.retain(|_, position| Some(*position) != reserved);
            for (name, _) in
                lineage.names.get(&Lineage::ROOT).into_iter().flatten().filter(|(_, of)| **of == id)
            {
                names.former.remove(name);
            }
        }
        names.taken.extend(PARTITION_FIELDS.map(str::to_owned));
        names
    }

    pub(super) fn insert(&mut self, column: &str, position: usize) {
        self.positions.insert(column.to_owned(), position);
        self.taken.insert(column.to_lowercase());
    }

    /// Undoes the insertion of a [`Resolved::New`] name.
    pub(super) fn remove(&mut self, column: &str) {
        self.positions.remove(column);
        self.taken.remove(&column.to_lowercase());
    }

    /// Frees a former name for a new column.
    pub(super) fn release(&mut self, name: &str) {
        if self.former.remove(name).is_some() {
            self.formerly_taken.remove(&name.to_lowercase());
        }
    }

    fn find(&self, name: &str) -> Option<Resolved> {
        let former = || Some(self.former.get(name)?.map_or(Resolved::Dropped, Resolved::Existing));
        self.position(name).map(Resolved::Existing).or_else(former)
    }

    /// Returns the position of the column with exactly this name.
    pub(super) fn position(&self, column: &str) -> Option<usize> {
        self.positions.get(column).copied()
    }

    pub(super) fn resolve(&self, field: &str) -> Result<Resolved, Misfit> {
        if let Some(found) = self.find(field) {
            return Ok(found);
        }
        if field.len() > NAME_BYTES_MAX {
            return Err(Misfit::new(format_args!("the name is longer than {NAME_BYTES_MAX} bytes")));
        }
        let mut name = field.replace(|c: char| c == '.' || c.is_control(), "_");
        for _ in 0..=SUFFIXES_MAX {
            if let Some(found) = self.find(&name) {
                return Ok(found);
            }
            let lower = name.to_lowercase();
            if !name.is_empty() && !self.taken.contains(&lower) && !self.formerly_taken.contains(&lower) {
                return Ok(Resolved::New(name));
            }
            name.push('_');
        }
        Err(Misfit::new("too many columns have names that differ from this one only in case"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsuitable_names_get_a_column_of_their_own_and_keep_it() {
        let expected = [
            ("e", "e"),
            ("E", "E_"),
            ("e_", "e__"),
            ("user.name\0", "user_name_"),
            ("", "_"),
            ("_key", "_key_"),
            ("_timestamp_day", "_timestamp_day_"),
            ("_Deleted", "_Deleted_"),
            ("@time stamp", "@time stamp"),
        ];
        let mut names = Names::of_table(&[], &Lineage::default());
        for (position, (field, column)) in expected.into_iter().enumerate() {
            assert_eq!(names.resolve(field), Ok(Resolved::New(column.to_owned())));
            names.insert(column, position);
        }
        for (position, (field, _)) in expected.into_iter().enumerate() {
            assert_eq!(names.resolve(field), Ok(Resolved::Existing(position)));
        }
        assert!(names.resolve(&"n".repeat(256)).is_err());
    }
}
