//! One parser for each kind of value that people type into flags, environment variables and configuration files.
//!
//! Every parser ignores surrounding spaces and does no I/O. A parser rejects an ambiguous form and says why.
//! [`reset`] turns a parsed position into a group's new offsets, for both the command line and the HTTP API.
//! [`mod@file`] decodes users' files, and [`text`] makes values safe to print.

mod address;
pub mod file;
pub mod format;
mod last_records;
mod position;
pub mod quorum;
pub mod reset;
mod secret;
pub mod setting;
mod size;
pub mod text;
mod time;
mod words;

pub use address::address;
pub use last_records::LastRecords;
pub use position::{Position, ProbableTime};
pub use secret::{secret, secret_of_file};
pub use size::size;
pub use time::{duration, seconds_warning, strict_timestamp_ms, timestamp_ms};
pub use words::{boolean, misspelled, nearest};

/// Why a parser rejected a text, and what to write instead. The message does not repeat the text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValueError(String);

impl ValueError {
    fn new(message: impl Into<String>) -> Self {
        Self(message.into())
    }
}

impl std::fmt::Display for ValueError {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for ValueError {}

/// Whether `text` consists of one or more ASCII digits.
fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}
