//! Adapts the parsers of `cairn-values` to the command line, and formats timestamps.

use jiff::{SignedDuration, Timestamp, civil::date};
use std::{ops::RangeInclusive, str::FromStr, time::Duration};

/// The default port of the gRPC listener.
const GRPC_PORT: u16 = 9095;
/// The longest duration. Adding it to the current time cannot overflow.
const DURATION_MAX: Duration = Duration::from_secs(u32::MAX as u64 * 3600);

/// A positive duration that was written with a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DurationArg(pub(crate) Duration);

impl FromStr for DurationArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Ok(count) = text.trim().parse::<u64>() {
            return Err(format!("a number without a unit is ambiguous: write {count}s or {count}ms"));
        }
        duration(text, Duration::from_secs(1), Duration::from_millis(1)..=DURATION_MAX).map(Self)
    }
}

/// Parses a duration within `range`. A number without a unit is a multiple of `bare_unit`.
pub(crate) fn duration(
    text: &str,
    bare_unit: Duration,
    range: RangeInclusive<Duration>,
) -> Result<Duration, String> {
    let duration = cairn_values::duration(text, bare_unit).map_err(|error| error.to_string())?;
    if range.contains(&duration) {
        return Ok(duration);
    }
    Err(format!("expected a duration from {:?} to {:?}", range.start(), range.end()))
}

/// Parses a size within `range`.
pub(crate) fn size(text: &str, range: RangeInclusive<u32>) -> Result<u32, String> {
    let bytes = cairn_values::size(text).map_err(|error| error.to_string())?;
    let in_range = u32::try_from(bytes).ok().filter(|bytes| range.contains(bytes));
    in_range.ok_or_else(|| format!("expected a size from {} to {} bytes", range.start(), range.end()))
}

/// Normalizes a broker's address to `HOST:PORT`.
pub(crate) fn address(text: &str) -> Result<String, String> {
    let address = cairn_values::address(text, GRPC_PORT).map_err(|error| error.to_string())?;
    if address.ends_with(":0") { Err("the port must be from 1 to 65535".into()) } else { Ok(address) }
}

/// Parses a date, a time or an age into Unix milliseconds.
pub(crate) fn timestamp_ms(text: &str, now_ms: i64) -> Result<i64, String> {
    // As milliseconds, these numbers are in early 1970. The user more likely means Unix seconds or YYYYMMDD.
    if let Some(number) = text.trim().strip_prefix('@').and_then(|digits| digits.parse::<i64>().ok())
        && (10_000_000..10_000_000_000).contains(&number)
    {
        return Err(format!(
            "@{number} is {}: for Unix seconds write @{number}000, and write a date as 2026-01-31",
            format_timestamp(number)
        ));
    }
    cairn_values::timestamp_ms(text, now_ms).map_err(|error| error.to_string())
}

/// The current time in Unix milliseconds.
pub(crate) fn now_ms() -> i64 {
    Timestamp::now().as_millisecond()
}

/// Formats a timestamp as RFC 3339 in UTC with milliseconds. A time outside the years 0 to 9999 is printed as a number.
pub(crate) fn format_timestamp(timestamp_ms: i64) -> String {
    // `Timestamp` does not reach the end of the year 9999, but `DateTime` does.
    match date(1970, 1, 1).at(0, 0, 0, 0).checked_add(SignedDuration::from_millis(timestamp_ms)) {
        Ok(time) if time.year() >= 0 => format!("{time:.3}Z"),
        _ => format!("{timestamp_ms} ms"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_requires_a_unit_and_a_positive_count() {
        for (text, ms) in
            [("90s", 90_000), ("5m", 300_000), ("1h30m", 5_400_000), ("1d", 86_400_000), ("250ms", 250)]
        {
            assert_eq!(text.parse(), Ok(DurationArg(Duration::from_millis(ms))), "{text}");
        }
        for text in ["", "s", "90", "0s", "-1s", "é", "999999999999999999s"] {
            assert!(text.parse::<DurationArg>().is_err(), "{text}");
        }
    }

    #[test]
    fn known_timestamps_parse() {
        // Checked against `date -d … +%s`.
        for (text, expected) in [
            ("1970-01-01T00:00:00Z", 0),
            ("2026-11-24T18:37:43Z", 1_795_545_463_000),
            ("2000-02-29T12:00:00.5+01:00", 951_822_000_500),
            ("1969-12-31t23:59:59.999z", -1),
            ("2024-05-01T00:00:00.1239Z", 1_714_521_600_123),
        ] {
            assert_eq!(timestamp_ms(text, 0), Ok(expected), "{text}");
        }
    }

    #[test]
    fn invalid_and_ambiguous_timestamps_are_rejected() {
        for text in [
            "",
            "2024",
            "2024-05-01T10:00:00Zx",
            "2023-02-29T00:00:00Z",
            "1900-02-29T00:00:00Z",
            "2024-13-01T00:00:00Z",
            "2024-01-01T24:00:00Z",
            "2024-01-01T00:60:00Z",
            "2024-01-01T00:00:61Z",
            "@20261225",
        ] {
            assert!(timestamp_ms(text, 0).is_err(), "{text}");
        }
        assert!(timestamp_ms("@1798192800", 0).unwrap_err().contains("@1798192800000"));
    }

    #[test]
    fn formatting_is_the_inverse_of_parsing() {
        for text in ["2026-11-24T18:37:43.007Z", "0000-01-01T00:00:00.000Z", "1969-12-31T23:59:59.999Z"] {
            assert_eq!(format_timestamp(timestamp_ms(text, 0).unwrap()), text);
        }
        assert_eq!(format_timestamp(253_402_300_799_999), "9999-12-31T23:59:59.999Z");
        for extreme in [i64::MIN, -62_167_219_200_001, 253_402_300_800_000, i64::MAX] {
            assert_eq!(format_timestamp(extreme), format!("{extreme} ms"));
        }
    }
}
