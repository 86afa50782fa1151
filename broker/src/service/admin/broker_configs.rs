//! This broker's settings as clients see them: under Cairn's key names, under Kafka's names where the meaning is the
//! same, and the topic defaults. None can be changed while the broker runs.

use super::configs::{
    ConfigSource, ConfigSynonym, ConfigType, DescribedConfig, broker_level_name, config_type,
};
use crate::service::{AdmissionError, Broker, Context};
use cairn_metadata::topic_config;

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

/// Pairs of a Kafka setting name and the Cairn key with the same meaning and unit.
pub const KAFKA_NAMES: &[(&str, &str)] = &[
    ("auto.create.topics.enable", "auto-create-topics"),
    ("broker.id", "broker-id"),
    ("connections.max.idle.ms", "kafka-idle-timeout-ms"),
    ("default.replication.factor", "default-replication-factor"),
    ("group.initial.rebalance.delay.ms", "group-initial-rebalance-delay-ms"),
    ("group.max.session.timeout.ms", "group-session-timeout-max-ms"),
    ("group.max.size", "group-members-max"),
    ("group.min.session.timeout.ms", "group-session-timeout-min-ms"),
    ("log.dir", "data-dir"),
    ("log.dirs", "data-dir"),
    ("max.connections", "connections-max"),
    ("node.id", "broker-id"),
    ("num.partitions", "default-partitions"),
    ("offsets.topic.num.partitions", "offsets-topic-partitions"),
    // The offsets topic uses the same default as other topics.
    ("offsets.topic.replication.factor", "default-replication-factor"),
    ("producer.id.expiration.ms", "producer-expiry-ms"),
    ("socket.request.max.bytes", "kafka-request-bytes-max"),
];

/// Why a setting of the broker was not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BrokerConfigError {
    /// Admission control rejected the call.
    #[error(transparent)]
    Rejected(#[from] AdmissionError),
    /// No such setting.
    #[error("there is no broker setting {name:?}{}", if nearest.is_empty() { String::new() } else { format!(": did you mean {nearest:?}?") })]
    Unknown {
        /// The requested name, truncated if it is long.
        name: String,
        /// The most similar known name; empty if none is close.
        nearest: &'static str,
    },
    /// The setting is read only at startup.
    #[error(
        "{name} cannot be changed while the broker runs: set {key} in its configuration file, environment or flags, and restart it"
    )]
    RequiresRestart {
        /// The requested name.
        name: &'static str,
        /// The configuration key to set.
        key: &'static str,
    },
    /// The setting is a built-in topic default.
    #[error("{name} cannot be changed because it is a built-in topic default: set {setting} on each topic")]
    TopicDefault {
        /// The requested name.
        name: &'static str,
        /// The topic setting to change instead.
        setting: &'static str,
    },
}

/// Describes all settings, starting with those under Cairn's key names.
fn describe_all(settings: &[BrokerSetting]) -> Vec<DescribedConfig> {
    let own = settings.iter().map(|setting| describe_as(setting.name, setting));
    let kafka_aliases = KAFKA_NAMES.iter().filter_map(|(name, key)| {
        settings.iter().find(|setting| setting.name == *key).map(|setting| describe_as(name, setting))
    });
    own.chain(kafka_aliases).chain(topic_defaults().map(|(_, described)| described)).collect()
}

fn describe_as(name: &'static str, setting: &BrokerSetting) -> DescribedConfig {
    let given = (setting.value != setting.default).then(|| ConfigSynonym {
        name: setting.name,
        value: setting.value.clone(),
        source: ConfigSource::Broker,
    });
    let default = ConfigSynonym {
        name: setting.name,
        value: setting.default.to_owned(),
        source: ConfigSource::Default,
    };
    DescribedConfig {
        name,
        synonyms: given.into_iter().chain([default]).collect(),
        read_only: true,
        config_type: setting.config_type,
        documentation: setting.documentation,
    }
}

/// The topic defaults under their broker-level names, each paired with its topic-level name.
fn topic_defaults() -> impl Iterator<Item = (&'static str, DescribedConfig)> {
    topic_config::SETTINGS.iter().filter_map(|setting| {
        let name = broker_level_name(setting.name)?;
        let default =
            ConfigSynonym { name, value: setting.default.to_owned(), source: ConfigSource::Default };
        let described = DescribedConfig {
            name,
            synonyms: vec![default],
            read_only: true,
            config_type: config_type(setting),
            documentation: setting.documentation,
        };
        Some((setting.name, described))
    })
}

