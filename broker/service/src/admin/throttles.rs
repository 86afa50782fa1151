//! Describes and changes the rates of replication throttles. A `broker` of `None` stands for the defaults of all brokers.

use super::config_changes::check_unique;
use crate::{
    Admin, AdmissionError, ConfigChange, ConfigChangeError, ConfigChanges, ConfigSource, ConfigSynonym,
    ConfigType, Context, DescribedConfig,
};
use cairn_access::Operation;
use cairn_base::ids::BrokerId;
use cairn_metadata::{
    ClusterState, Command,
    throttles::{FOLLOWER_RATE, LEADER_RATE, RATES, rate_name},
    topic_config::Values,
};

/// A broker with its leader rate and its follower rate, in bytes per second.
type BrokerRates = (BrokerId, Option<u64>, Option<u64>);

impl Admin {
    /// Returns the rates in force on each broker.
    pub fn throttle_rates(&self, context: &Context) -> Result<Vec<BrokerRates>, AdmissionError> {
        let image = self.base.image_for(context, Operation::DescribeConfigs)?;
        let rates = |&id: &BrokerId| {
            (id, image.throttles.rate(id, LEADER_RATE), image.throttles.rate(id, FOLLOWER_RATE))
        };
        Ok(image.brokers.keys().map(rates).collect())
    }
}

/// Describes the rates that are set.
pub(super) fn describe(
    image: &ClusterState,
    broker: Option<BrokerId>,
) -> impl Iterator<Item = DescribedConfig> {
    RATES.into_iter().filter_map(move |(name, documentation)| {
        let own = broker.map(|_| (broker, ConfigSource::BrokerAtRunTime));
        let synonym = |(owner, source)| {
            Some(ConfigSynonym { name, value: image.throttles.of(owner).get(name)?.clone(), source })
        };
        let synonyms: Vec<_> =
            own.into_iter().chain([(None, ConfigSource::Cluster)]).filter_map(synonym).collect();
        (!synonyms.is_empty()).then_some(DescribedConfig {
            name,
            synonyms,
            read_only: false,
            config_type: ConfigType::Long,
            documentation,
        })
    })
}

/// Removes the changes to rates from `changes`, and returns their command, if they need one.
pub(super) fn extract(
    changes: &mut ConfigChanges,
    image: &ClusterState,
    broker: Option<BrokerId>,
) -> Result<Option<Command>, ConfigChangeError> {
    let mut set = Values::new();
    let mut reset = Vec::new();
    match changes {
        ConfigChanges::Replace(values) => {
            check_unique(values.iter().map(|(name, _)| name))?;
            set.extend(values.extract_if(.., |(name, _)| rate_name(name).is_some()));
            reset.extend(image.throttles.of(broker).keys().filter(|name| !set.contains_key(*name)).cloned());
        }
        ConfigChanges::Incremental(changes) => {
            check_unique(changes.iter().map(|(name, _)| name))?;
            for (name, change) in std::mem::take(changes) {
                match (rate_name(&name), change) {
                    (None, change) => changes.push((name, change)),
                    (Some(_), ConfigChange::Set(value)) => drop(set.insert(name, value)),
                    (Some(_), ConfigChange::Reset) => reset.push(name),
                    (Some(name), _) => return Err(ConfigChangeError::NotAList { name }),
                }
            }
        }
    }
    Ok((!reset.is_empty() || !set.is_empty()).then_some(Command::AlterThrottles { broker, set, reset }))
}
