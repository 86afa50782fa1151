//! States which records a page of the record browser lacks, and why. Does no I/O.

use super::{read::Page, selection::RecordsQuery};
use crate::{
    pages::format::{escape, list, number},
    reader::{OutOfRange, PARTITIONS_MAX},
};
use maud::{Html, html};

/// The parts of the selection that a reader cannot reach.
#[derive(Default)]
pub(super) struct Unreached {
    pub(super) offline: Vec<u32>,
    /// The partitions in which an open transaction hides the newest records.
    pub(super) in_transaction: Vec<u32>,
    /// Whether the topic has more partitions than one reader can have.
    pub(super) has_more_partitions: bool,
}

fn name_partitions(partitions: &[u32]) -> String {
    format!("{} {}", if partitions.len() == 1 { "partition" } else { "partitions" }, list(partitions))
}

impl Unreached {
    /// Completes the sentence "The list may be incomplete, because".
    pub(super) fn reason(&self) -> Option<String> {
        if !self.offline.is_empty() {
            Some("some partitions are offline".into())
        } else if self.has_more_partitions {
            Some(format!("it covers only the first {PARTITIONS_MAX} partitions"))
        } else if !self.in_transaction.is_empty() {
            Some(format!(
                "an open transaction hides the newest records of {}",
                name_partitions(&self.in_transaction)
            ))
        } else {
            None
        }
    }

    pub(super) fn notices(&self) -> Html {
        html! {
            @if !self.offline.is_empty() {
                p.notice.critical { "These partitions are offline, so their records are not shown: " (list(&self.offline)) "." }
            }
            @if self.has_more_partitions {
                p.notice.warning { "This list covers only the first " (PARTITIONS_MAX) " partitions. Set Partitions to see the others." }
            }
            @if !self.in_transaction.is_empty() {
                p.notice.neutral {
                    "When this list was read, an open transaction hid the newest records of " (name_partitions(&self.in_transaction)) "."
                }
            }
        }
    }
}

/// A key is compared exactly, and white space that was pasted with it is invisible.
pub(super) fn about_key(query: &RecordsQuery) -> Html {
    let key = query.key.trim();
    let trimmed = RecordsQuery { key: key.into(), ..query.clone() };
    html! {
        @if key != query.key && query.continuation().is_none() {
            p.notice.warning {
                "The key starts or ends with white space, which must match too. "
                a href={ (trimmed.newest()) "&from=" (escape(&query.from)) } { "Search without it" }
            }
        }
    }
}

/// Explains why the page does not start where it was requested to. `offset` is From, if that is an offset, and `linked` is
/// the record that the page should open.
pub(super) fn about_start(page: &Page, offset: Option<i64>, linked: Option<(u32, i64)>) -> Html {
    let is_deleted = |outside: &&OutOfRange| outside.offset < outside.range.start;
    let deleted: Vec<_> = page.outside.iter().filter(is_deleted).collect();
    let short: Vec<_> =
        page.outside.iter().filter(|outside| !is_deleted(outside)).map(|outside| outside.partition).collect();
    let first = page.rows.first().map(|row| row.offset);
    let is_absent = |offset| first.map_or(page.remaining == 0, |first| first != offset);
    html! {
        @if let [only] = deleted.as_slice() {
            p.notice.warning {
                "Offset " (number(only.offset)) " of partition " (only.partition) " has been deleted, by retention or on request. "
                "The partition now starts at offset " (number(only.range.start)) "."
            }
        } @else if !deleted.is_empty() {
            p.notice.warning {
                "The records at this position have been deleted in partitions " (list(deleted.iter().map(|outside| outside.partition)))
                ", by retention or on request. Each is shown from its oldest record."
            }
        }
        @if let Some(offset) = offset.filter(|_| !short.is_empty()) {
            p.notice.warning { "There is no committed record at or after offset " (number(offset)) " in " (name_partitions(&short)) "." }
        }
        @if let Some((partition, offset)) = linked.filter(|linked| page.outside.is_empty() && is_absent(linked.1)) {
            p.notice.warning {
                "Partition " (partition) " has no record at offset " (number(offset)) ": compaction removed it, its transaction "
                "was aborted, or the offset marks the end of a transaction. The list starts after it."
            }
        }
    }
}
