//! Applies `retention.ms` and `retention.bytes` to a whole tiered log. Reads no clock and does no I/O.
//!
//! Records that only the store has expire by object, oldest first. Once all of those have expired, the local records
//! expire by segment, as in an untiered log.
//!
//! Only an object's own entry proves its age. Up to release 0.3.0, the times of pages and pointers followed producers' timestamps,
//! so these expire only together with a later record.

use super::head::Head;
use crate::format::Entry;
use cairn_base::ids::Offset;
use cairn_metadata::TierPointer;
use cairn_replication::Backlog;

/// A topic's limits.
pub(super) struct Retention<'a> {
    pub(super) bytes: Option<u64>,
    /// Whether records of this time have expired.
    pub(super) is_too_old: &'a dyn Fn(i64) -> bool,
}

/// Offsets that expire together.
struct Span {
    end: Offset,
    bytes: u64,
    newest_ms: Option<i64>,
}

impl Retention<'_> {
    /// Returns the log start offset after retention. `backlog` describes the log after the end of `uploaded`. Without
    /// `head`, such as while the store is down, the objects expire only all at once, with a local segment.
    pub(super) fn start(
        &self,
        uploaded: Option<&TierPointer>,
        head: Option<&Head>,
        backlog: &Backlog,
    ) -> Offset {
        let local = backlog.expired_below.unwrap_or_default().max(backlog.local_start);
        let Some(uploaded) = uploaded else { return local };
        let local_suffices =
            backlog.expired_below.is_some() && self.bytes.is_some_and(|limit| backlog.local_bytes >= limit);
        let newest_ms = backlog.expired_below.and(uploaded.newest_timestamp_ms);
        let whole = Span { end: uploaded.end, bytes: uploaded.bytes, newest_ms };
        let mut remaining =
            head.map_or(uploaded.bytes, |head| head.manifest.bytes()) + backlog.unuploaded_bytes;
        let mut start = uploaded.start;
        for span in head.into_iter().flat_map(spans).chain(head.is_none().then_some(whole)) {
            if start >= backlog.local_start || local_suffices {
                break;
            }
            remaining = remaining.saturating_sub(span.bytes);
            if span.end > start && !self.has_expired(remaining, span.newest_ms) {
                return start;
            }
            start = start.max(span.end);
        }
        local.max(uploaded.start)
    }

    /// Whether the manifest might show that an object has expired.
    pub(super) fn needs_manifest(&self, uploaded: &TierPointer, backlog: &Backlog) -> bool {
        uploaded.start < backlog.local_start
            && self.has_expired(uploaded.bytes + backlog.unuploaded_bytes, uploaded.oldest_timestamp_ms)
    }

    fn has_expired(&self, later_bytes: u64, newest_ms: Option<i64>) -> bool {
        self.bytes.is_some_and(|limit| later_bytes >= limit) || newest_ms.is_some_and(self.is_too_old)
    }
}

fn spans(head: &Head) -> impl Iterator<Item = Span> {
    let later_ms = head.manifest.objects.first().map(|later| later.last_append_ms);
    // A page that is not due by this bound expires by object once it is the first. A corrupt first page is lost anyway.
    let page = move |position: usize, entry: &Entry| {
        let newest_ms = Some(entry.last_append_ms).max(later_ms.filter(|_| position > 0));
        Span { end: entry.end, bytes: entry.bytes, newest_ms }
    };
    let pages = head.manifest.pages.iter().enumerate().skip(usize::from(!head.first_page.is_empty()));
    object_spans(&head.first_page)
        .chain(pages.map(move |(position, entry)| page(position, entry)))
        .chain(object_spans(&head.manifest.objects))
}

fn object_spans(objects: &[Entry]) -> impl Iterator<Item = Span> {
    let sizes = objects.iter().zip(Entry::stored_bytes(objects));
    sizes.map(|(entry, bytes)| Span { end: entry.end, bytes, newest_ms: Some(entry.last_append_ms) })
}
