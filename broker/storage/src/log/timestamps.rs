//! Timestamp lookups. The index gives the position to start from, and batch headers determine which batches to decode.

use super::{Log, damage::ReadFailure, read::ReadPlan};
use crate::{
    ReadError, TimestampedOffset,
    segment::{
        index::Index,
        scan::{Paging, Walk, WalkError},
    },
};
use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_record::{Batch, DecompressLimit, Record};
use std::ops::Range;

/// A stored batch that decompresses to more than this is not searched. No broker accepts a larger one.
const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;

/// The records that a lookup matches.
#[derive(Clone, Copy)]
struct Search {
    /// The minimum timestamp.
    timestamp_ms: i64,
    start: Offset,
    bound: Offset,
}

impl Search {
    /// Returns the base offset and position of the batch at which the scan of a segment begins.
    fn first_batch(self, index: &Index) -> (Offset, u64) {
        index.lookup_timestamp(self.timestamp_ms).max(index.lookup(self.start))
    }
}

impl Log {
    /// Returns the first record below `bound` whose timestamp is at least `timestamp_ms`. May block.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn offset_for_timestamp(
        &self,
        timestamp_ms: i64,
        bound: Offset,
    ) -> Result<Option<TimestampedOffset>, ReadError> {
        self.offset_for_timestamp_in(timestamp_ms, Offset::ZERO..bound)
    }

    /// Like [`Log::offset_for_timestamp`], among the records at `offsets`.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn offset_for_timestamp_in(
        &self,
        timestamp_ms: i64,
        offsets: Range<Offset>,
    ) -> Result<Option<TimestampedOffset>, ReadError> {
        let found = self.first_readable(timestamp_ms, offsets.clone())?;
        self.check_passed(offsets.start..found.as_ref().map_or(offsets.end, |found| found.offset))?;
        Ok(found)
    }

    /// Fails if the offsets that a lookup has passed end with a corrupt range. No index has the timestamps of batches that
    /// a corrupt journal has lost, so only a record after them that is too old can show that they were too old.
    fn check_passed(&self, passed: Range<Offset>) -> Result<(), ReadError> {
        let start = passed.start.max(self.start());
        let ranges = self.damaged_ranges();
        let overlapping = ranges.iter().filter(|range| range.from.max(start) < range.to.min(passed.end));
        match overlapping.max_by_key(|range| range.to) {
            Some(range)
                if passed.end <= range.to
                    || self.first_readable(i64::MIN, range.to..passed.end)?.is_none() =>
            {
                Err(range.into())
            }
            _ => Ok(()),
        }
    }

    /// Returns the first record at `offsets` whose timestamp is at least `timestamp_ms`, among those that the indexes cover.
    fn first_readable(
        &self,
        timestamp_ms: i64,
        offsets: Range<Offset>,
    ) -> Result<Option<TimestampedOffset>, ReadError> {
        let start = offsets.start.max(self.start());
        let bound = offsets.end.min(self.end());
        let search = Search { timestamp_ms, start, bound };
        let mut from = search.start;
        while let Some(plan) = self.plan_for_timestamp(search, from)? {
            match self.first_in(&plan, search) {
                Ok(Some(found)) => return Ok(Some(found)),
                Ok(None) => from = plan.full_range().end,
                Err(error) => match self.diagnose(&plan, error) {
                    ReadFailure::Stale => return self.first_readable(timestamp_ms, start..bound),
                    ReadFailure::Error(error) => return Err(error),
                },
            }
        }
        Ok(None)
    }

    /// Plans a read of the first segment at or after `from` that may hold a matching record.
    fn plan_for_timestamp(&self, search: Search, from: Offset) -> Result<Option<ReadPlan>, ReadError> {
        let state = self.core.state.lock();
        if state.closed {
            return Err(ReadError::Closed);
        }
        let found = state.segments.iter().find(|segment| {
            segment.end > from
                && segment.base < search.bound
                && segment.index.max_timestamp_ms() >= search.timestamp_ms
        });
        let lookup = |index: &Index| search.first_batch(index);
        Ok(found.map(|segment| ReadPlan::new(&state, segment, Paging::Read, lookup, segment.base)))
    }

    fn first_in(&self, plan: &ReadPlan, search: Search) -> Result<Option<TimestampedOffset>, WalkError> {
        let open = self.open(plan)?;
        let byte_range = self.resolve_range(plan, &open, |index| search.first_batch(index))?;
        self.scan_from(plan, search.start, Walk::new(&*open.file, byte_range), |walk| {
            walk.seek(search.start)?;
            while let Some(header) = walk.peek()?.filter(|header| header.base_offset < search.bound.get()) {
                if header.max_timestamp_ms < search.timestamp_ms {
                    // A corrupt timestamp would make a consumer start after records that it has requested.
                    walk.check(&header, None)?;
                } else if let Some(found) = first_record(&walk.batch(&header, None)?, search) {
                    return Ok(Some(found));
                }
                walk.advance(&header);
            }
            Ok(None)
        })
    }

    /// Returns the record below `bound` with the greatest timestamp, or the first such record on a tie. May block.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn max_timestamp(&self, bound: Offset) -> Result<Option<TimestampedOffset>, ReadError> {
        self.max_timestamp_in(Offset::ZERO..bound)
    }

    /// Like [`Log::max_timestamp`], among the records at `offsets`.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn max_timestamp_in(&self, offsets: Range<Offset>) -> Result<Option<TimestampedOffset>, ReadError> {
        let start = offsets.start.max(self.start());
        let bound = offsets.end.min(self.end());
        let mut greatest = -1;
        let mut from = start;
        while let Some(plan) =
            self.plan_for_timestamp(Search { timestamp_ms: greatest + 1, start, bound }, from)?
        {
            match self.greatest_in(&plan, start, bound) {
                Ok(found) => greatest = greatest.max(found),
                Err(error) => match self.diagnose(&plan, error) {
                    ReadFailure::Stale => return self.max_timestamp_in(start..bound),
                    ReadFailure::Error(error) => return Err(error),
                },
            }
            from = plan.full_range().end;
        }
        if greatest < 0 { Ok(None) } else { self.first_readable(greatest, start..bound) }
    }

    /// The greatest timestamp of a segment's records between two offsets, negative if there is none.
    fn greatest_in(&self, plan: &ReadPlan, start: Offset, bound: Offset) -> Result<i64, WalkError> {
        let open = self.open(plan)?;
        let scan = |verifies: bool| {
            let walk = Walk::new(&*open.file, plan.full_range());
            self.scan_from(plan, start, walk, |walk| greatest_of(walk, start, bound, verifies))
        };
        // Verifying a whole segment is slow, so do it only if the index contradicts the headers.
        let greatest = scan(false)?;
        let is_partial = plan.base < start || bound < plan.full_range().end;
        let agrees = greatest == plan.max_timestamp_ms || (is_partial && greatest < plan.max_timestamp_ms);
        if agrees { Ok(greatest) } else { scan(true) }
    }
}

