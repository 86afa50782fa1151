//! Formats numbers, times and URLs for pages.

use cairn_values::format::{bytes, counted, duration};
use jiff::Timestamp;
use maud::{Html, ToHtml, html};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::{collections::BTreeMap, fmt::Display};

/// Stands for a value that does not apply.
pub(super) const NONE: &str = "–";
/// Stands for a value that no broker reported.
pub(super) const UNKNOWN: &str = "unknown";

const TIME_UNITS: [(u64, &str); 4] =
    [(86_400_000, "day"), (3_600_000, "hour"), (60_000, "minute"), (1000, "second")];
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// Escapes a name for a path segment or a query.
pub(super) fn escape(name: &str) -> String {
    utf8_percent_encode(name, RESERVED).to_string()
}

pub(super) fn topic_link(name: &str) -> Html {
    html! { a href={ "/console/topics/" (escape(name)) } { (name) } }
}

pub(super) fn group_link(name: &str) -> Html {
    html! { a href={ "/console/group?name=" (escape(name)) } { (name) } }
}

pub(super) fn queue_link(name: &str) -> Html {
    html! { a href={ "/console/queue?name=" (escape(name)) } { (name) } }
}

pub(super) fn function_url(pool: &str, name: &str) -> String {
    format!("/console/functions/{}/{}", escape(pool), escape(name))
}

pub(super) fn broker_link(id: u32, label: impl ToHtml) -> Html {
    html! { a href={ "/console/brokers/" (id) } { (label) } }
}

/// Groups the digits of a whole number.
pub(super) fn number(value: impl Display) -> String {
    let mut text = value.to_string();
    let sign = usize::from(text.starts_with('-'));
    for index in (sign + 1..text.len().saturating_sub(2)).rev().step_by(3) {
        text.insert(index, ',');
    }
    text
}

pub(super) fn known<T>(value: Option<T>, format: impl FnOnce(T) -> String) -> String {
    value.map_or_else(|| UNKNOWN.into(), format)
}

/// Like [`known`], for a table, where an unknown value is set apart.
pub(super) fn measured<T>(value: Option<T>, format: impl FnOnce(T) -> String) -> Html {
    html! { @if let Some(value) = value { (format(value)) } @else { span.unknown { (UNKNOWN) } } }
}

/// Formats an estimate with few digits.
pub(super) fn rounded(value: f64) -> String {
    match value {
        1e9.. => format!("{:.1}B", value / 1e9).replace(".0", ""),
        1e6.. => format!("{:.1}M", value / 1e6).replace(".0", ""),
        100.0.. => number(format!("{value:.0}")),
        1.0.. => format!("{value:.1}").replace(".0", ""),
        _ => format!("{:.2}", value.abs()).trim_end_matches('0').trim_end_matches('.').to_owned(),
    }
}

pub(super) fn list<T: Display>(items: impl IntoIterator<Item = T>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    if items.is_empty() { NONE.into() } else { items.join(", ") }
}

/// Lists the partitions of each topic.
pub(super) fn partitions(topics: &BTreeMap<String, Vec<u32>>) -> Html {
    html! {
        @for (topic, partitions) in topics { div { (topic_link(topic)) " " span.muted { (list(partitions)) } } }
        @if topics.is_empty() { (NONE) }
    }
}

/// Formats a time in UTC with a `strftime` pattern. A producer may choose a time that no calendar has.
pub(super) fn time(time_ms: i64, pattern: &str) -> String {
    Timestamp::from_millisecond(time_ms)
        .map_or_else(|_| format!("{time_ms} ms"), |time| time.strftime(pattern).to_string())
}

pub(super) fn date_time(time_ms: i64) -> String {
    time(time_ms, "%Y-%m-%d %H:%M:%S%.3f")
}

/// Formats the value of a setting that is a duration, a size or no limit.
pub(super) fn readable(name: &str, value: &str) -> Option<String> {
    let number: i64 = value.parse().ok()?;
    if number == i64::MAX || (number == -1 && name.starts_with("retention.")) {
        return Some("unlimited".into());
    }
    match (name.rsplit('.').next()?, u64::try_from(number).ok()?) {
        ("bytes", size) => Some(bytes(size).replace(".0 ", " ")),
        ("ms", ms) => Some(match TIME_UNITS.into_iter().find(|(size, _)| ms >= *size) {
            Some((size, unit)) if ms.is_multiple_of(size) => counted(ms / size, unit),
            _ if ms < 60_000 => format!("{ms} ms"),
            _ => duration(ms),
        }),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_times_and_names() {
        assert_eq!([0, 999, 1000, -100, -1_234_567].map(number), ["0", "999", "1,000", "-100", "-1,234,567"]);
        assert_eq!(
            [date_time(1500), date_time(i64::MAX)],
            ["1970-01-01 00:00:01.500", "9223372036854775807 ms"]
        );
        assert_eq!(escape("a.b/c?d#e {f}%"), "a.b%2Fc%3Fd%23e%20%7Bf%7D%25");
    }

    #[test]
    fn durations_sizes_and_missing_limits_are_readable() {
        let times =
            ["604800000", "5400000", "1500", "0", "-1"].map(|value| readable("retention.ms", value).unwrap());
        assert_eq!(times, ["7 days", "1h 30m", "1500 ms", "0 ms", "unlimited"]);
        assert_eq!(readable("segment.bytes", "268435456").unwrap(), "256 MiB");
        assert_eq!(
            [readable("local.retention.ms", "-2"), readable("min.insync.replicas", "2")],
            [None, None]
        );
    }
}
