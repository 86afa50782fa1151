//! Parses each configuration source into validated values that record their origin. Names that are not in the key table
//! are rejected, except for environment variables that resemble no key.

use super::{
    error::{ConfigError, Origin, nearest},
    keys::{DEV_KEY, KEYS, Key, Kind, REMOTE_STORE_KEY},
    listeners, topic_defaults,
    values::{Rejection, Value},
};
use cairn_values::text::syntax_problem;
use toml::de::{DeTable, DeValue};

/// A checked value.
#[derive(Clone, Debug)]
pub(super) struct Setting {
    pub(super) key: &'static Key,
    pub(super) value: Value,
    pub(super) origin: Origin,
}

/// `CAIRN_` variables that are not configuration keys: those of the CLI, and those that the broker reads separately at
/// startup.
const OTHER_VARIABLES: &[&str] = &[
    "CAIRN_BROKER",
    "CAIRN_OUTPUT",
    "CAIRN_PROFILE",
    "CAIRN_PROFILES_FILE",
    "CAIRN_TLS",
    "CAIRN_CA_FILE",
    "CAIRN_CERT_FILE",
    "CAIRN_KEY_FILE",
    "CAIRN_USERNAME",
    "CAIRN_PASSWORD",
    "CAIRN_PASSWORD_FILE",
    "CAIRN_TOKEN_FILE",
    "CAIRN_CONFIG",
    "CAIRN_PRINT_CONFIG",
    "CAIRN_PLANTED_BUG",
];

pub(super) fn setting(key: &'static Key, text: &str, origin: Origin) -> Result<Setting, ConfigError> {
    let allowed = match key.try_parse(text) {
        Ok(value) => return Ok(Setting { key, value, origin }),
        Err(Rejection::NotAllowed) => key.allowed(),
        Err(Rejection::Because(reason)) => format!("{} ({reason})", key.allowed()),
    };
    if key.name == REMOTE_STORE_KEY {
        // The value may contain credentials.
        return Err(ConfigError::Conflict(format!(
            "{origin}: {} is not valid; expected {allowed}",
            key.name
        )));
    }
    Err(ConfigError::Value { origin, key: key.name, value: text.into(), allowed })
}

/// The setting that decides a key, among `settings` in rising precedence.
pub(super) fn effective<'a>(settings: &'a [Setting], key: &str) -> Option<&'a Setting> {
    settings.iter().rfind(|setting| setting.key.name == key)
}

/// Parses a TOML file. Keys are at the top level and are spelled like the flags.
pub(super) fn from_file(path: &str, text: &str) -> Result<Vec<Setting>, ConfigError> {
    let table = DeTable::parse(text).map_err(|error| {
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        let detail = syntax_problem(text, before.matches('\n').count() + 1, &error.to_string().trim_end());
        ConfigError::Syntax { path: path.into(), detail }
    })?;
    let mut settings = Vec::new();
    for (name, value) in table.get_ref() {
        let line = 1 + text.get(..name.span().start).unwrap_or(text).matches('\n').count();
        let origin = Origin::File { path: path.into(), line };
        let name: &str = name.get_ref();
        let Some(key) = Key::named(name) else {
            let nearest = nearest(name).map(|key| key.name.to_owned());
            return Err(ConfigError::UnknownKey { origin, name: name.into(), nearest });
        };
        let value = value.get_ref();
        let Some(given) = as_text(key, value) else {
            let value = value.type_str().to_owned();
            return Err(ConfigError::Value { origin, key: key.name, value, allowed: key.allowed() });
        };
        let needs_quotes = match value {
            // A bare number is a port.
            DeValue::Integer(_) => key.takes_text() && !matches!(key.kind, Kind::Listen | Kind::Advertise),
            DeValue::Boolean(_) => key.takes_text(),
            _ => false,
        };
        if needs_quotes {
            return Err(ConfigError::Unquoted {
                origin,
                key: key.name,
                value: given,
                allowed: key.allowed(),
            });
        }
        settings.push(setting(key, &given, origin)?);
    }
    Ok(settings)
}

/// Converts a TOML value to the text of the equivalent flag. Returns `None` for a type that `key` cannot take.
fn as_text(key: &Key, value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Integer(number) => Some(decimal(number.as_str(), number.radix())),
        DeValue::Boolean(switch) => Some(switch.to_string()),
        DeValue::Array(items)
            if key.kind == Kind::Voters || [listeners::KEY, "extra-data-dirs"].contains(&key.name) =>
        {
            let items: Option<Vec<&str>> = items.iter().map(|item| item.get_ref().as_str()).collect();
            Some(items?.join(if key.name == listeners::KEY { " " } else { "," }))
        }
        DeValue::Table(table) if key.name == topic_defaults::KEY => topic_defaults::from_table("", table),
        _ => None,
    }
}

fn decimal(digits: &str, radix: u32) -> String {
    i64::from_str_radix(digits, radix).map_or_else(|_| digits.to_owned(), |number| number.to_string())
}

/// Whether this is a service discovery variable, which container platforms set for a service named "cairn", "kafka"
/// or similar. `name` lacks its first word. No key has such a name.
pub(super) fn is_service_discovery_variable(name: &str, text: &str) -> bool {
    let words: Vec<&str> = name.split('_').collect();
    let is_service_pair = |pair: &[&str]| match pair {
        ["SERVICE", "HOST" | "PORT"] => true,
        ["PORT", number] => number.parse::<u16>().is_ok(),
        _ => false,
    };
    words.windows(2).any(is_service_pair) || (words.last() == Some(&"PORT") && text.contains("://"))
}

/// Returns the key name that a variable spells, or `None` if the variable is not meant as a key.
fn key_name(variable: &str, text: &str) -> Option<String> {
    let name = variable.strip_prefix("CAIRN_")?;
    let is_other = is_service_discovery_variable(name, text) || OTHER_VARIABLES.contains(&variable);
    (!is_other).then(|| name.to_lowercase().replace('_', "-"))
}

/// Parses the variables that begin with `CAIRN_`. Rejects a misspelled key and skips any other unknown name.
pub(super) fn from_environment(variables: &[(String, String)]) -> Result<Vec<Setting>, ConfigError> {
    let mut settings = Vec::new();
    for (variable, text) in variables {
        let Some(name) = key_name(variable, text) else { continue };
        let origin = Origin::Environment(variable.clone());
        if let Some(key) = Key::named(&name) {
            settings.push(setting(key, text, origin)?);
        } else if let Some(meant) = misspelled(&name) {
            let nearest = Key::named(meant).map(Key::variable);
            return Err(ConfigError::UnknownKey { origin, name: variable.clone(), nearest });
        }
    }
    Ok(settings)
}

/// The key that `name` misspells. `dev` is so short that unrelated names, such as `deb`, resemble it.
fn misspelled(name: &str) -> Option<&'static str> {
    cairn_values::misspelled(name, KEYS.iter().map(|key| key.name).filter(|key| *key != DEV_KEY))
}

/// Returns a warning for each unknown `CAIRN_` variable. The warnings omit the values, which may be secrets.
pub(super) fn environment_warnings(variables: &[(String, String)]) -> Vec<String> {
    let warning = |(variable, text): &(String, String)| {
        let name = key_name(variable, text).filter(|name| Key::named(name).is_none())?;
        let hint =
            nearest(&name).map(|key| format!("; did you mean {}?", key.variable())).unwrap_or_default();
        Some(format!("ignoring the environment variable {variable}, which is not a configuration key{hint}"))
    };
    variables.iter().filter_map(warning).collect()
}
