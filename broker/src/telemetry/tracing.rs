//! Tracing output on stderr, as text or JSON. The command line initializes it once per process; a broker started inside
//! a test uses that test's subscriber.

use super::filter;
use std::io::{IsTerminal as _, stderr};
use tracing_subscriber::fmt;

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// Initializes tracing for this process.
///
/// # Errors
/// Fails if the directives are invalid or tracing is already initialized.
pub fn start(format: Format, directives: &str) -> Result<(), String> {
    let filter =
        filter::parse(directives).map_err(|reason| format!("log-level is {directives:?}: {reason}"))?;
    let log = fmt().with_env_filter(filter).with_writer(stderr).with_target(false).with_ansi(has_colours());
    match format {
        Format::Text => log.try_init(),
        Format::Json => log.json().try_init(),
    }
    .map_err(|error| format!("cannot initialize logging: {error}"))
}

/// Uses colours only on a terminal, and only if `NO_COLOR` is unset or empty.
fn has_colours() -> bool {
    stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|set| set.is_empty())
}
