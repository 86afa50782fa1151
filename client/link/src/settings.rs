//! Decides which topic settings a copy gets. Does no I/O.

use cairn_kafka_client::{ConfigSource, Configs};
use cairn_mirror::settings::{LOCAL, Settings};

/// These decide which records a topic accepts or keeps. A copy gets them even where the source uses its built-in default, which
/// may differ from the target's.
const PINNED: [&str; 11] = [
    "cleanup.policy",
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];
/// These vendors' brokers list many settings of their own.
const VENDOR_PREFIXES: [&str; 2] = ["confluent.", "redpanda."];
/// Replaces Redpanda's `delete.retention.ms=-1`, which means "never". Compaction stores timestamps relative to the end of this
/// time, so `i64::MAX` would overflow in clients that compute in nanoseconds.
const CENTURY_MS: &str = "3153600000000";

/// Returns whether a copy gets this setting of its source. `is_default` says that the value is the source's built-in default.
pub(crate) fn is_copied(name: &str, is_default: bool) -> bool {
    !LOCAL.contains(&name)
        && !VENDOR_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        && (!is_default || PINNED.contains(&name))
}

/// Returns the settings that a copy gets from a Kafka topic.
pub(crate) fn copied(configs: &Configs) -> Settings {
    let entries =
        configs.iter().filter(|(name, entry)| is_copied(name, entry.source == ConfigSource::Default));
    let settings = entries.filter_map(|(name, entry)| match entry.value.as_deref()? {
        "-1" if name == "delete.retention.ms" => Some((name.clone(), CENTURY_MS.to_owned())),
        value => Some((name.clone(), value.to_owned())),
    });
    settings.collect()
}

/// Applies the operator's overrides. An empty one omits its setting.
pub(crate) fn overridden(source: &Settings, overrides: &Settings) -> Settings {
    let mut settings = source.clone();
    settings.extend(overrides.clone());
    settings.retain(|name, _| overrides.get(name).is_none_or(|value| !value.is_empty()));
    settings
}

pub(crate) fn is_compacted(settings: &Settings) -> bool {
    settings.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
}

/// Returns a setting that is a number, unless it is missing or negative.
pub(crate) fn number(settings: &Settings, name: &str) -> Option<u64> {
    settings.get(name)?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_is_copied_even_as_a_default_and_local_settings_never() {
        assert!(is_copied("retention.ms", true) && is_copied("message.timestamp.type", true));
        assert!(is_copied("segment.bytes", false) && !is_copied("segment.bytes", true));
        assert!(!is_copied("min.insync.replicas", false) && !is_copied("confluent.tier.enable", false));
    }

    #[test]
    fn empty_override_omits_a_setting_but_an_empty_source_value_stays() {
        let of = |pairs: &[(&str, &str)]| -> Settings {
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
        };
        let settings = overridden(&of(&[("a", "1"), ("b", "1"), ("c", "")]), &of(&[("a", ""), ("b", "2")]));
        assert_eq!(settings, of(&[("b", "2"), ("c", "")]));
    }

    #[test]
    fn redpandas_unlimited_tombstone_retention_becomes_a_century() {
        let entry = cairn_kafka_client::ConfigEntry { value: Some("-1".into()), source: ConfigSource::Topic };
        let names = ["delete.retention.ms", "redpanda.remote.read", "retention.ms"];
        let settings = copied(&names.map(|name| (name.to_owned(), entry.clone())).into());
        assert_eq!(Vec::from_iter(settings.values()), [CENTURY_MS, "-1"]);
    }
}
