//! The dead letters of one function, with their reasons, and the button that redrives them.

use super::{
    View,
    findings::{About, findings},
    format::{NONE, date_time, escape, function_url, number, topic_link},
    forms::Action,
    layout::{Tone, badge, heading, unavailable},
    listing::{
        Column::{Number, Text},
        table,
    },
    navigation::record_ref,
    payload::preview,
    record::shown_value,
};
use crate::{
    Need,
    api::{
        function_actions::redrive_needs,
        functions::{Function, FunctionRedrive, describe_function},
    },
    caller::{Caller, GATHER_TIMEOUT},
    codec::Decoder,
    problem::{Problem, Result},
    reader::{MergeReader, Reader, Select},
};
use axum::extract::{Path, Query};
use cairn_access::Operation;
use cairn_doctor::excerpt;
use cairn_pool::{RedriveState, redrive_group};
use cairn_proto::{
    dead_letter::{Origin, added_value, belongs_to},
    record::{Header, Headers},
    v1::{self, ErrorCode},
};
use cairn_values::{format::counted, text::printable};
use maud::{Html, html};
use serde::Deserialize;
use std::{cmp::Reverse, collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::timeout;

const PAGE_LETTERS: usize = 50;
/// The topic may hold many letters of other queues and functions, and the page refreshes, so it searches only this long.
const SCAN_TIME: Duration = Duration::from_millis(500);
/// A function's page counts this many waiting letters.
const COUNTED_MAX: usize = 500;
const REASON_CHARACTERS_MAX: usize = 300;
const REASONS_SHOWN_MAX: usize = 5;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct LettersQuery {
    /// Continues with older letters.
    before: Option<String>,
}

struct Letter {
    partition: u32,
    offset: i64,
    timestamp_ms: i64,
    origin: Option<Origin>,
    reason: String,
    attempts: Option<u32>,
    value: Option<String>,
}

/// One page of letters, the newest first.
struct Letters {
    topic: String,
    items: Vec<Letter>,
    /// The cursor of the older ones, if the topic has older records.
    before: Option<String>,
    /// How far the redrives have come in each partition, if the caller can know that.
    positions: Option<BTreeMap<u32, i64>>,
}

pub(super) async fn of_function(
    caller: Caller,
    path: Path<(String, String)>,
    Query(query): Query<LettersQuery>,
) -> Result<View> {
    let described = describe_function(caller.clone(), path).await;
    let function = described.map_err(|problem| unavailable(problem, "The pool's topics cannot be read"))?.0;
    let summary = &function.summary;
    let missing = || Problem::not_found("the function keeps no dead letters");
    let topic = function.dead_letter_topic.as_deref().ok_or_else(missing)?;
    let input = summary.from.as_deref().unwrap_or_default();
    let mut letters = Box::pin(read(&caller, topic, &summary.group, query.before.as_deref())).await?;
    // A deleted function of the same name may have had another input.
    letters.items.retain(|letter| letter.origin.as_ref().is_some_and(|origin| origin.topic == input));
    let group = redrive_group(&summary.pool, &summary.name, input);
    if caller.may(Need::group(Operation::Describe, &group)) {
        letters.positions = redrive_positions(&caller, &group, topic).await.ok();
    }
    let fields = html! {
        p { "A worker runs the current version on the letters that no redrive has retried. A letter that fails again is kept." }
    };
    let redrive =
        Action::new("POST", format!("functions/{}/{}/redrive", escape(&summary.pool), escape(&summary.name)))
            .only_if(caller.may_all(&redrive_needs(&summary.pool, &summary.name, input, &summary.to, topic)))
            .dialog("Redrive", "Retry the dead letters", fields);
    let title = format!("Dead letters of {}", summary.name);
    let description = html! {
        "Function " a href=(function_url(&summary.pool, &summary.name)) { (summary.name) } " · topic " (topic_link(topic))
    };
    let body = html! {
        (heading(&title, description, redrive))
        (findings(&caller, About::Group, &summary.group))
        div #redrive data-live { @if let Some(redrive) = &function.redrive { (progress(redrive)) } }
        (letters.render(&caller))
    };
    Ok(View::new(title, body))
}

/// The key figure of the letters that still need a redrive. A caller that cannot count them gets the number that was written.
pub(super) async fn figure(caller: &Caller, function: &Function) -> (&'static str, String, Tone) {
    let tone = |has_letters| if has_letters { Tone::Warning } else { Tone::Neutral };
    match timeout(GATHER_TIMEOUT, Box::pin(count_waiting(caller, function))).await {
        Ok(Some((count, true))) => ("Dead letters", number(count), tone(count > 0)),
        Ok(Some((count @ 1.., false))) => ("Dead letters", format!("{}+", number(count)), Tone::Warning),
        _ => {
            let written = function.summary.counters.dead_letters;
            ("Dead letters written", number(written), tone(written > 0))
        }
    }
}

/// Counts the letters after the redrives' position. Also returns whether the count has reached the topic's end.
async fn count_waiting(caller: &Caller, function: &Function) -> Option<(usize, bool)> {
    let summary = &function.summary;
    let topic = function.dead_letter_topic.as_deref()?;
    let input = summary.from.clone()?;
    let redrives = redrive_group(&summary.pool, &summary.name, &input);
    if !caller.may(Need::topic(Operation::Read, topic))
        || !caller.may(Need::group(Operation::Describe, &redrives))
    {
        return None;
    }
    let start = format!("group:{redrives}");
    let open = |from| Reader::open(caller.clone(), topic.to_owned(), from, None);
    let reader = match open(&start).await {
        Err(problem) if problem.is(ErrorCode::UnknownGroup) => open("beginning").await,
        opened => opened,
    };
    let group = summary.group.clone();
    let select: Select<()> = Arc::new(move |_, record, _| {
        let headers = headers_of(record);
        (belongs_to(&headers, &group) && Origin::of(&headers)?.topic == input).then_some(())
    });
    // Letters that were deleted need no redrive.
    let (mut reader, _deleted) = MergeReader::forward(reader.ok()?, select, PAGE_LETTERS).await.ok()?;
    let count = reader.next_page(None, COUNTED_MAX, SCAN_TIME).await.ok()?.len();
    Some((count, reader.remaining() == 0))
}

async fn read(caller: &Caller, topic: &str, group: &str, before: Option<&str>) -> Result<Letters> {
    let reader = match before {
        Some(cursor) => Reader::resume(caller.clone(), topic.to_owned(), cursor)?,
        None => {
            let opened = Reader::open(caller.clone(), topic.to_owned(), "end", None).await;
            opened.map_err(|problem| {
                unavailable(problem, &format!("The leaders of {topic} cannot confirm its offsets"))
            })?
        }
    };
    let group = group.to_owned();
    let select: Select<Letter> = Arc::new(move |partition, record, decoded| {
        let headers = headers_of(record);
        belongs_to(&headers, &group).then(|| Letter {
            partition,
            offset: record.offset,
            timestamp_ms: record.timestamp_ms,
            origin: Origin::of(&headers),
            reason: excerpt(
                &added_value::<String>(&headers, "message").unwrap_or_default(),
                REASON_CHARACTERS_MAX,
            ),
            attempts: added_value(&headers, "delivery.count"),
            value: shown_value(record, decoded).map(|value| printable(&preview(value))),
        })
    });
    let decoder = caller.backend.topology()?.has_schemas.then(|| Decoder::new(caller.clone(), topic));
    let mut reader = MergeReader::backward(reader, select, PAGE_LETTERS).await?;
    let items = reader.next_page(decoder.as_ref(), PAGE_LETTERS, SCAN_TIME).await?;
    let before = if reader.remaining() > 0 { Some(reader.cursor().to_text()) } else { None };
    Ok(Letters { topic: topic.to_owned(), items, before, positions: None })
}

async fn redrive_positions(caller: &Caller, group: &str, topic: &str) -> Result<BTreeMap<u32, i64>> {
    let offsets = match caller.describe_group(group).await {
        Err(problem) if problem.is(ErrorCode::UnknownGroup) => Vec::new(),
        described => described?.offsets,
    };
    Ok(offsets
        .iter()
        .filter(|entry| entry.topic == topic)
        .map(|entry| (entry.partition, entry.offset))
        .collect())
}

fn headers_of(record: &v1::StoredRecord) -> Headers {
    let header = |header: &v1::RecordHeader| Header {
        key: if header.raw_key.is_empty() { header.key.clone().into() } else { header.raw_key.clone() },
        value: header.value.clone(),
    };
    record.headers.iter().map(header).collect()
}

impl Letters {
    fn render(&self, caller: &Caller) -> Html {
        let columns = [Text("Reason"), Text("Record"), Number("Attempts"), Text("Time (UTC)"), Text("State")];
        let rows = html! { @for letter in &self.items { tr { (self.row(caller, letter)) } } };
        html! {
            div #list data-live {
                @if !self.items.is_empty() { h2 { "Reasons " span.muted { "on this page" } } div.card #reasons { (self.reasons()) } }
                h2 { "Letters " span.muted { "newest first" } }
                div.card #letters {
                    @if !self.items.is_empty() { (table("Dead letters", &columns, rows)) }
                    @else if self.before.is_some() { p.state { "This part of the topic has only other records." } }
                    @else { p.state { "There are no dead letters." } }
                    div.pager {
                        span { "A letter is done once a redrive has retried it or given it up. It stays in the topic." }
                        @if let Some(before) = &self.before { a.button href={ "?before=" (before) } { "Older" } }
                    }
                }
            }
        }
    }

    fn reasons(&self) -> Html {
        let mut counts = BTreeMap::<&str, u64>::new();
        for letter in &self.items {
            *counts.entry(letter.reason.as_str()).or_default() += 1;
        }
        let mut counts = Vec::from_iter(counts);
        counts.sort_by_key(|entry| Reverse(entry.1));
        let others = counts.len().saturating_sub(REASONS_SHOWN_MAX);
        let rows = html! {
            @for (reason, count) in counts.iter().take(REASONS_SHOWN_MAX) { tr { td.wide { (reason) } td.number { (number(count)) } } }
            @if others > 0 { tr { td.muted colspan="2" { "and " (others) " more" } } }
        };
        table("Reasons", &[Text("Reason"), Number("Letters")], rows)
    }

    fn row(&self, caller: &Caller, letter: &Letter) -> Html {
        let waiting = self
            .positions
            .as_ref()
            .map(|positions| positions.get(&letter.partition).is_none_or(|next| letter.offset >= *next));
        html! {
            td.wide { (letter.reason) @if let Some(value) = &letter.value { p.muted { code { (value) } } } }
            td.name {
                @if let Some(Origin { topic, partition, offset, .. }) = &letter.origin {
                    (record_ref(caller, topic, *partition, *offset, &printable(&format!("{topic}/{partition}, offset {offset}"))))
                } @else { (NONE) }
            }
            td.number data-label="Attempts" { (letter.attempts.map_or_else(|| NONE.into(), number)) }
            td.whole { (record_ref(caller, &self.topic, letter.partition, letter.offset, &date_time(letter.timestamp_ms))) }
            td {
                @match waiting {
                    Some(true) => { (badge(Tone::Warning, "waiting")) }
                    Some(false) => { (badge(Tone::Neutral, "done")) }
                    None => { span.unknown { "unknown" } }
                }
            }
        }
    }
}

