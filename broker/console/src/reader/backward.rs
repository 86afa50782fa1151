//! Reads a topic from its newest records to its oldest, for the record browser and the search by key.
//!
//! A log can only be read forwards, so each partition is read in windows that move towards its start. The partitions are merged
//! by timestamp, and each keeps its offset order. The cursor holds the offset after each partition's next record.

use super::{
    POLL_BYTES_MAX, Reader, SHRINK_FACTOR,
    cursor::{Cursor, Position, READS_MAX},
    decode,
    key::{PAGE_TIME, read_page},
};
use crate::{
    caller::{FAILOVER_TIMEOUT, off_thread},
    codec::{DecodedRecord, Decoder},
    problem::{Problem, Result},
};
use cairn_proto::v1::{self, ErrorCode, read_records_request::Start};
use futures_util::future::try_join_all;
use prost::Message as _;
use std::{collections::VecDeque, sync::Arc, time::Duration};

/// The first step of a search reads this many records.
pub(crate) const SEARCH_RECORDS: usize = 8192;
const WINDOW_RECORDS_MAX: u32 = 4096;
/// A window grows by this factor while its records stay within the limits, so a gap that compaction left takes few reads.
const GROWTH: u8 = 4;
/// The most selected records that one partition holds.
const QUEUED_MAX: usize = 50;

/// Converts a partition's record to an item, or skips it. Records count against the response memory, so the reader keeps none.
pub(crate) type Select<T> = Arc<dyn Fn(u32, &v1::StoredRecord, &DecodedRecord) -> Option<T> + Send + Sync>;

struct Selected<T> {
    offset: i64,
    timestamp_ms: i64,
    item: T,
}

struct PartitionScan<T> {
    partition: u32,
    /// The offsets from `log_start` to just before `unread_end` have not been read.
    log_start: i64,
    unread_end: i64,
    window_offsets: i64,
    /// The timestamp of the oldest record that has been read.
    reached_ms: i64,
    /// Newest first.
    queue: VecDeque<Selected<T>>,
}

impl<T> PartitionScan<T> {
    fn needs_read(&self) -> bool {
        self.queue.is_empty() && self.unread_end > self.log_start
    }

    fn position(&self) -> i64 {
        self.queue.front().map_or(self.unread_end, |next| next.offset + 1)
    }

    /// The latest timestamp that the next item may have, and whether that item has been read.
    fn priority(&self) -> Option<(i64, bool)> {
        let queued = self.queue.front().map(|next| (next.timestamp_ms, true));
        queued.or(self.needs_read().then_some((self.reached_ms, false)))
    }

    /// Takes the records of the window that starts at `start`.
    fn accept(
        &mut self,
        start: i64,
        records: &[v1::StoredRecord],
        decoded: &[DecodedRecord],
        select: &Select<T>,
    ) {
        let end = std::mem::replace(&mut self.unread_end, start);
        for (record, decoded) in records.iter().zip(decoded).rev().filter(|(record, _)| record.offset < end) {
            let offset = record.offset;
            let timestamp_ms = record.timestamp_ms;
            self.reached_ms = timestamp_ms;
            self.queue.extend(select(self.partition, record, decoded).map(|item| Selected {
                offset,
                timestamp_ms,
                item,
            }));
            if self.queue.len() == QUEUED_MAX {
                self.unread_end = offset;
                break;
            }
        }
    }
}

/// Returns the records before a reader's cursor.
pub(crate) struct BackwardReader<T> {
    reader: Reader,
    select: Select<T>,
    scans: Vec<PartitionScan<T>>,
}

