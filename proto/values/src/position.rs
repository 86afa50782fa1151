//! Parses a position in a partition, and recognizes an offset that was probably meant as a time.

use crate::{ValueError, is_digits, strict_timestamp_ms};
use std::fmt;

/// A position. It is resolved separately for each partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    /// The oldest retained record.
    Beginning,
    /// The end of the log, after the newest record.
    End,
    /// An absolute offset.
    Offset(i64),
    /// N records before the end.
    Last(u64),
    /// The first record at or after this timestamp, in milliseconds since the Unix epoch.
    Time(i64),
}

impl Position {
    /// Parses a position. An age such as `2h` counts back from `now_ms`.
    ///
    /// # Errors
    /// Rejects unknown and ambiguous forms, and lists the valid ones.
    pub fn parse(text: &str, now_ms: i64) -> Result<Self, ValueError> {
        let text = text.trim();
        let too_large = |_| ValueError::new(format!("the number is too large: at most {}", i64::MAX));
        match (text.to_ascii_lowercase().as_str(), text.strip_prefix('-')) {
            ("beginning" | "earliest" | "start" | "oldest", _) => Ok(Self::Beginning),
            ("end" | "latest" | "newest", _) => Ok(Self::End),
            _ if is_digits(text) => text.parse().map(Self::Offset).map_err(too_large),
            (_, Some(count)) if is_digits(count) => {
                count.parse::<i64>().map(|count| Self::Last(count.unsigned_abs())).map_err(too_large)
            }
            _ => strict_timestamp_ms(text, now_ms).map(Self::Time).map_err(|reason| {
                ValueError::new(format!("{reason}\nA position is beginning, end, an offset like 42, -N, a time like 2026-01-31T09:30:00Z, or an age like 2h"))
            }),
        }
    }
}

/// An offset that no partition has reached, and that is also a recent time, such as `20260131`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbableTime {
    /// The number that the user gave.
    pub offset: i64,
    /// The position that selects the time, such as `2026-01-31`.
    pub time: String,
}

impl ProbableTime {
    /// Checks an offset against the end offsets of the selected partitions. An offset that one of them has reached is
    /// real, whatever its digits.
    pub fn detect(offset: i64, ends: impl IntoIterator<Item = i64>, now_ms: i64) -> Option<Self> {
        if offset <= ends.into_iter().max()? {
            return None;
        }
        as_time(offset, now_ms).map(|time| Self { offset, time })
    }
}

impl fmt::Display for ProbableTime {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "offset {} is beyond the end of every partition and looks like a time", self.offset)
    }
}

/// If an offset is also a recent date in the form YYYYMMDD, in Unix seconds or in Unix milliseconds, returns the position
/// that selects that time.
fn as_time(offset: i64, now_ms: i64) -> Option<String> {
    const YEAR_MS: i64 = 365 * 86_400_000;
    let date = format!("{}-{:02}-{:02}", offset / 10_000, offset / 100 % 100, offset % 100);
    let is_recent = |time_ms| (now_ms - 10 * YEAR_MS..now_ms + YEAR_MS).contains(&time_ms);
    [date, format!("@{offset}000"), format!("@{offset}")]
        .into_iter()
        .find(|text| strict_timestamp_ms(text, now_ms).is_ok_and(is_recent))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-12-25T10:00:00Z.
    const NOW_MS: i64 = 1_798_192_800_000;

    #[test]
    fn every_form_parses() {
        for (text, expected) in [
            ("beginning", Position::Beginning),
            ("EARLIEST", Position::Beginning),
            ("end", Position::End),
            ("latest", Position::End),
            ("0", Position::Offset(0)),
            ("9223372036854775807", Position::Offset(i64::MAX)),
            ("-3", Position::Last(3)),
            ("-0", Position::Last(0)),
            ("@1970-01-01T00:00:01Z", Position::Time(1000)),
            ("2026-12-25T10:00:00Z", Position::Time(NOW_MS)),
            ("@2026-12-25", Position::Time(NOW_MS - 36_000_000)),
            ("@1798192800000", Position::Time(NOW_MS)),
            ("90s", Position::Time(NOW_MS - 90_000)),
            ("2h", Position::Time(NOW_MS - 7_200_000)),
            ("1d", Position::Time(NOW_MS - 86_400_000)),
        ] {
            assert_eq!(Position::parse(text, NOW_MS), Ok(expected), "{text}");
        }
    }

    #[test]
    fn parse_errors_list_the_valid_forms() {
        for text in ["", "-", "--1", "+1", "1.5", "soon", "- 1", "0x1", "@yesterday"] {
            assert!(Position::parse(text, NOW_MS).unwrap_err().to_string().contains("beginning"), "{text}");
        }
        assert!(Position::parse("9223372036854775808", NOW_MS).unwrap_err().to_string().contains("at most"));
    }

    #[test]
    fn only_recent_times_are_recognized_in_offsets() {
        assert_eq!(as_time(20_261_225, NOW_MS).as_deref(), Some("2026-12-25"));
        assert_eq!(as_time(1_798_192_800, NOW_MS).as_deref(), Some("@1798192800000"));
        assert_eq!(as_time(NOW_MS, NOW_MS).as_deref(), Some("@1798192800000"));
        for offset in [0, 42, 20_000_000, 99_999_999, 1_000_000_000, 2_147_483_647, i64::MAX] {
            assert_eq!(as_time(offset, NOW_MS), None, "{offset}");
        }
    }
}
