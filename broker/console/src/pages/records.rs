//! The record browser. Its scripts request this page again with a cursor, to continue a search or to follow new records.

use super::{
    View,
    condition::Condition,
    format::{escape, list},
    layout::{outage_of, unavailable},
    produce::produce_dialog,
    record::{matches, row, shown_value},
    topic::frame,
};
use crate::{
    caller::{Caller, off_thread},
    codec::{DecodedRecord, Decoder},
    problem::{Problem, Result},
    reader::{BackwardReader, Cursor, Found, KeyFilter, PARTITIONS_MAX, Reader, SEARCH_RECORDS, Select},
};
use axum::extract::{Path, Query};
use cairn_proto::v1::{ErrorCode, find_records_request::Key};
use maud::{Html, html};
use serde::Deserialize;
use std::{collections::HashMap, sync::Arc, time::Duration};

const EXAMPLE: &str = r#".amount > 100 and .region == "eu""#;
const PAGE_RECORDS: usize = 50;
/// A step of the live tail and the first forward step of a search read this many records. No step shows more.
const SCAN_RECORDS: usize = 500;
/// Each further step of a search grows by this factor, up to the maximum. A step decompresses whole batches, however few of
/// their records it reads.
const SCAN_GROWTH: usize = 8;
const SCAN_RECORDS_MAX: usize = 32_000;
/// A request takes steps for this long, and the script continues an incomplete page. A search responds sooner, to show progress.
const PAGE_TIME: Duration = Duration::from_secs(2);
const SCAN_TIME: Duration = Duration::from_millis(200);
const TAIL_WAIT: Duration = Duration::from_secs(20);

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct RecordsQuery {
    /// Reads forwards from here. Without it, the page reads backwards from the end.
    from: String,
    partitions: String,
    /// Only the records of this key.
    key: String,
    filter: String,
    /// A [`Condition`] on the value.
    condition: String,
    /// Continues forwards.
    cursor: Option<String>,
    /// Continues backwards.
    before: Option<String>,
    /// Waits for new records.
    tail: bool,
}

/// What one request has read.
struct Scan {
    rows: Vec<Html>,
    /// The number of offsets that it passed, and the number that are left.
    passed: u64,
    remaining: u64,
    /// The parameter that continues it.
    next: String,
}

impl RecordsQuery {
    fn is_backward(&self) -> bool {
        self.from.is_empty() && self.cursor.is_none()
    }

    fn is_search(&self) -> bool {
        !self.key.is_empty() || !self.filter.is_empty() || !self.condition.trim().is_empty()
    }

    /// Unless the user chose partitions, selects those that one reader can read now. Returns the offline ones.
    async fn select_partitions(&self, caller: &Caller, topic: &str) -> Result<(String, Vec<u32>)> {
        if !self.partitions.is_empty() || self.cursor.is_some() || self.before.is_some() {
            return Ok((self.partitions.clone(), Vec::new()));
        }
        let (routing, observed) = tokio::try_join!(caller.routing(topic), caller.availability())?;
        let offline = outage_of(&observed, topic).map(|outage| outage.unreadable.clone()).unwrap_or_default();
        if offline.len() >= routing.partitions.len() {
            return Err(Problem::new(ErrorCode::NotLeader, format!("every partition of {topic} is offline")));
        }
        let readable =
            routing.partitions.iter().map(|found| found.partition).filter(|index| !offline.contains(index));
        Ok((if offline.is_empty() { String::new() } else { list(readable) }, offline))
    }
}

