//! Describes settings for all listeners: each setting's value, source and default. The `topic_config` module of
//! `cairn-metadata` defines the valid values.

use crate::service::{Broker, Context, TopicError};
use cairn_metadata::topic_config::{self, Kind, Setting};
use std::collections::BTreeMap;

/// The source of a value, in order of precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigSource {
    /// Set for the topic.
    Topic,
    /// The broker's configuration: file, environment or flag.
    Broker,
    /// Built in.
    Default,
}

/// The type of a setting's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigType {
    /// `true` or `false`.
    Boolean,
    /// Free text, or one of a fixed set of words.
    Text,
    /// A 32-bit integer.
    Int,
    /// A 64-bit integer.
    Long,
    /// A decimal.
    Double,
    /// A comma-separated list.
    List,
}

/// A setting's value in one source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigSynonym {
    /// The setting's name in that source.
    pub name: &'static str,
    /// The value in that source.
    pub value: String,
    /// The source that provides the value.
    pub source: ConfigSource,
}

/// A setting with its current value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedConfig {
    /// The setting's name.
    pub name: &'static str,
    /// Every source that has a value, in order of precedence. Never empty: the default comes last.
    pub synonyms: Vec<ConfigSynonym>,
    /// Whether clients cannot change it.
    pub read_only: bool,
    /// The type of the value.
    pub config_type: ConfigType,
    /// A one-sentence description, including the unit.
    pub documentation: &'static str,
}

impl DescribedConfig {
    /// The effective value.
    pub fn value(&self) -> &str {
        self.synonyms.first().map_or("", |effective| &effective.value)
    }

    /// The source of the effective value.
    pub fn source(&self) -> ConfigSource {
        self.synonyms.first().map_or(ConfigSource::Default, |effective| effective.source)
    }

    /// The built-in default.
    pub fn default_value(&self) -> &str {
        self.synonyms.last().map_or("", |default| &default.value)
    }
}

/// Maps topic settings to Kafka's broker-level names, under which clients look up defaults.
const BROKER_NAMES: &[(&str, &str)] = &[
    ("cleanup.policy", "log.cleanup.policy"),
    ("compression.type", "compression.type"),
    ("delete.retention.ms", "log.cleaner.delete.retention.ms"),
    ("file.delete.delay.ms", "log.segment.delete.delay.ms"),
    ("flush.messages", "log.flush.interval.messages"),
    ("flush.ms", "log.flush.interval.ms"),
    ("index.interval.bytes", "log.index.interval.bytes"),
    ("max.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms"),
    ("max.message.bytes", "message.max.bytes"),
    ("message.timestamp.after.max.ms", "log.message.timestamp.after.max.ms"),
    ("message.timestamp.before.max.ms", "log.message.timestamp.before.max.ms"),
    ("message.timestamp.type", "log.message.timestamp.type"),
    ("min.cleanable.dirty.ratio", "log.cleaner.min.cleanable.ratio"),
    ("min.compaction.lag.ms", "log.cleaner.min.compaction.lag.ms"),
    ("min.insync.replicas", "min.insync.replicas"),
    ("retention.bytes", "log.retention.bytes"),
    ("retention.ms", "log.retention.ms"),
    ("segment.bytes", "log.segment.bytes"),
    ("segment.ms", "log.roll.ms"),
    ("unclean.leader.election.enable", "unclean.leader.election.enable"),
];

/// Kafka's broker-level name for a topic setting, if it has one.
pub(in crate::service) fn broker_level_name(setting: &str) -> Option<&'static str> {
    BROKER_NAMES.iter().find(|(topic, _)| *topic == setting).map(|(_, broker)| *broker)
}

/// Whether topics have a setting of this name.
pub fn is_topic_setting(name: &str) -> bool {
    topic_config::SETTINGS.iter().any(|setting| setting.name == name)
}

/// Describes all settings of a topic with the overrides in `set`. `read_only` marks an internal topic.
pub fn topic_configs(set: &BTreeMap<String, String>, read_only: bool) -> Vec<DescribedConfig> {
    let described = |setting: &'static Setting| {
        let own = set.get(setting.name).map(|value| ConfigSynonym {
            name: setting.name,
            value: value.clone(),
            source: ConfigSource::Topic,
        });
        let default = ConfigSynonym {
            name: broker_level_name(setting.name).unwrap_or(setting.name),
            value: setting.default.to_owned(),
            source: ConfigSource::Default,
        };
        DescribedConfig {
            name: setting.name,
            synonyms: own.into_iter().chain([default]).collect(),
            read_only,
            config_type: config_type(setting),
            documentation: setting.documentation,
        }
    };
    topic_config::SETTINGS.iter().map(described).collect()
}

/// The type of a topic's setting.
pub(in crate::service) fn config_type(setting: &Setting) -> ConfigType {
    match setting.kind {
        Kind::Number { max, .. } if max <= i64::from(i32::MAX) => ConfigType::Int,
        Kind::Number { .. } => ConfigType::Long,
        Kind::Ratio => ConfigType::Double,
        Kind::List(_) => ConfigType::List,
        Kind::Choice(_) => ConfigType::Text,
    }
}

impl Broker {
    /// All settings of a topic.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub fn describe_topic_configs(
        &self,
        context: &Context,
        name: &str,
    ) -> Result<Vec<DescribedConfig>, TopicError> {
        self.admission().admit(context)?;
        let topic = self.topic_named(name)?;
        Ok(topic_configs(&topic.configs, topic.internal))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn described<'a>(all: &'a [DescribedConfig], name: &str) -> &'a DescribedConfig {
        all.iter().find(|config| config.name == name).expect("described")
    }

    #[test]
    fn every_setting_is_described_with_its_source_and_default() {
        let set = BTreeMap::from([("retention.ms".to_owned(), "5000".to_owned())]);
        let all = topic_configs(&set, false);
        let names: Vec<_> = all.iter().map(|config| config.name).collect();
        let settings: Vec<_> = topic_config::SETTINGS.iter().map(|setting| setting.name).collect();
        assert_eq!(names, settings);
        let retention = described(&all, "retention.ms");
        assert_eq!((retention.value(), retention.source()), ("5000", ConfigSource::Topic));
        assert_eq!(retention.default_value(), "604800000");
        assert_eq!(retention.synonyms[1].name, "log.retention.ms");
        assert_eq!(retention.config_type, ConfigType::Long);
        let bytes = described(&all, "segment.bytes");
        assert_eq!((bytes.value(), bytes.source()), ("268435456", ConfigSource::Default));
        assert_eq!(bytes.config_type, ConfigType::Int);
        assert_eq!(described(&all, "cleanup.policy").config_type, ConfigType::List);
        // Kafka has no such setting, so it has no broker-level name.
        assert_eq!(described(&all, "durability").synonyms[0].name, "durability");
        assert!(all.iter().all(|config| !config.read_only && !config.documentation.is_empty()));
        assert!(topic_configs(&set, true).iter().all(|config| config.read_only));
    }

    #[test]
    fn broker_level_names_are_unique() {
        let brokers: BTreeSet<_> = BROKER_NAMES.iter().map(|(_, broker)| broker).collect();
        assert_eq!(brokers.len(), BROKER_NAMES.len());
        let known = |name: &str| BROKER_NAMES.iter().any(|(topic, _)| *topic == name);
        let unknown: Vec<_> =
            topic_config::SETTINGS.iter().map(|setting| setting.name).filter(|name| !known(name)).collect();
        assert_eq!(unknown, ["durability"], "settings that Kafka does not have at the broker");
    }
}
