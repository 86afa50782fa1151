//! Decides which topic settings the mirror applies to the target. `cairn-link` shares the public items.

use cairn_client::{Admin, AdminError, ConfigEntry, ConfigSource, ErrorCode, SettingsChange};
use std::{collections::BTreeMap, str::FromStr};

/// Topic settings by name.
pub type Settings = BTreeMap<String, String>;

/// The limit on the size of a batch.
pub(crate) const MESSAGE_BYTES_MAX: &str = "max.message.bytes";

/// These depend on a cluster's brokers or remote store, or could make the target lose records that the mirror has committed.
/// Schema validation would reject records that are older than the setting, or whose schema is deleted or not copied yet.
pub const LOCAL: [&str; 16] = [
    "confluent.key.schema.validation",
    "confluent.value.schema.validation",
    "durability",
    "follower.replication.throttled.replicas",
    "leader.replication.throttled.replicas",
    "local.retention.bytes",
    "local.retention.ms",
    "message.timestamp.difference.max.ms",
    "min.insync.replicas",
    "remote.backup.enable",
    "remote.copy.lag.bytes",
    "remote.copy.lag.ms",
    "remote.log.copy.disable",
    "remote.log.delete.on.disable",
    "remote.storage.enable",
    "unclean.leader.election.enable",
];

/// With these, the target keeps the source's timestamps and accepts records of any age.
const KEEP_TIMESTAMPS: [(&str, &str); 2] =
    [("message.timestamp.type", "CreateTime"), ("message.timestamp.before.max.ms", "9223372036854775807")];

/// Returns the settings of a source topic that the mirror copies: its own, and its cluster's defaults.
pub(crate) fn copied(configs: &[ConfigEntry]) -> Settings {
    let is_fixed =
        |name: &str| LOCAL.contains(&name) || KEEP_TIMESTAMPS.iter().any(|(fixed, _)| *fixed == name);
    let entries =
        configs.iter().filter(|entry| entry.source != ConfigSource::Default && !is_fixed(&entry.name));
    entries.map(|entry| (entry.name.clone(), entry.value.clone())).collect()
}

/// Returns the value that a setting has in a topic's description.
pub(crate) fn value<T: FromStr>(configs: &[ConfigEntry], name: &str) -> Option<T> {
    configs.iter().find(|entry| entry.name == name)?.value.trim().parse().ok()
}

/// Returns whether a topic rejects records without a key.
pub(crate) fn is_compacted(configs: &[ConfigEntry]) -> bool {
    value::<String>(configs, "cleanup.policy").is_some_and(|policy| policy.contains("compact"))
}

/// Returns the settings of a new target topic.
pub(crate) fn initial(source: &Settings, overrides: &Settings) -> Settings {
    let fixed = KEEP_TIMESTAMPS.map(|(name, value)| (name.to_owned(), value.to_owned()));
    fixed.into_iter().chain(source.clone()).chain(overrides.clone()).collect()
}

/// Returns the changes to an existing target topic. `None` resets a setting.
///
/// The mirror applies what has changed on the source since `previous`, unless the target's value was changed separately.
/// An operator's change on the target therefore stays, and two mirrors in opposite directions do not undo each other's.
pub fn changes(
    previous: &Settings,
    source: &Settings,
    overrides: &Settings,
    target: &[ConfigEntry],
) -> BTreeMap<String, Option<String>> {
    let own = |name: &str| {
        target
            .iter()
            .find(|entry| entry.name == name && entry.source == ConfigSource::Topic)
            .map(|entry| &entry.value)
    };
    let mut changes = BTreeMap::new();
    for name in previous.keys().chain(source.keys()).chain(overrides.keys()) {
        let follows_source = own(name) == previous.get(name);
        let wanted = overrides.get(name).or(if follows_source { source.get(name) } else { own(name) });
        if wanted != own(name) {
            changes.insert(name.clone(), wanted.cloned());
        }
    }
    changes
}

/// Explains that the target has rejected `change` because it would delete records, without advice to confirm it: a mirror or a link
/// has no option for that. Returns `None` for other errors.
pub async fn explain_rejected_override(
    admin: &Admin,
    change: SettingsChange,
    error: &AdminError,
) -> Option<String> {
    if !matches!(error, AdminError::Rejected { code: ErrorCode::InvalidConfig, .. }) {
        return None;
    }
    let deletion = admin.change_settings(change.dry_run(true).allow_data_loss(true)).await.ok()?.pop()?;
    Some(format!(
        "--config would delete up to {} records of topic '{}' ({}): check the value and its unit, or first set it on the target with `cairn topic config`",
        deletion.records,
        deletion.topic,
        deletion.settings.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(text: &str) -> Settings {
        let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    fn entries(text: &str, source: ConfigSource) -> Vec<ConfigEntry> {
        let entry = |(name, value)| ConfigEntry {
            name,
            value,
            default_value: String::new(),
            source,
            documentation: String::new(),
        };
        settings(text).into_iter().map(entry).collect()
    }

    #[test]
    fn own_settings_and_cluster_defaults_are_copied_except_local_ones() {
        let own =
            entries("a=1 min.insync.replicas=1 message.timestamp.type=LogAppendTime", ConfigSource::Topic);
        let all = [own, entries("b=2", ConfigSource::Broker), entries("c=3", ConfigSource::Default)].concat();
        assert_eq!(copied(&all), settings("a=1 b=2"));
    }

    #[test]
    fn source_change_applies_unless_the_target_was_changed_or_overridden() {
        let previous = settings("changed=1 removed=1 edited=1 pinned=1 same=1");
        let source = settings("changed=2 added=2 edited=2 pinned=2 same=1");
        let target = entries("changed=1 removed=1 edited=9 pinned=1 same=9 own=9", ConfigSource::Topic);
        let changes = changes(&previous, &source, &settings("pinned=5"), &target);
        let changes: Vec<_> = changes.iter().map(|(name, value)| (name.as_str(), value.as_deref())).collect();
        assert_eq!(
            changes,
            [("added", Some("2")), ("changed", Some("2")), ("pinned", Some("5")), ("removed", None)]
        );
    }
}
