//! Parses the value of a key. Flags, environment variables and the file all use these parsers.

use super::{
    addresses, host_name,
    keys::{Key, Kind, REMOTE_STORE_KEY},
    listeners, topic_defaults,
};
use crate::telemetry::filter;
use serde::Serialize;
use std::time::Duration;

/// The validated value of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Value {
    /// Text, a path, an address or a fixed word.
    Text(String),
    /// The value of a [`Kind::Switch`].
    Switch(bool),
    /// The value of a [`Kind::Number`]. Sizes are in bytes and durations in milliseconds.
    Number(u64),
}

impl Value {
    /// Returns the text, or `None` for another variant.
    pub fn as_str(&self) -> Option<&str> {
        if let Self::Text(text) = self { Some(text) } else { None }
    }

    /// Returns the text, or `None` for another variant.
    pub fn into_string(self) -> Option<String> {
        if let Self::Text(text) = self { Some(text) } else { None }
    }

    /// Returns the switch, or `None` for another variant.
    pub fn to_bool(&self) -> Option<bool> {
        if let Self::Switch(switch) = self { Some(*switch) } else { None }
    }

    /// Returns the number, or `None` for another variant.
    pub fn to_u128(&self) -> Option<u128> {
        if let Self::Number(number) = self { Some(u128::from(*number)) } else { None }
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<bool> for Value {
    fn from(switch: bool) -> Self {
        Self::Switch(switch)
    }
}

impl From<u64> for Value {
    fn from(number: u64) -> Self {
        Self::Number(number)
    }
}

/// Why a key does not allow a value.
#[derive(Debug)]
pub(super) enum Rejection {
    /// [`Key::allowed`] is explanation enough.
    NotAllowed,
    /// The parser's own explanation.
    Because(String),
}

impl From<cairn_values::ValueError> for Rejection {
    fn from(error: cairn_values::ValueError) -> Self {
        Self::Because(error.to_string())
    }
}

/// What a [`Kind::Number`] measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    Count,
    Bytes,
    Milliseconds,
}

impl Unit {
    fn parse(self, text: &str) -> Result<u64, Rejection> {
        match self {
            Self::Count => text.parse().or(Err(Rejection::NotAllowed)),
            Self::Bytes => Ok(cairn_values::size(text)?),
            Self::Milliseconds => {
                let duration = cairn_values::duration(text, Duration::from_millis(1))?;
                if !duration.subsec_nanos().is_multiple_of(1_000_000) {
                    return Err(Rejection::Because("the smallest unit is 1ms".into()));
                }
                u64::try_from(duration.as_millis()).or(Err(Rejection::NotAllowed))
            }
        }
    }

