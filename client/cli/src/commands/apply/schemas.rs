//! Plans and registers the schemas of a declaration. Never deletes a subject, because serializers register their own.
//!
//! The planner checks compatibility itself: a schema may depend on a level or a reference that the registry does not have yet.

use super::{
    difference::{Action, Difference},
    document::SchemaEntry,
};
use crate::support::{
    failure::Failure,
    schemas::{file, resolver::Resolver},
};
use cairn_client::{Schema, SchemaError, SchemaRegistry, SchemaSetting, SchemaSettings, SchemaVersion};
use cairn_schema::{Conflict, Level};
use std::{collections::BTreeMap, path::Path};

/// The changes to one subject.
pub(super) struct SchemaStep {
    pub(super) difference: Difference,
    level: Option<Level>,
    /// A reference without a version names the schema of an earlier step.
    schema: Option<Schema>,
}

impl SchemaStep {
    /// `registered` has the version that each earlier step added to its subject.
    pub(super) async fn execute(
        &self,
        registry: &SchemaRegistry,
        registered: &mut BTreeMap<String, i32>,
    ) -> Result<(), SchemaError> {
        let subject = &self.difference.name;
        if let Some(level) = self.level {
            registry.configure(Some(subject), SchemaSetting::Compatibility(level.to_string())).await?;
        }
        if let Some(mut schema) = self.schema.clone() {
            for reference in &mut schema.references {
                reference.version = reference.version.or(registered.get(&reference.subject).copied());
            }
            registered.insert(subject.clone(), registry.register(subject, &schema).await?.version);
        }
        Ok(())
    }
}

#[derive(Default)]
pub(super) struct SchemaPlan {
    pub(super) steps: Vec<SchemaStep>,
    pub(super) problems: Vec<String>,
    pub(super) notes: Vec<String>,
}

/// Plans the entries in order. Their files are relative to `directory`.
pub(super) async fn plan(
    entries: &[SchemaEntry],
    directory: &Path,
    registry: &SchemaRegistry,
) -> Result<SchemaPlan, Failure> {
    let mut planner = Planner {
        registry,
        resolver: Resolver::default(),
        declared: BTreeMap::new(),
        plan: SchemaPlan::default(),
    };
    for entry in entries {
        let schema = file::read(&directory.join(&entry.file), entry.format, "type")?;
        let problems = match Box::pin(planner.subject(entry, schema)).await {
            Err(SchemaError::Rejected { message, .. }) => vec![message],
            problems => problems?,
        };
        planner
            .plan
            .problems
            .extend(problems.iter().map(|problem| format!("schema {}: {problem}", entry.subject)));
    }
    Ok(planner.plan)
}

struct Planner<'a> {
    registry: &'a SchemaRegistry,
    resolver: Resolver,
    /// The version of each planned subject's declared schema; `None` if it is not registered yet.
    declared: BTreeMap<String, Option<i32>>,
    plan: SchemaPlan,
}

impl Planner<'_> {
    /// Adds the entry's step, if it needs one. Returns its problems.
    async fn subject(&mut self, entry: &SchemaEntry, schema: Schema) -> Result<Vec<String>, SchemaError> {
        let subject = &entry.subject;
        let schema = self.add_references(entry, schema).await?;
        let parsed = self.resolver.parse(&schema);
        let found =
            match parsed.is_ok() && schema.references.iter().all(|reference| reference.version.is_some()) {
                true => self.registry.find(subject, &schema).await?.map(|found| found.version),
                false => None,
            };
        self.declared.insert(subject.clone(), found);
        self.resolver.insert(subject.clone(), found, schema.clone());
        let parsed = match parsed {
            Ok(parsed) => parsed,
            Err(problem) => return Ok(vec![format!("{}: {problem}", entry.file.display())]),
        };
        let versions = match self.registry.versions(subject, false).await {
            Err(error) if error.is_not_found() => Vec::new(),
            versions => versions?,
        };
        let latest = versions.last().map(|latest| latest.version);
        if let Some((found, latest)) = found.zip(latest).filter(|(found, latest)| found != latest) {
            self.plan
                .notes
                .push(format!("schema {subject}: the file has version {found}, but the latest is {latest}"));
        }
        let settings = self.registry.settings(Some(subject)).await?;
        let current: Level = settings.compatibility.parse().unwrap_or_default();
        let own = (!settings.inherited.contains(&"compatibility")).then_some(current);
        let level = entry.compatibility.filter(|level| own != Some(*level));
        if found.is_some() && level.is_none() {
            return Ok(Vec::new());
        }
        let mut problems = Vec::from_iter(read_only_reason(&settings));
        let mut difference = Difference::new(
            if latest.is_some() { Action::Update } else { Action::Create },
            "schema",
            subject,
        );
        difference.field("compatibility", own, level.or(own));
        if found.is_none() {
            let from = latest.map(|latest| format!("version {latest}"));
            difference.field("schema", from, Some(entry.file.display().to_string()));
            problems.extend(self.conflicts(&parsed, &versions, level.unwrap_or(current)).await?);
        }
        self.plan.steps.push(SchemaStep { difference, level, schema: found.is_none().then_some(schema) });
        Ok(problems)
    }

    async fn add_references(
        &mut self,
        entry: &SchemaEntry,
        mut schema: Schema,
    ) -> Result<Schema, SchemaError> {
        for reference in &entry.references {
            let version = match (reference.version, self.declared.get(&reference.subject)) {
                (None, Some(declared)) => *declared,
                (version, _) => {
                    let found = self.registry.version(&reference.subject, version).await?;
                    self.load(&found).await?;
                    Some(found.version)
                }
            };
            schema = schema.reference(&reference.name, &reference.subject, version);
        }
        Ok(schema)
    }

    /// Adds a version and its references to the resolver.
    async fn load(&mut self, version: &SchemaVersion) -> Result<(), SchemaError> {
        if !version.schema.references.is_empty() {
            self.resolver.extend(self.registry.schema(version.id).await?.dependencies);
        }
        self.resolver.extend([version.clone()]);
        Ok(())
    }

    async fn conflicts(
        &mut self,
        new: &cairn_schema::Schema,
        versions: &[SchemaVersion],
        level: Level,
    ) -> Result<Vec<String>, SchemaError> {
        let count = if level.is_transitive() { versions.len() } else { usize::from(level != Level::None) };
        let mut conflicts = Vec::new();
        for old in versions.iter().rev().take(count) {
            self.load(old).await?;
            let version = old.version;
            match self.resolver.parse(&old.schema) {
                Ok(old) => conflicts.extend(
                    new.check(&old, level).into_iter().map(|reason| Conflict { version, reason }.to_string()),
                ),
                Err(problem) => conflicts.push(format!("cannot parse version {version}: {problem}")),
            }
        }
        Ok(conflicts)
    }
}

fn read_only_reason(settings: &SchemaSettings) -> Option<String> {
    match settings.mode.as_str() {
        _ if settings.external => {
            Some("another registry or a mirror owns _schemas; see: cairn schema adopt --help".into())
        }
        "READWRITE" => None,
        mode => Some(format!("its mode is {mode}; see: cairn schema config --help")),
    }
}
