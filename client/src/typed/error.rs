//! The error of serializers and deserializers.

use crate::{AdminError, SchemaError};

/// A key or value could not be converted with its schema.
///
/// [`Registry`](Self::Registry) says nothing about the record, so do not skip the record or treat it as a dead letter.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TypedError {
    /// The value does not fit the schema, or the record's data does not fit its schema or the Rust type.
    #[error("{}{reason}", if field.is_empty() { String::new() } else { format!("field `{field}`: ") })]
    #[non_exhaustive]
    Mismatch {
        /// The field that has the problem, such as `lines[2].price`. Empty if it is the whole value, or if prost's error
        /// names the field in `reason`.
        field: String,
        /// The problem.
        reason: String,
    },
    /// The key or value was not written by a serializer.
    #[error("the data has no schema id, neither in its first five bytes nor in a header")]
    Unframed,
    /// The registry has no schema with the record's id. The deserializer looks it up again after a second.
    #[error("{reason}")]
    #[non_exhaustive]
    UnknownSchema {
        /// The id, or the GUID in the record's header.
        id: String,
        /// The registry's error message.
        reason: String,
    },
    /// The schema has another format, cannot be parsed, or has rules that this client does not execute.
    #[error("cannot use schema {id}: {reason}")]
    #[non_exhaustive]
    UnusableSchema {
        /// The schema's id.
        id: i32,
        /// The problem.
        reason: String,
    },
    /// The record has another Protobuf message type. A deserializer for that type can read it.
    #[error("the record is a {found} message, not a {expected}")]
    #[non_exhaustive]
    OtherMessage {
        /// The full name of the record's type.
        found: String,
        /// The full name of the deserializer's type.
        expected: String,
    },
    /// The registry is unreachable, or rejected the request.
    #[error("cannot use the schema registry: {0}")]
    Registry(#[from] SchemaError),
}

impl TypedError {
    /// Whether the registry is temporarily unavailable. Repeating the call is safe.
    #[must_use]
    pub fn retryable(&self) -> bool {
        match self {
            // Lookups and registrations are idempotent.
            Self::Registry(SchemaError::Request(AdminError::OutcomeUnknown { .. })) => true,
            Self::Registry(error) => error.retryable(),
            _ => false,
        }
    }
}

impl From<cairn_schema::RecordError> for TypedError {
    fn from(error: cairn_schema::RecordError) -> Self {
        Self::Mismatch { field: error.path, reason: error.message }
    }
}