/// The greatest timestamp of the records between two offsets, from here to the end of the segment.
fn greatest_of(walk: &mut Walk<'_>, start: Offset, bound: Offset, verifies: bool) -> Result<i64, WalkError> {
    let mut greatest = -1;
    walk.seek(start)?;
    while let Some(header) = walk.peek()?.filter(|header| header.base_offset < bound.get()) {
        if verifies {
            walk.check(&header, None)?;
        }
        let inside = header.base_offset >= start.get() && header.next_offset() <= bound.get();
        if header.record_count == 0 {
            // Compaction removed all records and left only the header.
        } else if inside {
            greatest = greatest.max(header.max_timestamp_ms);
        } else if header.max_timestamp_ms > greatest {
            let batch = walk.batch(&header, None)?;
            let search = Search { timestamp_ms: i64::MIN, start, bound };
            let times = matching(&batch, search).map(|record| record.timestamp_ms);
            greatest = greatest.max(times.max().unwrap_or(-1));
        }
        walk.advance(&header);
    }
    Ok(greatest)
}

fn matching(batch: &Batch, search: Search) -> impl Iterator<Item = Record> {
    let records = batch.records(DecompressLimit { bytes_max: DECOMPRESSED_BYTES_MAX }).ok();
    records.into_iter().flatten().map_while(Result::ok).filter(move |record| {
        let offset = Offset(record.offset);
        record.timestamp_ms >= search.timestamp_ms && offset >= search.start && offset < search.bound
    })
}

fn first_record(batch: &Batch, search: Search) -> Option<TimestampedOffset> {
    matching(batch, search).next().map(|record| TimestampedOffset {
        offset: Offset(record.offset),
        timestamp_ms: record.timestamp_ms,
        leader_epoch: LeaderEpoch(batch.header().leader_epoch),
    })
}
