//! Configuration errors. Each one names the source of the value and what is allowed, and suggests the nearest key for
//! an unknown name.

use super::keys::{KEYS, Key};
use std::fmt;

/// The source of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The built-in default.
    Default,
    /// A line of the configuration file.
    File {
        /// Path of the file.
        path: String,
        /// Line number, starting at 1.
        line: usize,
    },
    /// An environment variable.
    Environment(String),
    /// A flag.
    Flag(String),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("the default"),
            Self::File { path, line } => write!(f, "{path}:{line}"),
            Self::Environment(name) => write!(f, "environment variable {name}"),
            Self::Flag(name) => write!(f, "flag --{name}"),
        }
    }
}

/// Why a configuration is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// A name that is not a key.
    #[error("{origin}: unknown key {name:?}{}", nearest.as_ref().map(|key| format!("; did you mean {key:?}?")).unwrap_or_default())]
    UnknownKey {
        /// The source of the name.
        origin: Origin,
        /// The unknown name.
        name: String,
        /// The most similar key, if one is close, spelled as that source would spell it.
        nearest: Option<String>,
    },
    /// A value that is invalid for its key.
    #[error("{origin}: {key} is {value:?}; expected {allowed}")]
    Value {
        /// The source of the value.
        origin: Origin,
        /// The key.
        key: &'static str,
        /// The rejected value.
        value: String,
        /// A description of the valid values.
        allowed: String,
    },
    /// An unquoted number or word in the file, for a key that takes a string.
    #[error("{origin}: {key} is {value} without quotes; expected {allowed}, in quotes")]
    Unquoted {
        /// The source of the value.
        origin: Origin,
        /// The key.
        key: &'static str,
        /// The rejected value.
        value: String,
        /// A description of the valid values.
        allowed: String,
    },
    /// The file is not TOML.
    #[error("{path} is not valid TOML: {detail}")]
    Syntax {
        /// Path of the file.
        path: String,
        /// Line, column and what was expected.
        detail: String,
    },
    /// Values that conflict with each other.
    #[error("{0}")]
    Conflict(String),
}

/// Returns the key most similar to `name`, if it is close enough to suggest.
pub(super) fn nearest(name: &str) -> Option<&'static Key> {
    cairn_values::nearest(name, KEYS.iter().map(|key| key.name)).and_then(Key::named)
}
