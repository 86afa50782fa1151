//! The error codes of the `Schemas` service, and helpers for its responses.

use crate::{
    v1::{self, SchemaError},
    v2,
};
use std::{collections::BTreeSet, fmt};

/// The topic that stores the registry.
pub const TOPIC: &str = "_schemas";
/// In a request, the version number that selects a subject's latest version.
pub const LATEST: i32 = -1;
/// The keys of [`v2::SchemaSettings::extended`].
pub const EXTENDED_SETTINGS: &[&str] = &[
    "alias",
    "compatibilityGroup",
    "defaultMetadata",
    "overrideMetadata",
    "defaultRuleSet",
    "overrideRuleSet",
];

/// The values of [`SchemaError::code`].
pub mod code {
    /// The caller lacks a permission.
    pub const DENIED: u32 = 40301;
    /// The subject does not exist.
    pub const SUBJECT_NOT_FOUND: u32 = 40401;
    /// The subject has no such version.
    pub const VERSION_NOT_FOUND: u32 = 40402;
    /// The id is unknown, or the subject does not have the schema.
    pub const SCHEMA_NOT_FOUND: u32 = 40403;
    /// The subject is already soft-deleted.
    pub const SUBJECT_SOFT_DELETED: u32 = 40404;
    /// The subject must be soft-deleted first.
    pub const SUBJECT_NOT_SOFT_DELETED: u32 = 40405;
    /// The version is already soft-deleted.
    pub const VERSION_SOFT_DELETED: u32 = 40406;
    /// The version must be soft-deleted first.
    pub const VERSION_NOT_SOFT_DELETED: u32 = 40407;
    /// The subject has no configuration of its own.
    pub const NO_SUBJECT_CONFIG: u32 = 40408;
    /// The subject has no mode of its own.
    pub const NO_SUBJECT_MODE: u32 = 40409;
    /// The schema conflicts with a version of the subject.
    pub const INCOMPATIBLE: u32 = 40901;
    /// The schema or one of its references is invalid.
    pub const INVALID_SCHEMA: u32 = 42201;
    /// The version number is invalid.
    pub const INVALID_VERSION: u32 = 42202;
    /// The compatibility level is invalid.
    pub const INVALID_COMPATIBILITY: u32 = 42203;
    /// The mode is invalid.
    pub const INVALID_MODE: u32 = 42204;
    /// The registry's mode, state or limits do not allow the operation.
    pub const NOT_PERMITTED: u32 = 42205;
    /// Another schema references the version.
    pub const REFERENCED: u32 = 42206;
    /// The subject's name is invalid.
    pub const INVALID_SUBJECT: u32 = 42208;
    /// The rule set is invalid.
    pub const INVALID_RULE_SET: u32 = 42210;
    /// The context still has subjects.
    pub const CONTEXT_NOT_EMPTY: u32 = 42211;
    /// The registry cannot read or write its topic.
    pub const STORE_FAILED: u32 = 50001;
    /// The request did not finish in time.
    pub const TIMED_OUT: u32 = 50002;
    /// The broker could not reach the registry's leader.
    pub const FORWARDING_FAILED: u32 = 50003;
}

impl SchemaError {
    /// Creates an error with one of the values in [`code`].
    pub fn new(code: u32, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// The HTTP status for this error.
    pub fn http_status(&self) -> u16 {
        u16::try_from(self.code / 100).ok().filter(|status| (400..600).contains(status)).unwrap_or(500)
    }

    /// Whether the same request may succeed later. A change that fails this way may have been applied.
    pub fn is_retriable(&self) -> bool {
        self.http_status() >= 500
    }
}

impl fmt::Display for SchemaError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for SchemaError {}

/// A response of the `Schemas` service.
pub trait SchemaResponse: prost::Message + Default {
    /// Creates the response to a failed request.
    fn from_error(error: SchemaError) -> Self;

    /// Separates a failure from a success.
    ///
    /// # Errors
    /// The response has an error.
    fn into_result(self) -> Result<Self, SchemaError>;
}

macro_rules! schema_responses {
    ($($response:ty),*) => {$(
        impl SchemaResponse for $response {
            fn from_error(error: SchemaError) -> Self {
                Self { error: Some(error), ..Self::default() }
            }

            fn into_result(mut self) -> Result<Self, SchemaError> {
                self.error.take().map_or(Ok(self), Err)
            }
        }
    )*};
}

schema_responses!(
    v1::RegisterSchemaResponse,
    v1::CheckSchemaResponse,
    v1::GetSchemaResponse,
    v1::SchemaVersionResponse,
    v1::ListSubjectsResponse,
    v1::ListSchemaVersionsResponse,
    v1::DeleteSchemaVersionsResponse,
    v1::SchemaSettingsResponse,
    v1::AdoptSchemasResponse,
    v1::RepairSchemasResponse,
    v2::RegisterSchemaResponse,
    v2::GetSchemaResponse,
    v2::SchemaVersionResponse,
    v2::ListSchemaVersionsResponse,
    v2::SchemaSettingsResponse,
    v2::ListSchemaSettingsResponse,
    v2::InspectSchemasResponse
);

/// Converts a message to its namesake in the other version of the API. The result lacks the fields that only `message` has.
pub fn convert<T: prost::Message + Default>(message: &impl prost::Message) -> T {
    T::decode(message.encode_to_vec().as_slice()).unwrap_or_default()
}

/// The topic whose ACLs apply to a subject. It is the same in every context.
pub fn topic_of(subject: &str) -> &str {
    let subject = cairn_record::subject::split(subject).1;
    let topic = subject.strip_suffix("-value").or_else(|| subject.strip_suffix("-key"));
    topic.filter(|topic| !topic.is_empty()).unwrap_or(subject)
}

/// Returns the reference name and the text of each of a response's `dependencies`, in their order. A version that is referenced
/// under several names occurs with each of them.
///
/// `parent` is the subject or context that the schema's own references are relative to.
pub fn named_dependencies<'a>(
    parent: &'a str,
    schema: &'a v2::Schema,
    dependencies: &'a [v2::SchemaVersion],
) -> Vec<(&'a str, &'a str)> {
    let versions = || dependencies.iter().filter_map(|version| Some((version, version.schema.as_ref()?)));
    let holders =
        versions().map(|(version, schema)| (version.subject.as_str(), schema)).chain([(parent, schema)]);
    let references: BTreeSet<_> = holders
        .flat_map(|(parent, schema)| schema.references.iter().map(move |to| (parent, to)))
        .map(|(parent, to)| (cairn_record::subject::qualify(parent, &to.subject), to.version, &to.name))
        .collect();
    let mut named = Vec::new();
    for (version, schema) in versions() {
        let matching = references
            .iter()
            .filter(|(subject, number, _)| *subject == version.subject && *number == version.version);
        named.extend(matching.map(|&(.., name)| (name.as_str(), schema.text.as_str())));
    }
    named
}
