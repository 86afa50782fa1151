//! The arguments, results and errors of the schema registry's calls. Formats, levels and modes have the registry API's names.

use crate::AdminError;
use cairn_proto::{
    record::subject::context_of,
    schemas::{LATEST, code},
    v1, v2,
};

/// A request to the schema registry failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SchemaError {
    /// The registry rejected the request and changed nothing.
    #[error("{message}")]
    Rejected {
        /// The registry API's `error_code`, such as 40901 for an incompatible schema.
        code: u32,
        /// The registry's error message.
        message: String,
    },
    /// The request did not reach the registry, or its outcome is unknown.
    #[error(transparent)]
    Request(#[from] AdminError),
}

impl SchemaError {
    /// The registry's error code, if it rejected the request.
    #[must_use]
    pub fn code(&self) -> Option<u32> {
        match self {
            Self::Rejected { code, .. } => Some(*code),
            Self::Request(_) => None,
        }
    }

    /// Whether the subject, version or id does not exist.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        matches!(
            self.code(),
            Some(code::SUBJECT_NOT_FOUND | code::VERSION_NOT_FOUND | code::SCHEMA_NOT_FOUND)
        )
    }

    /// Whether the call had no effect and may succeed later.
    #[must_use]
    pub fn retryable(&self) -> bool {
        matches!(self, Self::Request(error) if error.retryable())
    }
}

/// A schema's text and references.
///
/// ```no_run
/// use cairn_client::Schema;
///
/// # async fn example(client: cairn_client::Client) -> Result<(), cairn_client::Error> {
/// // The import resolves to version 1 of the subject `customer`.
/// let text = r#"syntax = "proto3"; import "customer.proto"; message Order { Customer customer = 1; }"#;
/// let schema = Schema::new("PROTOBUF", text).reference("customer.proto", "customer", Some(1));
/// client.schemas().register("orders-value", &schema).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Schema {
    /// `AVRO`, `PROTOBUF` or `JSON`.
    pub format: String,
    /// The contents of the schema's file.
    pub text: String,
    /// The schemas that the text refers to.
    pub references: Vec<SchemaReference>,
    /// The registry API's `metadata`, as JSON. Without it, a new version inherits that of the latest one.
    pub metadata: Option<String>,
    /// The registry API's `ruleSet`, as JSON, which is inherited in the same way. This client executes no rules.
    pub rule_set: Option<String>,
}

impl Schema {
    /// Creates a schema without references. The format is `AVRO`, `PROTOBUF` or `JSON`.
    pub fn new(format: impl Into<String>, text: impl Into<String>) -> Self {
        Self {
            format: format.into(),
            text: text.into(),
            references: Vec::new(),
            metadata: None,
            rule_set: None,
        }
    }

    /// Adds a [reference](SchemaReference).
    #[must_use]
    pub fn reference(
        mut self,
        name: impl Into<String>,
        subject: impl Into<String>,
        version: Option<i32>,
    ) -> Self {
        self.references.push(SchemaReference { name: name.into(), subject: subject.into(), version });
        self
    }

    pub(super) fn to_wire(&self) -> v2::Schema {
        let Self { format, text, references, metadata, rule_set } = self.clone();
        let references = references.into_iter().map(|SchemaReference { name, subject, version }| {
            v1::SchemaReference { name, subject, version: version.unwrap_or(LATEST) }
        });
        v2::Schema {
            format,
            text,
            references: references.collect(),
            metadata,
            rule_set,
            ..Default::default()
        }
    }
}

/// A registered schema that another one uses.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SchemaReference {
    /// The type name, import path or `$ref` in the referring schema.
    pub name: String,
    /// The referenced subject. Without a qualifier, it is in the context of the referring schema.
    pub subject: String,
    /// The referenced version. In a request, `None` selects the latest.
    pub version: Option<i32>,
}

/// One version of a subject.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SchemaVersion {
    /// The subject's name.
    pub subject: String,
    /// The version's number within the subject.
    pub version: i32,
    /// The id that records carry.
    pub id: i32,
    /// Whether the version is soft-deleted.
    pub deleted: bool,
    /// The schema, as the registry stores it.
    pub schema: Schema,
    /// The GUID that record headers carry.
    pub guid: Option<String>,
}

