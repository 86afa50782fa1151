//! Translates the `KAFKA_` variables of the Apache and Confluent images, and Bitnami's `KAFKA_CFG_` variables, into keys.
//! Does no I/O.
//!
//! The variables apply only with the key `kafka-variables`, because an upgrade must not change the retention of a broker that
//! happens to have them. Messages show only the values of translated settings, none of which is a secret.

mod endpoints;

use super::{
    Key, Value,
    error::{ConfigError, Origin},
    kafka_properties, listeners,
    sources::{self, Setting},
    topic_defaults,
};
use cairn_metadata::topic_config::{self, LARGER_UNITS};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const KEY: &str = "kafka-variables";
const PREFIX: &str = "KAFKA_";
const BITNAMI_PREFIX: &str = "KAFKA_CFG_";
const VOTERS: &str = "controller.quorum.voters";

/// Kafka's settings whose values do not suit the matching key.
const UNTRANSLATED: &[&str] = &[
    // These are the addresses of Kafka's controllers, which speak another protocol.
    VOTERS,
    // The directory may hold Kafka's files.
    "log.dir",
    "log.dirs",
    // The key also applies to every other topic.
    "offsets.topic.replication.factor",
    // The key is a URL.
    "remote.log.storage.system.enable",
];

/// The result of a translation.
#[derive(Debug, Default)]
pub(super) struct Translation {
    /// These override the broker's own settings, which they already take into account.
    pub(super) settings: Vec<Setting>,
    /// Names the variables that have no effect.
    pub(super) warning: Option<String>,
}

#[derive(Clone, Copy, Debug)]
struct Variable<'a> {
    name: &'a str,
    value: &'a str,
}

impl Variable<'_> {
    fn origin(self) -> Origin {
        Origin::Environment(self.name.to_owned())
    }

    fn error(self, problem: &str) -> ConfigError {
        ConfigError::Conflict(format!("{}: {problem}", self.origin()))
    }
}

/// The variables by Kafka's names for their settings, such as `num.partitions`.
type Properties<'a> = BTreeMap<String, Variable<'a>>;

/// The variables that are meant for Kafka and have a value, sorted by name.
fn variables(environment: &[(String, String)]) -> Vec<Variable<'_>> {
    let mut variables: Vec<_> = environment
        .iter()
        .map(|(name, value)| Variable { name, value: value.trim() })
        .filter(|Variable { name, value }| {
            let is_for_kafka = |rest| !sources::is_service_discovery_variable(rest, value);
            !value.is_empty() && name.strip_prefix(PREFIX).is_some_and(is_for_kafka)
        })
        .collect();
    variables.sort_by_key(|variable| variable.name);
    variables
}

/// Bitnami's spelling of a setting overrides the other one.
fn properties<'a>(variables: &[Variable<'a>]) -> Properties<'a> {
    let mut properties = Properties::new();
    for prefix in [PREFIX, BITNAMI_PREFIX] {
        for variable in variables {
            if let Some(name) = variable.name.strip_prefix(prefix) {
                properties.insert(name.to_lowercase().replace('_', "."), *variable);
            }
        }
    }
    properties
}

fn names<'a>(variables: impl Iterator<Item = &'a Variable<'a>>) -> Option<String> {
    let names: Vec<_> = variables.map(|variable| variable.name).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

/// The result while the key `kafka-variables` is off.
pub(super) fn ignore(environment: &[(String, String)]) -> Translation {
    let warning = names(variables(environment).iter())
        .map(|names| format!("ignoring Kafka's variables {names}: they apply only with --dev or --{KEY}"));
    Translation { settings: Vec::new(), warning }
}

