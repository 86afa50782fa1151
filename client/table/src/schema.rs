//! The schema of an Iceberg table of format version 2, and its JSON form.
//!
//! Data files and manifests identify a field by its id, so an id never changes its meaning and is never reused.

mod json;
mod lineage;
mod primitive;

pub use lineage::Lineage;
pub use primitive::{Primitive, UnknownType};

use serde::{Deserialize, Serialize};

/// The columns of a table. Serde reads and writes the JSON form of the table metadata and the REST catalog.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename = "struct")]
pub struct Schema {
    /// Identifies this schema among those of its table.
    #[serde(rename = "schema-id", default)]
    pub id: i32,
    /// The fields that identify a row. Only other engines set them.
    #[serde(rename = "identifier-field-ids", default, skip_serializing_if = "Option::is_none")]
    pub identifier_field_ids: Option<Vec<i32>>,
    /// The top-level columns.
    pub fields: Vec<Field>,
    /// The history of the columns, which the table stores outside its schemas.
    #[serde(skip)]
    pub lineage: Lineage,
}

impl Schema {
    /// Returns the top-level column with exactly this name.
    #[must_use]
    pub fn field(&self, name: &str) -> Option<&Field> {
        self.fields.iter().find(|field| field.name == name)
    }

    /// Returns the highest field id at any depth. A table's `last-column-id` is higher if a column was dropped.
    #[must_use]
    pub fn highest_field_id(&self) -> i32 {
        self.fields.iter().map(Field::highest_id).max().unwrap_or(0)
    }
}

/// A column, a member of a struct, the element of a list, or the key or value of a map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Field {
    /// Unique within the table.
    pub id: i32,
    /// The name, which is `element`, `key` or `value` in a list or map.
    pub name: String,
    /// Whether the value is never null.
    pub required: bool,
    /// The type.
    #[serde(rename = "type")]
    pub ty: Type,
    /// A comment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub doc: Option<String>,
}

impl Field {
    /// Creates a field that may be null.
    #[must_use]
    pub fn optional(id: i32, name: impl Into<String>, ty: impl Into<Type>) -> Self {
        Self { id, name: name.into(), required: false, ty: ty.into(), doc: None }
    }

    /// Creates a field that is never null.
    #[must_use]
    pub fn required(id: i32, name: impl Into<String>, ty: impl Into<Type>) -> Self {
        Self { required: true, ..Self::optional(id, name, ty) }
    }

    pub(crate) fn highest_id(&self) -> i32 {
        self.ty.children().iter().map(Self::highest_id).fold(self.id, i32::max)
    }
}

/// The type of a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Type {
    /// A single value, which is one column of a Parquet file.
    Primitive(Primitive),
    /// Named members.
    Struct(Vec<Field>),
    /// A list, with its element.
    List(Box<Field>),
    /// A map, with its key and then its value. The key is required.
    Map(Box<[Field; 2]>),
}

impl Type {
    /// Returns the fields directly inside this type.
    #[must_use]
    pub fn children(&self) -> &[Field] {
        match self {
            Self::Primitive(_) => &[],
            Self::Struct(fields) => fields,
            Self::List(element) => std::slice::from_ref(&**element),
            Self::Map(entry) => entry.as_slice(),
        }
    }

    /// Returns the number of primitive fields in this type, which is its number of Parquet columns.
    #[must_use]
    pub fn leaves(&self) -> usize {
        match self {
            Self::Primitive(_) => 1,
            _ => self.children().iter().map(|field| field.ty.leaves()).sum(),
        }
    }
}

impl From<Primitive> for Type {
    fn from(primitive: Primitive) -> Self {
        Self::Primitive(primitive)
    }
}