impl<T: Send + 'static> BackwardReader<T> {
    /// `expected` is the number of records that the caller expects to pass. It sets the size of the first windows.
    pub(crate) async fn new(mut reader: Reader, select: Select<T>, expected: usize) -> Result<Self> {
        reader.follow_topic().await?;
        let partitions = reader.cursor.partitions();
        let starts =
            reader.caller.locate(&reader.topic, &partitions, cairn_values::Position::Beginning).await?;
        let share = u32::try_from(expected.div_ceil(partitions.len().max(1))).unwrap_or(u32::MAX);
        let window_offsets = share.clamp(2, WINDOW_RECORDS_MAX).into();
        let scan = |(position, log_start): (&Position, i64)| PartitionScan {
            partition: position.partition,
            log_start,
            unread_end: position.offset,
            window_offsets,
            reached_ms: i64::MAX,
            queue: VecDeque::new(),
        };
        Ok(Self { scans: reader.cursor.positions.iter().zip(starts).map(scan).collect(), reader, select })
    }

    /// Reads until it has `count` items, reaches the start of the topic, or has worked for `time`.
    pub(crate) async fn next_page(
        &mut self,
        decoder: Option<&Decoder>,
        count: usize,
        time: Duration,
    ) -> Result<Vec<T>> {
        let deadline = self.reader.caller.backend.elapsed() + time;
        let mut items = Vec::new();
        loop {
            self.read(decoder).await?;
            let room = count - items.len();
            items.extend(std::iter::from_fn(|| self.pop()).take(room));
            if items.len() == count
                || self.remaining() == 0
                || self.reader.caller.backend.elapsed() >= deadline
            {
                return Ok(items);
            }
        }
    }

    /// Returns the newest item, unless a partition may have a newer one that is still unread.
    fn pop(&mut self) -> Option<T> {
        let newest = self.scans.iter_mut().max_by_key(|scan| (scan.priority(), scan.partition))?;
        newest.queue.pop_front().map(|selected| selected.item)
    }

    /// Counts the offsets before the cursor.
    pub(crate) fn remaining(&self) -> u64 {
        let counts =
            self.scans.iter().map(|scan| u64::try_from(scan.position() - scan.log_start).unwrap_or(0));
        counts.fold(0, u64::saturating_add)
    }

    pub(crate) fn cursor(&self) -> Cursor {
        let position = |scan: &PartitionScan<T>| Position {
            partition: scan.partition,
            offset: scan.position(),
            last_epoch: None,
        };
        Cursor { positions: self.scans.iter().map(position).collect(), ..self.reader.cursor.clone() }
    }

    /// Reads one more window of each partition that has no item left. After an error, discard the reader.
    async fn read(&mut self, decoder: Option<&Decoder>) -> Result<()> {
        let bytes_max = POLL_BYTES_MAX / self.scans.len().max(4);
        let mut due: Vec<_> = self.scans.extract_if(.., |scan| scan.needs_read()).collect();
        while !due.is_empty() {
            let batch = due.split_off(due.len().saturating_sub(READS_MAX));
            let read = |scan| read_window(&self.reader, decoder, scan, bytes_max, Arc::clone(&self.select));
            self.scans.extend(try_join_all(batch.into_iter().map(read).collect::<Vec<_>>()).await?);
        }
        Ok(())
    }
}

/// Shrinks the window until one response covers it, and its records fit the decoder's budget.
async fn read_window<T: Send + 'static>(
    reader: &Reader,
    decoder: Option<&Decoder>,
    mut scan: PartitionScan<T>,
    bytes_max: usize,
    select: Select<T>,
) -> Result<PartitionScan<T>> {
    loop {
        let offsets = scan.window_offsets.min(scan.unread_end - scan.log_start);
        let partition = scan.partition;
        let start = scan.unread_end - offsets;
        let request = v1::ReadRecordsRequest {
            topic: reader.topic.clone(),
            partition,
            start: Some(Start::Offset(start)),
            max_records: u32::try_from(offsets).unwrap_or(u32::MAX).min(WINDOW_RECORDS_MAX),
            max_bytes: u32::try_from(bytes_max).unwrap_or(u32::MAX),
            ..Default::default()
        };
        let filter = reader.filter.as_deref();
        let started = reader.caller.backend.elapsed();
        let mut page =
            read_page(&reader.caller, filter, request, Some(scan.unread_end), FAILOVER_TIMEOUT).await?;
        // A search by key returns few records, so time limits a large window.
        let has_time = filter.is_none()
            || offsets < i64::from(WINDOW_RECORDS_MAX)
            || reader.caller.backend.elapsed() < started + PAGE_TIME / u32::from(GROWTH);
        if page.next_offset >= scan.unread_end {
            page.records.retain(|record| record.offset < scan.unread_end);
            let Some(decoded) = decode(decoder, page.records.iter().collect(), bytes_max).await? else {
                scan.window_offsets = (offsets / i64::from(SHRINK_FACTOR)).max(1);
                continue;
            };
            let fits = |used: usize, limit: usize| used * usize::from(GROWTH) <= limit;
            if has_time
                && fits(page.records.len(), WINDOW_RECORDS_MAX as usize)
                && fits(page.encoded_len(), bytes_max)
            {
                scan.window_offsets = offsets.saturating_mul(GROWTH.into());
            }
            return off_thread(move || {
                scan.accept(start, &page.records, &decoded, &select);
                scan
            })
            .await;
        }
        if page.next_offset <= start {
            return Err(Problem::new(
                ErrorCode::OffsetNotAvailable,
                format!("partition {partition} has no committed record at offset {start}"),
            ));
        }
        scan.window_offsets =
            (offsets / 2).min(scan.unread_end - page.next_offset).min(page.next_offset - start);
    }
}
