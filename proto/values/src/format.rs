//! Formats counts, sizes, durations and times for people.

use jiff::{SignedDuration, civil::date};

/// `1 line`, `2 lines`.
pub fn counted(count: u64, noun: &str) -> String {
    if count == 1 { format!("1 {noun}") } else { format!("{count} {noun}s") }
}

/// A byte count in the largest unit that keeps it at least 1, as `1.5 GiB`.
pub fn bytes(count: u64) -> String {
    const UNITS: [&str; 6] = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    if count < 1024 {
        return format!("{count} B");
    }
    #[expect(clippy::cast_precision_loss, reason = "one decimal is shown")]
    let mut value = count as f64;
    let mut unit = "B";
    for larger in UNITS {
        if value < 1024.0 {
            break;
        }
        value /= 1024.0;
        unit = larger;
    }
    format!("{value:.1} {unit}")
}

/// Milliseconds as `3d 4h`, `4h 5m`, `5m 6s` or `6s`.
pub fn duration(duration_ms: u64) -> String {
    let seconds = duration_ms / 1000;
    let days = seconds / 86_400;
    let hours = seconds / 3600 % 24;
    let minutes = seconds / 60 % 60;
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds}s"),
        (0, 0, _) => format!("{minutes}m {}s", seconds % 60),
        (0, ..) => format!("{hours}h {minutes}m"),
        _ => format!("{days}d {hours}h"),
    }
}

/// A rate as `1.5 KiB/s`. Without traffic, the time since the last use as `5m 6s ago`, or `waiting` within a second of it.
pub fn activity(bytes_per_second: u64, idle_ms: u64) -> String {
    match (bytes_per_second, idle_ms) {
        (0, ..1000) => "waiting".into(),
        (0, _) => format!("{} ago", duration(idle_ms)),
        _ => format!("{}/s", bytes(bytes_per_second)),
    }
}

/// Formats a timestamp as RFC 3339 in UTC with milliseconds. A time outside the years 0 to 9999 is printed as a number.
pub fn timestamp(timestamp_ms: i64) -> String {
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
    fn counts_sizes_and_durations() {
        assert_eq!([counted(0, "line"), counted(1, "line")], ["0 lines", "1 line"]);
        assert_eq!(bytes(0), "0 B");
        assert_eq!(bytes(1023), "1023 B");
        assert_eq!(bytes(1536), "1.5 KiB");
        assert_eq!(bytes(1 << 30), "1.0 GiB");
        assert_eq!(bytes(u64::MAX), "16.0 EiB");
        assert_eq!(duration(999), "0s");
        assert_eq!(duration(61_000), "1m 1s");
        assert_eq!(duration(3_600_000), "1h 0m");
        assert_eq!(duration(90_000_000), "1d 1h");
        assert_eq!(
            [activity(1536, 0), activity(0, 999), activity(0, 61_000)],
            ["1.5 KiB/s", "waiting", "1m 1s ago"]
        );
    }
}
