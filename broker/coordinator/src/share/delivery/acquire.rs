//! Turns a read of the log into locks. Offsets that have nothing to deliver are finished on the way: markers, aborted
//! records, what compaction has removed and what retention has deleted.
//!
//! Only offsets that have records are locked. Kafka's clients need not acknowledge a response without records, so a locked
//! hole would stall its partition.

use super::{
    Delivery, Now, Owner,
    compaction::{Scan, has_holes},
    narrowing::Narrowing,
    spans::{Span, State, Suspicion, distance},
};
use crate::CoordinatorBug;
use bytes::Bytes;
use cairn_base::{clock::Monotonic, ids::Offset};
use cairn_record::BatchHeader;
use cairn_replication::{Isolation, Read};
use std::ops::Range;

/// Consecutive offsets that one acquisition has locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcquiredRange {
    /// The first offset.
    pub first: Offset,
    /// The last offset, inclusive.
    pub last: Offset,
    /// 1 for the first delivery.
    pub delivery_count: u16,
}

/// The result of an acquisition.
#[derive(Clone, Debug, Default)]
pub struct Acquired {
    /// Whole batches, from the first to the last that has an acquired offset.
    pub batches: Bytes,
    /// The acquired offsets, in ascending order. Each has a record in `batches`.
    pub ranges: Vec<AcquiredRange>,
    /// Whether the acquisition stopped at a batch with holes. It can continue after [`Delivery::on_scanned`].
    pub needs_scan: bool,
}

impl Acquired {
    /// The number of acquired offsets.
    pub fn records(&self) -> usize {
        let records: u64 = self.ranges.iter().map(|range| distance(range.first, range.last.next())).sum();
        usize::try_from(records).unwrap_or(usize::MAX)
    }

    /// Whether the leader must prove its leadership before it sends these records (Q2). The first delivery of a record
    /// that was appended after the fetch arrived is its own proof, because a deposed leader commits nothing new.
    pub fn needs_proof(&self, log_end_at_arrival: Offset) -> bool {
        self.ranges.iter().any(|range| range.delivery_count > 1)
            || self.ranges.last().is_some_and(|range| range.last < log_end_at_arrival)
    }
}

/// An acquisition in progress.
struct Locker {
    owner: Owner,
    lock_end: Monotonic,
    now: Monotonic,
    keeps_old_timer: bool,
    /// How many more offsets the caller wants.
    wanted: u64,
    is_strict: bool,
    /// How many more records may become unfinished.
    room: u64,
    narrowing: Narrowing,
    /// The only offset that may be locked, if its record must be alone. Without it, all such records are passed over.
    only: Option<Offset>,
    ranges: Vec<AcquiredRange>,
}

impl Locker {
    /// The part of `offsets` that the caller's limit allows.
    fn allowed(&self, offsets: Range<Offset>) -> Range<Offset> {
        if self.is_strict { prefix(offsets, self.wanted) } else { offsets }
    }

    fn may_lock(&self, span: &Span) -> bool {
        span.state == State::Available && (self.only.is_some() || !self.narrowing.is_alone(span))
    }

    fn lock(&mut self, span: &mut Span) {
        assert_eq!(span.state, State::Available, "Q1: offset {} cannot be locked", span.first);
        span.state = State::Acquired(self.owner);
        // A client that stops releases what it has prefetched, so a last attempt must not wait in the client behind another.
        if span.suspicion == Suspicion::None && self.narrowing.is_last_after(span.delivery_count) {
            span.suspicion = Suspicion::Raised;
        }
        span.delivery_count = span.delivery_count.saturating_add(1);
        if !(self.keeps_old_timer && span.lock_end > self.now) {
            span.lock_end = self.lock_end;
        }
        self.wanted = self.wanted.saturating_sub(span.records());
        let first = span.first;
        let last = span.end.advance(-1);
        let delivery_count = span.delivery_count;
        match self.ranges.last_mut() {
            Some(range) if range.last.next() == first && range.delivery_count == delivery_count => {
                range.last = last;
            }
            _ => self.ranges.push(AcquiredRange { first, last, delivery_count }),
        }
    }
}

