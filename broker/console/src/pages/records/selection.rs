//! The form that selects records, and the checks of its fields. Does no I/O.

use super::search::TextSearch;
use crate::{
    pages::{
        condition::Condition,
        format::{date_time, escape},
    },
    reader::{PARTITIONS_MAX, parse_partitions},
};
use cairn_values::Position;
use maud::{Html, html};
use serde::Deserialize;

const EXAMPLE: &str = r#".amount > 100 and .region == "eu""#;

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(in crate::pages) struct RecordsQuery {
    /// Reads forwards from here. Without it, the page reads backwards from the end.
    pub(super) from: String,
    pub(super) partitions: String,
    /// Only the records of this key.
    pub(super) key: String,
    pub(super) filter: String,
    /// A [`Condition`] on the value.
    pub(super) condition: String,
    /// Continues forwards.
    pub(super) cursor: Option<String>,
    /// Continues backwards.
    pub(super) before: Option<String>,
    /// Set by the live tail: whether to wait for new records.
    pub(super) tail: Option<bool>,
}

/// The fields of a [`RecordsQuery`], parsed.
pub(super) struct Selection {
    pub(super) text: Option<TextSearch>,
    pub(super) condition: Option<Condition>,
    /// The chosen partitions, or else the first ones that one reader can have.
    pub(super) partitions: Vec<u32>,
    /// From, if it is an offset.
    pub(super) offset: Option<i64>,
}

/// A field that the user must correct.
pub(super) struct Mistake {
    pub(super) field: &'static str,
    pub(super) message: String,
}

impl RecordsQuery {
    pub(super) fn is_backward(&self) -> bool {
        self.from.trim().is_empty() && self.cursor.is_none()
    }

    pub(super) fn is_search(&self) -> bool {
        !self.key.is_empty() || !self.filter.trim().is_empty() || !self.condition.trim().is_empty()
    }

    /// The cursor of a request that continues an earlier one.
    pub(super) fn continuation(&self) -> Option<&str> {
        self.cursor.as_deref().or(self.before.as_deref())
    }

    pub(super) fn has_partitions(&self) -> bool {
        !self.partitions.trim().is_empty()
    }

    /// The query that selects the same records, newest first.
    pub(super) fn newest(&self) -> String {
        format!(
            "?partitions={}&key={}&filter={}&condition={}",
            escape(&self.partitions),
            escape(&self.key),
            escape(&self.filter),
            escape(&self.condition)
        )
    }

    /// Checks the fields against a topic with `count` partitions.
    pub(super) fn parse(&self, topic: &str, count: usize, now_ms: i64) -> Result<Selection, Mistake> {
        let mistake = |field| move |message| Mistake { field, message };
        let condition = Condition::parse(&self.condition)
            .map_err(|reason| format!("The condition is invalid: {reason}."))
            .map_err(mistake("condition"))?;
        Ok(Selection {
            text: TextSearch::new(&self.filter),
            condition,
            offset: parse_from(self.from.trim(), now_ms).map_err(mistake("from"))?,
            partitions: choose_partitions(self.partitions.trim(), topic, count)
                .map_err(mistake("partitions"))?,
        })
    }

    pub(super) fn toolbar(&self, mistake: Option<&Mistake>) -> Html {
        let input = |name: &str, value: &str, placeholder: &str| {
            let is_wrong = mistake.is_some_and(|mistake| mistake.field == name);
            let description =
                if is_wrong { Some("mistake") } else { (name == "from").then_some("positions") };
            html! {
                input name=(name) value=(value) placeholder=(placeholder) spellcheck="false" aria-describedby=[description]
                    aria-invalid=[is_wrong.then_some("true")] autofocus[is_wrong];
            }
        };
        html! {
            form.toolbar.selection role="search" {
                label { span { "Key" } (input("key", &self.key, "Exact text or JSON")) }
                label.grow { span { "Search" } (input("filter", &self.filter, "Key, value or headers")) }
                label.grow { span { "Condition" } (input("condition", &self.condition, EXAMPLE)) }
                label { span { "From" } (input("from", &self.from, "newest first")) }
                label { span { "Partitions" } (input("partitions", &self.partitions, "all")) }
                button { "Show" }
            }
            @if let Some(mistake) = mistake { p.notice.critical #mistake role="alert" { (mistake.message) } }
            p.hint #positions {
                "A condition compares fields of JSON values with ==, !=, <, <=, >, >= or contains. "
                "To read forwards, set From to beginning, an offset, -N for the last N of each partition, a UTC time such as "
                "2026-01-31 09:30, or an age such as 2h."
            }
        }
    }
}

/// Returns the offset, if the text is one.
fn parse_from(text: &str, now_ms: i64) -> Result<Option<i64>, String> {
    if text.is_empty() || text.starts_with("group:") {
        return Ok(None);
    }
    let now = date_time(now_ms);
    let today = now.get(..10).unwrap_or_default();
    // 17:48:00 would otherwise be an age of almost 18 hours.
    if text.contains(':') && text.bytes().all(|byte| byte.is_ascii_digit() || b":.".contains(&byte)) {
        return Err(format!("From needs a date before the time, such as {today} {text}. Times are in UTC."));
    }
    match Position::parse(text, now_ms) {
        Ok(Position::Offset(offset)) => Ok(Some(offset)),
        Ok(_) => Ok(None),
        Err(_) => Err(format!(
            "From cannot be “{text}”. Enter a UTC time such as {today} 09:30, an age such as 1d, beginning, or an offset."
        )),
    }
}

fn choose_partitions(text: &str, topic: &str, count: usize) -> Result<Vec<u32>, String> {
    if text.is_empty() {
        return Ok((0..).take(count.min(PARTITIONS_MAX)).collect());
    }
    let Ok(chosen) = parse_partitions(text) else {
        return Err(format!(
            "Partitions cannot be “{text}”. Enter numbers and ranges such as 0,4-7, for at most {PARTITIONS_MAX} partitions."
        ));
    };
    match chosen.iter().find(|partition| **partition as usize >= count) {
        Some(unknown) => Err(format!(
            "{topic} has no partition {unknown}. Its last partition is {}.",
            count.saturating_sub(1)
        )),
        None => Ok(chosen),
    }
}
