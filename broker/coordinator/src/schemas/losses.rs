//! Lists what the schemas topic has and the registry cannot serve, and what release 0.1.1 has left out after an adoption. Pure.
//!
//! Serializers get their rules from the registry, so dropping one would turn off validation or encryption without an error.
//! An adoption or an import therefore needs consent to each loss.

use super::{
    config::Config,
    snapshot::Snapshot,
    values::{UnknownFields, Version},
};
use cairn_record::subject::{context_of, qualify};
use serde_json::{Map, Value};

const LISTED_MAX: usize = 1000;
/// Other registries store these for their own bookkeeping.
const BOOKKEEPING_FIELDS: [&str; 4] = ["md5", "ts", "createTs", "offset"];
const NEEDS_KEYS: &str =
    "Cairn keeps them but has no key registry, so clients can neither encrypt nor decrypt through it";

impl Snapshot {
    /// Returns one sentence for each loss.
    pub fn losses(&self) -> Vec<String> {
        let mut losses = Vec::new();
        losses.extend(self.versions_without_rules().into_iter().map(|version| {
            format!(
                "{} has no rules, although an earlier version or the subject's settings have some, so producers that use it skip them: \
                 register the schema with its rules, and delete this version",
                describe(version)
            )
        }));
        for (scope, (config, unknown)) in &self.configs {
            losses.extend(config_losses(scope.as_deref(), config, unknown));
        }
        for version in self.every_version() {
            losses.extend(self.version_losses(version));
        }
        for (key, unread) in &self.unread {
            let key = String::from_utf8_lossy(key).replace(char::is_control, " ");
            losses.push(format!("the record with the key `{key:.300}` is skipped: {}", unread.problem));
        }
        let omitted = losses.len().saturating_sub(LISTED_MAX) + self.unread_omitted;
        losses.truncate(LISTED_MAX);
        losses.extend((omitted > 0).then(|| format!("{omitted} further losses are not listed")));
        losses
    }

    /// Returns the live versions that release 0.1.1 may have registered after an adoption. It gave no version the rules of the
    /// previous one or of the settings.
    fn versions_without_rules(&self) -> Vec<&Version> {
        let mut found = Vec::new();
        for subject in self.subjects(false).filter(|_| !self.is_external) {
            let settings = self.config(Some(subject)).extended;
            let has_preset = settings.defaults.rule_set().or(settings.overrides.rule_set()).is_some();
            let latest = self.visible(subject, false).next_back().map(|latest| latest.version);
            let mut follows_rules = false;
            for version in self.all_versions(subject) {
                if !version.may_lack_rules() {
                    follows_rules = version.schema.contract.rule_set().is_some();
                } else if !version.deleted
                    && (follows_rules || (has_preset && latest == Some(version.version)))
                {
                    found.push(version);
                }
            }
        }
        found
    }

    fn version_losses(&self, version: &Version) -> Vec<String> {
        let Version { subject, id, schema, .. } = version;
        let mut problems = Vec::new();
        if schema.contract.encrypts() {
            problems.push(format!("has encryption rules. {NEEDS_KEYS}"));
        }
        if schema.contract.has_encrypted_properties() {
            problems.push("has sensitive metadata that only the other registry can decrypt".into());
        }
        let shared = self.schemas.get(&(*id, context_of(subject).to_owned()));
        if shared.is_some_and(|first| {
            !first.has_definition_of(schema) || !first.contract.is_same(&schema.contract)
        }) {
            problems.push(format!(
                "shares the id {id} with a different schema, or one with other metadata or rules"
            ));
        }
        for reference in schema.references.iter().filter(|_| !version.deleted) {
            let target = qualify(subject, &reference.subject);
            if self.stored(&target, reference.version).is_none() {
                problems.push(format!(
                    "references version {} of subject {target:?}, which is missing",
                    reference.version
                ));
            }
        }
        problems.extend(
            ignored_fields(&version.unknown).map(|names| format!("has fields that Cairn ignores: {names}")),
        );
        problems.into_iter().map(|problem| format!("{} {problem}", describe(version))).collect()
    }
}

fn describe(version: &Version) -> String {
    format!("version {} of subject {:?}", version.version, version.subject)
}

fn config_losses(scope: Option<&str>, config: &Config, unknown: &UnknownFields) -> Vec<String> {
    let name =
        scope.map_or_else(|| "the global settings".into(), |scope| format!("the settings of {scope:?}"));
    let mut losses = Vec::new();
    if config.extended.defaults.encrypts() || config.extended.overrides.encrypts() {
        losses.push(format!("{name} have encryption rules. {NEEDS_KEYS}"));
    }
    losses.extend(
        ignored_fields(unknown).map(|names| format!("{name} have fields that Cairn ignores: {names}")),
    );
    losses
}

/// Returns the names of the unknown fields that may have had an effect, if there are any.
fn ignored_fields(unknown: &UnknownFields) -> Option<String> {
    let fields: Map<String, Value> = serde_json::from_str(unknown.as_deref()?).ok()?;
    let is_set = |value: &Value| !["null", "false", "\"\"", "[]", "{}"].contains(&value.to_string().as_str());
    let ignored =
        fields.iter().filter(|(name, value)| is_set(value) && !BOOKKEEPING_FIELDS.contains(&name.as_str()));
    let names: Vec<_> = ignored.map(|(name, _)| format!("{name:?}")).collect();
    (!names.is_empty()).then(|| format!("{:.300}", names.join(", ")))
}
