//! One record in the record browser. Does no I/O.

use super::{
    format::{NONE, date_time},
    payload::{Shown, as_text, highlight, preview, show, show_plain},
    subjects::format_name,
};
use crate::codec::{Decoded, DecodedRecord};
use cairn_proto::v1::{RecordHeader, StoredRecord};
use cairn_values::format::bytes;
use maud::{Html, html};

const HEADERS_SHOWN_MAX: usize = 100;

/// A key or value that is not null.
struct Field<'a> {
    stored_bytes: usize,
    decoded: Option<&'a Decoded>,
    preview: String,
    shown: Shown,
    /// What Copy puts on the clipboard, as a JSON string. The page cannot supply it: HTML drops carriage returns, and JSON is
    /// shown indented.
    copied: Option<String>,
}

pub(super) fn json_of(decoded: Option<&Decoded>) -> Option<&str> {
    Some(&decoded?.result.as_ref().ok()?.json)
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
        let shown = show(content);
        let copied =
            as_text(content).filter(|_| shown.is_complete).and_then(|text| serde_json::to_string(text).ok());
        Some(Self { stored_bytes: stored?.len(), decoded, preview: preview(content), shown, copied })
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
                @if let Some(copied) = &self.copied { button type="button" data-copy=(copied) { "Copy" } }
                @if json_of(self.decoded).is_some() { a.button href={ (download) "/decoded_" (name) } { "Download decoded" } }
                a.button href={ (download) "/" (name) } { "Download" }
            }
            pre.(name) { (self.code(&shown.text)) }
            @if let Some(Decoded { id, result: Err(reason) }) = self.decoded {
                p.notice.warning { "Not decoded with schema " (id.to_string()) ": " (reason) }
            }
        }
    }
}

/// Lists a record's headers, and offers them as a file if the list is incomplete.
fn headers(headers: &[RecordHeader], download: &str) -> Html {
    let show = |header: &RecordHeader| {
        let key = if header.raw_key.is_empty() { header.key.as_bytes() } else { &header.raw_key };
        (show_plain(key), header.value.as_deref().map(show_plain))
    };
    let shown: Vec<_> = headers.iter().take(HEADERS_SHOWN_MAX).map(show).collect();
    let mut parts = shown.iter().flat_map(|(key, value)| std::iter::once(key).chain(value));
    let is_complete = shown.len() == headers.len() && parts.all(|part| part.is_complete);
    let text = |part: &Shown| {
        html! {
            code.lines { (part.text) } @if !part.is_complete { span.muted { "… (shown in part)" } }
        }
    };
    html! {
        p.label {
            strong { "Headers" }
            span.muted { (headers.len()) @if shown.len() < headers.len() { ", the first " (shown.len()) " shown" } }
            @if !is_complete { a.button href={ (download) "/headers" } { "Download headers" } }
        }
        dl { @for (key, value) in &shown {
            dt { (text(key)) }
            dd { @if let Some(value) = value { (text(value)) } @else { span.muted { "null" } } }
        } }
    }
}

/// A record that the page's address names is open and marked.
pub(super) fn row(
    escaped_topic: &str,
    partition: u32,
    record: &StoredRecord,
    decoded: &DecodedRecord,
    is_linked: bool,
) -> Html {
    let [key, value] = decoded;
    let download = format!("/api/v1/topics/{escaped_topic}/partitions/{partition}/records/{}", record.offset);
    let key = Field::new(record.key.as_deref(), key.as_ref());
    let value = Field::new(record.value.as_deref(), value.as_ref());
    let null = html! { span.muted { "null" } };
    html! {
        details.record open[is_linked] aria-current=[is_linked.then_some("true")] {
            summary {
                span.muted { @if record.timestamp_ms < 0 { (NONE) } @else { (date_time(record.timestamp_ms)) } }
                span { span.unseen { "partition " } (partition) }
                span { span.unseen { "offset " } (record.offset) }
                @if let Some(key) = &key { (key.code(&key.preview)) } @else { (null) }
                @if let Some(value) = &value { (value.code(&value.preview)) }
                @else if key.is_some() { span.muted { "null (tombstone)" } } @else { (null) }
            }
            div {
                p.label {
                    span.muted { "Partition " (partition) ", offset " (record.offset) }
                    a.button href={ "/console/topics/" (escaped_topic) "/records?partitions=" (partition) "&from=" (record.offset) } {
                        "Link to this record"
                    }
                }
                @for (label, name, field) in [("Key", "key", &key), ("Value", "value", &value)] {
                    @if let Some(field) = field { (field.details(label, name, escaped_topic, &download)) }
                }
                @if !record.headers.is_empty() { (headers(&record.headers, &download)) }
            }
        }
    }
}
