//! Parses durations on the command line, such as `90s`, `5m` or `2h`.

use std::{str::FromStr, time::Duration};

/// A duration of at least one second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DurationArg(pub(crate) Duration);

impl FromStr for DurationArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parsed = || {
            let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
            let unit_seconds = match unit {
                "s" => 1,
                "m" => 60,
                "h" => 3600,
                _ => return None,
            };
            let all = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
            let count: u32 = all.then(|| digits.parse().ok()).flatten()?;
            (count > 0).then(|| Self(Duration::from_secs(u64::from(count) * unit_seconds)))
        };
        parsed().ok_or_else(|| "expected a positive integer followed by s, m or h, such as 90s".into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn span_requires_a_unit_and_a_positive_count() {
        assert_eq!("90s".parse(), Ok(DurationArg(Duration::from_secs(90))));
        assert_eq!("5m".parse(), Ok(DurationArg(Duration::from_secs(300))));
        assert_eq!("2h".parse(), Ok(DurationArg(Duration::from_secs(7200))));
        for text in ["", "s", "90", "0s", "-1s", "1.5h", "1d", "é", "99999999999s"] {
            assert!(text.parse::<DurationArg>().is_err(), "{text}");
        }
    }
}
