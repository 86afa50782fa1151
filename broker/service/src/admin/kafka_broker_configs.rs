//! Kafka's broker settings that no configuration key holds as such. Tools compare them with the cluster's state, so each
//! is computed from what the broker does.

use super::configs::{BrokerSetting, ConfigSource, ConfigSynonym, ConfigType, DescribedConfig};
use crate::{Admin, DirectoryInfo, ListenerKind, ListenerPolicy, topics::FactorRules};
use cairn_coordinator::OFFSETS_TOPIC;
use cairn_metadata::{ClusterState, topic_config::LARGER_UNITS};

/// Settings whose value is the same on every Cairn broker: the name, type, value and description.
#[rustfmt::skip]
const CONSTANTS: &[(&str, ConfigType, &str, &str)] = &[
    ("auto.leader.rebalance.enable", ConfigType::Boolean, "true", "The controller always restores preferred leaders."),
    ("controlled.shutdown.enable", ConfigType::Boolean, "true", "A broker always hands over its leaderships before it stops."),
    ("delete.topic.enable", ConfigType::Boolean, "true", "Topics can be deleted, unless they have deletion.protection."),
    // Kafka 4 has dropped this setting, but Kafka UI and other tools enable their features by it.
    ("inter.broker.protocol.version", ConfigType::Text, "4.4", "The version of Apache Kafka that Cairn behaves as."),
    ("listener.security.protocol.map", ConfigType::Text, "PLAINTEXT:PLAINTEXT", "The Kafka listener has no encryption or authentication."),
    ("log.cleaner.enable", ConfigType::Boolean, "true", "Compaction is always available."),
];

/// A read-only setting with one value, or none.
fn computed(
    name: &'static str,
    config_type: ConfigType,
    value: Option<String>,
    source: ConfigSource,
    documentation: &'static str,
) -> DescribedConfig {
    let synonyms = value.map(|value| ConfigSynonym { name, value, source }).into_iter().collect();
    DescribedConfig { name, synonyms, read_only: true, config_type, documentation }
}

