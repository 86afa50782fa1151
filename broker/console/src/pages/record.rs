//! One record in the record browser. Does no I/O.

use super::{
    format::{NONE, date_time},
    payload::{Shown, highlight, preview, show},
    subjects::format_name,
};
use crate::codec::{Decoded, DecodedRecord};
use cairn_proto::v1::StoredRecord;
use cairn_values::format::bytes;
use maud::{Html, html};

const HEADERS_SHOWN_MAX: usize = 100;

/// A key or value that is not null.
struct Field<'a> {
    stored_bytes: usize,
    decoded: Option<&'a Decoded>,
    preview: String,
    shown: Shown,
}

fn json_of(decoded: Option<&Decoded>) -> Option<&str> {
    Some(&decoded?.result.as_ref().ok()?.json)
}

pub(super) fn matches(record: &StoredRecord, [key, value]: &DecodedRecord, lower_case_filter: &str) -> bool {
    let headers =
        record.headers.iter().flat_map(|header| [Some(header.key.as_bytes()), header.value.as_deref()]);
    let payloads = [(key, &record.key), (value, &record.value)]
        .map(|(decoded, stored)| json_of(decoded.as_ref()).map(str::as_bytes).or(stored.as_deref()));
    let mut parts = payloads.into_iter().chain(headers).flatten();
    lower_case_filter.is_empty()
        || parts.any(|part| String::from_utf8_lossy(part).to_lowercase().contains(lower_case_filter))
}

/// Returns the value as it is searched and shown: decoded if it has a schema, or else as it is stored.
pub(super) fn shown_value<'a>(record: &'a StoredRecord, decoded: &'a DecodedRecord) -> Option<&'a [u8]> {
    let [_, value] = decoded;
    json_of(value.as_ref()).map(str::as_bytes).or(record.value.as_deref())
}

impl<'a> Field<'a> {
    fn new(stored: Option<&[u8]>, decoded: Option<&'a Decoded>) -> Option<Self> {
        // JSON may contain this control character unescaped, and would then be shown in hexadecimal.
        let json = json_of(decoded).map(|json| json.replace('\x7f', "\\u007f"));
        let content = json.as_deref().map(str::as_bytes).or(stored)?;
        Some(Self { stored_bytes: stored?.len(), decoded, preview: preview(content), shown: show(content) })
    }

    fn code(&self, text: &str) -> Html {
        html! { code { @if self.shown.format == "JSON" { (highlight(text)) } @else { (text) } } }
    }

    fn details(&self, label: &str, name: &str, escaped_topic: &str, download: &str) -> Html {
        let shown = &self.shown;
        html! {
            p.label {
                strong { (label) }
                span.muted {
                    @if let Some(Decoded { id, result: Ok(document) }) = self.decoded {
                        (format_name(document.format.as_str())) @if let Some(message) = &document.message { " " (message) } ", "
                        a href={ "/console/schemas/" (id.to_string()) "?subject=" (escaped_topic) "-" (name) } { "schema " (id.to_string()) }
                    } @else { (shown.format) }
                    ", " (bytes(self.stored_bytes as u64)) @if !shown.is_complete { ", shown in part" }
                }
                @if shown.is_complete && shown.format != "binary" { button type="button" data-copy { "Copy" } }
                a.button href={ (download) "/" (name) } { "Download" }
            }
            pre.(name) { (self.code(&shown.text)) }
            @if let Some(Decoded { id, result: Err(reason) }) = self.decoded {
                p.notice.warning { "Not decoded with schema " (id.to_string()) ": " (reason) }
            }
        }
    }
}

pub(super) fn row(
    escaped_topic: &str,
    partition: u32,
    record: &StoredRecord,
    [key, value]: &DecodedRecord,
) -> Html {
    let download = format!("/api/v1/topics/{escaped_topic}/partitions/{partition}/records/{}", record.offset);
    let key = Field::new(record.key.as_deref(), key.as_ref());
    let value = Field::new(record.value.as_deref(), value.as_ref());
    let null = html! { span.muted { "null" } };
    html! {
        details.record {
            summary {
                span.muted { @if record.timestamp_ms < 0 { (NONE) } @else { (date_time(record.timestamp_ms)) } }
                span { span.unseen { "partition " } (partition) }
                span { span.unseen { "offset " } (record.offset) }
                @if let Some(key) = &key { (key.code(&key.preview)) } @else { (null) }
                @if let Some(value) = &value { (value.code(&value.preview)) }
                @else if key.is_some() { span.muted { "null (tombstone)" } } @else { (null) }
            }
            div {
                @for (label, name, field) in [("Key", "key", &key), ("Value", "value", &value)] {
                    @if let Some(field) = field { (field.details(label, name, escaped_topic, &download)) }
                }
                @if !record.headers.is_empty() {
                    p.label { strong { "Headers" } span.muted { (record.headers.len()) } }
                    dl { @for header in record.headers.iter().take(HEADERS_SHOWN_MAX) {
                        dt { code { (preview(header.key.as_bytes())) (preview(&header.raw_key)) } }
                        dd { @if let Some(value) = &header.value { code { (preview(value)) } } @else { (null) } }
                    } }
                }
            }
        }
    }
}