/// Describes the last redrive that a user has requested of a worker.
fn progress(redrive: &FunctionRedrive) -> Html {
    let is_clean = redrive.failed == 0 && redrive.missing == 0 && redrive.deleted_offsets == 0;
    let (tone, text) = match redrive.state {
        RedriveState::Waiting => (Tone::Neutral, "The redrive waits for its worker."),
        RedriveState::Running => (Tone::Neutral, "The redrive is running."),
        RedriveState::Finished if is_clean => (Tone::Good, "The redrive has finished."),
        RedriveState::Finished => {
            (Tone::Warning, "The redrive has finished, but not every letter succeeded.")
        }
        RedriveState::Failed => {
            (Tone::Critical, "The redrive has failed. Another one continues after its last commit.")
        }
        RedriveState::Interrupted => (
            Tone::Critical,
            "The redrive's worker has stopped. Another redrive continues after its last commit.",
        ),
    };
    html! {
        div.notice.(tone.class()) {
            p { strong { (text) } }
            @if redrive.state != RedriveState::Waiting { p {
                (number(redrive.redriven)) " succeeded, " (number(redrive.failed)) " failed again"
                @if redrive.missing > 0 { ", " (number(redrive.missing)) " could not be retried" } "."
                @if redrive.missing > 0 { " " code { "cairn function redrive --dry-run" } " shows why." }
                @if redrive.superseded > 0 {
                    " It dropped " (counted(redrive.superseded, "output")) " that a later record with the same key had superseded."
                }
                @if redrive.deleted_offsets > 0 {
                    " " (counted(redrive.deleted_offsets, "offset")) " had been deleted before a redrive read them."
                }
            } }
            @if let Some(error) = &redrive.error {
                p { code { (printable(error)) } }
                p { "The worker needs permission to read the dead-letter topic. " code { "cairn function redrive" } " uses only yours, and has more options." }
            }
            p { "Requested by " (printable(&redrive.principal)) " at " (date_time(redrive.requested_ms)) ", on worker " (printable(&redrive.worker)) "." }
        }
    }
}
