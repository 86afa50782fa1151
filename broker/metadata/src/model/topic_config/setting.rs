//! One topic setting: how it is found by name, which values it allows, and which of them feature level 1 can read.

use super::{ConfigError, SETTINGS, table::REMOTE_STORAGE_ENABLE};
use cairn_base::levels::{Feature, FeatureLevel};

/// A setting's type and allowed values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// An integer.
    Number {
        /// The minimum, inclusive.
        min: i64,
        /// The maximum, inclusive.
        max: i64,
    },
    /// A gzip level: 1 to 9, or -1 for the codec's default.
    GzipLevel,
    /// A decimal from 0 to 1.
    Ratio,
    /// `true` or `false`.
    Boolean,
    /// One of these words.
    Choice(&'static [&'static str]),
    /// One or more of these words, separated by commas.
    List(&'static [&'static str]),
    /// Like [`Kind::List`], or empty.
    OptionalList(&'static [&'static str]),
    /// `PARTITION:BROKER` pairs separated by commas, or `*`, or empty.
    Replicas,
    /// A Kafka version, such as `2.8` or `3.0-IV1`.
    Version,
}

/// One setting.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// Kafka's name, or ours where Kafka has none.
    pub name: &'static str,
    /// The name of the setting's cluster-wide default; `None` if only a topic can set it.
    pub broker_name: Option<&'static str>,
    /// The type and allowed values.
    pub kind: Kind,
    /// The built-in default, as a user would write it.
    pub default: &'static str,
    /// One sentence, with the unit.
    pub documentation: &'static str,
    /// The values that feature level 1 allows; `None` if that level does not know the setting.
    pub level_one: Option<Kind>,
    /// The feature that allows the setting with all of its values.
    pub feature: Feature,
    /// Whether descriptions omit the setting unless it is set. Kafka 4 lacks or hides such a setting.
    pub is_hidden: bool,
}

/// Looks up a setting by its topic-level name.
pub fn find(name: &str) -> Option<&'static Setting> {
    SETTINGS.iter().find(|setting| setting.name == name)
}

/// Like [`find`].
///
/// # Errors
/// No setting has that name. The error suggests a similar one.
pub fn setting(name: &str) -> Result<&'static Setting, ConfigError> {
    find(name).ok_or_else(|| {
        let by_broker_name = SETTINGS.iter().find(|setting| setting.broker_name == Some(name));
        let nearest = || cairn_values::nearest(name, SETTINGS.iter().map(|setting| setting.name));
        ConfigError::Unknown {
            name: truncated(name),
            nearest: by_broker_name.map(|setting| setting.name).or_else(nearest),
        }
    })
}

/// Returns the form in which the metadata stores `value`: without surrounding spaces, and a boolean in lower case.
/// Does not validate the name or the value.
pub fn normalize(name: &str, value: &str) -> String {
    match find(name).map(|setting| setting.kind) {
        Some(Kind::Boolean) => value.trim().to_ascii_lowercase(),
        Some(Kind::List(_) | Kind::OptionalList(_) | Kind::Replicas) => {
            items(value).collect::<Vec<_>>().join(",")
        }
        _ => value.trim().to_owned(),
    }
}

/// Rejects a setting, or a value of it, that `level` does not allow. A reset has no `value`. Unknown names and invalid
/// values pass, because [`Setting::check`] rejects them at every level.
pub(crate) fn check_level(name: &str, value: Option<&str>, level: FeatureLevel) -> Result<(), ConfigError> {
    if name == REMOTE_STORAGE_ENABLE && value == Some("true") && !level.allows(Feature::Tiering) {
        let subject = format!("tiered storage ({name}=true)");
        return Err(ConfigError::NeedsLevel { subject, needed: Feature::Tiering.level(), level });
    }
    let Some(setting) = find(name).filter(|setting| !level.allows(setting.feature)) else { return Ok(()) };
    let subject = match (setting.level_one, value) {
        (None, _) => name.to_owned(),
        (Some(kind), Some(value)) if !kind.allows(value) && setting.kind.allows(value) => {
            format!("{name} = {:?}", truncated(value))
        }
        _ => return Ok(()),
    };
    Err(ConfigError::NeedsLevel { subject, needed: setting.feature.level(), level })
}

impl Setting {
    /// Validates a [normalized](normalize) value for this setting.
    ///
    /// # Errors
    /// The value is invalid.
    pub fn check(&self, value: &str) -> Result<(), ConfigError> {
        if self.kind.allows(value) {
            return Ok(());
        }
        Err(ConfigError::Value { name: self.name, value: truncated(value), allowed: self.kind.describe() })
    }
}

impl Kind {
    fn allows(self, value: &str) -> bool {
        let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        match self {
            Self::Number { min, max } => value.parse().is_ok_and(|number: i64| (min..=max).contains(&number)),
            Self::GzipLevel => matches!(value.parse::<i64>(), Ok(-1 | 1..=9)),
            Self::Ratio => millionths(value).is_some(),
            Self::Boolean => matches!(value, "true" | "false"),
            Self::Choice(words) => words.contains(&value),
            Self::List(words) => items(value).all(|item| words.contains(&item)),
            Self::OptionalList(words) => value.is_empty() || Self::List(words).allows(value),
            Self::Replicas => {
                let is_pair =
                    |item: &str| item.split_once(':').is_some_and(|(a, b)| is_digits(a) && is_digits(b));
                value == "*" || items(value).all(|item| item.is_empty() || is_pair(item))
            }
            Self::Version => {
                let (numbers, step) = value.split_once("-IV").unwrap_or((value, "0"));
                numbers.contains('.') && numbers.split('.').all(is_digits) && is_digits(step)
            }
        }
    }

    fn describe(self) -> String {
        match self {
            Self::Number { min, max } => format!("a whole number from {min} to {max}"),
            Self::GzipLevel => "a whole number from 1 to 9, or -1".into(),
            Self::Ratio => "a decimal from 0 to 1".into(),
            Self::Boolean => "true or false".into(),
            Self::Choice(words) => words.join(" or "),
            Self::List(words) | Self::OptionalList(words) => {
                format!("{}, or several of them separated by commas", words.join(" or "))
            }
            Self::Replicas => "PARTITION:BROKER pairs separated by commas, or *".into(),
            Self::Version => "a Kafka version such as 3.0-IV1".into(),
        }
    }
}

/// Shortens a client's text, which may have any length, for an error message.
pub(super) fn truncated(text: &str) -> String {
    text.chars().take(64).collect()
}

/// Splits a comma-separated list and trims each item.
pub(super) fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim)
}

/// A decimal from 0 to 1 in millionths, rounded.
pub(super) fn millionths(decimal: &str) -> Option<u32> {
    let ratio = decimal.parse::<f64>().ok().filter(|ratio| (0.0..=1.0).contains(ratio))?;
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "0 to a million")]
    Some((ratio * 1e6).round() as u32)
}
