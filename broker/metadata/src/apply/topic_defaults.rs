//! Applies changes to the cluster-wide defaults of topic settings. The defaults are part of the metadata, so all replicas
//! of a partition act on the same values.
//!
//! A default from the brokers' configuration changes only when every registered broker reports the same value, or none.
//! One misconfigured broker therefore cannot shorten the retention of all topics. Nor can all of them: a broker that starts
//! cannot ask for consent, so a value that could delete records is held back until no existing topic would take it.

use super::{deletions::stricter_limits, reported_defaults::Agreed};
use crate::{
    ClusterState, Command, ConfigError, Outcome, Rejection, Topic, TopicConfig,
    topic_config::{self, SETTINGS, TopicDefaults, Values, check_defaults},
};
use cairn_base::{
    ids::{BrokerEpoch, BrokerId},
    levels::Feature,
};
use std::sync::Arc;

impl ClusterState {
    /// The defaults for a topic. An internal topic takes none, so that no default can weaken committed offsets.
    pub(crate) fn defaults_for(&self, internal: bool) -> Arc<TopicDefaults> {
        if internal { Arc::default() } else { Arc::clone(&self.topic_defaults) }
    }

    /// Returns the command that a broker with these configured `values` must propose, if any: the metadata has other
    /// values for this broker, or the brokers agree on values that are not yet in force.
    pub fn defaults_report(&self, broker: BrokerId, epoch: BrokerEpoch, values: &Values) -> Option<Command> {
        if self.broker(broker)?.epoch != epoch {
            return None;
        }
        let mut values = values.clone();
        // Older brokers adopt whatever all brokers report, and every broker must apply a command alike.
        if !self.feature_level.allows(Feature::HeldDefaults) {
            let mut defaults = self.defaults_with(values);
            self.hold_back(&mut defaults);
            values = defaults.configured;
        }
        let is_recorded = self.reported_defaults.is_recorded(broker, &values);
        let is_due = !is_recorded || matches!(self.adoptable_defaults(), Ok(Some(_)));
        is_due.then_some(Command::ReportTopicDefaults { broker, epoch, values })
    }

    /// Explains each of a broker's configured `values`, or each omission, that is held back because it could delete records.
    pub fn held_defaults(&self, values: &Values) -> Vec<String> {
        self.hold_back(&mut self.defaults_with(values.clone()))
    }

    /// Explains each difference between the brokers' configured defaults and those in force.
    pub fn pending_defaults(&self) -> Vec<String> {
        self.pending_defaults_for(|_| true)
    }

    /// Like [`Self::pending_defaults`], but names only the topics that are visible.
    pub fn pending_defaults_for(&self, is_visible: impl Fn(&str) -> bool) -> Vec<String> {
        let disputed = SETTINGS
            .iter()
            .map(|setting| setting.name)
            .filter(|name| self.reported_defaults.agreed(name, &self.brokers).is_none());
        let explain = |name: &str| {
            let describe = |broker: &BrokerId| match self.reported_defaults.value(*broker, name) {
                Some(value) => format!("broker {broker} has {value:?}"),
                None => format!("broker {broker} has none"),
            };
            let values: Vec<String> = self.brokers.keys().map(describe).collect();
            format!(
                "topic-defaults: {name} changes once all brokers have the same value ({})",
                values.join(", ")
            )
        };
        let conflict = self.adoptable_defaults().err().map(|mut error| {
            if let ConfigError::InTopic { topic, .. } = &mut error
                && !is_visible(topic)
            {
                *topic = Rejection::HIDDEN_TOPIC.into();
            }
            format!("topic-defaults: {error}")
        });
        let held = self.hold_back(&mut self.agreed_defaults());
        disputed.map(explain).chain(held).chain(conflict).collect()
    }

    pub(crate) fn alter_topic_defaults(
        &mut self,
        set: &Values,
        reset: &[String],
    ) -> Result<Outcome, Rejection> {
        check_defaults(set)?;
        let mut defaults = TopicDefaults::clone(&self.topic_defaults);
        for name in reset {
            defaults.cluster.remove(topic_config::setting(name)?.name);
        }
        defaults.cluster.extend(set.clone());
        self.check_conflicts(&defaults)?;
        self.adopt_defaults(defaults)
    }

