//! Resolves a schema's references within one snapshot of the registry, and parses the schema with them.

use super::{Result, rejected};
use cairn_coordinator::schemas::{RegistryError, Schema, Snapshot, Version};
use cairn_proto::{record::subject::qualify, schemas::code};
use cairn_schema::{
    Dependency,
    limits::{MAX_REFERENCES, MAX_TOTAL_BYTES},
};

/// The direct and indirect references of a schema, each after those that it references.
#[derive(Default)]
pub(super) struct Dependencies<'a> {
    resolved: Vec<(&'a str, &'a Version)>,
    /// The name, qualified subject and version of each reference. It includes those that are still being resolved, which bounds the
    /// recursion.
    seen: Vec<(&'a str, String, i32)>,
    bytes: usize,
}

impl<'a> Dependencies<'a> {
    /// Resolves the references of a stored version, without checking permissions.
    pub(super) fn of(snapshot: &'a Snapshot, version: &'a Version) -> Result<Self> {
        Self::authorized(snapshot, &version.subject, &version.schema, &|_| Ok(()))
    }

    /// Calls `authorize` with each referenced subject before looking it up. References are relative to `parent`.
    pub(super) fn authorized(
        snapshot: &'a Snapshot,
        parent: &str,
        schema: &'a Schema,
        authorize: &dyn Fn(&str) -> Result<()>,
    ) -> Result<Self> {
        let mut dependencies = Self::default();
        dependencies.visit(snapshot, parent, schema, authorize)?;
        Ok(dependencies)
    }

    fn visit(
        &mut self,
        snapshot: &'a Snapshot,
        parent: &str,
        schema: &'a Schema,
        authorize: &dyn Fn(&str) -> Result<()>,
    ) -> Result<()> {
        for reference in &schema.references {
            let subject = qualify(parent, &reference.subject);
            let target = (reference.name.as_str(), subject.clone(), reference.version);
            if self.seen.contains(&target) {
                continue;
            }
            self.seen.push(target);
            authorize(&subject)?;
            let version = snapshot.version(&subject, Some(reference.version), true).map_err(unresolved)?;
            self.bytes += version.schema.text.len();
            if self.seen.len() > MAX_REFERENCES || self.bytes > MAX_TOTAL_BYTES {
                return Err(too_many());
            }
            self.visit(snapshot, &subject, &version.schema, authorize)?;
            self.resolved.push((&reference.name, version));
        }
        Ok(())
    }

    pub(super) fn versions(&self) -> impl Iterator<Item = &'a Version> {
        self.resolved.iter().map(|(_, version)| *version)
    }

    /// Parses the schema whose references these are.
    pub(super) fn parse(&self, schema: &Schema) -> Result<cairn_schema::Schema> {
        let texts: Vec<_> = self
            .resolved
            .iter()
            .map(|(name, version)| Dependency { name, text: &version.schema.text })
            .collect();
        cairn_schema::Schema::parse(schema.format.parse().map_err(invalid)?, &schema.text, &texts)
            .map_err(invalid)
    }
}

pub(super) fn parse_stored(snapshot: &Snapshot, version: &Version) -> Result<cairn_schema::Schema> {
    Dependencies::of(snapshot, version)?.parse(&version.schema)
}

pub(super) fn invalid(problem: impl std::fmt::Display) -> RegistryError {
    rejected(code::INVALID_SCHEMA, format!("invalid schema: {problem}"))
}

pub(super) fn unresolved(error: RegistryError) -> RegistryError {
    invalid(format!("cannot resolve a reference: {error}"))
}

pub(super) fn too_many() -> RegistryError {
    invalid(format!(
        "a schema may have at most {MAX_REFERENCES} direct and indirect references, with {MAX_TOTAL_BYTES} bytes in total"
    ))
}
