//! Translates the `KAFKA_` variables of the Apache and Confluent images, and Bitnami's `KAFKA_CFG_` variables, into keys.
//! Does no I/O.
//!
//! The variables apply only with the key `kafka-variables`, because an upgrade must not change the retention of a broker that
//! happens to have them. Messages show only the values of translated settings, none of which is a secret.

mod cluster;
mod endpoints;

use super::{
    Config, Key, Kind, Unit, Value,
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
const BROKER_ID: &str = "broker-id";

/// Kafka's settings whose values do not suit the matching key.
const UNTRANSLATED: &[&str] = &[
    // These are the addresses of Kafka's controllers, which speak another protocol.
    cluster::VOTERS,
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
    /// Name the variables that have no effect, or another one than in Kafka.
    pub(super) warnings: Vec<String>,
    /// Names the variables that have an effect.
    pub(super) applied: Option<String>,
    /// The address of each translated listener, and the variable that gave it.
    bound: Vec<(String, Origin)>,
}

impl Translation {
    /// Rejects a translated listener that has the address of one of Cairn's other listeners.
    pub(super) fn check_ports(&self, config: &Config) -> Result<(), ConfigError> {
        for (address, origin) in &self.bound {
            if let Some(other) = endpoints::colliding_variable(address, config) {
                return Err(ConfigError::Conflict(format!(
                    "{origin}: another of Cairn's listeners has the port of {address}; \
                     choose another port, or move that listener with {other}"
                )));
            }
        }
        Ok(())
    }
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
    Translation { warnings: warning.into_iter().collect(), ..Translation::default() }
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
    let mut translator = Translator {
        own,
        settings: Vec::new(),
        applied: BTreeSet::new(),
        adjusted: BTreeMap::new(),
        bound: Vec::new(),
    };
    if translator.own_text("quorum").is_empty() {
        cluster::require_single_node(&properties, host_name)?;
    }
    translator.add_listeners(&properties, host_name)?;
    translator.add_topic_defaults(&properties)?;
    for (name, variable) in &properties {
        let is_translated =
            !UNTRANSLATED.contains(&name.as_str()) && !endpoints::NAMES.contains(&name.as_str());
        if let Some(key) = kafka_properties::key(name).filter(|_| is_translated) {
            translator.add_property(name, key, *variable)?;
        }
    }
    let Translator { settings, applied, adjusted, bound, .. } = translator;
    let ignored = variables
        .iter()
        .filter(|variable| !applied.contains(variable.name) && !adjusted.contains_key(variable.name));
    let warning = names(ignored).map(|names| {
        format!("ignoring Kafka's variables {names}: Cairn has no such settings, or its own override them")
    });
    let mut warnings: Vec<String> = warning.into_iter().collect();
    warnings.extend(adjusted.iter().map(|(name, change)| format!("Kafka's variable {name}: {change}")));
    let applied = names(variables.iter().filter(|variable| applied.contains(variable.name)))
        .map(|names| format!("applying Kafka's variables {names}"));
    Ok(Translation { settings, warnings, applied, bound })
}

/// The nearest number that `key` allows, if `number` is outside its range and may be valid in Kafka.
fn clamp_to_key(key: &Key, number: i64) -> Option<u64> {
    let Kind::Number(min, max) = key.kind else { return None };
    match u64::try_from(number) {
        // In Kafka, a negative timeout never expires.
        Err(_) => (key.name == "kafka-idle-timeout-ms").then_some(max),
        Ok(0) if key.unit() == Unit::Count => None,
        Ok(number) => {
            (key.name != BROKER_ID && !(min..=max).contains(&number)).then_some(number.clamp(min, max))
        }
    }
}

/// Like [`clamp_to_key`], for a topic setting. No retention has a maximum, and a negative `retention.ms` becomes unlimited.
fn clamp_to_topic_setting(setting: &topic_config::Setting, text: &str) -> Option<i64> {
    let topic_config::Kind::Number { min, max } = setting.kind else { return None };
    let number: i64 = text.parse().ok()?;
    let is_valid_in_kafka = number > 0 || setting.name == "retention.ms";
    (is_valid_in_kafka && !(min..=max).contains(&number)).then_some(number.clamp(min, max))
}

struct Translator<'a> {
    own: &'a [Setting],
    settings: Vec<Setting>,
    /// The names of the variables that have an effect.
    applied: BTreeSet<&'a str>,
    /// What Cairn does differently than a variable asks, by the variable's name.
    adjusted: BTreeMap<&'a str, String>,
    bound: Vec<(String, Origin)>,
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

    /// Like [`Self::add`], for Kafka's setting `name`. Brings a number into the key's range.
    fn add_property(&mut self, name: &str, key: &str, variable: Variable<'a>) -> Result<(), ConfigError> {
        if self.own_setting(key).is_some() {
            return Ok(());
        }
        if key == BROKER_ID && variable.value == "-1" {
            self.adjusted.insert(variable.name, "-1 counts as unset".to_owned());
            return Ok(());
        }
        let (unit, factor) = if name.ends_with(".minutes") { ("m", 60_000) } else { ("", 1) };
        let number = variable.value.parse::<i64>().ok().map(|number| number.saturating_mul(factor));
        let text = match Key::named(key).zip(number).and_then(|(key, number)| clamp_to_key(key, number)) {
            Some(clamped) => {
                self.report_clamped(variable, &format!("{key}={clamped}"));
                clamped.to_string()
            }
            None => format!("{}{unit}", variable.value),
        };
        self.push(key, &text, variable)
    }

    fn report_clamped(&mut self, variable: Variable<'a>, pair: &str) {
        self.adjusted.insert(variable.name, format!("the value is outside Cairn's range; using {pair}"));
    }

    /// The host for a listener that is only advertised. The development image cannot set `listen-kafka`, which would
    /// override Kafka's variables, so `listen-grpc` supplies the host.
    fn default_host(&self) -> &'a str {
        ["listen-kafka", "listen-grpc"]
            .into_iter()
            .find_map(|key| self.own_text(key).rsplit_once(':'))
            .map_or(endpoints::LOOPBACK, |(host, _)| host)
    }

    /// One of Kafka's listeners becomes the default listener, and the others join those of the key `listeners`.
    fn add_listeners(&mut self, properties: &Properties<'a>, host_name: &str) -> Result<(), ConfigError> {
        let translated = endpoints::translate(properties, host_name, self.default_host())?;
        let describing = [endpoints::PROTOCOLS, endpoints::CONTROLLERS].map(|name| properties.get(name));
        self.applied.extend(describing.into_iter().flatten().map(|variable| variable.name));
        let Some(endpoints::Endpoints { default, others, unadvertised, bound_by, advertised_by }) =
            translated
        else {
            return Ok(());
        };
        if !unadvertised.is_empty() {
            let change =
                format!("ignoring the listeners that are not advertised: {}", unadvertised.join(", "));
            self.adjusted.insert(bound_by.name, change);
        }
        let own = self.own_text(listeners::KEY);
        if !listeners::has_kafka_listener(own, cairn_metadata::DEFAULT_LISTENER) {
            if self.own_setting("listen-kafka").is_none() {
                self.push("listen-kafka", &default.address, bound_by)?;
                self.bound.push((default.address, bound_by.origin()));
            }
            self.add("advertise-kafka", &default.advertised, advertised_by)?;
        }
        let mut entries = Vec::new();
        for other in others.into_iter().filter(|other| !listeners::has_kafka_listener(own, &other.name)) {
            entries.push(format!(
                "kafka://{}?name={}&advertise={}",
                other.address, other.name, other.advertised
            ));
            self.bound.push((other.address, bound_by.origin()));
        }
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
                let pair = match clamp_to_topic_setting(setting, variable.value) {
                    Some(clamped) => {
                        let pair = format!("{name}={clamped}");
                        self.report_clamped(*variable, &pair);
                        pair
                    }
                    None => format!("{name}={}", variable.value),
                };
                pairs.push(pair);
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
