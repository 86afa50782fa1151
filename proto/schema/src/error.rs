//! The crate's errors.

use std::borrow::Cow;
use std::fmt;

use crate::limits::MAX_DEPTH;

/// A schema is invalid or exceeds a limit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct SchemaError {
    /// The problem, without its position.
    pub message: String,
    /// The line and column, counted from 1.
    pub position: Option<(usize, usize)>,
    /// The reference that has the problem. `None` means the schema itself.
    pub reference: Option<String>,
}

impl SchemaError {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), position: None, reference: None }
    }

    pub(crate) fn at(self, line: usize, column: usize) -> Self {
        Self { position: Some((line, column)), ..self }
    }

    /// Sets the position from a byte offset in `text`.
    pub(crate) fn at_offset(self, text: &str, offset: usize) -> Self {
        let before = text.get(..text.floor_char_boundary(offset)).unwrap_or_default();
        let column = before.chars().rev().take_while(|&c| c != '\n').count();
        self.at(before.matches('\n').count() + 1, column + 1)
    }

    pub(crate) fn in_reference(self, name: &str) -> Self {
        Self { reference: Some(excerpt(name).into_owned()), ..self }
    }
}

impl fmt::Display for SchemaError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(name) = &self.reference {
            write!(f, "reference `{name}`: ")?;
        }
        if let Some((line, column)) = self.position {
            write!(f, "line {line}, column {column}: ")?;
        }
        f.write_str(&self.message)
    }
}

/// A record does not match its schema or exceeds a limit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct RecordError {
    /// The field that has the problem, such as `lines[2].price`. Empty for the record itself.
    pub path: String,
    /// The problem, without its path.
    pub message: String,
}

impl RecordError {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self { path: String::new(), message: message.into() }
    }

    pub(crate) fn too_deep() -> Self {
        Self::new(format!("the record is nested more than {MAX_DEPTH} levels deep"))
    }

    /// Prepends a field name or map key to the path.
    pub(crate) fn in_field(self, name: &str) -> Self {
        let dot = if self.path.is_empty() || self.path.starts_with('[') { "" } else { "." };
        Self { path: format!("{}{dot}{}", excerpt(name), self.path), ..self }
    }

    /// Prepends an array index to the path.
    pub(crate) fn in_item(self, index: usize) -> Self {
        self.in_field(&format!("[{index}]"))
    }
}

impl fmt::Display for RecordError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.path.is_empty() {
            write!(f, "field `{}`: ", self.path)?;
        }
        f.write_str(&self.message)
    }
}

/// A string is not the name of a [`Format`](crate::Format) or a [`Level`](crate::Level).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct UnknownName(String);

impl UnknownName {
    pub(crate) fn new(kind: &str, name: &str, valid: &[&str]) -> Self {
        Self(format!("unknown {kind} `{}`: use one of {}", excerpt(name), valid.join(", ")))
    }
}

/// Shortens untrusted text for a message.
pub(crate) fn excerpt(text: &str) -> Cow<'_, str> {
    match text.split_at_checked(text.floor_char_boundary(120)) {
        Some((start, rest)) if !rest.is_empty() => format!("{start}...").into(),
        _ => text.into(),
    }
}
