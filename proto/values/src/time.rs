//! Durations and points in time.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo, civil, fmt::temporal::Pieces};

use crate::{ValueError, format, is_digits};

/// A bare number with fewer digits could be a date (`20261225`) or Unix seconds instead of Unix milliseconds.
const MIN_EPOCH_MS_DIGITS: usize = 12;

/// Parses a duration: `250ms`, `1h30m`, `1.5h`, `7d`, `2 weeks` or ISO 8601's `PT5M`. A day has 24 hours. A whole
/// number without a unit is a multiple of `bare_unit`.
///
/// # Errors
/// Rejects negative durations, months and years, whose length varies, and `1M`, which could be a minute or a month.
pub fn duration(text: &str, bare_unit: Duration) -> Result<Duration, ValueError> {
    let text = text.trim();
    let text = text.strip_prefix('+').unwrap_or(text);
    if !is_digits(text) {
        return duration_with_units(text);
    }
    let nanos = text.parse::<u128>().ok().and_then(|count| count.checked_mul(bare_unit.as_nanos()));
    nanos
        .filter(|nanos| *nanos <= Duration::MAX.as_nanos())
        .map(Duration::from_nanos_u128)
        .ok_or_else(|| ValueError::new("the duration is too long"))
}

fn duration_with_units(text: &str) -> Result<Duration, ValueError> {
    if let Some(count) = text.strip_suffix('M').map(str::trim_end).filter(|count| is_digits(count)) {
        return Err(ValueError::new(format!(
            "the unit M is ambiguous: write {count}m for minutes, or give months in days, such as 30d"
        )));
    }
    let Ok(span) = text.to_ascii_lowercase().parse::<Span>() else {
        return Err(ValueError::new("expected a duration such as 250ms, 30s, 1h30m or 7d"));
    };
    if span.get_years() != 0 || span.get_months() != 0 {
        return Err(ValueError::new("months and years vary in length: write days, such as 30d or 365d"));
    }
    if span.is_negative() {
        return Err(ValueError::new("a duration cannot be negative"));
    }
    span.to_duration(SpanRelativeTo::days_are_24_hours())
        .map(|duration| duration.unsigned_abs())
        .map_err(|error| ValueError::new(format!("the duration is too long: {error}")))
}

/// Parses a point in time into Unix milliseconds. Any form may start with `@`.
///
/// * A date or time: `2026-12-25`, `2026-12-25 10:00`, `2026-12-25T10:00:00+01:00`. Without an offset it is in UTC.
/// * A time relative to `now_ms`: `now`, or `2h`, `-2h` and `2h ago` for two hours earlier.
/// * Unix milliseconds: `@` and any integer, or a bare number of at least 12 digits.
///
/// # Errors
/// Rejects shorter bare numbers and dates such as `01/02/2026`, which are ambiguous.
pub fn timestamp_ms(text: &str, now_ms: i64) -> Result<i64, ValueError> {
    let text = text.trim();
    let (marked, text) = text.strip_prefix('@').map_or((false, text), |rest| (true, rest));
    if let Ok(number) = text.parse::<i64>() {
        return if marked || (is_digits(text) && text.len() >= MIN_EPOCH_MS_DIGITS) {
            Ok(number)
        } else {
            Err(ValueError::new(format!(
                "a bare number is ambiguous: write @{text} for Unix milliseconds, a date as 2026-12-25, or an age as 2h"
            )))
        };
    }
    let lower = text.to_ascii_lowercase();
    if lower == "now" {
        return Ok(now_ms);
    }
    let leading_digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let separator = text.chars().nth(leading_digits);
    if leading_digits == 4 && matches!(separator, Some('-' | '/')) {
        return date_time_ms(&text.replace('/', "-"));
    }
    if leading_digits > 0
        && text.matches(['/', '.', '-']).count() >= 2
        && !text.ends_with(char::is_alphabetic)
    {
        return Err(ValueError::new("the order of day and month is ambiguous: write the date as 2026-12-25"));
    }
    if separator == Some(':') {
        return Err(ValueError::new("a time of day needs a date, such as 2026-12-25T10:00"));
    }
    age_ms(text).map(|age| now_ms.saturating_sub(age))
}

/// Parses a point in time like [`timestamp_ms`].
///
/// # Errors
/// Also rejects `@` with 8 to 10 digits. As milliseconds, these numbers are in early 1970, so the user more likely means
/// Unix seconds or YYYYMMDD.
pub fn strict_timestamp_ms(text: &str, now_ms: i64) -> Result<i64, ValueError> {
    if let Some(number) = text.trim().strip_prefix('@').and_then(|digits| digits.parse::<i64>().ok())
        && (10_000_000..10_000_000_000).contains(&number)
    {
        return Err(ValueError::new(format!(
            "@{number} is {}: for Unix seconds write @{number}000, and write a date as 2026-01-31",
            format::timestamp(number)
        )));
    }
    timestamp_ms(text, now_ms)
}

/// Returns a warning if a record's timestamp has ten digits, as Unix seconds have from 2001 to 2286.
#[must_use]
pub fn seconds_warning(timestamp_ms: i64) -> Option<String> {
    (1_000_000_000..10_000_000_000).contains(&timestamp_ms).then(|| {
        format!(
            "the timestamp {timestamp_ms} looks like seconds: as milliseconds it is in 1970; write {timestamp_ms}000"
        )
    })
}

