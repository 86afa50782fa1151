//! Topic settings: their table, their cluster-wide defaults, and the parsed form that the broker acts on.

mod defaults;
mod error;
mod setting;
mod table;
mod tiering;

pub(crate) use defaults::check_defaults;
pub use defaults::{LARGER_UNITS, Source, TopicDefaults, Values, default_setting, parse_default};
pub use error::ConfigError;
pub(crate) use setting::check_level;
pub use setting::{Kind, Setting, find, normalize, setting};
pub use table::{
    CLEANUP_POLICY, DEAD_LETTERS_ENABLE, KEY_SCHEMA_VALIDATION, MAX_MESSAGE_BYTES, MIN_INSYNC_REPLICAS,
    SETTINGS, VALUE_SCHEMA_VALIDATION,
};
pub(crate) use table::{DELETE_RETENTION_MS, MIN_COMPACTION_LAG_MS, RETENTION_BYTES, RETENTION_MS};
pub(crate) use table::{
    DELETION_PROTECTION, REMOTE_BACKUP_ENABLE, REMOTE_DELETE_ON_DISABLE, REMOTE_STORAGE_ENABLE,
    UNCLEAN_LEADER_ELECTION,
};
pub(crate) use tiering::TierSettings;
pub use tiering::{CopyLag, TierPolicy, enables_tiering};

use crate::Durability;
use cairn_record::Compression;
use setting::{items, millionths};
use table::{
    COMPRESSION_TYPE, DURABILITY, FLUSH_MESSAGES, FLUSH_MS, MAX_COMPACTION_LAG_MS, MIN_CLEANABLE_DIRTY_RATIO,
    SEGMENT_BYTES, SEGMENT_MS, TIMESTAMP_AFTER_MAX_MS, TIMESTAMP_BEFORE_MAX_MS, TIMESTAMP_TYPE,
};

/// The largest batch that a broker supports: it fits a default journal file, and the 64 MiB that brokers and clients
/// decode. A higher [`MAX_MESSAGE_BYTES`] is stored, and acts like this value.
pub const MAX_MESSAGE_BYTES_MAX: usize = 56 << 20;

/// The source of record timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimestampType {
    /// The producer.
    CreateTime,
    /// The broker, at append.
    LogAppendTime,
}

/// What happens to old records. With neither flag, all records are kept.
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
    /// The maximum batch size, at most [`MAX_MESSAGE_BYTES_MAX`].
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
    /// Whether keys must carry the id of a registered schema.
    pub validates_key_schema: bool,
    /// Whether values must carry the id of a registered schema.
    pub validates_value_schema: bool,
}

impl TopicConfig {
    /// Validates and parses a topic's own settings, with the built-in defaults for the others. For the values in force,
    /// use [`Topic::config`](crate::Topic::config).
    ///
    /// # Errors
    /// The first setting, in name order, that is unknown or out of range, or two settings that conflict.
    pub fn parse(own: &Values) -> Result<Self, ConfigError> {
        Self::with_defaults(own, &TopicDefaults::default())
    }

    /// Like [`TopicConfig::parse`], with cluster-wide `defaults` that are already validated.
    pub(crate) fn with_defaults(own: &Values, defaults: &TopicDefaults) -> Result<Self, ConfigError> {
        for (name, value) in own {
            setting(name)?.check(value)?;
        }
        let value = |name: &str| defaults.effective(name, own);
        // Every value is validated, the built-in ones by a test, so no parse below falls back.
        let number = |name: &str| value(name).parse::<i64>().unwrap_or_default();
        let unless_negative = |number: i64| (number >= 0).then_some(number);
        let unless_unlimited = |number: i64| (number < i64::MAX).then_some(number);
        let conflict = |name: &'static str, other: &'static str, reason: &'static str| {
            let other_value = value(other).to_string();
            let value = value(name).to_string();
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
        TierSettings { own, defaults }.check()?;
        let policy = |word: &str| items(value(CLEANUP_POLICY)).any(|item| item == word);
        Ok(Self {
            retention_ms: unless_negative(number(RETENTION_MS)),
            retention_bytes: u64::try_from(number(RETENTION_BYTES)).ok(),
            segment_bytes: u64::try_from(number(SEGMENT_BYTES)).unwrap_or_default(),
            segment_ms: number(SEGMENT_MS),
            max_message_bytes: usize::try_from(number(MAX_MESSAGE_BYTES))
                .unwrap_or_default()
                .min(MAX_MESSAGE_BYTES_MAX),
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
            validates_key_schema: value(KEY_SCHEMA_VALIDATION) == "true",
            validates_value_schema: value(VALUE_SCHEMA_VALIDATION) == "true",
        })
    }
}

/// The settings that replacing a topic's `present` settings may reset. Even a reset is rejected below a setting's feature
/// level, so a gated setting is included only if it is set.
pub fn resettable(present: &Values) -> impl Iterator<Item = &'static str> {
    SETTINGS
        .iter()
        .filter(|setting| setting.level_one.is_some() || present.contains_key(setting.name))
        .map(|setting| setting.name)
}

#[cfg(test)]
mod tests;