/// Translates the variables. `own` has the settings of the file, the `CAIRN_` variables and the flags, in rising precedence.
/// `host_name` is advertised for a listener that has no host, as in Kafka.
///
/// # Errors
/// A value is invalid, a listener needs TLS or SASL, or the variables describe several brokers.
pub(super) fn translate(
    environment: &[(String, String)],
    own: &[Setting],
    host_name: &str,
) -> Result<Translation, ConfigError> {
    let variables = variables(environment);
    let properties = properties(&variables);
    let mut translator = Translator { own, settings: Vec::new(), applied: BTreeSet::new() };
    if let Some(voters) = properties.get(VOTERS)
        && voters.value.matches('@').count() > 1
        && translator.own_text("quorum").is_empty()
    {
        return Err(voters.error(
            "Cairn cannot join Kafka's controllers, and each broker would form its own cluster; \
             run one broker, or set CAIRN_QUORUM",
        ));
    }
    translator.add_listeners(&properties, host_name)?;
    translator.add_topic_defaults(&properties)?;
    for (name, variable) in &properties {
        let is_translated =
            !UNTRANSLATED.contains(&name.as_str()) && !endpoints::NAMES.contains(&name.as_str());
        if let Some(key) = kafka_properties::key(name).filter(|_| is_translated) {
            let unit = if name.ends_with(".minutes") { "m" } else { "" };
            translator.add(key, &format!("{}{unit}", variable.value), *variable)?;
        }
    }
    let warning =
        names(variables.iter().filter(|variable| !translator.applied.contains(variable.name))).map(|names| {
            format!(
                "ignoring Kafka's variables {names}: Cairn has no such settings, or its own override them"
            )
        });
    Ok(Translation { settings: translator.settings, warning })
}

struct Translator<'a> {
    own: &'a [Setting],
    settings: Vec<Setting>,
    /// The names of the variables that have an effect.
    applied: BTreeSet<&'a str>,
}

impl<'a> Translator<'a> {
    fn own_setting(&self, key: &str) -> Option<&'a Setting> {
        sources::effective(self.own, key)
    }

    fn own_text(&self, key: &str) -> &'a str {
        self.own_setting(key).map(|setting| &setting.value).and_then(Value::as_str).unwrap_or_default()
    }

    fn push(&mut self, key: &str, text: &str, variable: Variable<'a>) -> Result<(), ConfigError> {
        if let Some(key) = Key::named(key) {
            self.settings.push(sources::setting(key, text, variable.origin())?);
            self.applied.insert(variable.name);
        }
        Ok(())
    }

    /// Sets a key, unless the broker's own configuration does.
    fn add(&mut self, key: &str, text: &str, variable: Variable<'a>) -> Result<(), ConfigError> {
        if self.own_setting(key).is_some() { Ok(()) } else { self.push(key, text, variable) }
    }

    /// One of Kafka's listeners becomes the default listener, and the others join those of the key `listeners`.
    fn add_listeners(&mut self, properties: &Properties<'a>, host_name: &str) -> Result<(), ConfigError> {
        let translated = endpoints::translate(properties, host_name)?;
        let describing = [endpoints::PROTOCOLS, endpoints::CONTROLLERS].map(|name| properties.get(name));
        self.applied.extend(describing.into_iter().flatten().map(|variable| variable.name));
        let Some(endpoints::Endpoints { default, others, bound_by, advertised_by }) = translated else {
            return Ok(());
        };
        let own = self.own_text(listeners::KEY);
        if !listeners::has_kafka_listener(own, cairn_metadata::DEFAULT_LISTENER) {
            self.add("listen-kafka", &default.address, bound_by)?;
            self.add("advertise-kafka", &default.advertised, advertised_by)?;
        }
        let entries: Vec<_> = others
            .iter()
            .filter(|other| !listeners::has_kafka_listener(own, &other.name))
            .map(|other| {
                format!("kafka://{}?name={}&advertise={}", other.address, other.name, other.advertised)
            })
            .collect();
        if !entries.is_empty() {
            self.push(listeners::KEY, &format!("{} {own}", entries.join(" ")), bound_by)?;
            self.applied.insert(advertised_by.name);
        }
        Ok(())
    }

    /// Adds the defaults that the key `topic-defaults` lacks.
    fn add_topic_defaults(&mut self, properties: &Properties<'a>) -> Result<(), ConfigError> {
        let own = topic_defaults::parse(self.own_text(topic_defaults::KEY)).unwrap_or_default();
        let mut pairs = vec![topic_defaults::format(&own)];
        for (name, variable) in properties {
            let Ok(setting) = topic_config::default_setting(name) else { continue };
            // Kafka's brokers ignore a topic-level name, such as `retention.ms`.
            let is_broker_name = setting.broker_name == Some(name.as_str())
                || LARGER_UNITS.iter().any(|(known, ..)| known == name);
            if is_broker_name && !own.contains_key(setting.name) {
                pairs.push(format!("{name}={}", variable.value));
                let text = pairs.join(",");
                // Checking after each variable attributes an error to the right one.
                topic_defaults::parse(&text).map_err(|problem| variable.error(&problem))?;
                self.push(topic_defaults::KEY, &text, *variable)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
