//! The record browser. The live tail requests this page again with a cursor and appends its rows.

use super::{
    View,
    format::{NONE, date_time, escape, number},
    forms::{Action, Kind, choice, field},
    payload::{preview, show},
    topic::frame,
};
use crate::{
    caller::{Caller, off_thread},
    problem::Result,
    reader::{Found, PARTITIONS_MAX, Reader},
};
use axum::extract::{Path, Query};
use bytes::Bytes;
use cairn_proto::v1::StoredRecord;
use cairn_values::format::{bytes, counted};
use maud::{Markup, html};
use serde::Deserialize;
use std::{collections::HashMap, time::Duration};

const PAGE_RECORDS: u32 = 50;
/// With a filter, one step reads this many records, and a page takes steps for this long.
const SCAN_RECORDS: u32 = 500;
const SCAN_TIME: Duration = Duration::from_millis(100);
const TAIL_WAIT: Duration = Duration::from_secs(20);
const HEADERS_SHOWN_MAX: usize = 100;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct RecordsQuery {
    from: String,
    partitions: String,
    filter: String,
    cursor: Option<String>,
    /// Waits for new records.
    tail: bool,
}

/// What one page has read.
#[derive(Default)]
struct Scan {
    /// Each row with its partition and timestamp.
    rows: Vec<(u32, i64, Markup)>,
    scanned: usize,
    is_at_end: bool,
}

pub(super) async fn page(
    caller: Caller,
    Path(topic): Path<String>,
    Query(mut query): Query<RecordsQuery>,
) -> Result<View> {
    let count = caller.routing(&topic).await?.partitions.len();
    if query.partitions.is_empty() && count > PARTITIONS_MAX {
        query.partitions = format!("0-{}", PARTITIONS_MAX - 1);
    }
    let readers = if query.partitions.parse::<u32>().is_ok() { 1 } else { count.max(1) };
    let newest = format!("-{}", (PAGE_RECORDS as usize / readers).max(1));
    // A search covers the whole topic, unless it has a start.
    let default = if query.filter.is_empty() { &newest } else { "beginning" };
    let from = if query.from.is_empty() { default } else { &query.from };
    let reader = match &query.cursor {
        Some(cursor) => Reader::resume(caller.clone(), topic.clone(), cursor)?,
        None => Reader::open(caller.clone(), topic.clone(), from, Some(&query.partitions)).await?,
    };
    let mut reader = if query.tail { reader.waiting()? } else { reader };
    let scan = scan(&caller, &mut reader, &topic, &query).await?;
    let selection = format!("?partitions={}&filter={}", escape(&query.partitions), escape(&query.filter));
    let next = format!("{selection}&cursor={}", reader.cursor.to_text());
    let content = html! {
        form.toolbar role="search" {
            label { span { "From" } input name="from" value=(query.from) placeholder=(default) aria-describedby="positions"; }
            label { span { "Partitions" } input name="partitions" value=(query.partitions) placeholder="all"; }
            label.grow { span { "Filter" } input name="filter" value=(query.filter) placeholder="Text in key, value or headers"; }
            button { "Show" }
            button #tail type="button" aria-pressed="false" { "Live tail" }
        }
        p.hint #positions { "From: beginning, end, an offset, -N for the last N of each partition, a UTC time such as 2026-01-31 09:30, or an age such as 2h." }
        div.card {
            div.record-columns aria-hidden="true" { @for name in ["Time (UTC)", "Partition", "Offset", "Key", "Value"] { span { (name) } } }
            div #records data-next=(next) data-end=[(!scan.is_at_end).then(|| format!("{selection}&from=end"))] {
                @for (_, _, row) in &scan.rows { (row) }
            }
            p.state #no-records { @if query.filter.is_empty() { "No records at this position." } @else { "No record matches." } }
            div.pager #more {
                span {
                    (counted(scan.rows.len() as u64, "record"))
                    @if !query.filter.is_empty() { " of " (number(scan.scanned)) " searched" }
                    @if scan.is_at_end { ", up to the end of the topic" }
                }
                @if !scan.is_at_end { a.button href=(next) { "Continue" } }
            }
        }
    };
    Ok(frame(&topic, "Records", produce_dialog(&topic), content))
}