    /// Formats `number` in the largest unit that divides it.
    fn format(self, number: u64) -> String {
        let units: &[(u64, &str)] = match self {
            Self::Count => &[],
            Self::Bytes => &[(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")],
            Self::Milliseconds => {
                &[(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s"), (1, "ms")]
            }
        };
        match units.iter().find(|(factor, _)| number > 0 && number.is_multiple_of(*factor)) {
            Some((factor, unit)) => format!("{}{unit}", number / factor),
            None => number.to_string(),
        }
    }

    fn describe_range(self, min: u64, max: u64) -> String {
        let noun = match self {
            Self::Count => "a whole number",
            Self::Bytes => "a size",
            Self::Milliseconds => "a duration",
        };
        match (min, max == i64::MAX.unsigned_abs()) {
            (0, true) => noun.into(),
            (_, true) => format!("{noun} of at least {}", self.format(min)),
            (_, false) => format!("{noun} from {} to {}", self.format(min), self.format(max)),
        }
    }
}

impl Key {
    /// Describes the allowed values, for help and errors.
    pub fn allowed(&self) -> String {
        match self.kind {
            Kind::Text if self.name == "log-level" => "a level or a filter".into(),
            Kind::Text if self.name == topic_defaults::KEY => {
                "NAME=VALUE pairs with commas between them".into()
            }
            Kind::Text if self.name == listeners::KEY => {
                "PROTOCOL://HOST:PORT?OPTIONS, with spaces between them".into()
            }
            Kind::Text if self.name == REMOTE_STORE_KEY => "an s3://, gs://, az:// or file:// URL".into(),
            Kind::Text => "text".into(),
            Kind::Path => "a path".into(),
            Kind::Listen => "HOST:PORT or off".into(),
            Kind::Advertise => "HOST:PORT".into(),
            Kind::Voters => "ID@HOST:PORT of one, three or five brokers, with commas between them".into(),
            Kind::Name => "a name without white space".into(),
            Kind::Switch => "true or false".into(),
            Kind::OneOf(words) => words.join(" or "),
            Kind::Number(min, max) if self.name == host_name::KEY => {
                format!("{}, or {}", self.unit().describe_range(min, max), host_name::VALUE)
            }
            Kind::Number(min, max) => self.unit().describe_range(min, max),
        }
    }

    /// Parses a value as typed. Returns `None` if this key does not allow it.
    pub fn parse(&self, text: &str) -> Option<Value> {
        self.try_parse(text).ok()
    }

    /// The unit that the key's name states.
    pub(crate) fn unit(&self) -> Unit {
        if self.name.ends_with("-ms") || self.name.contains("-ms-") {
            Unit::Milliseconds
        } else if self.name.contains("-bytes") {
            Unit::Bytes
        } else {
            Unit::Count
        }
    }

    /// The default in its most readable form, such as `16MiB`.
    pub(crate) fn readable_default(&self) -> String {
        self.default.parse().map_or_else(|_| self.default.to_owned(), |number| self.unit().format(number))
    }

    pub(super) fn try_parse(&self, text: &str) -> Result<Value, Rejection> {
        let trimmed = text.trim();
        let value = match self.kind {
            Kind::Text if self.name == topic_defaults::KEY => {
                Some(topic_defaults::format(&topic_defaults::parse(text).map_err(Rejection::Because)?).into())
            }
            Kind::Text if self.name == listeners::KEY => Some(listeners::normalize(text)?.into()),
            Kind::Text | Kind::Path if text.is_empty() => self.default.is_empty().then(|| text.into()),
            Kind::Text if self.name == "log-level" => {
                filter::parse(text).map_err(Rejection::Because)?;
                Some(text.into())
            }
            Kind::Text if self.name == REMOTE_STORE_KEY => {
                trimmed.parse::<cairn_objects::Location>().map_err(Rejection::Because)?;
                Some(trimmed.into())
            }
            Kind::Text | Kind::Path => Some(text.into()),
            Kind::Listen => Some(addresses::listener(trimmed, addresses::default_port(self.name))?.into()),
            Kind::Advertise => Some(addresses::advertised(trimmed)?.into()),
            Kind::Voters => Some(addresses::quorum(trimmed)?.into()),
            Kind::Name => {
                (!trimmed.contains(char::is_whitespace) && trimmed.len() <= 255).then(|| trimmed.into())
            }
            Kind::Switch => cairn_values::boolean(text).ok().map(Value::from),
            Kind::OneOf(words) => {
                words.iter().find(|word| word.eq_ignore_ascii_case(trimmed)).map(|word| (*word).into())
            }
            Kind::Number(..)
                if self.name == host_name::KEY && trimmed.eq_ignore_ascii_case(host_name::VALUE) =>
            {
                Some(Value::Number(host_name::broker_id().map_err(Rejection::Because)?.into()))
            }
            Kind::Number(min, max) => {
                let amount = trimmed.strip_suffix("/s").filter(|_| self.name.ends_with("-per-second"));
                let number = self.unit().parse(amount.unwrap_or(trimmed))?;
                (min..=max).contains(&number).then(|| number.into())
            }
        };
        value.ok_or(Rejection::NotAllowed)
    }
}
