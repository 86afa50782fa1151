//! What a writer must know about a table's columns beyond the current schema.
//!
//! A table's earlier schemas show which columns another engine has dropped or renamed. Maintenance can remove those schemas,
//! so a commit also stores the lineage in a table property.

use super::{Field, Schema};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The former names and the uses of a table's columns. It only grows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct Lineage {
    /// By the id of each struct, the former names and aliases of its members, with their ids. An id that the schema lacks
    /// belongs to a dropped column.
    pub(crate) names: BTreeMap<i32, BTreeMap<String, i32>>,
    /// The `string` columns that a schema has filled with plain text, as opposed to the JSON text of a union.
    pub(crate) plain_strings: BTreeSet<i32>,
    /// The column of the decoded keys, which no field may fill.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) decoded_key: Option<i32>,
    /// Whether the payloads of Connect's envelopes have filled columns. One named `payload` then belongs to a payload's field.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) unwraps_envelopes: bool,
}

impl Lineage {
    /// The table property with the JSON form.
    pub(crate) const PROPERTY: &str = "cairn.columns";
    /// The key of the top-level columns in `names`.
    pub(crate) const ROOT: i32 = -1;

    /// Records another name of a column. If several columns have had a name, the newest one keeps it.
    pub(crate) fn add_name(&mut self, parent: i32, name: &str, id: i32) {
        let known = self.names.entry(parent).or_default().entry(name.to_owned()).or_insert(id);
        *known = id.max(*known);
    }

    pub(crate) fn name_count(&self) -> usize {
        self.names.values().map(BTreeMap::len).sum()
    }

    /// Returns the table property, unless there is nothing to store.
    pub(crate) fn property(&self) -> Option<(String, String)> {
        let text = serde_json::to_string(self).ok().filter(|_| *self != Self::default())?;
        Some((Self::PROPERTY.to_owned(), text))
    }
}

impl Schema {
    /// Adds the columns of earlier schemas that have since been dropped or renamed to the lineage.
    pub(crate) fn trace(&mut self, earlier: impl IntoIterator<Item = Self>) {
        let mut current = HashMap::new();
        visit(Lineage::ROOT, &self.fields, &mut |_, field| {
            current.insert(field.id, &field.name);
        });
        for schema in earlier {
            visit(Lineage::ROOT, &schema.fields, &mut |parent, field| {
                let has_parent = parent == Lineage::ROOT || current.contains_key(&parent);
                if has_parent && current.get(&field.id) != Some(&&field.name) {
                    self.lineage.add_name(parent, &field.name, field.id);
                }
            });
        }
    }
}

fn visit<'a>(parent: i32, fields: &'a [Field], each: &mut impl FnMut(i32, &'a Field)) {
    for field in fields {
        each(parent, field);
        visit(field.id, field.ty.children(), each);
    }
}
