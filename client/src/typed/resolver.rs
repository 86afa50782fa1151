//! Fetches registered schemas, and parses them together with the versions that they reference.
//!
//! The command line and functions share this with the serializers.

use crate::{ResolvedSchema, Schema, SchemaError, SchemaReference, SchemaRegistry, SchemaVersion};
use cairn_proto::record::{
    schema_id::SchemaId,
    subject::{context_name, qualify},
};
use cairn_schema::{Dependency, Format, limits::MAX_REFERENCES};
use std::collections::BTreeMap;

/// Looks up the schema that a record names. `subject` is that of the record's key or value.
pub async fn fetch(
    registry: &SchemaRegistry,
    id: SchemaId,
    subject: &str,
) -> Result<ResolvedSchema, SchemaError> {
    match id {
        SchemaId::Number(id) => Box::pin(registry.schema_for(id, subject)).await,
        SchemaId::Guid(guid) => Box::pin(registry.schema_by_guid(&guid.to_string(), subject)).await,
    }
}

/// Why Cairn does not encode records with a schema that has encryption rules.
pub const ENCRYPTS: &str =
    "it has encryption rules, which Cairn does not execute, so the data would be in clear text";
/// Why Cairn neither encodes nor decodes records with a schema that has encoding rules.
pub const HAS_ENCODING_RULES: &str = "it has encoding rules, which only its serializers execute";

/// Returns whether the id of `resolved` names another schema for consumers, who look it up with the topic's `subject`.
pub async fn is_misread(
    registry: &SchemaRegistry,
    resolved: &ResolvedSchema,
    subject: &str,
) -> Result<bool, SchemaError> {
    match Box::pin(registry.schema_for(resolved.id, subject)).await {
        Ok(read) => Ok(read.context != resolved.context && read.guid != resolved.guid),
        Err(SchemaError::Rejected { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Says why a record must not carry the id of a schema in `context`: for its topic's `subject`, the id names another schema.
#[must_use]
pub fn misread(id: i32, context: &str, subject: &str) -> String {
    format!(
        "consumers would read the id {id} of the context {context} as another context's schema: make {subject} an alias of the \
         schema's subject, with `cairn schema config {subject} --alias SUBJECT`",
        context = context_name(context)
    )
}

/// Parses a schema that the registry returned, to convert records with it.
pub fn parse(resolved: ResolvedSchema) -> Result<cairn_schema::Schema, String> {
    if resolved.has_encoding_rules {
        return Err(HAS_ENCODING_RULES.into());
    }
    let mut resolver = Resolver::default();
    resolver.extend(resolved.dependencies);
    resolver.parse(&resolved.context, &resolved.schema)
}

/// Returns a schema of the subject or context `parent`, with references that do not depend on it.
#[must_use]
pub fn qualified(parent: &str, mut schema: Schema) -> Schema {
    for reference in &mut schema.references {
        reference.subject = qualify(parent, &reference.subject);
    }
    schema
}

/// The schemas that references can name, by subject and version.
#[derive(Debug, Default)]
pub struct Resolver(BTreeMap<(String, Option<i32>), Schema>);

impl Resolver {
    /// Adds a schema. Its version is `None` if it is not registered yet.
    pub fn insert(&mut self, subject: String, version: Option<i32>, schema: Schema) {
        let schema = qualified(&subject, schema);
        self.0.insert((subject, version), schema);
    }

    /// Adds registered versions.
    pub fn extend(&mut self, versions: impl IntoIterator<Item = SchemaVersion>) {
        for SchemaVersion { subject, version, schema, .. } in versions {
            self.insert(subject, Some(version), schema);
        }
    }

    /// Parses a schema of the subject or context `parent`. Its references must have been added.
    pub fn parse(&self, parent: &str, schema: &Schema) -> Result<cairn_schema::Schema, String> {
        let schema = qualified(parent, schema.clone());
        let format = schema.format.parse::<Format>().map_err(|error| error.to_string())?;
        let dependencies = self.dependencies(&schema)?;
        cairn_schema::Schema::parse(format, &schema.text, &dependencies).map_err(|error| error.to_string())
    }

    /// Returns the direct and indirect references of a [`qualified`] schema.
    pub fn dependencies<'a>(&'a self, schema: &'a Schema) -> Result<Vec<Dependency<'a>>, String> {
        let mut dependencies = Vec::new();
        self.collect(schema, &mut Vec::new(), &mut dependencies)?;
        Ok(dependencies)
    }

    /// Appends each reference after its own references.
    fn collect<'a>(
        &'a self,
        schema: &'a Schema,
        seen: &mut Vec<&'a SchemaReference>,
        into: &mut Vec<Dependency<'a>>,
    ) -> Result<(), String> {
        for reference in &schema.references {
            if seen.contains(&reference) {
                continue;
            }
            if seen.len() == MAX_REFERENCES {
                return Err(format!(
                    "the schema has more than {MAX_REFERENCES} direct and indirect references"
                ));
            }
            seen.push(reference);
            let SchemaReference { name, subject, version, .. } = reference;
            let referenced = self.0.get(&(subject.clone(), *version));
            let referenced = referenced.ok_or_else(|| format!("the reference `{name}` does not exist"))?;
            self.collect(referenced, seen, into)?;
            into.push(Dependency { name, text: &referenced.text });
        }
        Ok(())
    }
}
