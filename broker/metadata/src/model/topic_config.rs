//! The table of topic settings: Kafka's name and meaning, type, range and default. An unknown name is rejected with the
//! closest known name, and an invalid value with the allowed range.

use crate::Durability;
use cairn_base::levels::{Feature, FeatureLevel};
use cairn_record::Compression;
use std::collections::BTreeMap;

/// The source of record timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimestampType {
    /// The producer.
    CreateTime,
    /// The broker, at append.
    LogAppendTime,
}

/// A setting's type and allowed values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// An integer.
    Number {
        /// The minimum, inclusive.
        min: i64,
        /// The maximum, inclusive.
        max: i64,
    },
    /// A decimal from 0 to 1.
    Ratio,
    /// One of these words.
    Choice(&'static [&'static str]),
    /// One or more of these words, separated by commas.
    List(&'static [&'static str]),
}

/// One setting.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// Kafka's name, or ours where Kafka has none.
    pub name: &'static str,
    /// The type and allowed values.
    pub kind: Kind,
    /// The default value, as a user would write it.
    pub default: &'static str,
    /// One sentence, with the unit.
    pub documentation: &'static str,
    /// The feature that a cluster needs for this setting; `None` for the settings of level 1.
    pub feature: Option<Feature>,
}

/// A week.
const WEEK_MS: &str = "604800000";
/// Kafka's value for "unlimited".
const UNLIMITED: &str = "9223372036854775807";

const RETENTION_MS: &str = "retention.ms";
const RETENTION_BYTES: &str = "retention.bytes";
const SEGMENT_BYTES: &str = "segment.bytes";
const SEGMENT_MS: &str = "segment.ms";
/// The batch size limit. A broker's own storage limit may be lower.
pub const MAX_MESSAGE_BYTES: &str = "max.message.bytes";
/// The largest allowed value of [`MAX_MESSAGE_BYTES`].
pub const MAX_MESSAGE_BYTES_MAX: usize = 8 << 20;
/// The minimum ISR size. Also stored in each partition's record.
pub(crate) const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";
/// Effectively 1 with a single replica, and a majority with three.
const MIN_INSYNC_REPLICAS_DEFAULT: &str = "2";
const TIMESTAMP_TYPE: &str = "message.timestamp.type";
const TIMESTAMP_AFTER_MAX_MS: &str = "message.timestamp.after.max.ms";
const TIMESTAMP_BEFORE_MAX_MS: &str = "message.timestamp.before.max.ms";
/// The cleanup policy. Public because the broker sets it on internal topics.
pub const CLEANUP_POLICY: &str = "cleanup.policy";
const DELETE_RETENTION_MS: &str = "delete.retention.ms";
const MIN_CLEANABLE_DIRTY_RATIO: &str = "min.cleanable.dirty.ratio";
const MIN_COMPACTION_LAG_MS: &str = "min.compaction.lag.ms";
const MAX_COMPACTION_LAG_MS: &str = "max.compaction.lag.ms";
const FLUSH_MESSAGES: &str = "flush.messages";
const FLUSH_MS: &str = "flush.ms";
const COMPRESSION_TYPE: &str = "compression.type";
/// The durability mode. Also stored in each partition's record.
pub(crate) const DURABILITY: &str = "durability";
/// Exists only in unit tests, which need a setting above level 1.
#[cfg(test)]
pub(crate) const LEVEL_TWO_SETTING: &str = "test.level.two";