/// Reports the defaults that Kafka also has in hours or minutes, rounded up.
pub(super) fn in_larger_units(defaults: &[(&'static str, DescribedConfig)]) -> Vec<DescribedConfig> {
    let convert = |(name, setting, unit_ms): &(&'static str, &str, i64)| {
        let (_, default) = defaults.iter().find(|(known, _)| known == setting)?;
        let count = match default.value().parse::<u64>() {
            Ok(ms) => i32::try_from(ms.div_ceil(unit_ms.unsigned_abs())).unwrap_or(i32::MAX),
            Err(_negative) => -1,
        };
        // Not the source of the millisecond setting, or tools that save and restore dynamic settings would set both.
        let documentation = "The default of the same name in milliseconds, rounded up to this unit.";
        Some(computed(name, ConfigType::Int, Some(count.to_string()), ConfigSource::Default, documentation))
    };
    LARGER_UNITS.iter().filter_map(convert).collect()
}

/// Formats a Kafka listener's own and advertised address. A configured port of 0 stands for the port that it advertises.
fn listener(policy: &ListenerPolicy, advertised: &str) -> (String, String) {
    let name = match (policy.auth.has_login(), policy.tls) {
        _ if !policy.is_default() => policy.name.to_uppercase(),
        (false, false) => "PLAINTEXT".into(),
        (false, true) => "SSL".into(),
        (true, false) => "SASL_PLAINTEXT".into(),
        (true, true) => "SASL_SSL".into(),
    };
    let own = match (policy.address.strip_suffix(":0"), advertised.rsplit_once(':')) {
        (Some(host), Some((_, port))) => format!("{name}://{host}:{port}"),
        _ => format!("{name}://{}", policy.address),
    };
    (own, format!("{name}://{advertised}"))
}

impl Admin {
    /// The replication factor of a topic that is created through this broker without one.
    pub(super) fn default_replication_factor(&self, image: &ClusterState) -> u32 {
        let rules = FactorRules::new(self.base.limits(), image);
        rules.replicas(rules.default_factor())
    }

    /// Describes the computed settings.
    pub(super) fn kafka_broker_configs(&self, image: &ClusterState) -> Vec<DescribedConfig> {
        let constant = |&(name, config_type, value, documentation): &(_, _, &str, _)| {
            computed(name, config_type, Some(value.to_owned()), ConfigSource::Default, documentation)
        };
        let tiering = self.computed_from(
            "remote-store",
            "remote.log.storage.system.enable",
            ConfigType::Boolean,
            Some(self.tier.get().is_some().to_string()),
            "Whether this broker has a store for tiered storage.",
        );
        let constants = CONSTANTS.iter().map(constant);
        constants
            .chain([tiering])
            .chain(self.topic_shape_configs(image))
            .chain(self.deployment_configs(image))
            .collect()
    }

    fn key(&self, name: &str) -> Option<&BrokerSetting> {
        self.settings.iter().find(|setting| setting.name == name)
    }

    /// Describes a setting that is computed from the configuration key `key`, and has that key's source.
    fn computed_from(
        &self,
        key: &str,
        name: &'static str,
        config_type: ConfigType,
        value: Option<String>,
        documentation: &'static str,
    ) -> DescribedConfig {
        let is_set = self.key(key).is_some_and(|key| key.value != key.default);
        computed(
            name,
            config_type,
            value,
            if is_set { ConfigSource::Broker } else { ConfigSource::Default },
            documentation,
        )
    }

    fn topic_shape_configs(&self, image: &ClusterState) -> [DescribedConfig; 5] {
        let factor = self.default_replication_factor(image);
        let offsets = image.topic_by_name(OFFSETS_TOPIC).map(|topic| &topic.partitions);
        let offsets_factor =
            offsets.and_then(|partitions| partitions.front()).map(|first| first.replicas.len());
        let rules = FactorRules::new(self.base.limits(), image);
        let internal_factor = || rules.replicas(rules.internal_factor()).to_string();
        let offsets_factor = offsets_factor.map_or_else(internal_factor, |count| count.to_string());
        let configured_partitions = || self.base.limits().offsets_topic_partitions.to_string();
        let offsets_partitions =
            offsets.map_or_else(configured_partitions, |partitions| partitions.len().to_string());
        let retention_ms = self.key("offsets-retention-ms").and_then(|key| key.value.parse::<u64>().ok());
        let retention_minutes =
            retention_ms.map(|ms| i32::try_from(ms / 60_000).unwrap_or(i32::MAX).to_string());
        [
            self.computed_from(
                "default-replication-factor",
                "default.replication.factor",
                ConfigType::Int,
                Some(factor.to_string()),
                "The number of replicas of a topic that is created now without specifying one.",
            ),
            self.computed_from(
                "default-replication-factor",
                "offsets.topic.replication.factor",
                ConfigType::Int,
                Some(offsets_factor),
                "The number of replicas of the internal topic for consumer groups.",
            ),
            self.computed_from(
                "offsets-topic-partitions",
                "offsets.topic.num.partitions",
                ConfigType::Int,
                Some(offsets_partitions),
                "The number of partitions of the internal topic for consumer groups.",
            ),
            self.computed_from(
                "offsets-retention-ms",
                "offsets.retention.minutes",
                ConfigType::Int,
                retention_minutes,
                "A group with no members and no commits for this long is deleted, in minutes.",
            ),
            computed(
                "offset.metadata.max.bytes",
                ConfigType::Int,
                Some(cairn_coordinator::METADATA_BYTES_MAX.to_string()),
                ConfigSource::Default,
                "The longest metadata of a committed offset, in bytes.",
            ),
        ]
    }

    fn deployment_configs(&self, image: &ClusterState) -> [DescribedConfig; 7] {
        let own = image.broker(self.base.id);
        let policies =
            self.base.security().listeners().iter().filter(|policy| policy.kind == ListenerKind::Kafka);
        let (listeners, advertised): (Vec<_>, Vec<_>) = policies
            .filter_map(|policy| Some(listener(policy, own?.endpoints.kafka_at(&policy.name)?)))
            .unzip();
        let [listeners, advertised] =
            [listeners, advertised].map(|list| (!list.is_empty()).then(|| list.join(",")));
        let voters = self.metadata.voter_ids();
        let roles = if voters.contains(&self.base.id) { "broker,controller" } else { "broker" };
        let voter = |id| Some(format!("{id}@{}", image.broker(id)?.endpoints.internal.as_ref()?));
        let voters: Vec<String> = voters.into_iter().filter_map(voter).collect();
        // The same paths as in `DescribeLogDirs`.
        let absolute = |DirectoryInfo { path, .. }: &DirectoryInfo| {
            std::path::absolute(path).unwrap_or_else(|_| path.clone()).display().to_string()
        };
        let paths: Vec<String> = self.directories.all().map(absolute).collect();
        [
            self.computed_from(
                "listen-kafka",
                "listeners",
                ConfigType::List,
                listeners,
                "The address of the Kafka listener.",
            ),
            self.computed_from(
                "advertise-kafka",
                "advertised.listeners",
                ConfigType::List,
                advertised,
                "The address that Kafka clients are given for this broker.",
            ),
            self.computed_from(
                "rack",
                "broker.rack",
                ConfigType::Text,
                own.and_then(|own| own.rack.clone()),
                "This broker's rack.",
            ),
            self.computed_from(
                "quorum",
                "process.roles",
                ConfigType::List,
                Some(roles.into()),
                "A voter is also a controller.",
            ),
            self.computed_from(
                "quorum",
                "controller.quorum.voters",
                ConfigType::List,
                Some(voters.join(",")),
                "The current voters, with their internal addresses.",
            ),
            self.computed_from(
                "data-dir",
                "log.dir",
                ConfigType::Text,
                paths.first().cloned(),
                "The first data directory.",
            ),
            self.computed_from(
                "data-dir",
                "log.dirs",
                ConfigType::Text,
                Some(paths.join(",")),
                "The data directories.",
            ),
        ]
    }
}
