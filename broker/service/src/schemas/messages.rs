//! Converts versions and settings to the messages of responses.

use super::{
    Result,
    leader::Leader,
    references::{Dependencies, parse_stored},
};
use cairn_coordinator::schemas::{Config, Mode, Reference, Schema, Snapshot, Version};
use cairn_proto::{v1, v2};
use cairn_schema::Format;

impl Leader {
    pub(super) fn version_message(&self, version: &Version) -> v2::SchemaVersion {
        self.version_with(version, schema_with(&version.schema, version.schema.text.clone()))
    }

    pub(super) fn version_with(&self, stored: &Version, schema: v2::Schema) -> v2::SchemaVersion {
        let Version { version, id, deleted, .. } = *stored;
        let subject = stored.subject.to_string();
        v2::SchemaVersion {
            subject,
            version,
            id,
            deleted,
            schema: Some(schema),
            guid: Some(stored.guid().to_string()),
        }
    }

    pub(super) fn dependencies(
        &self,
        snapshot: &Snapshot,
        version: &Version,
        is_requested: bool,
    ) -> Result<Vec<v2::SchemaVersion>> {
        if !is_requested {
            return Ok(Vec::new());
        }
        Ok(Dependencies::of(snapshot, version)?.versions().map(|found| self.version_message(found)).collect())
    }
}

pub(super) fn rendered(snapshot: &Snapshot, version: &Version, serialized: bool) -> Result<v2::Schema> {
    let schema = &version.schema;
    let has_descriptor = serialized && schema.format == Format::Protobuf.as_str();
    let descriptor = if has_descriptor { parse_stored(snapshot, version)?.serialized() } else { None };
    Ok(schema_with(schema, descriptor.unwrap_or_else(|| schema.text.clone())))
}

fn schema_with(schema: &Schema, text: String) -> v2::Schema {
    let reference = |Reference { name, subject, version }| v1::SchemaReference { name, subject, version };
    let contract = &schema.contract;
    v2::Schema {
        format: schema.format.clone(),
        text,
        references: schema.references.iter().cloned().map(reference).collect(),
        metadata: contract.metadata().map(str::to_owned),
        rule_set: contract.rule_set().map(str::to_owned),
        encrypts: contract.encrypts(),
        has_encoding_rules: contract.has_encoding_rules(),
    }
}

pub(super) fn settings(snapshot: &Snapshot, subject: Option<&str>) -> v2::SchemaSettingsResponse {
    let mut own = snapshot.stored_config(subject).cloned().unwrap_or_default();
    let mut effective = snapshot.config(subject);
    effective.level = Some(snapshot.level(subject));
    effective.normalize = Some(snapshot.normalizes(subject));
    // The global settings always have a level.
    if subject.is_none() {
        own.level = effective.level;
    }
    v2::SchemaSettingsResponse {
        own: Some(settings_message(&own, snapshot.own_mode(subject).ok())),
        effective: Some(settings_message(&effective, Some(snapshot.mode(subject)))),
        external: snapshot.is_external(),
        ..Default::default()
    }
}

pub(super) fn settings_message(config: &Config, mode: Option<Mode>) -> v2::SchemaSettings {
    v2::SchemaSettings {
        compatibility: config.level.map(|level| level.name().into()),
        normalize: config.normalize,
        mode: mode.map(|mode| mode.name().into()),
        extended: config.extended.to_json(),
    }
}