/// All settings.
pub const SETTINGS: &[Setting] = &[
    Setting {
        name: RETENTION_MS,
        kind: Kind::Number { min: -1, max: i64::MAX },
        default: WEEK_MS,
        documentation: "Segments are deleted once their newest record is older than this, in milliseconds; -1 for never.",
        feature: None,
    },
    Setting {
        name: RETENTION_BYTES,
        kind: Kind::Number { min: -1, max: i64::MAX },
        default: "-1",
        documentation: "The oldest segments of a partition are deleted while it is larger than this, in bytes; -1 for no limit.",
        feature: None,
    },
    Setting {
        name: SEGMENT_BYTES,
        kind: Kind::Number { min: 64 << 10, max: i32::MAX as i64 },
        default: "268435456",
        documentation: "The maximum size of a segment, in bytes; a new segment starts before it would be exceeded.",
        feature: None,
    },
    Setting {
        name: SEGMENT_MS,
        kind: Kind::Number { min: 1, max: i64::MAX },
        default: WEEK_MS,
        documentation: "An append starts a new segment if the oldest record of the active segment is older than this, in milliseconds.",
        feature: None,
    },
    Setting {
        name: MAX_MESSAGE_BYTES,
        kind: Kind::Number { min: 1024, max: MAX_MESSAGE_BYTES_MAX as i64 },
        default: "1048576",
        documentation: "The largest record batch that is accepted, in bytes as sent.",
        feature: None,
    },
    Setting {
        name: MIN_INSYNC_REPLICAS,
        kind: Kind::Number { min: 1, max: i32::MAX as i64 },
        default: MIN_INSYNC_REPLICAS_DEFAULT,
        documentation: "With acks=all, how many replicas must be in sync; a value above the number of replicas means all replicas.",
        feature: None,
    },
    Setting {
        name: TIMESTAMP_TYPE,
        kind: Kind::Choice(&["CreateTime", "LogAppendTime"]),
        default: "CreateTime",
        documentation: "Whether records keep the producer's timestamps or get the broker's at append.",
        feature: None,
    },
    Setting {
        name: TIMESTAMP_AFTER_MAX_MS,
        kind: Kind::Number { min: 0, max: i64::MAX },
        default: "3600000",
        documentation: "Records whose producer timestamp is more than this ahead of the broker's clock are rejected, in milliseconds.",
        feature: None,
    },
    Setting {
        name: TIMESTAMP_BEFORE_MAX_MS,
        kind: Kind::Number { min: 0, max: i64::MAX },
        default: UNLIMITED,
        documentation: "Records whose producer timestamp is more than this behind the broker's clock are rejected, in milliseconds.",
        feature: None,
    },
    Setting {
        name: CLEANUP_POLICY,
        kind: Kind::List(&["delete", "compact"]),
        default: "delete",
        documentation: "What happens to old records: delete removes old segments by age and size, compact keeps the last record of each key; both may be given.",
        feature: None,
    },
    Setting {
        name: DELETE_RETENTION_MS,
        kind: Kind::Number { min: 0, max: i64::MAX },
        default: "86400000",
        documentation: "In a compacted topic, a tombstone is kept at least this long after the compaction that removed the records it deletes, in milliseconds.",
        feature: None,
    },
    Setting {
        name: MIN_CLEANABLE_DIRTY_RATIO,
        kind: Kind::Ratio,
        default: "0.5",
        documentation: "A partition is compacted once more than this fraction of the bytes in its closed segments has never been compacted.",
        feature: None,
    },
    Setting {
        name: MIN_COMPACTION_LAG_MS,
        kind: Kind::Number { min: 0, max: i64::MAX },
        default: "0",
        documentation: "Records younger than this are not compacted, in milliseconds since their append.",
        feature: None,
    },
    Setting {
        name: MAX_COMPACTION_LAG_MS,
        kind: Kind::Number { min: 1, max: i64::MAX },
        default: UNLIMITED,
        documentation: "A partition is compacted regardless of its dirty ratio once an uncompacted record is older than this, in milliseconds since its append.",
        feature: None,
    },
    Setting {
        name: COMPRESSION_TYPE,
        kind: Kind::Choice(&["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]),
        default: "producer",
        documentation: "The compression of stored batches; producer stores them as sent, which costs the broker nothing.",
        feature: None,
    },
    Setting {
        name: FLUSH_MESSAGES,
        kind: Kind::Number { min: 1, max: i64::MAX },
        default: UNLIMITED,
        documentation: "The maximum number of records between syncs. If it is set, every record is synced as soon as the disk allows, which is more often; 1 requires durability=fsync.",
        feature: None,
    },
    Setting {
        name: FLUSH_MS,
        kind: Kind::Number { min: 0, max: i64::MAX },
        default: UNLIMITED,
        documentation: "Records are synced at least this often, in milliseconds. If it is set, every record is synced as soon as the disk allows, which is more often.",
        feature: None,
    },
    Setting {
        name: DURABILITY,
        kind: Kind::Choice(&["fsync", "async"]),
        default: "fsync",
        documentation: "Whether an acknowledgement waits until the record is synced, or only until it is written; with async it is synced within 200 ms.",
        feature: None,
    },
    #[cfg(test)]
    Setting {
        name: LEVEL_TWO_SETTING,
        kind: Kind::Ratio,
        default: "0",
        documentation: "Has no effect.",
        feature: Some(Feature::MetadataFormat3),
    },
];

/// Why a setting is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// No such setting.
    #[error("there is no topic setting {name:?}: did you mean {nearest:?}?")]
    Unknown {
        /// The requested name.
        name: String,
        /// The closest known name.
        nearest: &'static str,
    },
    /// The value is invalid.
    #[error("{name} cannot be {value:?}: use {allowed}")]
    Value {
        /// The setting.
        name: &'static str,
        /// The rejected value.
        value: String,
        /// A description of the allowed values.
        allowed: String,
    },
    /// The cluster's feature level is too low for the setting.
    #[error(
        "{name} needs feature level {needed}, but the cluster is at level {level}: finish the upgrade (cairn cluster status names the brokers that hold it back)"
    )]
    NeedsLevel {
        /// The setting.
        name: &'static str,
        /// The lowest level that has it.
        needed: FeatureLevel,
        /// The cluster's level.
        level: FeatureLevel,
    },
    /// Two settings that cannot both be met.
    #[error("{name} = {value} and {other} = {other_value} cannot both be met: {reason}")]
    Conflict {
        /// The first setting.
        name: &'static str,
        /// Its value.
        value: String,
        /// The second setting.
        other: &'static str,
        /// Its value.
        other_value: String,
        /// Why they conflict.
        reason: &'static str,
    },
}