/// Parses `2h`, `-2h` or `2h ago` into milliseconds.
fn age_ms(text: &str) -> Result<i64, ValueError> {
    let age = text.strip_prefix('-').or_else(|| text.strip_suffix("ago")).unwrap_or(text).trim();
    if !age.starts_with(|first: char| first.is_ascii_digit() || first == 'P') {
        return Err(ValueError::new(
            "expected a time such as 2026-12-25, 2026-12-25T10:00:00Z, 2h (two hours ago) or @UNIX_MILLISECONDS",
        ));
    }
    Ok(i64::try_from(duration_with_units(age)?.as_millis()).unwrap_or(i64::MAX))
}

fn date_time_ms(text: &str) -> Result<i64, ValueError> {
    let upper = text.to_ascii_uppercase();
    let text = upper.strip_suffix("UTC").unwrap_or(&upper).trim_end();
    let text = text.replace(" +", "+").replace(" -", "-").replace(" Z", "Z");
    if text.contains('[') {
        return Err(ValueError::new("time zone names are not supported: write an offset, such as +01:00"));
    }
    let pieces = Pieces::parse(&text).map_err(|error| {
        ValueError::new(format!("expected a date such as 2026-12-25 or 2026-12-25T10:00:00Z: {error}"))
    })?;
    // Civil arithmetic covers all of the year 9999, which `jiff::Timestamp` does not.
    let local = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    let since_epoch = local.duration_since(civil::datetime(1970, 1, 1, 0, 0, 0, 0));
    let offset_seconds = pieces.to_numeric_offset().map_or(0, |offset| offset.seconds());
    Ok(since_epoch.as_secs() * 1000 + i64::from(since_epoch.subsec_millis())
        - i64::from(offset_seconds) * 1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const HOUR: i64 = 3_600_000;
    /// 2026-12-25T10:00:00Z.
    const NOW: i64 = 1_798_192_800_000;

    #[test]
    fn durations_take_units_or_the_bare_unit() {
        for (text, ms) in [
            ("0", 0),
            (" 250 ", 250),
            ("250ms", 250),
            ("30S", 30_000),
            ("1h30m", 5_400_000),
            ("1.5h", 5_400_000),
            ("7d", 604_800_000),
            ("1 week", 604_800_000),
            ("PT5M", 300_000),
            ("18446744073709551615", u64::MAX),
        ] {
            assert_eq!(duration(text, MS), Ok(Duration::from_millis(ms)), "{text}");
        }
        assert_eq!(duration("3", Duration::from_secs(1)), Ok(Duration::from_secs(3)));
    }

    #[test]
    fn rejected_durations_give_the_reason() {
        for (text, reason) in [
            ("1M", "ambiguous"),
            ("1 month", "vary in length"),
            ("1y", "vary in length"),
            ("-5s", "negative"),
            ("99999999999999999999999999", "too long"),
            ("", "expected a duration"),
            ("1GB", "expected a duration"),
        ] {
            let message = duration(text, MS).unwrap_err().to_string();
            assert!(message.contains(reason), "{text}: {message}");
        }
    }

    #[test]
    fn absolute_and_relative_times_are_accepted() {
        for (text, ms) in [
            ("2026-12-25", NOW - 10 * HOUR),
            ("@2026-12-25", NOW - 10 * HOUR),
            ("2026/12/25", NOW - 10 * HOUR),
            ("2026-12-25 10:00", NOW),
            ("2026-12-25 10:00:00 UTC", NOW),
            ("2026-12-25T10:00:00.250Z", NOW + 250),
            ("2026-12-25T10:00:00+01:00", NOW - HOUR),
            ("2026-12-25 10:00:00 -0200", NOW + 2 * HOUR),
            ("@9999-12-31T23:59:59Z", 253_402_300_799_000),
            ("1969-12-31T23:59:59.5Z", -500),
            ("now", NOW),
            ("2h", NOW - 2 * HOUR),
            ("-2h", NOW - 2 * HOUR),
            ("2 hours ago", NOW - 2 * HOUR),
            ("1798192800000", NOW),
            ("@1000", 1000),
            ("@-1000", -1000),
        ] {
            assert_eq!(timestamp_ms(text, NOW), Ok(ms), "{text}");
        }
    }

    #[test]
    fn rejected_times_give_the_reason() {
        for (text, reason) in [
            ("20261225", "ambiguous"),
            ("1798192800", "ambiguous"),
            ("01/02/2026", "day and month"),
            ("10:00:00", "needs a date"),
            ("2026-02-30", "expected a date"),
            ("2026-12-25T10:00[Europe/Paris]", "write an offset"),
            ("+2h", "expected a time"),
            ("soon", "expected a time"),
        ] {
            let message = timestamp_ms(text, NOW).unwrap_err().to_string();
            assert!(message.contains(reason), "{text}: {message}");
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
            assert_eq!(strict_timestamp_ms(text, 0), Ok(expected), "{text}");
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
            assert!(strict_timestamp_ms(text, 0).is_err(), "{text}");
        }
        assert!(strict_timestamp_ms("@1798192800", 0).unwrap_err().to_string().contains("@1798192800000"));
    }

    #[test]
    fn formatting_is_the_inverse_of_parsing() {
        for text in ["2026-11-24T18:37:43.007Z", "0000-01-01T00:00:00.000Z", "1969-12-31T23:59:59.999Z"] {
            assert_eq!(format::timestamp(strict_timestamp_ms(text, 0).unwrap()), text);
        }
        assert_eq!(format::timestamp(253_402_300_799_999), "9999-12-31T23:59:59.999Z");
        for extreme in [i64::MIN, -62_167_219_200_001, 253_402_300_800_000, i64::MAX] {
            assert_eq!(format::timestamp(extreme), format!("{extreme} ms"));
        }
    }
}
