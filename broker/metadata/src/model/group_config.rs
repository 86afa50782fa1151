//! The settings of a consumer group, under Kafka's names. They apply to its KIP-848 members.

use crate::{ConfigError, topic_config::Values};
use std::{ops::RangeInclusive, time::Duration};

/// A group setting whose value is a number of milliseconds.
#[derive(Debug)]
pub struct GroupSetting {
    /// Kafka's name for the setting.
    pub name: &'static str,
    /// The value for groups that do not set one.
    pub default: Duration,
    /// A one-sentence description, including the unit.
    pub documentation: &'static str,
    allowed_ms: RangeInclusive<u64>,
}

/// `consumer.heartbeat.interval.ms`.
pub const HEARTBEAT_INTERVAL: GroupSetting = GroupSetting {
    name: "consumer.heartbeat.interval.ms",
    default: Duration::from_secs(1),
    documentation: "How often a member of the consumer protocol sends a heartbeat, in milliseconds.",
    allowed_ms: 50..=600_000,
};

/// `consumer.session.timeout.ms`.
pub const SESSION_TIMEOUT: GroupSetting = GroupSetting {
    name: "consumer.session.timeout.ms",
    default: Duration::from_secs(45),
    documentation: "How long a member of the consumer protocol may send no heartbeat before it is removed, in milliseconds.",
    allowed_ms: 1000..=1_800_000,
};

/// All group settings, in name order.
pub const SETTINGS: [&GroupSetting; 2] = [&HEARTBEAT_INTERVAL, &SESSION_TIMEOUT];

impl GroupSetting {
    /// Returns the setting's value among a group's `values`, if it has a valid one.
    pub fn value_in(&self, values: &Values) -> Option<Duration> {
        self.parse(values.get(self.name)?).ok()
    }

    fn parse(&self, value: &str) -> Result<Duration, ConfigError> {
        let ms = value.trim().parse().ok().filter(|ms| self.allowed_ms.contains(ms));
        ms.map(Duration::from_millis).ok_or_else(|| ConfigError::Value {
            name: self.name,
            value: value.chars().take(64).collect(),
            allowed: format!("a number from {} to {}", self.allowed_ms.start(), self.allowed_ms.end()),
        })
    }
}

/// Looks up a setting.
///
/// # Errors
/// There is no group setting of this name.
pub fn setting(name: &str) -> Result<&'static GroupSetting, ConfigError> {
    let found = SETTINGS.into_iter().find(|setting| setting.name == name);
    found.ok_or_else(|| ConfigError::UnknownForGroups { name: name.chars().take(64).collect() })
}

/// Validates all of a group's values, and returns them in their shortest form.
pub(crate) fn normalize(values: &Values) -> Result<Values, ConfigError> {
    let parse = |(name, value): (&String, &String)| {
        Ok((name.clone(), setting(name)?.parse(value)?.as_millis().to_string()))
    };
    let values = values.iter().map(parse).collect::<Result<Values, ConfigError>>()?;
    let [interval, session] = SETTINGS.map(|setting| setting.value_in(&values).unwrap_or(setting.default));
    if interval >= session {
        return Err(ConfigError::Conflict {
            name: HEARTBEAT_INTERVAL.name,
            value: interval.as_millis().to_string(),
            other: SESSION_TIMEOUT.name,
            other_value: session.as_millis().to_string(),
            reason: "the session would expire between two heartbeats",
        });
    }
    Ok(values)
}
