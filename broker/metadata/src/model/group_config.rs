//! The settings of a group, under Kafka's names. Those that start with `consumer.` apply to KIP-848 members, and the others
//! to share groups.

mod share;
mod table;

pub use share::{OffsetReset, ShareSettings};
pub use table::{
    DEAD_LETTER_COPY, DEAD_LETTER_TOPIC, DELIVERY_LIMIT, HEARTBEAT_INTERVAL, ISOLATION_LEVEL, LOCK_DURATION,
    LOCKS_MAX, OFFSET_RESET, REDELIVERY_BACKOFF, RENEW_ENABLE, SESSION_TIMEOUT, SETTINGS,
    SHARE_HEARTBEAT_INTERVAL, SHARE_SESSION_TIMEOUT,
};

use crate::{ConfigError, is_topic_name, topic_config::Values};
use cairn_base::levels::{Feature, FeatureLevel};
use std::{collections::BTreeMap, time::Duration};

/// A setting's type and allowed values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// An integer between a minimum and a maximum, both inclusive.
    Number(u32, u32),
    /// `true` or `false`.
    Boolean,
    /// One of these words.
    Choice(&'static [&'static str]),
    /// An [`OffsetReset`].
    OffsetReset,
    /// A topic name, or empty.
    Topic,
}

/// One group setting.
#[derive(Debug)]
pub struct GroupSetting {
    /// Kafka's name, or ours where Kafka has none.
    pub name: &'static str,
    /// The type and allowed values.
    pub kind: Kind,
    /// The value for groups that do not set one.
    pub default: &'static str,
    /// A one-sentence description, including the unit.
    pub documentation: &'static str,
    /// The feature that allows the setting.
    pub feature: Feature,
}

impl GroupSetting {
    /// Returns the duration that a group's `values` have for a setting in milliseconds, if they have one.
    pub fn duration_in(&self, values: &Values) -> Option<Duration> {
        values.get(self.name)?.parse().ok().map(Duration::from_millis)
    }

    /// Returns the default of a setting in milliseconds.
    pub fn default_duration(&self) -> Duration {
        self.duration(&Values::new())
    }

    /// Returns the value in force for a group with these stored values.
    fn text<'a>(&self, values: &'a Values) -> &'a str {
        values.get(self.name).map_or(self.default, String::as_str)
    }

    /// Stored values are validated, and the defaults by a test, so the parse does not fall back.
    fn number(&self, values: &Values) -> u32 {
        self.text(values).parse().unwrap_or_default()
    }

    fn duration(&self, values: &Values) -> Duration {
        Duration::from_millis(self.number(values).into())
    }

    /// Validates a value, and returns the form in which the metadata stores it.
    fn normalize(&self, value: &str) -> Result<String, ConfigError> {
        let text = value.trim();
        let word = value.trim().to_ascii_lowercase();
        let normalized = match self.kind {
            Kind::Number(min, max) => {
                let number = text.parse::<u32>().ok().filter(|number| (min..=max).contains(number));
                number.map(|number| number.to_string())
            }
            Kind::Boolean => matches!(word.as_str(), "true" | "false").then_some(word),
            Kind::Choice(words) => words.contains(&word.as_str()).then_some(word),
            Kind::OffsetReset => OffsetReset::parse(text).map(|_| text.to_owned()),
            Kind::Topic => {
                (text.is_empty() || is_topic_name(text) && !text.starts_with("__")).then(|| text.to_owned())
            }
        };
        normalized.ok_or_else(|| ConfigError::Value {
            name: self.name,
            value: value.chars().take(64).collect(),
            allowed: self.kind.describe(),
        })
    }
}

impl Kind {
    fn describe(self) -> String {
        match self {
            Self::Number(min, max) => format!("a number from {min} to {max}"),
            Self::Boolean => "true or false".into(),
            Self::Choice(words) => words.join(" or "),
            Self::OffsetReset => {
                "earliest, latest, or by_duration: with an ISO 8601 duration, as in by_duration:PT1H".into()
            }
            Self::Topic => "a topic name that does not start with two underscores".into(),
        }
    }
}

/// Looks up a setting.
///
/// # Errors
/// There is no group setting of this name. The error suggests a similar one.
pub fn setting(name: &str) -> Result<&'static GroupSetting, ConfigError> {
    SETTINGS.into_iter().find(|setting| setting.name == name).ok_or_else(|| {
        let names = || SETTINGS.into_iter().map(|setting| setting.name);
        let with_prefix = names().find(|known| known.split_once('.').is_some_and(|(_, rest)| rest == name));
        ConfigError::UnknownForGroups {
            name: name.chars().take(64).collect(),
            nearest: with_prefix.or_else(|| cairn_values::nearest(name, names())),
        }
    })
}

/// Returns the names of the queues that use each dead-letter topic, given the settings of all groups.
pub fn queues_by_dead_letter_topic<'a>(
    groups: impl Iterator<Item = (&'a String, &'a Values)>,
) -> BTreeMap<&'a str, Vec<&'a str>> {
    let mut queues = BTreeMap::<_, Vec<_>>::new();
    for (group, values) in groups {
        if let Some(topic) = values.get(DEAD_LETTER_TOPIC.name) {
            queues.entry(topic.as_str()).or_default().push(group.as_str());
        }
    }
    queues
}

/// Rejects a setting that `level` does not allow. An unknown name passes, because [`normalize`] rejects it at every level.
pub(crate) fn check_level(name: &str, level: FeatureLevel) -> Result<(), ConfigError> {
    match SETTINGS.into_iter().find(|setting| setting.name == name && !level.allows(setting.feature)) {
        Some(setting) => {
            Err(ConfigError::NeedsLevel { subject: name.to_owned(), needed: setting.feature.level(), level })
        }
        None => Ok(()),
    }
}

/// Validates all of a group's values, and returns them in their shortest form.
pub(crate) fn normalize(values: &Values) -> Result<Values, ConfigError> {
    let parse = |(name, value): (&String, &String)| Ok((name.clone(), setting(name)?.normalize(value)?));
    let values = values.iter().map(parse).collect::<Result<Values, ConfigError>>()?;
    for (interval, session) in
        [(&HEARTBEAT_INTERVAL, &SESSION_TIMEOUT), (&SHARE_HEARTBEAT_INTERVAL, &SHARE_SESSION_TIMEOUT)]
    {
        if interval.number(&values) >= session.number(&values) {
            return Err(ConfigError::Conflict {
                name: interval.name,
                value: interval.text(&values).to_owned(),
                other: session.name,
                other_value: session.text(&values).to_owned(),
                reason: "the session would expire between two heartbeats",
            });
        }
    }
    Ok(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_valid_and_names_are_sorted() {
        for setting in SETTINGS {
            assert_eq!(setting.normalize(setting.default).as_deref(), Ok(setting.default));
        }
        assert!(SETTINGS.is_sorted_by(|a, b| a.name < b.name));
    }

    #[test]
    fn unknown_name_gets_a_suggestion() {
        for name in ["delivery.count.limit", "share.delivery.count.limt"] {
            let nearest = Some(DELIVERY_LIMIT.name);
            assert_eq!(
                setting(name).err(),
                Some(ConfigError::UnknownForGroups { name: name.into(), nearest })
            );
        }
    }
}
