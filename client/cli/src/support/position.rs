//! Adapts positions to `consume --from`, `consume --until` and `group reset-offsets --to`.

use crate::support::{failure::Failure, values};
use cairn_values::{Position, ProbableTime, ValueError, reset::Target};

/// Parses a position. An age counts back from the current time.
pub(crate) fn parse(text: &str) -> Result<Position, ValueError> {
    Position::parse(text, values::now_ms())
}

/// Parses the target of a reset. An age counts back from the current time.
pub(crate) fn parse_target(text: &str) -> Result<Target, ValueError> {
    Target::parse(text, values::now_ms())
}

/// The failure for an offset in `flag` that was probably meant as a time.
pub(crate) fn time_as_offset(flag: &str, probable: &ProbableTime) -> Failure {
    Failure::failed(probable.to_string()).advise(format!(
        "for the time, use {flag} {}; for the end of the log, use {flag} end; for the offset, select a partition that \
         has reached it",
        probable.time
    ))
}
