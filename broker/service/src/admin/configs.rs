//! Describes settings for all listeners: each setting's value, source and default. The `topic_config` module of
//! `cairn-metadata` defines the valid values.

use crate::{Access, Admin, Context, TopicError, topics::normalized};
use cairn_access::Operation;
use cairn_metadata::{
    Topic,
    topic_config::{self, Kind, MIN_INSYNC_REPLICAS, Setting, Source, TopicDefaults, Values},
};

/// A key of the broker's configuration, with the value that this broker runs with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerSetting {
    /// The configuration key.
    pub name: &'static str,
    /// The effective value.
    pub value: String,
    /// The built-in default.
    pub default: &'static str,
    /// The type of the value.
    pub config_type: ConfigType,
    /// A description of the key.
    pub documentation: &'static str,
}

/// The source of a value, in order of precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigSource {
    /// Set for the topic.
    Topic,
    /// Set for the group.
    Group,
    /// Set for one broker at run time.
    BrokerAtRunTime,
    /// A cluster-wide default that was set at run time.
    Cluster,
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
    /// Every source that has a value, in order of precedence. The default comes last. Empty if there is no value.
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

/// Describes one setting of a topic that sets `own` and has this many `replicas`. `None` if the setting is hidden.
pub(super) fn describe_setting(
    setting: &'static Setting,
    own: &Values,
    defaults: &TopicDefaults,
    replicas: u32,
) -> Option<DescribedConfig> {
    let synonym = |(source, value): (Source, &str)| {
        let (name, value) = match (source, value.parse::<u32>()) {
            (Source::Topic, _) => (Some(setting.name), value.to_owned()),
            // Tools compare this value with the ISR's size. A value that a user chose is reported as it was set.
            (Source::BuiltIn, Ok(min_isr)) if setting.name == MIN_INSYNC_REPLICAS => {
                (setting.broker_name, min_isr.min(replicas).to_string())
            }
            _ => (setting.broker_name, value.to_owned()),
        };
        let source = match source {
            Source::Topic => ConfigSource::Topic,
            Source::Cluster => ConfigSource::Cluster,
            Source::Configuration => ConfigSource::Broker,
            Source::BuiltIn => ConfigSource::Default,
        };
        ConfigSynonym { name: name.unwrap_or(setting.name), value, source }
    };
    let described = DescribedConfig {
        name: setting.name,
        synonyms: defaults.sources(setting, own).map(synonym).collect(),
        read_only: false,
        config_type: config_type(setting),
        documentation: setting.documentation,
    };
    (!setting.is_hidden || described.source() != ConfigSource::Default).then_some(described)
}

fn describe_all(own: &Values, defaults: &TopicDefaults, replicas: u32) -> Vec<DescribedConfig> {
    topic_config::SETTINGS
        .iter()
        .filter_map(|setting| describe_setting(setting, own, defaults, replicas))
        .collect()
}

/// The type of a topic's setting.
pub(crate) fn config_type(setting: &Setting) -> ConfigType {
    match setting.kind {
        Kind::Number { max, .. } if max <= i64::from(i32::MAX) => ConfigType::Int,
        Kind::Number { .. } => ConfigType::Long,
        Kind::Ratio => ConfigType::Double,
        Kind::GzipLevel => ConfigType::Int,
        Kind::Boolean => ConfigType::Boolean,
        Kind::List(_) | Kind::OptionalList(_) | Kind::Replicas => ConfigType::List,
        Kind::Choice(_) | Kind::Version => ConfigType::Text,
    }
}

impl Admin {
    /// All settings of a topic.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub fn describe_topic_configs(
        &self,
        context: &Context,
        name: &str,
    ) -> Result<Vec<DescribedConfig>, TopicError> {
        self.base.admission.admit(context, Access::topic(Operation::DescribeConfigs, name))?;
        let topic = self.topics.topic_named(name)?;
        Ok(self.topic_configs(&topic))
    }

    /// All settings of `topic`. Those of an internal topic are read-only.
    pub fn topic_configs(&self, topic: &Topic) -> Vec<DescribedConfig> {
        let replicas = topic.partitions.iter().map(|partition| partition.replicas.len()).max().unwrap_or(1);
        let replicas = u32::try_from(replicas).unwrap_or(u32::MAX);
        let described = describe_all(&topic.configs, &topic.defaults, replicas);
        described.into_iter().map(|config| DescribedConfig { read_only: topic.internal, ..config }).collect()
    }

    /// All settings of a topic that is created now with the settings `own` and this many `replicas`.
    pub fn new_topic_configs(&self, own: Values, replicas: u32) -> Vec<DescribedConfig> {
        let image = self.base.image();
        describe_all(&normalized(own), &image.topic_defaults, replicas)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described<'a>(all: &'a [DescribedConfig], name: &str) -> &'a DescribedConfig {
        all.iter().find(|config| config.name == name).expect("described")
    }

    fn one(name: &str, value: &str) -> Values {
        Values::from([(name.to_owned(), value.to_owned())])
    }

    #[test]
    fn every_setting_is_described_with_its_source_and_default() {
        let defaults =
            TopicDefaults { cluster: one("retention.ms", "6000"), configured: one("retention.ms", "7000") };
        let all = describe_all(&one("retention.ms", "5000"), &defaults, 3);
        let names: Vec<_> = all.iter().map(|config| config.name).collect();
        let listed = topic_config::SETTINGS.iter().filter(|setting| !setting.is_hidden);
        assert_eq!(names, listed.map(|setting| setting.name).collect::<Vec<_>>());
        let retention = described(&all, "retention.ms");
        let synonyms =
            retention.synonyms.iter().map(|synonym| (synonym.name, synonym.value.as_str(), synonym.source));
        let expected = [
            ("retention.ms", "5000", ConfigSource::Topic),
            ("log.retention.ms", "6000", ConfigSource::Cluster),
            ("log.retention.ms", "7000", ConfigSource::Broker),
            ("log.retention.ms", "604800000", ConfigSource::Default),
        ];
        assert_eq!(synonyms.collect::<Vec<_>>(), expected);
        assert_eq!(retention.config_type, ConfigType::Long);
        let bytes = described(&all, "segment.bytes");
        assert_eq!((bytes.value(), bytes.source()), ("268435456", ConfigSource::Default));
        assert_eq!(bytes.config_type, ConfigType::Int);
        assert_eq!(described(&all, "cleanup.policy").config_type, ConfigType::List);
        assert_eq!(described(&all, "durability").synonyms[0].name, "durability");
        assert!(all.iter().all(|config| !config.read_only && !config.documentation.is_empty()));
    }

    #[test]
    fn only_the_built_in_min_isr_is_capped_by_the_replicas() {
        let min_isr = |own: Values, replicas| {
            let all = describe_all(&own, &TopicDefaults::default(), replicas);
            described(&all, MIN_INSYNC_REPLICAS).value().to_owned()
        };
        assert_eq!([min_isr(Values::new(), 1), min_isr(Values::new(), 3)], ["1", "2"]);
        assert_eq!(min_isr(one(MIN_INSYNC_REPLICAS, "2"), 1), "2");
    }
}
