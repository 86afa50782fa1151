//! The dead jobs of one partition, which its state keeps from feature level 6 until an operator redrives or discards them.
//!
//! They are kept apart from the unfinished records, which each acknowledgement scans and writes. A snapshot has all of them,
//! and an update only those that have changed. A run takes about three bytes:
//!
//! ```text
//! unlisted offsets  their version  offsets of the overflow  its jobs  dead runs  redriven runs
//! offsets: the first, and their number
//! runs: their number, then for each: distance from the previous run's end or from 0, length, tag
//! tag:  four times the delivery count, plus 2 with a dead letter, plus 1 at the delivery limit; 0 for a redriven run
//! ```
//!
//! All numbers are unsigned LEB128.

use super::{
    Cause,
    runs::{Run, Runs},
    spans::distance,
};
use bytes::Buf as _;
use cairn_base::ids::Offset;
use cairn_record::varint::{read_unsigned, write_unsigned};
use std::ops::Range;

/// A partition with this many runs of dead jobs delivers no new records, unless it can leave some to its dead-letter topic.
pub const DEAD_RUNS_MAX: usize = 10_000;

/// All offsets.
pub(super) const ALL: Range<Offset> = Offset::ZERO..Offset(i64::MAX);

/// How a job died.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Death {
    /// Why it is dead.
    pub cause: Cause,
    /// How often it was delivered.
    pub delivery_count: u16,
    /// Whether its dead letter is durable.
    pub has_letter: bool,
}

/// The dead jobs that a full list has dropped. Only their letters name their offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Overflow {
    /// Encloses the jobs.
    offsets: Range<Offset>,
    jobs: u64,
}

impl Overflow {
    const NONE: Self = Self { offsets: Offset::ZERO..Offset::ZERO, jobs: 0 };

    /// Counts one job less, if `offset` may be one of them.
    pub(super) fn remove(&mut self, offset: Offset) {
        if self.offsets.contains(&offset) {
            self.limit(self.jobs.saturating_sub(1));
        }
    }

    fn limit(&mut self, jobs_max: u64) {
        self.jobs = self.jobs.min(jobs_max);
        if self.jobs == 0 {
            *self = Self::NONE;
        }
    }
}

/// The smallest range that contains both. `added` is not empty.
fn enclosing(offsets: &Range<Offset>, added: Range<Offset>) -> Range<Offset> {
    if offsets.is_empty() { added } else { offsets.start.min(added.start)..offsets.end.max(added.end) }
}

/// The dead and the redriven jobs. No offset is in both, or among the unfinished records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadJobs {
    /// The jobs that wait for an operator.
    pub dead: Runs<Death>,
    /// The redriven jobs that wait for room among the unfinished records.
    pub redriven: Runs<()>,
    /// The offsets whose dead jobs may have only their letters, and that no redrive from letters has passed yet.
    pub unlisted: Range<Offset>,
    /// Increases whenever offsets are added to `unlisted`.
    pub unlisted_version: u64,
    pub(super) overflow: Overflow,
}

impl DeadJobs {
    /// Begins to keep the dead jobs of a queue that has passed all offsets below `end`.
    pub(super) fn after(end: Offset) -> Self {
        Self {
            dead: Runs::default(),
            redriven: Runs::default(),
            unlisted: Offset::ZERO..end,
            unlisted_version: 0,
            overflow: Overflow::NONE,
        }
    }

    /// How many jobs from offset `from` on a full list has dropped. This is an upper bound if `from` lies among them.
    pub fn overflow_count(&self, from: Offset) -> u64 {
        let Overflow { offsets, jobs } = &self.overflow;
        distance(offsets.start.max(from), offsets.end).min(*jobs)
    }

    /// How many jobs of the overflow must lie below `log_start`.
    pub(crate) fn overflow_below(&self, log_start: Offset) -> u64 {
        self.overflow.jobs - self.overflow_count(log_start)
    }

    /// Forgets the jobs that [`Self::overflow_below`] counts, and returns their number.
    pub(super) fn drop_overflow_below(&mut self, log_start: Offset) -> u64 {
        let deleted = self.overflow_below(log_start);
        self.overflow.limit(self.overflow_count(log_start));
        deleted
    }

    /// Finishes the jobs of the overflow, and returns their number. Unlisted offsets of another origin stay.
    pub(super) fn discard_overflow(&mut self) -> u64 {
        let Overflow { offsets, jobs } = std::mem::replace(&mut self.overflow, Overflow::NONE);
        if jobs > 0 && self.unlisted.end <= offsets.end {
            self.unlisted.end = offsets.start.min(self.unlisted.end).max(self.unlisted.start);
        }
        jobs
    }

    /// Whether no job can have only its letter.
    pub fn are_letters_closed(&self) -> bool {
        self.unlisted.is_empty() && self.overflow.jobs == 0
    }

    /// Forgets all unlisted offsets. Returns the number of jobs that were left in the overflow.
    pub(super) fn close_letters(&mut self) -> u64 {
        self.unlisted = Offset::ZERO..Offset::ZERO;
        std::mem::replace(&mut self.overflow, Overflow::NONE).jobs
    }

    /// Extends the unlisted offsets over a range that is not empty.
    pub(super) fn add_unlisted(&mut self, offsets: Range<Offset>) {
        self.unlisted = enclosing(&self.unlisted, offsets);
        self.unlisted_version += 1;
    }