/// What happens to old records. At least one of the two flags is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanupPolicy {
    /// Delete old segments by age and size.
    pub delete: bool,
    /// Keep the latest record of each key.
    pub compact: bool,
}

/// A topic's parsed settings, with defaults for those that are not set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicConfig {
    /// Time-based retention; `None` for unlimited.
    pub retention_ms: Option<i64>,
    /// Size-based retention per partition; `None` for unlimited.
    pub retention_bytes: Option<u64>,
    /// The maximum segment size.
    pub segment_bytes: u64,
    /// The maximum age of the active segment's first record.
    pub segment_ms: i64,
    /// The maximum batch size.
    pub max_message_bytes: usize,
    /// As configured, not yet limited by the number of replicas.
    pub min_insync_replicas: u32,
    /// The source of record timestamps.
    pub timestamp_type: TimestampType,
    /// How far a timestamp may be ahead of the broker's clock.
    pub timestamp_after_max_ms: i64,
    /// How far a timestamp may be behind the broker's clock; `None` for no limit.
    pub timestamp_before_max_ms: Option<i64>,
    /// What happens to old records.
    pub cleanup: CleanupPolicy,
    /// How long a tombstone is kept after the compaction that applied it.
    pub delete_retention_ms: i64,
    /// The fraction of uncompacted bytes above which a partition is compacted, in millionths.
    pub dirty_ratio_min_millionths: u32,
    /// Younger records are not compacted.
    pub compaction_lag_min_ms: i64,
    /// Older records are compacted regardless of the dirty ratio; `None` for no limit.
    pub compaction_lag_max_ms: Option<i64>,
    /// Whether the high watermark follows synced or written offsets.
    pub durability: Durability,
    /// The compression of stored batches; `None` keeps the producer's.
    pub compression: Option<Compression>,
    /// `flush.messages` or `flush.ms` is set.
    pub has_flush_policy: bool,
}