fn prefix(offsets: Range<Offset>, records_max: u64) -> Range<Offset> {
    let end = offsets.start.get().saturating_add_unsigned(records_max);
    offsets.start..offsets.end.min(Offset(end))
}

impl Delivery {
    /// Where to read next. Redeliveries go first. Returns `None` while there is none and the limit of unfinished records
    /// or of dead jobs is reached.
    pub fn next_read(&self) -> Option<Offset> {
        self.next_redelivery().map(|span| span.first).or_else(|| (self.room() > 0).then_some(self.end))
    }

    /// How many new records may be acquired.
    fn room(&self) -> u64 {
        if self.holds_back_new_records() { 0 } else { self.unfinished_room() }
    }

    pub(super) fn unfinished_room(&self) -> u64 {
        u64::from(self.settings.unfinished_max).saturating_sub(self.spans.records())
    }

    /// Replaces what the machine knows about batches with holes.
    pub fn on_scanned(&mut self, scan: Scan) {
        self.scan = scan;
    }

    /// Locks the available records of a read at offset `from`, which used the group's isolation level. Unless `is_strict`,
    /// it exceeds `records_max` to complete a batch. If the record at `from` must be alone, it locks no other. If it
    /// acquires nothing, [`Self::next_read`] may still have advanced.
    pub fn acquire(
        &mut self,
        owner: Owner,
        from: Offset,
        read: &Read,
        records_max: usize,
        is_strict: bool,
        now: Now,
    ) -> Acquired {
        self.on_log_start(read.log_start);
        let narrowing = self.narrowing();
        let is_alone = self.spans.after(from).first().is_some_and(|span| {
            span.first <= from && span.state == State::Available && narrowing.is_alone(span)
        });
        let records_max = if is_alone { records_max.min(1) } else { records_max };
        let mut locker = Locker {
            owner,
            lock_end: Monotonic(now.monotonic.0 + self.settings.lock_duration),
            now: now.monotonic,
            keeps_old_timer: self.planted.is(CoordinatorBug::OldTimerReleasesLock),
            wanted: records_max as u64,
            is_strict: is_strict || is_alone,
            room: self.room(),
            narrowing,
            only: is_alone.then_some(from),
            ranges: Vec::new(),
        };
        let mut cursor = from.max(read.log_start);
        let mut position = 0;
        let mut sent = None::<Range<usize>>;
        let mut needs_scan = false;
        let scan = std::mem::take(&mut self.scan);
        while locker.wanted > 0 && cursor <= self.end {
            let Some(Ok(header)) = read.batches.get(position..).map(BatchHeader::parse) else { break };
            let offsets = cursor.max(Offset(header.base_offset))..Offset(header.next_offset());
            let bytes = position..position + header.total_bytes();
            self.skip(cursor..offsets.start);
            let wanted = locker.wanted;
            let mut covered_end = offsets.end;
            if !self.is_deliverable(&header, read) {
                self.skip(offsets.clone());
            } else if !has_holes(&header) || self.planted.is(CoordinatorBug::RemovedOffsetsLocked) {
                self.lock_run(offsets.clone(), &mut locker);
            } else if let Some(scanned) = scan.get(&header, offsets.start) {
                covered_end = scanned.covered.end;
                self.lock_runs(offsets.start..covered_end, &scanned.runs, &mut locker);
            } else if !offsets.is_empty() {
                needs_scan = true;
                break;
            }
            if locker.wanted < wanted {
                sent = Some(sent.map_or(bytes.start, |sent| sent.start)..bytes.end);
            }
            if covered_end < offsets.end {
                break;
            }
            cursor = cursor.max(offsets.end);
            position = bytes.end;
        }
        self.scan = scan;
        if position == read.batches.len() {
            self.skip(cursor..read.next_offset);
        }
        self.spans.compact();
        let batches = sent.map_or_else(Bytes::new, |bytes| read.batches.slice(bytes));
        Acquired { batches, ranges: locker.ranges, needs_scan }
    }