async fn scan(caller: &Caller, reader: &mut Reader, topic: &str, query: &RecordsQuery) -> Result<Scan> {
    let (mut scan, mut deadline) = (Scan::default(), None);
    while scan.rows.len() < PAGE_RECORDS as usize && deadline.is_none_or(|end| caller.backend.elapsed() < end)
    {
        let room = PAGE_RECORDS - u32::try_from(scan.rows.len()).unwrap_or(0);
        let limit = if query.filter.is_empty() && !query.tail { room } else { SCAN_RECORDS };
        let wait = if query.tail && deadline.is_none() { TAIL_WAIT } else { Duration::ZERO };
        let records = reader.poll(limit, wait).await?;
        deadline.get_or_insert(caller.backend.elapsed() + SCAN_TIME);
        (scan.scanned, scan.is_at_end) = (scan.scanned + records.len(), records.is_empty());
        if scan.is_at_end {
            break;
        }
        let (topic, filter) = (escape(topic), query.filter.to_lowercase());
        let render = move || {
            let matching = records.iter().filter(|(_, record)| matches(record, &filter));
            matching.map(|found| (found.0, found.1.timestamp_ms, row(&topic, found))).collect::<Vec<_>>()
        };
        scan.rows.extend(off_thread(render).await?);
    }
    // Order by time, but keep the order within each partition, whose timestamps need not increase.
    let mut latest = HashMap::new();
    for (partition, time_ms, _) in &mut scan.rows {
        *time_ms = *latest
            .entry(*partition)
            .and_modify(|latest: &mut i64| *latest = (*latest).max(*time_ms))
            .or_insert(*time_ms);
    }
    scan.rows.sort_by_key(|(_, time_ms, _)| *time_ms);
    Ok(scan)
}

fn matches(record: &StoredRecord, lower_case_filter: &str) -> bool {
    let headers =
        record.headers.iter().flat_map(|header| [Some(header.key.as_bytes()), header.value.as_deref()]);
    let mut parts = [record.key.as_deref(), record.value.as_deref()].into_iter().chain(headers).flatten();
    lower_case_filter.is_empty()
        || parts.any(|part| String::from_utf8_lossy(part).to_lowercase().contains(lower_case_filter))
}

fn row(escaped_topic: &str, (partition, record): &Found) -> Markup {
    let download = format!("/api/v1/topics/{escaped_topic}/partitions/{partition}/records/{}", record.offset);
    let one_line = |payload: &Option<Bytes>| match payload {
        None => html! { span.muted { "null" } },
        Some(payload) => html! { code { (preview(payload)) } },
    };
    html! {
        details.record {
            summary {
                span.muted { @if record.timestamp_ms < 0 { (NONE) } @else { (date_time(record.timestamp_ms)) } }
                span { span.unseen { "partition " } (partition) }
                span { span.unseen { "offset " } (record.offset) }
                (one_line(&record.key))
                (one_line(&record.value))
            }
            div {
                @for (label, name, payload) in [("Key", "key", &record.key), ("Value", "value", &record.value)] {
                    @if let Some(payload) = payload {
                        @let shown = show(payload);
                        p.label {
                            strong { (label) }
                            span.muted { (shown.format) ", " (bytes(payload.len() as u64)) @if !shown.is_complete { ", shown in part" } }
                            a href={ (download) "/" (name) } { "Download" }
                        }
                        pre.(name) { code { (shown.text) } }
                    }
                }
                @if !record.headers.is_empty() {
                    p.label { strong { "Headers" } span.muted { (record.headers.len()) } }
                    dl { @for header in record.headers.iter().take(HEADERS_SHOWN_MAX) {
                        dt { code { (preview(header.key.as_bytes())) (preview(&header.raw_key)) } }
                        dd { (one_line(&header.value)) }
                    } }
                }
            }
        }
    }
}

fn produce_dialog(topic: &str) -> Markup {
    let fields = html! {
        div.pair { (field("Key", "key", Kind::Text, "null")) (field("Partition", "partition", Kind::Number, "by key")) }
        label { span { "Value" } textarea name="value" rows="5" {} }
        (choice("Format of the value", "format", ["text", "JSON", "base64", "null"]))
        (field("Headers, one on each line", "headers", Kind::Pairs, "source=console"))
    };
    let produce = Action::new("POST", format!("topics/{}/records", escape(topic))).builder("record");
    produce.done("The record was written.").dialog("Produce", "Produce a record", fields)
}
