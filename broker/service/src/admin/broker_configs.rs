//! This broker's settings as clients see them: under Cairn's key names, under Kafka's names, and the topic defaults.
//! Only the topic defaults and the throttles can be changed while the broker runs.

use super::{
    configs::{BrokerSetting, ConfigSource, ConfigSynonym, DescribedConfig},
    kafka_broker_configs::in_larger_units,
    throttles,
    topic_defaults::describe_defaults,
};
use crate::{Access, Admin, AdmissionError, ConfigChanges, Context, TopicError, with_timeout};
use cairn_access::Operation;
use cairn_base::ids::BrokerId;
use cairn_metadata::{ClusterState, ProposeError, topic_config};

/// Pairs of a Kafka setting name and the Cairn key that does the same job. The key's value is reported under that name,
/// unless `kafka_broker_configs` computes the effective one.
pub const KAFKA_NAMES: &[(&str, &str)] = &[
    ("advertised.listeners", "advertise-kafka"),
    ("allow.everyone.if.no.acl.found", "allow-everyone-if-no-acl-found"),
    ("auto.create.topics.enable", "auto-create-topics"),
    ("broker.id", "broker-id"),
    ("broker.rack", "rack"),
    ("broker.session.timeout.ms", "session-timeout-ms"),
    ("connections.max.idle.ms", "kafka-idle-timeout-ms"),
    ("connections.max.reauth.ms", "auth-session-ms-max"),
    ("controller.quorum.voters", "quorum"),
    ("default.replication.factor", "default-replication-factor"),
    ("fetch.max.bytes", "fetch-response-bytes-max"),
    ("group.initial.rebalance.delay.ms", "group-initial-rebalance-delay-ms"),
    ("group.max.session.timeout.ms", "group-session-timeout-max-ms"),
    ("group.max.size", "group-members-max"),
    ("group.min.session.timeout.ms", "group-session-timeout-min-ms"),
    ("listeners", "listen-kafka"),
    ("log.cleaner.backoff.ms", "compaction-interval-ms"),
    ("log.cleaner.dedupe.buffer.size", "compaction-memory-bytes"),
    ("log.cleaner.io.max.bytes.per.second", "compaction-bytes-per-second"),
    ("log.dir", "data-dir"),
    ("log.dirs", "data-dir"),
    ("max.connections", "connections-max"),
    ("node.id", "broker-id"),
    ("num.partitions", "default-partitions"),
    ("offsets.retention.minutes", "offsets-retention-ms"),
    ("offsets.topic.num.partitions", "offsets-topic-partitions"),
    // The offsets topic uses the same default as other topics, capped at the number of brokers.
    ("offsets.topic.replication.factor", "default-replication-factor"),
    ("producer.id.expiration.ms", "producer-expiry-ms"),
    ("remote.log.manager.copy.max.bytes.per.second", "remote-upload-bytes-per-second"),
    ("remote.log.storage.system.enable", "remote-store"),
    ("replica.lag.time.max.ms", "replica-lag-time-ms"),
    ("socket.request.max.bytes", "kafka-request-bytes-max"),
    ("transaction.max.timeout.ms", "transaction-timeout-max-ms"),
];

/// Why a setting of the broker was not changed.
#[derive(Clone, Debug, thiserror::Error)]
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
    /// No configuration key changes the setting.
    #[error("{name} cannot be changed: Cairn only reports it")]
    Fixed {
        /// The requested name.
        name: &'static str,
    },
    /// The request sets a topic default for one of several brokers.
    #[error(
        "{name} cannot differ between brokers, because all replicas of a partition use the same value: set it for the whole cluster, with an empty broker name (kafka-configs --entity-default) or with cairn cluster config set"
    )]
    ClusterWide {
        /// The requested name.
        name: String,
    },
    /// The change to the topic defaults or the throttles failed.
    #[error(transparent)]
    Defaults(#[from] TopicError),
}

