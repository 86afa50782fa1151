//! Replication throttles, under Kafka's names. Broker settings give the rates, and topic settings select the replicas.

pub use cairn_values::setting::{FOLLOWER_REPLICAS, LEADER_REPLICAS};

use crate::{ConfigError, topic_config::Values};
use cairn_base::ids::{BrokerId, PartitionIndex};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The broker setting that limits what a broker sends.
pub const LEADER_RATE: &str = "leader.replication.throttled.rate";
/// The broker setting that limits what a broker receives.
pub const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";

/// The name and the description of each rate.
pub const RATES: [(&str, &str); 3] = [
    (LEADER_RATE, "The bytes per second that a broker's throttled leaders send to replicas outside the ISR."),
    (
        FOLLOWER_RATE,
        "The bytes per second that a broker's throttled replicas receive while they are outside the ISR.",
    ),
    (
        "replica.alter.log.dirs.io.max.bytes.per.second",
        "No effect: a broker does not move replicas between its directories.",
    ),
];

/// The rates that are set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Throttles {
    pub(crate) defaults: Values,
    /// A broker without rates of its own has no entry.
    pub(crate) brokers: BTreeMap<BrokerId, Values>,
}

impl Throttles {
    /// Whether no rate is set.
    pub fn is_empty(&self) -> bool {
        self.defaults.is_empty() && self.brokers.is_empty()
    }

    /// Returns a broker's own rates, or the defaults of all brokers for `None`.
    pub fn of(&self, broker: Option<BrokerId>) -> &Values {
        static UNSET: Values = Values::new();
        broker.map_or(&self.defaults, |broker| self.brokers.get(&broker).unwrap_or(&UNSET))
    }

    /// Returns the named rate that applies to a broker, in bytes per second.
    pub fn rate(&self, broker: BrokerId, name: &str) -> Option<u64> {
        self.of(Some(broker)).get(name).or_else(|| self.defaults.get(name))?.parse().ok()
    }
}

/// Returns the static form of a rate's name, or `None` if no rate has that name.
pub fn rate_name(name: &str) -> Option<&'static str> {
    RATES.into_iter().map(|(known, _)| known).find(|known| *known == name)
}

/// Validates a rate, and returns it in its shortest form.
pub(crate) fn normalize(name: &str, value: &str) -> Result<String, ConfigError> {
    let short = |text: &str| text.chars().take(64).collect();
    let name = rate_name(name).ok_or_else(|| ConfigError::Unknown { name: short(name), nearest: None })?;
    match value.trim().parse::<i64>() {
        Ok(rate @ 0..) => Ok(rate.to_string()),
        _ => Err(ConfigError::Value {
            name,
            value: short(value),
            allowed: "a whole number of bytes per second".into(),
        }),
    }
}

/// Whether these topic settings only select throttled replicas. An internal topic allows that, because it can be reassigned.
pub fn only_selects_replicas(names: impl IntoIterator<Item = impl AsRef<str>>) -> bool {
    let mut names = names.into_iter().peekable();
    names.peek().is_some() && names.all(|name| matches!(name.as_ref(), LEADER_REPLICAS | FOLLOWER_REPLICAS))
}

/// Returns a test for the replicas that a value of [`LEADER_REPLICAS`] or [`FOLLOWER_REPLICAS`] selects.
pub fn selector(list: &str) -> impl Fn(PartitionIndex, BrokerId) -> bool {
    let parse = |item: &str| {
        let (partition, broker) = item.trim().split_once(':')?;
        Some((PartitionIndex(partition.parse().ok()?), BrokerId(broker.parse().ok()?)))
    };
    let listed: BTreeSet<_> = list.split(',').filter_map(parse).collect();
    move |partition, broker| list == "*" || listed.contains(&(partition, broker))
}