    /// Whether the partition must deliver no new records.
    pub fn is_full(&self) -> bool {
        self.dead.runs().len() >= DEAD_RUNS_MAX
    }

    /// Moves the oldest jobs that have dead letters to the unlisted offsets, until the list is not full.
    pub(super) fn unlist_oldest(&mut self) {
        let excess = (self.dead.runs().len() + 1).saturating_sub(DEAD_RUNS_MAX);
        let with_letters = self.dead.runs().iter().filter(|run| run.value.has_letter);
        let oldest: Vec<_> = with_letters.take(excess).map(|run| run.offsets.clone()).collect();
        for offsets in oldest.into_iter().rev() {
            self.dead.remove(offsets.clone());
            self.overflow.jobs += distance(offsets.start, offsets.end);
            self.overflow.offsets = enclosing(&self.overflow.offsets, offsets.clone());
            self.add_unlisted(offsets);
        }
    }

    /// The number of dead and redriven runs.
    pub(super) fn run_count(&self) -> usize {
        self.dead.runs().len() + self.redriven.runs().len()
    }

    /// The estimated memory of the runs.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.run_count() * size_of::<Run<Death>>()
    }

    /// Forgets the offsets from `end` on.
    pub(super) fn truncate(&mut self, end: Offset) {
        self.dead.remove(end..ALL.end);
        self.redriven.remove(end..ALL.end);
        self.unlisted = self.unlisted.start.min(end)..self.unlisted.end.min(end);
        let kept = self.overflow.offsets.start.min(end)..self.overflow.offsets.end.min(end);
        let room = distance(kept.start, kept.end);
        self.overflow.offsets = kept;
        self.overflow.limit(room);
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_range(out, Offset::ZERO, &self.unlisted);
        put_number(out, self.unlisted_version);
        put_range(out, Offset::ZERO, &self.overflow.offsets);
        put_number(out, self.overflow.jobs);
        put_runs(out, &self.dead, |death| {
            let flags = 2 * u64::from(death.has_letter) + u64::from(death.cause == Cause::DeliveryLimit);
            4 * u64::from(death.delivery_count) + flags
        });
        put_runs(out, &self.redriven, |()| 0);
    }

    /// Decodes a prefix of `bytes`. Returns `None` if it is malformed, or names an offset from `end` on.
    pub(super) fn decode(bytes: &mut &[u8], end: Offset) -> Option<Self> {
        let unlisted = take_range(bytes, Offset::ZERO, end)?;
        let unlisted_version = take_number(bytes)?;
        let overflow = Overflow { offsets: take_range(bytes, Offset::ZERO, end)?, jobs: take_number(bytes)? };
        let dead = take_runs(bytes, end, |tag| {
            let cause = if tag % 2 == 0 { Cause::Rejected } else { Cause::DeliveryLimit };
            Some(Death { cause, delivery_count: u16::try_from(tag / 4).ok()?, has_letter: tag & 2 != 0 })
        })?;
        let redriven = take_runs(bytes, end, |tag| (tag == 0).then_some(()))?;
        let overlaps = redriven.runs().iter().any(|run| dead.count(run.offsets.clone()) > 0);
        (!overlaps).then_some(Self { dead, redriven, unlisted, unlisted_version, overflow })
    }

    /// Whether any of these offsets is dead or redriven.
    pub(super) fn overlaps(&self, offsets: Range<Offset>) -> bool {
        self.dead.within(offsets.clone()).next().is_some() || self.redriven.within(offsets).next().is_some()
    }
}

fn put_number(out: &mut Vec<u8>, number: u64) {
    write_unsigned(number, |byte| out.push(byte));
}

/// Takes a number of at most 63 bits.
fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    read_unsigned(63, || bytes.try_get_u8()).ok()?
}

fn put_range(out: &mut Vec<u8>, previous_end: Offset, offsets: &Range<Offset>) {
    put_number(out, distance(previous_end, offsets.start));
    put_number(out, distance(offsets.start, offsets.end));
}

fn take_range(bytes: &mut &[u8], previous_end: Offset, end_max: Offset) -> Option<Range<Offset>> {
    let first = previous_end.get().checked_add_unsigned(take_number(bytes)?)?;
    let end = first.checked_add_unsigned(take_number(bytes)?)?;
    (end <= end_max.get()).then_some(Offset(first)..Offset(end))
}

pub(super) fn put_runs<T: Copy + Eq>(out: &mut Vec<u8>, runs: &Runs<T>, tag: impl Fn(T) -> u64) {
    put_number(out, runs.runs().len() as u64);
    let mut previous_end = Offset::ZERO;
    for run in runs.runs() {
        put_range(out, previous_end, &run.offsets);
        put_number(out, tag(run.value));
        previous_end = run.offsets.end;
    }
}

pub(super) fn take_runs<T: Copy + Eq>(
    bytes: &mut &[u8],
    end: Offset,
    value: impl Fn(u64) -> Option<T>,
) -> Option<Runs<T>> {
    let mut runs = Runs::default();
    let mut previous_end = Offset::ZERO;
    for _ in 0..take_number(bytes)? {
        let offsets = take_range(bytes, previous_end, end).filter(|offsets| !offsets.is_empty())?;
        previous_end = offsets.end;
        runs.insert(offsets, value(take_number(bytes)?)?);
    }
    Some(runs)
}