/// Describes all settings: Cairn's keys, then the `computed` ones, then the keys under Kafka's other names.
fn describe_all(settings: &[BrokerSetting], computed: &[DescribedConfig]) -> Vec<DescribedConfig> {
    // `listeners` is both a key and one of Kafka's names. Kafka's tools expect Kafka's format.
    let is_free = |name: &str| computed.iter().all(|config| config.name != name);
    let own = settings
        .iter()
        .filter(|setting| is_free(setting.name))
        .map(|setting| describe_as(setting.name, setting));
    let aliases = KAFKA_NAMES.iter().filter(|(name, _)| is_free(name));
    let aliases = aliases.filter_map(|(name, key)| {
        settings.iter().find(|setting| setting.name == *key).map(|setting| describe_as(name, setting))
    });
    own.chain(computed.iter().cloned()).chain(aliases).collect()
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

/// Explains why `name`, which is not a topic default, cannot be changed. `all` describes this broker's settings.
fn alter_error(all: &[DescribedConfig], name: &str) -> BrokerConfigError {
    if let Some((name, key)) = KAFKA_NAMES.iter().find(|(kafka, _)| *kafka == name) {
        return BrokerConfigError::RequiresRestart { name, key };
    }
    match all.iter().find(|config| config.name == name).map(|config| config.name) {
        // Kafka's names have dots, and Cairn's keys have none.
        Some(name) if name.contains('.') => BrokerConfigError::Fixed { name },
        Some(name) => BrokerConfigError::RequiresRestart { name, key: name },
        None => {
            // The name can have any length, so truncate it for the message.
            let short_name: String = name.chars().take(64).collect();
            let nearest = cairn_values::nearest(&short_name, all.iter().map(|known| known.name));
            BrokerConfigError::Unknown { name: short_name, nearest: nearest.unwrap_or_default() }
        }
    }
}

fn is_topic_default(name: &str) -> bool {
    topic_config::default_setting(name).is_ok()
}

impl Admin {
    /// All settings of this broker.
    ///
    /// # Errors
    /// The broker is shutting down.
    pub fn describe_broker_configs(&self, context: &Context) -> Result<Vec<DescribedConfig>, AdmissionError> {
        let image = self.base.image_for(context, Operation::DescribeConfigs)?;
        Ok(self.broker_configs(&image))
    }

    /// The broker settings that are set for the whole cluster at run time.
    ///
    /// # Errors
    /// The broker is shutting down.
    pub fn describe_cluster_configs(
        &self,
        context: &Context,
    ) -> Result<Vec<DescribedConfig>, AdmissionError> {
        let defaults = self.describe_topic_defaults(context)?.defaults.into_iter();
        Ok(defaults
            .map(|(_, config)| config)
            .filter(|config| config.source() == ConfigSource::Cluster)
            .chain(throttles::describe(&self.base.image(), None))
            .collect())
    }

    fn broker_configs(&self, image: &ClusterState) -> Vec<DescribedConfig> {
        let defaults = describe_defaults(image, self.default_replication_factor(image));
        let mut computed = self.kafka_broker_configs(image);
        computed.extend(in_larger_units(&defaults));
        computed.extend(defaults.into_iter().map(|(_, config)| config));
        computed.extend(throttles::describe(image, Some(self.base.id)));
        describe_all(&self.settings, &computed)
    }

    /// Changes the settings of the whole cluster. Only topic defaults and throttles can change at run time.
    ///
    /// # Errors
    /// See [`BrokerConfigError`].
    pub async fn alter_cluster_configs(
        &self,
        context: &Context,
        changes: ConfigChanges,
        validate_only: bool,
    ) -> Result<(), BrokerConfigError> {
        self.alter_configs_of(None, context, changes, validate_only).await
    }

    /// Changes the settings of this broker. Topic defaults change only if it is the whole cluster: an operator who
    /// shortens the retention on one of several brokers does not expect all of them to delete records.
    ///
    /// # Errors
    /// See [`BrokerConfigError`].
    pub async fn alter_broker_configs(
        &self,
        context: &Context,
        changes: ConfigChanges,
        validate_only: bool,
    ) -> Result<(), BrokerConfigError> {
        self.alter_configs_of(Some(self.base.id), context, changes, validate_only).await
    }

    /// Topic defaults and throttles are separate commands. Both are validated before either is committed.
    async fn alter_configs_of(
        &self,
        broker: Option<BrokerId>,
        context: &Context,
        mut changes: ConfigChanges,
        validate_only: bool,
    ) -> Result<(), BrokerConfigError> {
        let timeout = self.base.admission.admit(context, Access::cluster(Operation::AlterConfigs))?;
        let image = self.base.image();
        let throttle = throttles::extract(&mut changes, &image, broker).map_err(TopicError::from)?;
        if let Some(command) = &throttle {
            image.check(command).map_err(|rejection| TopicError::from(ProposeError::Rejected(rejection)))?;
        }
        let is_cluster = broker.is_none() || image.brokers.len() <= 1;
        // One of several brokers has no topic defaults of its own, so every reset succeeds.
        let changes = changes.without_unknown_resets(|name| is_cluster && is_topic_default(name));
        self.check_only_defaults(&image, &changes)?;
        if is_cluster {
            self.alter_topic_defaults(context, changes, crate::Consent::Given, validate_only).await?;
        } else if let Some(name) = changes.names().first() {
            return Err(BrokerConfigError::ClusterWide { name: (*name).to_owned() });
        }
        if let Some(command) = throttle.filter(|_| !validate_only) {
            with_timeout(timeout, self.topics.commit(command)).await.ok_or(TopicError::TimedOut)??;
        }
        Ok(())
    }

    fn check_only_defaults(
        &self,
        image: &ClusterState,
        changes: &ConfigChanges,
    ) -> Result<(), BrokerConfigError> {
        let other = changes.names().into_iter().find(|name| !is_topic_default(name));
        other.map_or(Ok(()), |name| Err(alter_error(&self.broker_configs(image), name)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ConfigType;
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

    fn describe() -> Vec<DescribedConfig> {
        let defaults = describe_defaults(&ClusterState::new(), 1);
        let mut computed = in_larger_units(&defaults);
        computed.extend(defaults.into_iter().map(|(_, config)| config));
        describe_all(&settings(), &computed)
    }

    #[test]
    fn value_and_source_are_listed_under_every_alias() {
        let all = describe();
        let named = |name: &str| all.iter().find(|config| config.name == name).expect("described");
        for name in ["default-partitions", "num.partitions"] {
            let config = named(name);
            assert_eq!((config.value(), config.source()), ("6", ConfigSource::Broker), "{name}");
            assert_eq!(config.default_value(), "1");
            assert_eq!(config.synonyms[0].name, "default-partitions");
        }
        assert_eq!(named("log.dirs").source(), ConfigSource::Default);
        assert_eq!(named("log.retention.ms").value(), "604800000");
        assert_eq!(named("message.max.bytes").value(), "1048588");
        assert_eq!(named("log.retention.hours").value(), "168");
        assert!(named("num.partitions").read_only && !named("log.retention.ms").read_only);
        // A key that this broker does not have is not listed.
        assert!(!all.iter().any(|config| config.name == "broker.id"));
        let names: BTreeSet<_> = all.iter().map(|config| config.name).collect();
        assert_eq!(names.len(), all.len(), "duplicate name");
    }

    #[test]
    fn rejection_names_the_setting_to_change() {
        let error_for = |name: &str| alter_error(&describe(), name).to_string();
        assert!(error_for("num.partitions").contains("set default-partitions in its configuration"));
        assert!(error_for("data-dir").contains("set data-dir in its configuration"));
        assert!(error_for("num.partition").ends_with("did you mean \"num.partitions\"?"));
        assert_eq!(error_for("zzz"), "there is no broker setting \"zzz\"");
        assert!(error_for(&"x".repeat(1 << 20)).len() < 200);
    }
}
