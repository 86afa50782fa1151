//! Converts between the plain numbers of topic settings and durations or sizes with units. The key's suffix gives the unit.

use crate::support::{failure::Failure, table};
use std::time::Duration;

/// Converts `7d` for a `.ms` key and `1GB` for a `.bytes` key. Any value that does not start with a digit, and any
/// integer, is left for the broker to validate.
pub(crate) fn plain_value(key: &str, value: &str) -> Result<String, Failure> {
    let text = value.trim();
    if !text.starts_with(|first: char| first.is_ascii_digit())
        || text.bytes().all(|byte| byte.is_ascii_digit())
    {
        return Ok(value.to_owned());
    }
    let converted = match key.rsplit('.').next() {
        Some("ms") => {
            cairn_values::duration(text, Duration::from_millis(1)).map(|time| time.as_millis().to_string())
        }
        Some("bytes") => cairn_values::size(text).map(|bytes| bytes.to_string()),
        _ => Ok(value.to_owned()),
    };
    converted.map_err(|error| Failure::failed(format!("invalid value '{value}' for {key}: {error}")))
}

/// Writes the value in the largest unit that [`plain_value`] converts back to it, as `7d`.
pub(crate) fn with_exact_unit(key: &str, value: &str) -> String {
    let units: &[(u64, &str)] = match key.rsplit('.').next() {
        Some("ms") => &[(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1000, "s")],
        Some("bytes") => {
            &[(1 << 30, "GiB"), (1_000_000_000, "GB"), (1 << 20, "MiB"), (1_000_000, "MB"), (1 << 10, "KiB")]
        }
        _ => &[],
    };
    let Ok(number @ 1..) = value.parse::<u64>() else { return value.to_owned() };
    let mut forms = units.iter().map(|(size, unit)| format!("{}{unit}", number / size));
    forms
        .find(|form| plain_value(key, form).is_ok_and(|plain| plain == value))
        .unwrap_or_else(|| value.to_owned())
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