    pub(crate) fn report_topic_defaults(
        &mut self,
        broker: BrokerId,
        epoch: BrokerEpoch,
        values: &Values,
    ) -> Result<Outcome, Rejection> {
        self.check_broker_epoch(broker, epoch)?;
        check_defaults(values)?;
        self.reported_defaults.record(broker, values, &self.brokers);
        match self.adoptable_defaults() {
            Ok(Some(defaults)) => self.adopt_defaults(defaults),
            // The report is kept. `pending_defaults` explains a conflict, and brokers report again once it is resolved.
            Ok(None) | Err(_) => Ok(Outcome::Done),
        }
    }

    fn defaults_with(&self, configured: Values) -> TopicDefaults {
        TopicDefaults { cluster: self.topic_defaults.cluster.clone(), configured }
    }

    /// Returns the defaults with every value on which the brokers agree.
    fn agreed_defaults(&self) -> TopicDefaults {
        let mut defaults = TopicDefaults::clone(&self.topic_defaults);
        for setting in SETTINGS {
            match self.reported_defaults.agreed(setting.name, &self.brokers) {
                Some(Agreed::Value(value)) => {
                    defaults.configured.insert(setting.name.to_owned(), value.clone())
                }
                Some(Agreed::Unset) => defaults.configured.remove(setting.name),
                None => None,
            };
        }
        defaults
    }

    /// Puts the value in force back for each configured default that tightens a limit of an existing topic, and explains each.
    fn hold_back(&self, defaults: &mut TopicDefaults) -> Vec<String> {
        let mut held = Vec::new();
        // One setting at a time, because the cleanup policy decides which limits apply.
        for _ in SETTINGS {
            let Some(name) = self.first_tightened(defaults) else { break };
            held.push(format!(
                "topic-defaults: {name} keeps its value, because the new one could delete records of existing topics; \
                 confirm it with `cairn cluster config --set {name}={}`, and then run \
                 `cairn cluster config --reset {name}`, or later changes of topic-defaults have no effect on it",
                defaults.effective(name, &Values::new())
            ));
            match self.topic_defaults.configured.get(name) {
                Some(value) => defaults.configured.insert(name.to_owned(), value.clone()),
                None => defaults.configured.remove(name),
            };
        }
        held
    }

    /// Returns a setting by which some topic would keep fewer records under `defaults`.
    fn first_tightened(&self, defaults: &TopicDefaults) -> Option<&'static str> {
        if *defaults == *self.topic_defaults {
            return None;
        }
        self.topics.values().filter(|topic| !topic.internal).find_map(|topic| {
            let config = |defaults| TopicConfig::with_defaults(&topic.configs, defaults).ok();
            let limits = stricter_limits(&config(&*self.topic_defaults)?, &config(defaults)?);
            limits.first().map(|(setting, _)| *setting)
        })
    }

    /// Returns the agreed defaults that need no consent, or `None` if those are already in force.
    fn adoptable_defaults(&self) -> Result<Option<TopicDefaults>, ConfigError> {
        let mut defaults = self.agreed_defaults();
        if self.feature_level.allows(Feature::HeldDefaults) {
            self.hold_back(&mut defaults);
        }
        if defaults == *self.topic_defaults {
            return Ok(None);
        }
        self.check_conflicts(&defaults)?;
        Ok(Some(defaults))
    }

    /// Rejects defaults that conflict with each other, with a topic's own settings or with its tiered records.
    fn check_conflicts(&self, defaults: &TopicDefaults) -> Result<(), ConfigError> {
        TopicConfig::with_defaults(&Values::new(), defaults)?;
        let defaults = Arc::new(defaults.clone());
        let may_conflict = |topic: &Topic| !topic.configs.is_empty() || self.tier_kind(topic).is_some();
        for topic in self.topics.values().filter(|topic| !topic.internal && may_conflict(topic)) {
            let changed = Topic { defaults: Arc::clone(&defaults), ..Topic::clone(topic) };
            changed.config().and_then(|_| self.check_tier_change(topic, &changed)).map_err(|conflict| {
                ConfigError::InTopic { topic: topic.name.clone(), conflict: conflict.into() }
            })?;
        }
        Ok(())
    }

    /// Puts `defaults` in force. Every topic's record changes, so brokers and clients reread its settings.
    fn adopt_defaults(&mut self, defaults: TopicDefaults) -> Result<Outcome, Rejection> {
        if defaults == *self.topic_defaults {
            return Ok(Outcome::Done);
        }
        self.topic_defaults = Arc::new(defaults);
        for topic in self.topics.clone().values().filter(|topic| !topic.internal) {
            let mut topic = Topic { defaults: Arc::clone(&self.topic_defaults), ..Topic::clone(topic) };
            self.reconfigure_partitions(&mut topic)?;
            self.topics.insert(topic.id, Arc::new(topic));
        }
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests;