pub(super) async fn page(
    caller: Caller,
    Path(topic): Path<String>,
    Query(mut query): Query<RecordsQuery>,
) -> Result<View> {
    let condition = match Condition::parse(&query.condition) {
        Ok(condition) => condition,
        Err(reason) => {
            caller.routing(&topic).await?;
            let notice =
                html! { p.notice.critical role="alert" { "The condition is invalid: " (reason) "." } };
            return Ok(frame(
                &caller,
                &topic,
                "Records",
                Html::default(),
                html! { (toolbar(&query)) (notice) },
            ));
        }
    };
    let is_partial =
        query.partitions.is_empty() && caller.routing(&topic).await?.partitions.len() > PARTITIONS_MAX;
    if is_partial {
        query.partitions = format!("0-{}", PARTITIONS_MAX - 1);
    }
    let (partitions, offline) = query.select_partitions(&caller, &topic).await?;
    let from = if query.from.is_empty() { "end" } else { &query.from };
    let reader =
        match query.cursor.as_ref().or(query.before.as_ref()) {
            Some(cursor) => Reader::resume(caller.clone(), topic.clone(), cursor)?,
            None => Reader::open(caller.clone(), topic.clone(), from, Some(&partitions)).await.map_err(
                |problem| unavailable(problem, &format!("The leaders of {topic} cannot confirm its offsets")),
            )?,
        };
    let key = (!query.key.is_empty()).then(|| KeyFilter::new(Key::KeyText(query.key.clone())));
    let reader = reader.only(key.clone());
    let selection = format!(
        "?partitions={}&key={}&filter={}&condition={}",
        escape(&query.partitions),
        escape(&query.key),
        escape(&query.filter),
        escape(&query.condition)
    );
    let is_newest = query.is_backward() && query.before.is_none();
    let tail = is_newest.then(|| format!("{selection}&cursor={}", reader.cursor.to_text()));
    let path = escape(&topic);
    let filter = query.filter.to_lowercase();
    let select: Select<Html> = Arc::new(move |partition, record, decoded| {
        let value = shown_value(record, decoded).unwrap_or(b"null");
        let is_match = matches(record, decoded, &filter)
            && condition.as_ref().is_none_or(|condition| condition.matches(value));
        is_match.then(|| row(&path, partition, record, decoded))
    });
    // Without a registry, data that happens to start with a zero byte needs no lookup.
    let decoder = caller.backend.topology()?.has_schemas.then(|| Decoder::new(caller.clone(), &topic));
    let scan = match query.is_backward() {
        true => scan_backward(reader, decoder.as_ref(), select, &query).await?,
        false => scan_forward(&caller, reader, decoder.as_ref(), select, &query).await?,
    };
    // The script takes only the records from a page that continues another one.
    let is_continued = query.cursor.is_some() || query.before.is_some();
    let produce =
        if is_continued { Html::default() } else { Box::pin(produce_dialog(&caller, &topic)).await };
    let content = html! {
        (toolbar(&query))
        div #offline { @if !offline.is_empty() {
            p.notice.critical { "These partitions are offline, so their records are not shown: " (list(&offline)) "." }
        } }
        @if is_partial && query.is_search() {
            p.notice.warning { "This search covers only the first " (PARTITIONS_MAX) " partitions. Set Partitions to search the others." }
        }
        div.card {
            div.record-bar {
                p #progress role="status" {}
                progress #searched aria-label="Searched" hidden {}
                button #stop type="button" hidden { "Stop" }
                button #tail type="button" aria-pressed="false" { "Live tail" }
            }
            div.record-columns aria-hidden="true" { @for name in ["Time (UTC)", "Partition", "Offset", "Key", "Value"] { span { (name) } } }
            div #records data-next={ (selection) "&" (scan.next) } data-newest=(selection) data-tail=[tail]
                data-passed=(scan.passed) data-remaining=(scan.remaining) data-search[query.is_search()]
                data-undecoded=[key.as_ref().and_then(|key| key.undecoded())]
                data-order=(if query.is_backward() { "newest first" } else { "oldest first" }) {
                @for row in &scan.rows { (row) }
            }
            p.state #no-records { @if query.is_search() { "No record matches." } @else { "No records at this position." } }
            div.pager #more hidden { button type="button" { "Show more" } }
        }
    };
    Ok(frame(&caller, &topic, "Records", produce, content))
}

fn toolbar(query: &RecordsQuery) -> Html {
    html! {
        form.toolbar.selection role="search" {
            label { span { "Key" } input name="key" value=(query.key) placeholder="Exact text or JSON" spellcheck="false"; }
            label.grow { span { "Search" } input name="filter" value=(query.filter) placeholder="Text in key, value or headers"; }
            label.grow { span { "Condition" } input name="condition" value=(query.condition) placeholder=(EXAMPLE) spellcheck="false"; }
            label { span { "From" } input name="from" value=(query.from) placeholder="newest first" aria-describedby="positions"; }
            label { span { "Partitions" } input name="partitions" value=(query.partitions) placeholder="all"; }
            button { "Show" }
        }
        p.hint #positions {
            "A condition compares fields of JSON values with ==, !=, <, <=, >, >= or contains. "
            "To read forwards, set From to beginning, an offset, -N for the last N of each partition, a UTC time such as "
            "2026-01-31 09:30, or an age such as 2h."
        }
    }
}

