//! Reads the rows for one request of the record browser.

use super::selection::RecordsQuery;
use crate::{
    caller::{Caller, off_thread},
    codec::{DecodedRecord, Decoder},
    problem::Result,
    reader::{Cursor, Found, MergeReader, OutOfRange, Reader, SEARCH_RECORDS, Select},
};
use maud::Html;
use std::{collections::HashMap, sync::Arc, time::Duration};

const PAGE_RECORDS: usize = 50;
/// The first step of the live tail reads this many records. No step shows more.
const TAIL_RECORDS: usize = 500;
/// While the tail finds few matches, each step grows by this factor, up to the maximum. A step decompresses whole batches,
/// however few of their records it reads.
const TAIL_GROWTH: usize = 8;
const TAIL_RECORDS_MAX: usize = 32_000;
/// A request takes steps for this long, and the script continues an incomplete page. A search responds sooner, to show progress.
const PAGE_TIME: Duration = Duration::from_secs(2);
const SEARCH_TIME: Duration = Duration::from_millis(200);
const TAIL_WAIT: Duration = Duration::from_secs(20);

pub(super) struct Row {
    pub(super) offset: i64,
    pub(super) html: Html,
}

/// What one request has read.
pub(super) struct Page {
    pub(super) rows: Vec<Row>,
    /// The number of offsets that it passed, and the number that are left.
    pub(super) passed: u64,
    pub(super) remaining: u64,
    pub(super) cursor: Cursor,
    pub(super) outside: Vec<OutOfRange>,
}

/// Reads a page of the records that exist already, merged by timestamp.
pub(super) async fn merged(
    reader: Reader,
    decoder: Option<&Decoder>,
    select: Select<Row>,
    query: &RecordsQuery,
) -> Result<Page> {
    let expected = if query.is_search() { SEARCH_RECORDS } else { PAGE_RECORDS };
    let time = if query.is_search() { SEARCH_TIME } else { PAGE_TIME };
    let (mut reader, outside) = match query.is_backward() {
        true => (MergeReader::backward(reader, select, expected).await?, Vec::new()),
        false => MergeReader::forward(reader, select, expected).await?,
    };
    let total = reader.remaining();
    let rows = reader.next_page(decoder, PAGE_RECORDS, time).await?;
    let remaining = reader.remaining();
    Ok(Page { rows, passed: total - remaining, remaining, cursor: reader.cursor(), outside })
}

/// Reads new records. Unlike a merge, it continues with the other partitions while one has no leader.
pub(super) async fn tail(
    caller: &Caller,
    reader: Reader,
    decoder: Option<&Decoder>,
    select: Select<Row>,
    waits: bool,
) -> Result<Page> {
    let mut reader = if waits { reader.waiting()? } else { reader };
    let mut rows = Vec::new();
    let mut deadline = None;
    let start = reader.cursor.offset_sum();
    let mut step = TAIL_RECORDS;
    while rows.len() < PAGE_RECORDS && deadline.is_none_or(|end| caller.backend.elapsed() < end) {
        let wait = if waits && deadline.is_none() { TAIL_WAIT } else { Duration::ZERO };
        let (records, decoded) = reader.poll_decoded(u32::try_from(step).unwrap_or(1), wait, decoder).await?;
        deadline.get_or_insert(caller.backend.elapsed() + SEARCH_TIME);
        if records.is_empty() {
            break;
        }
        step = (step * TAIL_GROWTH).min(TAIL_RECORDS_MAX);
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
    Ok(Page {
        rows: rows.into_iter().map(|(_, _, row)| row).collect(),
        passed: reader.cursor.offset_sum().saturating_sub(start),
        remaining,
        cursor: reader.cursor.clone(),
        outside: Vec::new(),
    })
}

/// Returns the rows of one step with their partitions and timestamps. The partitions share [`TAIL_RECORDS`] rows, and `cursor`
/// moves back to the records that did not fit.
fn select_rows(
    records: &[Found],
    decoded: &[DecodedRecord],
    select: &Select<Row>,
    cursor: &mut Cursor,
) -> Vec<(u32, i64, Row)> {
    let runs: Vec<_> = records.chunk_by(|left, right| left.0 == right.0).collect();
    let share = if records.len() <= TAIL_RECORDS { TAIL_RECORDS } else { TAIL_RECORDS / runs.len() };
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
