//! One record in the record browser. Does no I/O.

use super::{
    format::{NONE, date_time},
    payload::{Shown, highlight, preview, show},
};
use bytes::Bytes;
use cairn_proto::v1::StoredRecord;
use cairn_values::format::bytes;
use maud::{Markup, html};

const HEADERS_SHOWN_MAX: usize = 100;

pub(super) fn matches(record: &StoredRecord, lower_case_filter: &str) -> bool {
    let headers =
        record.headers.iter().flat_map(|header| [Some(header.key.as_bytes()), header.value.as_deref()]);
    let mut parts = [record.key.as_deref(), record.value.as_deref()].into_iter().chain(headers).flatten();
    lower_case_filter.is_empty()
        || parts.any(|part| String::from_utf8_lossy(part).to_lowercase().contains(lower_case_filter))
}

fn code(text: &str, shown: Option<&Shown>) -> Markup {
    html! { code { @if shown.is_some_and(|shown| shown.format == "JSON") { (highlight(text)) } @else { (text) } } }
}

pub(super) fn row(escaped_topic: &str, partition: u32, record: &StoredRecord) -> Markup {
    let download = format!("/api/v1/topics/{escaped_topic}/partitions/{partition}/records/{}", record.offset);
    let (key, value) = (record.key.as_deref().map(show), record.value.as_deref().map(show));
    let one_line = |payload: &Option<Bytes>, shown: Option<&Shown>| match payload {
        None => html! { span.muted { "null" } },
        Some(payload) => code(&preview(payload), shown),
    };
    html! {
        details.record {
            summary {
                span.muted { @if record.timestamp_ms < 0 { (NONE) } @else { (date_time(record.timestamp_ms)) } }
                span { span.unseen { "partition " } (partition) }
                span { span.unseen { "offset " } (record.offset) }
                (one_line(&record.key, key.as_ref()))
                (one_line(&record.value, value.as_ref()))
            }
            div {
                @for (label, name, payload, shown) in [("Key", "key", &record.key, &key), ("Value", "value", &record.value, &value)] {
                    @if let (Some(payload), Some(shown)) = (payload, shown) {
                        p.label {
                            strong { (label) }
                            span.muted { (shown.format) ", " (bytes(payload.len() as u64)) @if !shown.is_complete { ", shown in part" } }
                            @if shown.is_complete && shown.format != "binary" { button type="button" data-copy { "Copy" } }
                            a.button href={ (download) "/" (name) } { "Download" }
                        }
                        pre.(name) { (code(&shown.text, Some(shown))) }
                    }
                }
                @if !record.headers.is_empty() {
                    p.label { strong { "Headers" } span.muted { (record.headers.len()) } }
                    dl { @for header in record.headers.iter().take(HEADERS_SHOWN_MAX) {
                        dt { code { (preview(header.key.as_bytes())) (preview(&header.raw_key)) } }
                        dd { (one_line(&header.value, None)) }
                    } }
                }
            }
        }
    }
}