/// Looks up a setting by name.
///
/// # Errors
/// No setting has that name.
pub fn setting(name: &str) -> Result<&'static Setting, ConfigError> {
    if let Some(setting) = SETTINGS.iter().find(|setting| setting.name == name) {
        return Ok(setting);
    }
    // The name may have any length. Truncate it to bound the cost of the comparison.
    let truncated: String = name.chars().take(64).collect();
    let nearest = SETTINGS
        .iter()
        .max_by(|a, b| {
            let similarity = |setting: &Setting| strsim::jaro_winkler(setting.name, &truncated);
            similarity(a).total_cmp(&similarity(b))
        })
        .map_or("", |setting| setting.name);
    Err(ConfigError::Unknown { name: truncated, nearest })
}

/// Rejects a setting that `level` does not allow. Unknown names pass: [`setting`] rejects them.
pub(crate) fn check_level(name: &str, level: FeatureLevel) -> Result<(), ConfigError> {
    match SETTINGS.iter().find(|setting| setting.name == name) {
        Some(Setting { name, feature: Some(feature), .. }) if !level.allows(*feature) => {
            Err(ConfigError::NeedsLevel { name, needed: feature.level(), level })
        }
        _ => Ok(()),
    }
}

impl Setting {
    /// Validates a value for this setting.
    ///
    /// # Errors
    /// The value is invalid. The error lists the allowed values.
    pub fn check(&self, value: &str) -> Result<(), ConfigError> {
        let allowed = match self.kind {
            Kind::Number { min, max } => match value.parse::<i64>() {
                Ok(number) if (min..=max).contains(&number) => return Ok(()),
                _ => format!("a whole number from {min} to {max}"),
            },
            Kind::Ratio if millionths(value).is_some() => return Ok(()),
            Kind::Ratio => "a decimal from 0 to 1".into(),
            Kind::Choice(words) if words.contains(&value) => return Ok(()),
            Kind::Choice(words) => words.join(" or "),
            Kind::List(words) if items(value).all(|item| words.contains(&item)) => return Ok(()),
            Kind::List(words) => format!("{}, or several of them separated by commas", words.join(" or ")),
        };
        let truncated = value.chars().take(64).collect();
        Err(ConfigError::Value { name: self.name, value: truncated, allowed })
    }
}

/// Returns `min.insync.replicas` from settings that have already been validated.
pub(crate) fn configured_min_isr(configs: &BTreeMap<String, String>) -> u32 {
    let value = configs.get(MIN_INSYNC_REPLICAS).map_or(MIN_INSYNC_REPLICAS_DEFAULT, String::as_str);
    value.parse().unwrap_or(1)
}

/// Splits a comma-separated list and trims each item.
fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim)
}

/// A decimal from 0 to 1 in millionths, rounded.
fn millionths(decimal: &str) -> Option<u32> {
    let ratio = decimal.parse::<f64>().ok().filter(|ratio| (0.0..=1.0).contains(ratio))?;
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "0 to a million")]
    Some((ratio * 1e6).round() as u32)
}