fn alter_error(settings: &[BrokerSetting], name: &str) -> BrokerConfigError {
    if let Some(setting) = settings.iter().find(|setting| setting.name == name) {
        return BrokerConfigError::RequiresRestart { name: setting.name, key: setting.name };
    }
    if let Some((name, key)) = KAFKA_NAMES.iter().find(|(kafka, _)| *kafka == name) {
        return BrokerConfigError::RequiresRestart { name, key };
    }
    if let Some((setting, described)) = topic_defaults().find(|(_, described)| described.name == name) {
        return BrokerConfigError::TopicDefault { name: described.name, setting };
    }
    // The name can have any length, so truncate it for the message.
    let short_name: String = name.chars().take(64).collect();
    let nearest = cairn_values::nearest(&short_name, describe_all(settings).iter().map(|known| known.name));
    BrokerConfigError::Unknown { name: short_name, nearest: nearest.unwrap_or_default() }
}

impl Broker {
    /// All settings of this broker.
    ///
    /// # Errors
    /// The broker is shutting down.
    pub fn describe_broker_configs(&self, context: &Context) -> Result<Vec<DescribedConfig>, AdmissionError> {
        self.admission().admit(context)?;
        Ok(describe_all(self.settings()))
    }

    /// Handles a request to change broker settings. None can change at runtime, so only an empty change succeeds. The
    /// error describes the first name.
    ///
    /// # Errors
    /// See [`BrokerConfigError`].
    pub fn alter_broker_configs(
        &self,
        context: &Context,
        first_name: Option<&str>,
    ) -> Result<(), BrokerConfigError> {
        self.admission().admit(context)?;
        first_name.map_or(Ok(()), |name| Err(alter_error(self.settings(), name)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn settings() -> Vec<BrokerSetting> {
        let setting = |name, value: &str, default, config_type| BrokerSetting {
            name,
            value: value.to_owned(),
            default,
            config_type,
            documentation: "What it is for",
        };
        vec![
            setting("default-partitions", "6", "1", ConfigType::Int),
            setting("data-dir", "./cairn-data", "./cairn-data", ConfigType::Text),
        ]
    }

    #[test]
    fn value_and_source_are_listed_under_every_alias() {
        let all = describe_all(&settings());
        let named = |name: &str| all.iter().find(|config| config.name == name).expect("described");
        for name in ["default-partitions", "num.partitions"] {
            let config = named(name);
            assert_eq!((config.value(), config.source()), ("6", ConfigSource::Broker), "{name}");
            assert_eq!(config.default_value(), "1");
            assert_eq!(config.synonyms[0].name, "default-partitions");
        }
        assert_eq!(named("log.dirs").source(), ConfigSource::Default);
        assert_eq!(named("log.retention.ms").value(), "604800000");
        assert_eq!(named("message.max.bytes").value(), "1048576");
        assert!(all.iter().all(|config| config.read_only));
        // A key that this broker does not have is not listed.
        assert!(!all.iter().any(|config| config.name == "broker.id"));
        let names: BTreeSet<_> = all.iter().map(|config| config.name).collect();
        assert_eq!(names.len(), all.len(), "duplicate name");
    }

    #[test]
    fn rejection_names_the_setting_to_change() {
        let error_for = |name: &str| alter_error(&settings(), name);
        let requires_restart = |name, key| BrokerConfigError::RequiresRestart { name, key };
        assert_eq!(error_for("num.partitions"), requires_restart("num.partitions", "default-partitions"));
        assert_eq!(error_for("data-dir"), requires_restart("data-dir", "data-dir"));
        let topic_default =
            BrokerConfigError::TopicDefault { name: "log.retention.ms", setting: "retention.ms" };
        assert_eq!(error_for("log.retention.ms"), topic_default);
        let unknown = BrokerConfigError::Unknown { name: "num.partition".into(), nearest: "num.partitions" };
        assert_eq!(error_for("num.partition"), unknown);
        assert_eq!(error_for("zzz").to_string(), "there is no broker setting \"zzz\"");
        assert!(error_for(&"x".repeat(1 << 20)).to_string().len() < 200);
    }
}