impl SchemaVersion {
    /// Creates a live version for an [import](crate::SchemaRegistry::import). Without a GUID, the registry derives one.
    pub fn new(subject: impl Into<String>, version: i32, id: i32, schema: Schema) -> Self {
        Self { subject: subject.into(), version, id, deleted: false, schema, guid: None }
    }
}

/// A schema with everything that a parser needs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ResolvedSchema {
    /// The requested schema.
    pub schema: Schema,
    /// Each version that it references, directly or not.
    pub dependencies: Vec<SchemaVersion>,
    /// The schema's id.
    pub id: i32,
    /// The schema's GUID.
    pub guid: Option<String>,
    /// The qualifier of the id's context, such as `:.billing:`. Empty for the default context.
    pub context: String,
    /// The version's number, if the request named a subject's version.
    pub version: Option<i32>,
    /// Whether a rule encrypts data. A record that is encoded without executing it has that data in clear text.
    pub encrypts: bool,
    /// Whether a rule transforms the encoded bytes, so that the schema alone cannot decode them.
    pub has_encoding_rules: bool,
}

/// The options of [`SchemaRegistry::register_with`](crate::SchemaRegistry::register_with).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RegisterOptions {
    /// Sorts the parts of the schema whose order has no meaning.
    pub normalize: bool,
    /// In the mode `IMPORT`: the id to keep.
    pub id: Option<i32>,
    /// In the mode `IMPORT`: the version number to keep.
    pub version: Option<i32>,
}

/// The result of a registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Registration {
    /// The id that records carry.
    pub id: i32,
    /// The version's number within the subject.
    pub version: i32,
    /// False if the subject already had the schema.
    pub created: bool,
}

/// A subject in a list. Soft-deleted versions count only if it has no others.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SubjectSummary {
    /// The subject's name.
    pub subject: String,
    /// The number of versions.
    pub versions: u32,
    /// The latest version's number.
    pub latest_version: i32,
    /// The latest version's id.
    pub latest_id: i32,
    /// The latest version's format.
    pub format: String,
    /// The compatibility level in force.
    pub compatibility: String,
    /// Whether every version is soft-deleted.
    pub deleted: bool,
}

/// The settings in force for a subject or for the whole registry.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SchemaSettings {
    /// The compatibility level, such as `BACKWARD`.
    pub compatibility: String,
    /// Whether the registry normalizes every schema.
    pub normalize: bool,
    /// `READWRITE`, `READONLY` or `IMPORT`.
    pub mode: String,
    /// The names of the fields above whose values come from the global settings or the defaults.
    pub inherited: Vec<&'static str>,
    /// Whether the registry is read-only because it has not adopted `_schemas`.
    pub external: bool,
    /// The further settings in force, as in [`SchemaSetting::Extended`].
    pub extended: Option<String>,
    /// Those of them that are not inherited.
    pub own_extended: Option<String>,
}

/// What is set for one subject or context, without what it inherits.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredSchemaSettings {
    /// The subject or context, or `None` for the global settings.
    pub subject: Option<String>,
    /// The compatibility level.
    pub compatibility: Option<String>,
    /// Whether the registry normalizes every schema.
    pub normalize: Option<bool>,
    /// The mode.
    pub mode: Option<String>,
    /// The further settings, as in [`SchemaSetting::Extended`].
    pub extended: Option<String>,
}

/// A change to [`SchemaSettings`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SchemaSetting {
    /// Sets the compatibility level.
    Compatibility(String),
    /// Turns normalization on or off.
    Normalize(bool),
    /// Sets the mode.
    Mode {
        /// `READWRITE`, `READONLY` or `IMPORT`.
        mode: String,
        /// Enters `IMPORT` even if schemas exist.
        force: bool,
    },
    /// Inherits everything but the mode again.
    ResetConfig,
    /// Inherits the mode again.
    ResetMode,
    /// Sets the fields of a JSON object: the registry API's `alias`, `compatibilityGroup`, `defaultMetadata`, `overrideMetadata`,
    /// `defaultRuleSet` and `overrideRuleSet`. An empty string or object removes a setting.
    Extended(String),
}

