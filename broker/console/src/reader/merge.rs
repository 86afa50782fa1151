//! Merges the partitions of a topic by timestamp, forwards or backwards, for the record browser and the search by key.
//!
//! Each partition keeps its offset order. A record is returned only once every other partition has been read up to its
//! timestamp, so a page leaves out nothing from the span that it covers, and the next page continues where it ends.

use super::{
    POLL_BYTES_MAX, Reader,
    backward::{self, WINDOW_RECORDS_MAX},
    cursor::{Cursor, Position, READS_MAX},
    forward,
    scan::{self, Direction, PartitionScan, Select},
};
use crate::{codec::Decoder, problem::Result};
use futures_util::future::try_join_all;
use std::{ops::Range, sync::Arc, time::Duration};

/// The first step of a search reads this many records.
pub(crate) const SEARCH_RECORDS: usize = 8192;

/// Returns the records on one side of a reader's cursor.
pub(crate) struct MergeReader<T> {
    reader: Reader,
    select: Select<T>,
    scans: Vec<PartitionScan<T>>,
}

/// A position at which a partition has no committed record.
pub(crate) struct OutOfRange {
    pub(crate) partition: u32,
    pub(crate) offset: i64,
    /// From the log start to the last stable offset.
    pub(crate) range: Range<i64>,
}

/// Divides the expected records among the first windows of the partitions.
fn first_window(expected: usize, partitions: usize) -> i64 {
    let share = u32::try_from(expected.div_ceil(partitions.max(1))).unwrap_or(u32::MAX);
    share.clamp(2, WINDOW_RECORDS_MAX).into()
}

impl<T: Send + 'static> MergeReader<T> {
    /// Reads the records before the cursor, newest first. `expected` is the number of records that the caller expects to pass.
    pub(crate) async fn backward(mut reader: Reader, select: Select<T>, expected: usize) -> Result<Self> {
        reader.follow_topic().await?;
        let partitions = reader.cursor.partitions();
        let starts =
            reader.caller.locate(&reader.topic, &partitions, cairn_values::Position::Beginning).await?;
        let window = first_window(expected, partitions.len());
        let scan = |position: &Position, log_start: i64| {
            PartitionScan::new(position.partition, Direction::Backward, log_start..position.offset, window)
        };
        let positions = reader.cursor.positions.iter().zip(starts);
        let scans = positions.map(|(position, log_start)| scan(position, log_start)).collect();
        Ok(Self { reader, select, scans })
    }

    /// Reads from the cursor to the present ends, oldest first. Also returns the positions that are outside their partitions:
    /// the reader skips deleted records, and the caller must report that.
    pub(crate) async fn forward(
        mut reader: Reader,
        select: Select<T>,
        expected: usize,
    ) -> Result<(Self, Vec<OutOfRange>)> {
        reader.follow_topic().await?;
        let partitions = reader.cursor.partitions();
        let ranges = reader.caller.committed_ranges(&reader.topic, &partitions).await?;
        let window = first_window(expected, partitions.len());
        let mut scans = Vec::new();
        let mut outside = Vec::new();
        for (position, range) in reader.cursor.positions.iter().zip(ranges) {
            let Position { partition, offset, last_epoch } = *position;
            let unread = offset.max(range.start)..range.end;
            let mut scan = PartitionScan::new(partition, Direction::Forward, unread, window);
            scan.last_epoch = last_epoch.filter(|_| offset >= range.start);
            scans.push(scan);
            if !range.contains(&offset) {
                outside.push(OutOfRange { partition, offset, range });
            }
        }
        Ok((Self { reader, select, scans }, outside))
    }

    /// Reads until it has `count` items, reaches the start or end of the topic, or has worked for `time`.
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
            items.extend(std::iter::from_fn(|| scan::pop(&mut self.scans)).take(room));
            if items.len() == count
                || self.remaining() == 0
                || self.reader.caller.backend.elapsed() >= deadline
            {
                return Ok(items);
            }
        }
    }

    /// Counts the offsets that the reader has not passed.
    pub(crate) fn remaining(&self) -> u64 {
        self.scans.iter().map(PartitionScan::remaining).fold(0, u64::saturating_add)
    }

    pub(crate) fn cursor(&self) -> Cursor {
        let positions = self.scans.iter().map(PartitionScan::position).collect();
        Cursor { positions, ..self.reader.cursor.clone() }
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

async fn read_window<T: Send + 'static>(
    reader: &Reader,
    decoder: Option<&Decoder>,
    scan: PartitionScan<T>,
    bytes_max: usize,
    select: Select<T>,
) -> Result<PartitionScan<T>> {
    match scan.direction {
        Direction::Forward => forward::read_window(reader, decoder, scan, bytes_max, select).await,
        Direction::Backward => backward::read_window(reader, decoder, scan, bytes_max, select).await,
    }
}