    /// Whether a batch has records that the group may see (Q5).
    fn is_deliverable(&self, header: &BatchHeader, read: &Read) -> bool {
        let is_aborted = || {
            read.aborted.iter().any(|aborted| {
                aborted.producer_id == header.producer_id
                    && (aborted.first_offset..aborted.marker_offset).contains(&Offset(header.base_offset))
            })
        };
        let may_be_hidden = self.settings.isolation == Isolation::ReadCommitted && header.is_transactional();
        header.record_count > 0 && !header.is_control() && !(may_be_hidden && is_aborted())
    }

    /// Locks the available records among `offsets`, and finishes the holes between them.
    fn lock_runs(&mut self, offsets: Range<Offset>, runs: &[Range<Offset>], locker: &mut Locker) {
        let mut cursor = offsets.start;
        let first = runs.partition_point(|run| run.end <= offsets.start);
        for run in runs.iter().skip(first) {
            self.skip(cursor..run.start);
            self.lock_run(cursor.max(run.start)..run.end, locker);
            cursor = run.end;
            if cursor > self.end || (locker.is_strict && locker.wanted == 0) {
                return;
            }
        }
        self.skip(cursor..offsets.end);
    }

    /// Locks the available ones of consecutive records in one batch.
    fn lock_run(&mut self, offsets: Range<Offset>, locker: &mut Locker) {
        let offsets = match locker.only {
            Some(only) => offsets.start.max(only)..offsets.end.min(only.next()),
            None => offsets,
        };
        loop {
            let mut tracked =
                self.spans.after(offsets.start).iter().take_while(|span| span.first < offsets.end);
            let Some(span) = tracked.find(|span| locker.may_lock(span)) else { break };
            let allowed = locker.allowed(span.first.max(offsets.start)..span.end.min(offsets.end));
            if allowed.is_empty() {
                break;
            }
            self.spans.within(allowed).iter_mut().for_each(|span| locker.lock(span));
        }
        let new = prefix(locker.allowed(self.end..offsets.end), locker.room);
        if offsets.contains(&self.end) && !new.is_empty() {
            let mut span = Span::available(new);
            locker.lock(&mut span);
            locker.room -= span.records();
            self.end = span.end;
            self.spans.push(span);
        }
    }

    /// Finishes the available offsets in a range that has nothing to deliver.
    fn skip(&mut self, offsets: Range<Offset>) {
        if offsets.contains(&self.end) {
            self.end = offsets.end;
            self.writes.is_dirty = true;
        }
        for span in self.spans.within(offsets).iter_mut().filter(|span| span.state == State::Available) {
            span.state = State::Finished;
            self.writes.is_dirty = true;
        }
    }

    /// Counts the records below the log start as lost. A locked record can still be accepted, and an archiving one still
    /// gets its dead letter. On a tiered topic, pass the start of the tiered prefix.
    pub fn on_log_start(&mut self, log_start: Offset) {
        self.drop_deleted_unlisted(log_start);
        let first = self.spans.0.first().map_or(self.end, |span| span.first);
        if first >= log_start && !self.has_dead_jobs_below(log_start) {
            return;
        }
        let mut lost = distance(self.end, log_start) + self.drop_deleted_jobs(log_start);
        let is_archiving_final = self.is_archiving_final();
        self.end = self.end.max(log_start);
        for span in self.spans.within(Offset::ZERO..log_start) {
            let is_dead = is_archiving_final && matches!(span.state, State::Archiving { .. });
            if is_dead {
                self.dead.total += span.records();
            }
            if is_dead || matches!(span.state, State::Available | State::Released { .. }) {
                lost += span.records();
                span.state = State::Finished;
            }
        }
        self.spans.compact();
        self.lost += lost;
        self.writes.is_dirty |= lost > 0;
    }
}
