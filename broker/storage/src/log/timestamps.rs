//! Timestamp lookups. The index gives the position to start from, and batch headers determine which batches to decode.
//!
//! A lookup by time passes corrupt batches that the index shows to be too old. It verifies the batches after its index
//! entry, and fails at a corrupt one unless both the header and the readable records are too old. No index has the
//! timestamps of batches that a corrupt journal has lost. A lookup assumes that they are too old if a later record is, and
//! otherwise fails.

use super::{Log, damage::ReadFailure, read::ReadPlan};
use crate::{
    ReadError, TimestampedOffset,
    segment::{
        hole::Hole,
        index::Index,
        scan::{ByteRange, Paging, Walk, WalkError},
    },
};
use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_record::{Batch, DecompressLimit, Record, TimestampType};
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
        loop {
            let holes = self.core.state.lock().holes.clone();
            let result = self.first_readable(timestamp_ms, offsets.clone()).and_then(|found| {
                let passed = offsets.start..found.as_ref().map_or(offsets.end, |found| found.offset);
                self.check_passed(timestamp_ms, passed).map(|()| found)
            });
            // A repair in the meantime may have restored a match that the search has passed, or replaced the file of the check.
            let state = self.core.state.lock();
            if holes.iter().all(|hole| state.holes.contains(hole)) {
                return result;
            }
        }
    }

    /// Fails if the offsets that a lookup has passed end with a hole that may hold a match. No index has the timestamps of
    /// batches that a corrupt journal has lost. They count as too old if a record after them is.
    fn check_passed(&self, timestamp_ms: i64, passed: Range<Offset>) -> Result<(), ReadError> {
        let state = self.core.state.lock();
        let start = passed.start.max(state.start);
        let overlapping = state.holes.iter().filter(|hole| hole.from.max(start) < hole.to.min(passed.end));
        let Some(hole) = overlapping.max_by_key(|hole| (hole.to, hole.from)).cloned() else { return Ok(()) };
        let segment =
            state.segments.iter().find(|segment| segment.base <= hole.from && hole.to <= segment.end);
        let plan = segment
            .map(|segment| ReadPlan::new(&state, segment, Paging::Read, |_| (segment.base, 0), hole.from));
        drop(state);
        if plan.is_some_and(|plan| self.is_too_old(&plan, &hole, timestamp_ms).unwrap_or(false))
            || (hole.to < passed.end && self.first_readable(i64::MIN, hole.to..passed.end)?.is_some())
        {
            return Ok(());
        }
        Err((&hole.range(&self.engine.files, self.core.id)).into())
    }

    /// Returns whether the index or the corrupt bytes show that a lookup was right to pass a hole in the segment of `plan`.
    fn is_too_old(&self, plan: &ReadPlan, hole: &Hole, timestamp_ms: i64) -> Result<bool, WalkError> {
        let open = self.open(plan)?;
        let mut state = self.core.state.lock();
        let complete = state.segment_of_base(plan.base).filter(|segment| segment.index_complete);
        let in_memory = complete.map(|segment| segment.index.max_timestamp_before(hole.to));
        drop(state);
        let indexed = match in_memory {
            Some(indexed) => indexed,
            None => self.full_index(plan, &open)?.max_timestamp_before(hole.to),
        };
        // Recovery adds an entry after batches that it cannot index. Without one, these were indexed while they were intact.
        let Some(indexed_ms) = indexed else { return Ok(true) };
        // So they were if no record before them has the entry's timestamp.
        let before = Search { timestamp_ms: indexed_ms, start: plan.base, bound: hole.from };
        if indexed_ms >= 0 {
            let earlier = self.plan_for_timestamp(before, plan.base);
            if earlier
                .is_ok_and(|plan| plan.is_none_or(|plan| matches!(self.first_in(&plan, before), Ok(None))))
            {
                return Ok(true);
            }
        }
        let byte_range = ByteRange { offset: hole.from, position: hole.position, ..plan.full_range() };
        let within = Search { timestamp_ms, start: hole.from, bound: hole.to };
        Ok(first_of(&mut Walk::new(&*open.file, byte_range).paced(self.pacing(plan), 0), within)?.is_none())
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
        if byte_range.offset >= search.bound {
            return Ok(None);
        }
        let intervals = self.intervals(plan);
        let walk = Walk::new(&*open.file, byte_range).paced(self.pacing(plan), 0).checking_gaps(&intervals);
        self.scan_from(plan, search.start, walk, |walk| first_of(walk, search))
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
            let walk = Walk::new(&*open.file, plan.full_range()).paced(self.pacing(plan), u64::MAX);
            self.scan_from(plan, start, walk, |walk| greatest_of(walk, start, bound, verifies))
        };
        // Verifying a whole segment is slow, so do it only if the index contradicts the headers.
        let greatest = scan(false)?;
        let is_partial = plan.base < start || bound < plan.full_range().end;
        let agrees = greatest == plan.max_timestamp_ms || (is_partial && greatest < plan.max_timestamp_ms);
        if agrees { Ok(greatest) } else { scan(true) }
    }
}

/// The first matching record from here to the end of the segment.
fn first_of(walk: &mut Walk<'_>, search: Search) -> Result<Option<TimestampedOffset>, WalkError> {
    walk.seek(search.start)?;
    while walk.offset < search.bound
        && let Some(header) = walk.peek()?.filter(|header| header.base_offset < search.bound.get())
    {
        if header.max_timestamp_ms < search.timestamp_ms {
            // A corrupt timestamp would make a consumer start after records that it has requested.
            if let Err(error) = walk.check(&header, None)
                && !walk
                    .unverified_batch(&header)
                    .is_some_and(|batch| confirms_age(&batch, search.timestamp_ms))
            {
                return Err(error);
            }
        } else if let Some(found) = first_record(&walk.batch(&header, None)?, search) {
            return Ok(Some(found));
        }
        walk.advance(&header);
    }
    Ok(None)
}

/// Returns whether the rest of a corrupt batch confirms its header, by which it is older than `timestamp_ms`. If corruption has
/// lowered only the greatest timestamp, the records contradict it. If it extends from there into the records, it also covers
/// the record count, which then matches neither them nor the batch's offsets.
fn confirms_age(batch: &Batch, timestamp_ms: i64) -> bool {
    let header = batch.header();
    let all = Search { timestamp_ms: i64::MIN, start: Offset::ZERO, bound: Offset(i64::MAX) };
    let too_old = matching(batch, all)
        .try_fold(0, |count: i64, record| (record.timestamp_ms < timestamp_ms).then_some(count + 1));
    let offsets = header.next_offset() - header.base_offset;
    // With append time, the header has the only copy of the timestamp. Zeros in both timestamp fields agree with each other.
    header.timestamp_type() == TimestampType::Create
        && header.max_timestamp_ms > 0
        && header.record_count > 0
        && too_old.is_some_and(|decoded| [decoded, offsets].contains(&i64::from(header.record_count)))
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
