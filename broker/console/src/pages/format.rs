//! Formats numbers, times and URLs for pages.

use cairn_values::format::duration;
use jiff::Timestamp;
use maud::{Markup, html};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::{collections::BTreeMap, fmt::Display};

/// Stands for a value that is unknown or does not apply.
pub(super) const NONE: &str = "–";

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// Escapes a name for a path segment or a query.
pub(super) fn escape(name: &str) -> String {
    utf8_percent_encode(name, RESERVED).to_string()
}

pub(super) fn topic_link(name: &str) -> Markup {
    html! { a href={ "/console/topics/" (escape(name)) } { (name) } }
}

pub(super) fn group_link(name: &str) -> Markup {
    html! { a href={ "/console/group?name=" (escape(name)) } { (name) } }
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
    value.map_or_else(|| NONE.into(), format)
}

/// Formats the age of the oldest unread record.
pub(super) fn lag_time(lag_ms: Option<u64>) -> String {
    known(lag_ms, duration)
}

pub(super) fn list<T: Display>(items: impl IntoIterator<Item = T>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    if items.is_empty() { NONE.into() } else { items.join(", ") }
}

/// Lists the partitions of each topic.
pub(super) fn partitions(topics: &BTreeMap<String, Vec<u32>>) -> Markup {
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
}