impl SchemaSetting {
    pub(super) fn into_request(self, subject: Option<&str>) -> v2::AlterSchemaSettingsRequest {
        let mut request =
            v2::AlterSchemaSettingsRequest { subject: subject.map(str::to_owned), ..Default::default() };
        let set = request.set.insert(v2::SchemaSettings::default());
        match self {
            Self::Compatibility(level) => set.compatibility = Some(level),
            Self::Normalize(normalize) => set.normalize = Some(normalize),
            Self::Mode { mode, force } => {
                set.mode = Some(mode);
                request.force = force;
            }
            Self::Extended(json) => set.extended = Some(json),
            Self::ResetConfig => request.reset_config = true,
            Self::ResetMode => request.reset_mode = true,
        }
        request
    }
}

fn schema(schema: Option<v2::Schema>) -> Schema {
    let v2::Schema { format, text, references, metadata, rule_set, .. } = schema.unwrap_or_default();
    let reference = |v1::SchemaReference { name, subject, version }| SchemaReference {
        name,
        subject,
        version: Some(version),
    };
    Schema { format, text, references: references.into_iter().map(reference).collect(), metadata, rule_set }
}

pub(super) fn version(wire: v2::SchemaVersion) -> SchemaVersion {
    let v2::SchemaVersion { subject, version, id, deleted, guid, .. } = wire;
    SchemaVersion { subject, version, id, deleted, guid, schema: schema(wire.schema) }
}

pub(super) fn resolved(reply: v2::GetSchemaResponse) -> ResolvedSchema {
    ResolvedSchema {
        encrypts: reply.schema.as_ref().is_some_and(|schema| schema.encrypts),
        has_encoding_rules: reply.schema.as_ref().is_some_and(|schema| schema.has_encoding_rules),
        schema: schema(reply.schema),
        dependencies: reply.dependencies.into_iter().map(version).collect(),
        id: reply.id,
        guid: reply.guid,
        context: reply.context,
        version: None,
    }
}

pub(super) fn resolved_version(reply: v2::SchemaVersionResponse) -> ResolvedSchema {
    let v2::SchemaVersion { subject, version, id, schema, guid, .. } = reply.version.unwrap_or_default();
    let context = context_of(&subject).into();
    let dependencies = reply.dependencies;
    let found = v2::GetSchemaResponse { schema, dependencies, id, guid, context, ..Default::default() };
    ResolvedSchema { version: Some(version), ..resolved(found) }
}

pub(super) fn stored_settings(wire: v2::ScopeSettings) -> StoredSchemaSettings {
    let v2::SchemaSettings { compatibility, normalize, mode, extended } = wire.own.unwrap_or_default();
    StoredSchemaSettings { subject: wire.subject, compatibility, normalize, mode, extended }
}

pub(super) fn summary(wire: v1::SubjectSummary) -> SubjectSummary {
    let v1::SubjectSummary { subject, versions, latest_version, latest_id, format, compatibility, deleted } =
        wire;
    SubjectSummary { subject, versions, latest_version, latest_id, format, compatibility, deleted }
}

pub(super) fn settings(reply: v2::SchemaSettingsResponse) -> SchemaSettings {
    let own = reply.own.unwrap_or_default();
    let effective = reply.effective.unwrap_or_default();
    let inherited = [
        own.compatibility.is_none().then_some("compatibility"),
        own.normalize.is_none().then_some("normalize"),
        own.mode.is_none().then_some("mode"),
    ];
    SchemaSettings {
        compatibility: effective.compatibility.unwrap_or_default(),
        normalize: effective.normalize.unwrap_or_default(),
        mode: effective.mode.unwrap_or_default(),
        inherited: inherited.into_iter().flatten().collect(),
        external: reply.external,
        extended: effective.extended,
        own_extended: own.extended,
    }
}