impl TopicConfig {
    /// Validates and parses a topic's settings.
    ///
    /// # Errors
    /// The first setting, in name order, that is unknown or out of range, or two settings that conflict.
    pub fn parse(configs: &BTreeMap<String, String>) -> Result<Self, ConfigError> {
        for (name, value) in configs {
            setting(name)?.check(value)?;
        }
        let value = |name: &str| {
            let set = configs.get(name).map(String::as_str);
            set.or_else(|| setting(name).ok().map(|setting| setting.default)).unwrap_or_default()
        };
        // The loop above validated the values and a test validates the defaults, so no parse below falls back.
        let number = |name: &str| value(name).parse::<i64>().unwrap_or_default();
        let unless_negative = |number: i64| (number >= 0).then_some(number);
        let unless_unlimited = |number: i64| (number < i64::MAX).then_some(number);
        let conflict = |name: &'static str, other: &'static str, reason: &'static str| {
            let (value, other_value) = (value(name).to_string(), value(other).to_string());
            Err(ConfigError::Conflict { name, value, other, other_value, reason })
        };
        if number(MIN_COMPACTION_LAG_MS) > number(MAX_COMPACTION_LAG_MS) {
            let reason = "the minimum lag exceeds the maximum lag";
            return conflict(MIN_COMPACTION_LAG_MS, MAX_COMPACTION_LAG_MS, reason);
        }
        if number(FLUSH_MESSAGES) == 1 && value(DURABILITY) == "async" {
            let reason = "async acknowledges a record before it is synced";
            return conflict(FLUSH_MESSAGES, DURABILITY, reason);
        }
        let policy = |word: &str| items(value(CLEANUP_POLICY)).any(|item| item == word);
        Ok(Self {
            retention_ms: unless_negative(number(RETENTION_MS)),
            retention_bytes: u64::try_from(number(RETENTION_BYTES)).ok(),
            segment_bytes: u64::try_from(number(SEGMENT_BYTES)).unwrap_or_default(),
            segment_ms: number(SEGMENT_MS),
            max_message_bytes: usize::try_from(number(MAX_MESSAGE_BYTES)).unwrap_or_default(),
            min_insync_replicas: u32::try_from(number(MIN_INSYNC_REPLICAS)).unwrap_or_default(),
            timestamp_type: match value(TIMESTAMP_TYPE) {
                "LogAppendTime" => TimestampType::LogAppendTime,
                _ => TimestampType::CreateTime,
            },
            timestamp_after_max_ms: number(TIMESTAMP_AFTER_MAX_MS),
            timestamp_before_max_ms: unless_unlimited(number(TIMESTAMP_BEFORE_MAX_MS)),
            cleanup: CleanupPolicy { delete: policy("delete"), compact: policy("compact") },
            delete_retention_ms: number(DELETE_RETENTION_MS),
            dirty_ratio_min_millionths: millionths(value(MIN_CLEANABLE_DIRTY_RATIO)).unwrap_or_default(),
            compaction_lag_min_ms: number(MIN_COMPACTION_LAG_MS),
            compaction_lag_max_ms: unless_unlimited(number(MAX_COMPACTION_LAG_MS)),
            durability: if value(DURABILITY) == "async" { Durability::Async } else { Durability::Fsync },
            compression: match value(COMPRESSION_TYPE) {
                "uncompressed" => Some(Compression::None),
                codec => codec.parse().ok(),
            },
            has_flush_policy: [FLUSH_MESSAGES, FLUSH_MS].iter().any(|name| number(name) < i64::MAX),
        })
    }
}

