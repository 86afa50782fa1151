//! Parses schemas together with the versions that they reference. Does no I/O.

use cairn_client::{ResolvedSchema, Schema, SchemaReference, SchemaVersion};
use cairn_schema::{Dependency, Format, limits::MAX_REFERENCES};
use std::collections::BTreeMap;

/// Parses a schema that the registry returned.
pub(crate) fn parse(resolved: ResolvedSchema) -> Result<cairn_schema::Schema, String> {
    let mut resolver = Resolver::default();
    resolver.extend(resolved.dependencies);
    resolver.parse(&resolved.schema)
}

/// The schemas that references can name, by subject and version.
#[derive(Default)]
pub(crate) struct Resolver(BTreeMap<(String, Option<i32>), Schema>);

impl Resolver {
    /// Adds a schema. Its version is `None` if it is not registered yet.
    pub(crate) fn insert(&mut self, subject: String, version: Option<i32>, schema: Schema) {
        self.0.insert((subject, version), schema);
    }

    pub(crate) fn extend(&mut self, versions: impl IntoIterator<Item = SchemaVersion>) {
        for SchemaVersion { subject, version, schema, .. } in versions {
            self.insert(subject, Some(version), schema);
        }
    }

    pub(crate) fn parse(&self, schema: &Schema) -> Result<cairn_schema::Schema, String> {
        let format = schema.format.parse::<Format>().map_err(|error| error.to_string())?;
        let mut dependencies = Vec::new();
        self.collect(schema, &mut Vec::new(), &mut dependencies)?;
        cairn_schema::Schema::parse(format, &schema.text, &dependencies).map_err(|error| error.to_string())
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
