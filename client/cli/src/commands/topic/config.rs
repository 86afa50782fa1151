//! Reads and prints the values of topic settings with units.

use crate::support::{failure::Failure, table};
pub(crate) use cairn_values::setting::with_exact_unit;

/// Converts a value with a unit, and names the setting in the error.
pub(crate) fn plain_value(key: &str, value: &str) -> Result<String, Failure> {
    cairn_values::setting::plain_value(key, value)
        .map_err(|error| Failure::failed(format!("invalid value '{value}' for {key}: {error}")))
}

/// Appends the value in larger units where that helps, as `604800000 (7d 0h)`.
pub(crate) fn with_units(key: &str, value: &str) -> String {
    let readable = match (key.rsplit('.').next(), value.parse::<i64>().map(u64::try_from)) {
        (Some("ms" | "bytes"), _) if value.parse() == Ok(i64::MAX) => "unlimited".to_owned(),
        (Some("ms"), Ok(Ok(ms @ 1000..))) => table::duration(ms),
        (Some("bytes"), Ok(Ok(bytes @ 1024..))) => table::bytes(bytes),
        _ => return value.to_owned(),
    };
    format!("{value} ({readable})")
}
