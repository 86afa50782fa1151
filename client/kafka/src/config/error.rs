//! The errors of a properties file. None repeats a value other than a path, because values may be secrets.

use cairn_values::{ValueError, text::printable};
use std::{fmt::Display, path::Path};

/// Why a properties file cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The file, or a file that it names, cannot be read.
    #[error("cannot read {path}: {reason}")]
    Read {
        /// The file's path.
        path: String,
        /// The operating system's error.
        reason: String,
    },
    /// The file is not in the encoding that its byte order mark names.
    #[error("{0}")]
    Encoding(ValueError),
    /// A line cannot be the setting that it looks like.
    #[error("line {number} of the properties file is invalid: {advice}")]
    Line {
        /// The line's number, counted from 1.
        number: usize,
        /// What to change.
        advice: String,
    },
    /// A setting is missing, invalid or unsupported.
    #[error("{key} {problem}")]
    Invalid {
        /// The setting's name.
        key: &'static str,
        /// What is wrong and what to do. It has several lines if it includes commands.
        problem: String,
    },
    /// The file selects Kerberos.
    #[error(
        "sasl.mechanism is GSSAPI, which is also its default, but Cairn does not support Kerberos: give the link and \
         the clients SCRAM passwords, client certificates or tokens"
    )]
    Kerberos,
}

impl ConfigError {
    pub(super) fn invalid(key: &'static str, problem: impl Display) -> Self {
        Self::Invalid { key, problem: problem.to_string() }
    }

    pub(super) fn read(path: &Path, error: &std::io::Error) -> Self {
        Self::Read { path: printable(&path.to_string_lossy()), reason: error.to_string() }
    }
}

#[expect(clippy::disallowed_methods, reason = "a configured file is not broker data")]
pub(super) fn read_file(path: &Path) -> Result<Vec<u8>, ConfigError> {
    std::fs::read(path).map_err(|error| ConfigError::read(path, &error))
}
