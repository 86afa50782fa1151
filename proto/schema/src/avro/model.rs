//! The types of a parsed Avro schema. Named types are in a table, so recursive schemas need no pointer cycles.

use std::collections::{BTreeMap, BTreeSet};

use super::decimal::{Content, Decimal};
use super::temporal::Annotation;
use crate::document::Node;
use crate::error::excerpt;

pub(super) struct Model {
    pub(super) root: Type,
    pub(super) definitions: Vec<Definition>,
}

#[derive(Clone, PartialEq, Eq)]
pub(super) enum Type {
    Null,
    Boolean,
    Int(Option<Annotation>),
    Long(Option<Annotation>),
    Float,
    Double,
    Bytes(Content),
    String,
    Array(Box<Type>),
    Map(Box<Type>),
    /// No branch is itself a union.
    Union(Box<[Type]>),
    /// An index into [`Model::definitions`].
    Named(usize),
}

pub(super) struct Definition {
    pub(super) full_name: String,
    /// Full names.
    pub(super) aliases: BTreeSet<String>,
    pub(super) body: Body,
    pub(super) outline: Outline,
}

/// A definition as text for comparisons, without its name, its aliases and the named types that it uses.
#[derive(Default)]
pub(super) struct Outline {
    /// What Java compares if a type has a second definition.
    pub(super) structure: String,
    /// The documentation, the fields' aliases and an enum's default.
    pub(super) annotations: String,
}

pub(super) enum Body {
    Record(Table<Field>),
    Enum { symbols: Table<()>, has_default: bool },
    Fixed { size: usize, decimal: Option<Decimal> },
}

pub(super) struct Field {
    pub(super) ty: Type,
    pub(super) aliases: Vec<Box<str>>,
    /// May not match the type. Other registries accept such schemas, and their records must stay readable.
    pub(super) default: Option<Node>,
    /// Whether Debezium marks the field's strings as instants.
    pub(super) is_zoned_timestamp: bool,
}

/// Entries with unique names, in the order of their declaration.
pub(super) struct Table<T> {
    entries: Vec<(Box<str>, T)>,
    positions: BTreeMap<Box<str>, usize>,
}

impl<T> Table<T> {
    pub(super) fn with_capacity(capacity: usize) -> Self {
        Self { entries: Vec::with_capacity(capacity), positions: BTreeMap::new() }
    }

    /// Appends an entry, or returns `false` if its name is taken.
    pub(super) fn insert(&mut self, name: &str, value: T) -> bool {
        let is_new = !self.positions.contains_key(name);
        if is_new {
            self.positions.insert(name.into(), self.entries.len());
            self.entries.push((name.into(), value));
        }
        is_new
    }

    pub(super) fn entries(&self) -> &[(Box<str>, T)] {
        &self.entries
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.entries.iter().map(|(name, _)| &**name)
    }

    pub(super) fn position(&self, name: &str) -> Option<usize> {
        self.positions.get(name).copied()
    }

    pub(super) fn get(&self, name: &str) -> Option<&T> {
        self.entries.get(self.position(name)?).map(|(_, value)| value)
    }
}

impl Type {
    pub(super) fn primitive(name: &str) -> Option<Self> {
        Some(match name {
            "null" => Self::Null,
            "boolean" => Self::Boolean,
            "int" => Self::Int(None),
            "long" => Self::Long(None),
            "float" => Self::Float,
            "double" => Self::Double,
            "bytes" => Self::Bytes(Content::Raw),
            "string" => Self::String,
            _ => return None,
        })
    }
}

impl Definition {
    pub(super) fn short_name(&self) -> &str {
        split_name(&self.full_name, "").1
    }
}

impl Model {
    #[expect(clippy::indexing_slicing, reason = "the parser creates an index only with its definition")]
    pub(super) fn definition(&self, index: usize) -> &Definition {
        &self.definitions[index]
    }

    /// Returns the name that identifies a type among a union's branches.
    pub(super) fn name(&self, ty: &Type) -> &str {
        match ty {
            Type::Null => "null",
            Type::Boolean => "boolean",
            Type::Int(_) => "int",
            Type::Long(_) => "long",
            Type::Float => "float",
            Type::Double => "double",
            Type::Bytes(_) => "bytes",
            Type::String => "string",
            Type::Array(_) => "array",
            Type::Map(_) => "map",
            Type::Union(_) => "union",
            Type::Named(index) => &self.definition(*index).full_name,
        }
    }

    /// Returns whether the name of a Rust type or variant refers to a type: its full or short name, or for an unnamed
    /// type such as `long`, its name in any case.
    pub(super) fn is_called(&self, ty: &Type, name: &str) -> bool {
        match ty {
            Type::Named(index) => {
                let definition = self.definition(*index);
                definition.full_name == name || definition.short_name() == name
            }
            other => self.name(other).eq_ignore_ascii_case(name),
        }
    }

    /// Returns whether the values of a type are JSON objects.
    pub(super) fn is_object(&self, ty: &Type) -> bool {
        match ty {
            Type::Named(index) => matches!(self.definition(*index).body, Body::Record(_)),
            other => matches!(other, Type::Map(_)),
        }
    }

    /// Returns whether a union has several records or maps. Two kinds of event can differ in nothing but their names.
    pub(super) fn has_several_objects(&self, branches: &[Type]) -> bool {
        branches.iter().filter(|branch| self.is_object(branch)).nth(1).is_some()
    }

    /// Describes a type briefly, for a message.
    pub(super) fn describe(&self, ty: &Type) -> String {
        let name = excerpt(self.name(ty));
        match ty {
            Type::Union(branches) => format!("[{}]", list(branches.iter().map(|branch| self.name(branch)))),
            Type::Named(index) => match self.definition(*index).body {
                Body::Record(_) => format!("record {name}"),
                Body::Enum { .. } => format!("enum {name}"),
                Body::Fixed { .. } => format!("fixed {name}"),
            },
            _ => name.into_owned(),
        }
    }
}

/// Returns whether a union has at most one branch other than `null`, so that a value identifies its branch.
pub(super) fn is_optional(branches: &[Type]) -> bool {
    matches!(branches, [_] | [Type::Null, _] | [_, Type::Null])
}

/// Returns whether `name` starts a type definition when it is the value of an object's `type`.
pub(super) fn is_complex(name: &str) -> bool {
    matches!(name, "record" | "error" | "enum" | "fixed" | "array" | "map")
}

/// Returns the namespace and the short name. A name without a dot is in the `enclosing` namespace.
pub(super) fn split_name<'a>(name: &'a str, enclosing: &'a str) -> (&'a str, &'a str) {
    name.rsplit_once('.').unwrap_or((enclosing, name))
}

/// Joins the first few names, for a message.
pub(super) fn list<'a>(mut names: impl Iterator<Item = &'a str>) -> String {
    let mut shown: Vec<_> = names.by_ref().take(10).map(excerpt).collect();
    shown.extend(names.next().map(|_| "...".into()));
    shown.join(", ")
}
