//! How one API version encodes a value.

/// The encoding rules for a value in one API version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Form {
    /// The API's version.
    pub version: i16,
    /// Whether lengths are compact and every struct ends with tagged fields.
    pub flexible: bool,
    /// Whether null is allowed.
    pub nullable: bool,
}

impl Form {
    /// For the elements of an array, which are never null.
    pub(super) fn not_null(self) -> Self {
        Self { nullable: false, ..self }
    }
}