async fn scan_backward(
    reader: Reader,
    decoder: Option<&Decoder>,
    select: Select<Html>,
    query: &RecordsQuery,
) -> Result<Scan> {
    let (expected, time) =
        if query.is_search() { (SEARCH_RECORDS, SCAN_TIME) } else { (PAGE_RECORDS, PAGE_TIME) };
    let mut reader = BackwardReader::new(reader, select, expected).await?;
    let total = reader.remaining();
    let rows = reader.next_page(decoder, PAGE_RECORDS, time).await?;
    let remaining = reader.remaining();
    Ok(Scan {
        rows,
        passed: total - remaining,
        remaining,
        next: format!("before={}", reader.cursor().to_text()),
    })
}

async fn scan_forward(
    caller: &Caller,
    reader: Reader,
    decoder: Option<&Decoder>,
    select: Select<Html>,
    query: &RecordsQuery,
) -> Result<Scan> {
    let mut reader = if query.tail { reader.waiting()? } else { reader };
    let mut rows = Vec::new();
    let mut deadline = None;
    let start = reader.cursor.offset_sum();
    let mut step = SCAN_RECORDS;
    while rows.len() < PAGE_RECORDS && deadline.is_none_or(|end| caller.backend.elapsed() < end) {
        let limit = if query.is_search() || query.tail { step } else { PAGE_RECORDS - rows.len() };
        let wait = if query.tail && deadline.is_none() { TAIL_WAIT } else { Duration::ZERO };
        let (records, decoded) =
            reader.poll_decoded(u32::try_from(limit).unwrap_or(1), wait, decoder).await?;
        deadline.get_or_insert(caller.backend.elapsed() + SCAN_TIME);
        if records.is_empty() {
            break;
        }
        step = (step * SCAN_GROWTH).min(SCAN_RECORDS_MAX);
        let select = Arc::clone(&select);
        let mut cursor = reader.cursor.clone();
        let (selected, cursor) =
            off_thread(move || (select_rows(&records, &decoded, &select, &mut cursor), cursor)).await?;
        reader.cursor = cursor;
        rows.extend(selected);
    }
    // Order by time, but keep the order within each partition, whose timestamps need not increase.
    let mut latest = HashMap::new();
    for (partition, time_ms, _) in &mut rows {
        *time_ms = *latest
            .entry(*partition)
            .and_modify(|latest: &mut i64| *latest = (*latest).max(*time_ms))
            .or_insert(*time_ms);
    }
    rows.sort_by_key(|(_, time_ms, _)| *time_ms);
    // If a leader does not respond, the next request reports it.
    let remaining = reader.remaining().await.unwrap_or(1);
    Ok(Scan {
        rows: rows.into_iter().map(|(_, _, row)| row).collect(),
        passed: reader.cursor.offset_sum().saturating_sub(start),
        remaining,
        next: format!("cursor={}", reader.cursor.to_text()),
    })
}

/// Returns the rows of one step with their partitions and timestamps. The partitions share [`SCAN_RECORDS`] rows, and `cursor`
/// moves back to the records that did not fit.
fn select_rows(
    records: &[Found],
    decoded: &[DecodedRecord],
    select: &Select<Html>,
    cursor: &mut Cursor,
) -> Vec<(u32, i64, Html)> {
    let runs: Vec<_> = records.chunk_by(|left, right| left.0 == right.0).collect();
    let share = if records.len() <= SCAN_RECORDS { SCAN_RECORDS } else { SCAN_RECORDS / runs.len() };
    let mut decoded = decoded;
    let mut rows = Vec::new();
    for run in runs {
        let rows_max = rows.len() + share;
        for ((partition, record), decoded) in
            run.iter().zip(decoded.split_off(..run.len()).unwrap_or_default())
        {
            if rows.len() == rows_max {
                cursor.rewind(*partition, record.offset);
                break;
            }
            rows.extend(
                select(*partition, record, decoded).map(|row| (*partition, record.timestamp_ms, row)),
            );
        }
    }
    rows
}
