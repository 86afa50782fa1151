//! Selects registered schemas, and parses them together with the versions that they reference. Does no I/O.
//!
//! `cairn produce`, `consume` and `apply` share this with functions.

use cairn_client::{ResolvedSchema, Schema, SchemaReference, SchemaVersion};
use cairn_schema::{Dependency, Format, limits::MAX_REFERENCES};
use std::{collections::BTreeMap, str::FromStr};

/// Names the schema with which to encode records.
#[derive(Clone, Debug)]
pub enum Selector {
    /// The latest version of the topic's own subject.
    Latest,
    /// A version of a subject. `None` selects the latest.
    Version(String, Option<i32>),
    /// A schema id.
    Id(i32),
}

impl FromStr for Selector {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.eq_ignore_ascii_case("latest") {
            Ok(Self::Latest)
        } else if let Some(id) = text.strip_prefix("id:") {
            id.parse().map(Self::Id).map_err(|error| format!("invalid id: {error}"))
        } else if text.parse::<i32>().is_ok() {
            Err(format!("write id:{text} for an id, or SUBJECT:{text} for a version"))
        } else {
            subject_version(text).map(|(subject, version)| Self::Version(subject, version))
        }
    }
}

/// Parses `SUBJECT`, `SUBJECT:latest` or `SUBJECT:VERSION`. A subject may contain colons.
pub fn subject_version(text: &str) -> Result<(String, Option<i32>), String> {
    match text.rsplit_once(':') {
        Some((subject, "latest")) => Ok((subject.into(), None)),
        Some((subject, number)) if number.bytes().all(|byte| byte.is_ascii_digit()) => {
            Ok((subject.into(), Some(version(number)?)))
        }
        _ => Ok((text.into(), None)),
    }
}

/// Parses a version number or `latest`.
pub fn version(text: &str) -> Result<i32, String> {
    match text.parse() {
        Ok(version @ 1..) => Ok(version),
        _ if text.eq_ignore_ascii_case("latest") => Ok(cairn_proto::schemas::LATEST),
        _ => Err("expected a version of 1 or more, or latest".into()),
    }
}

/// Parses a schema that the registry returned.
pub fn parse(resolved: ResolvedSchema) -> Result<cairn_schema::Schema, String> {
    let mut resolver = Resolver::default();
    resolver.extend(resolved.dependencies);
    resolver.parse(&resolved.schema)
}

/// The schemas that references can name, by subject and version.
#[derive(Debug, Default)]
pub struct Resolver(BTreeMap<(String, Option<i32>), Schema>);

impl Resolver {
    /// Adds a schema. Its version is `None` if it is not registered yet.
    pub fn insert(&mut self, subject: String, version: Option<i32>, schema: Schema) {
        self.0.insert((subject, version), schema);
    }

    /// Adds registered versions.
    pub fn extend(&mut self, versions: impl IntoIterator<Item = SchemaVersion>) {
        for SchemaVersion { subject, version, schema, .. } in versions {
            self.insert(subject, Some(version), schema);
        }
    }

    /// Parses a schema whose references were added.
    pub fn parse(&self, schema: &Schema) -> Result<cairn_schema::Schema, String> {
        let format = schema.format.parse::<Format>().map_err(|error| error.to_string())?;
        let dependencies = self.dependencies(schema)?;
        cairn_schema::Schema::parse(format, &schema.text, &dependencies).map_err(|error| error.to_string())
    }

    pub(crate) fn dependencies<'a>(&'a self, schema: &'a Schema) -> Result<Vec<Dependency<'a>>, String> {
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