/// The settings that replacing a topic's `present` settings may reset. Even a reset is rejected below a setting's feature
/// level, so a gated setting is included only if it is set.
pub fn resettable(present: &BTreeMap<String, String>) -> impl Iterator<Item = &'static str> {
    SETTINGS
        .iter()
        .filter(|setting| setting.feature.is_none() || present.contains_key(setting.name))
        .map(|setting| setting.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configs(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(name, value)| ((*name).to_string(), (*value).to_string())).collect()
    }

    #[test]
    fn defaults_are_valid() {
        for setting in SETTINGS {
            setting.check(setting.default).expect(setting.name);
            assert!(setting.documentation.ends_with('.'), "{}", setting.name);
        }
        let config = TopicConfig::parse(&BTreeMap::new()).expect("defaults");
        assert_eq!(config.retention_ms, Some(604_800_000));
        assert_eq!(config.retention_bytes, None);
        assert_eq!(config.segment_bytes, 256 << 20);
        assert_eq!(config.max_message_bytes, 1 << 20);
        assert_eq!(config.min_insync_replicas, 2);
        assert_eq!(configured_min_isr(&BTreeMap::new()), 2);
        assert_eq!(config.timestamp_after_max_ms, 3_600_000);
        assert_eq!(config.timestamp_before_max_ms, None);
        assert_eq!(config.cleanup, CleanupPolicy { delete: true, compact: false });
        assert_eq!(config.delete_retention_ms, 86_400_000);
        assert_eq!(config.dirty_ratio_min_millionths, 500_000);
        assert_eq!((config.compaction_lag_min_ms, config.compaction_lag_max_ms), (0, None));
        assert_eq!((config.durability, config.has_flush_policy), (Durability::Fsync, false));
    }

    #[test]
    fn explicit_values_override_defaults() {
        let set = configs(&[
            ("retention.ms", "-1"),
            ("retention.bytes", "5"),
            ("durability", "async"),
            ("message.timestamp.type", "LogAppendTime"),
            ("cleanup.policy", "compact, delete"),
            ("min.cleanable.dirty.ratio", "0.01"),
            ("max.compaction.lag.ms", "7"),
            ("flush.messages", "2"),
        ]);
        let config = TopicConfig::parse(&set).expect("valid");
        assert_eq!(config.retention_ms, None);
        assert_eq!(config.retention_bytes, Some(5));
        assert_eq!((config.durability, config.has_flush_policy), (Durability::Async, true));
        assert_eq!(config.timestamp_type, TimestampType::LogAppendTime);
        assert_eq!(config.cleanup, CleanupPolicy { delete: true, compact: true });
        assert_eq!(config.dirty_ratio_min_millionths, 10_000);
        assert_eq!(config.compaction_lag_max_ms, Some(7));
        let only = TopicConfig::parse(&configs(&[("cleanup.policy", "compact")])).expect("valid");
        assert_eq!(only.cleanup, CleanupPolicy { delete: false, compact: true });
    }

    #[test]
    fn conflicting_settings_are_rejected() {
        for (pairs, named) in [
            (
                [("min.compaction.lag.ms", "8"), ("max.compaction.lag.ms", "7")],
                "min.compaction.lag.ms = 8 and max.compaction.lag.ms = 7",
            ),
            ([("flush.messages", "1"), ("durability", "async")], "flush.messages = 1 and durability = async"),
        ] {
            let error = TopicConfig::parse(&configs(&pairs)).expect_err(named);
            assert!(error.to_string().contains(named), "{error}");
        }
        TopicConfig::parse(&configs(&[("flush.messages", "1")])).expect("the default durability meets it");
    }

    #[test]
    fn errors_suggest_closest_name_or_allowed_range() {
        let error = TopicConfig::parse(&configs(&[("retention.m", "1")])).expect_err("a typo");
        assert_eq!(error, ConfigError::Unknown { name: "retention.m".into(), nearest: "retention.ms" });
        let error = TopicConfig::parse(&configs(&[("segment.bytes", "1")])).expect_err("too small");
        assert!(error.to_string().contains("65536 to 2147483647"), "{error}");
        for (name, value) in [
            ("retention.ms", "-2"),
            ("retention.ms", "9223372036854775808"),
            ("retention.ms", ""),
            ("min.insync.replicas", "0"),
            ("durability", "FSYNC"),
            ("max.message.bytes", "1e6"),
            ("cleanup.policy", ""),
            ("cleanup.policy", "compact,"),
            ("cleanup.policy", "compact,remove"),
            ("min.cleanable.dirty.ratio", "1.1"),
            ("min.cleanable.dirty.ratio", "-0.1"),
            ("min.cleanable.dirty.ratio", "NaN"),
        ] {
            TopicConfig::parse(&configs(&[(name, value)])).expect_err(value);
        }
        let error = TopicConfig::parse(&configs(&[("cleanup.policy", "compacted")])).expect_err("no word");
        assert!(error.to_string().contains("use delete or compact, or several"), "{error}");
        let long = "x".repeat(1 << 20);
        assert!(setting(&long).expect_err("unknown").to_string().len() < 200);
    }

    #[test]
    fn gated_setting_is_resettable_only_if_it_is_set() {
        assert!(resettable(&BTreeMap::new()).all(|name| name != LEVEL_TWO_SETTING));
        let present = BTreeMap::from([(LEVEL_TWO_SETTING.to_owned(), "1".to_owned())]);
        assert!(resettable(&present).any(|name| name == LEVEL_TWO_SETTING));
    }
}
