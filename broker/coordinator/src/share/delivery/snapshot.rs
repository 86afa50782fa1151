//! The durable delivery state of one group and partition. It lists only the unfinished records and the dead jobs, so
//! their limits bound its size however far apart they are.
//!
//! ```text
//! version (u8)  end (i64)  leader epoch (i32, -1 for none)  dead (u64)  lost (u64)
//! in version 1, which needs feature level 6: the dead jobs (see `dead_jobs`); then, until the bytes end:
//! first (i64)  last (i64)  delivery count (u16)  state (u8)
//! state: 0 available; 1 delayed, followed by the due time in ms (i64); 2 rejected; 3 at the delivery limit
//! ```
//!
//! All numbers are big-endian.

use super::{
    dead_jobs::{ALL, DeadJobs, Death},
    runs::{Run, Runs},
    spans::{Cause, distance},
};
use bytes::{Buf as _, BufMut as _};
use cairn_base::ids::{LeaderEpoch, Offset};
use std::{ops::Range, sync::Arc};

const VERSION_WITHOUT_DEAD_JOBS: u8 = 0;
const VERSION: u8 = 1;

/// The durable state of an unfinished record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredState {
    /// It may be delivered. An acquired record is stored like this too, with its earlier count.
    Available,
    /// It may be delivered later.
    Delayed {
        /// The wall-clock time from which it is available.
        due_ms: i64,
    },
    /// It is dead. Its dead letter may not be durable yet, or the feature level is too low for [`DeadJobs`].
    Archiving(Cause),
}

/// Consecutive unfinished records with the same state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredRange {
    /// The first offset.
    pub first: Offset,
    /// The last offset, inclusive.
    pub last: Offset,
    /// The deliveries that have ended.
    pub delivery_count: u16,
    /// The records' state.
    pub state: StoredState,
}

impl StoredRange {
    fn records(&self) -> u64 {
        distance(self.first, self.last.next())
    }
}

/// The complete durable state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// No record from this offset on has been delivered. A record below it is finished unless it is in `ranges` or `dead_jobs`.
    pub end: Offset,
    /// The unfinished records below `end`, in ascending order.
    pub ranges: Vec<StoredRange>,
    /// The epoch of the leader whose log the offsets refer to. `None` before the first write, and after a reset.
    pub leader_epoch: Option<LeaderEpoch>,
    /// `None` until a leader has written the state at feature level 6.
    pub dead_jobs: Option<Arc<DeadJobs>>,
    /// How many records have died, in total.
    pub dead: u64,
    /// How many offsets fell below the log start before they were finished.
    pub lost: u64,
}

impl Snapshot {
    /// The state of a group that starts at this offset.
    pub fn at(start: Offset) -> Self {
        Self { end: start, ranges: Vec::new(), leader_epoch: None, dead_jobs: None, dead: 0, lost: 0 }
    }

    /// The offset below which every record is finished or dead. A redrive lowers it.
    pub fn start(&self) -> Offset {
        let start = self.ranges.first().map_or(self.end, |range| range.first);
        self.dead_jobs.as_ref().and_then(|jobs| jobs.redriven.first()).map_or(start, |first| first.min(start))
    }

    /// Returns the state without the offsets from `end` on.
    pub(crate) fn truncated(&self, end: Offset) -> Self {
        let cut = |range: &StoredRange| StoredRange { last: range.last.min(end.advance(-1)), ..*range };
        Self {
            end: self.end.min(end),
            ranges: self.ranges.iter().take_while(|range| range.first < end).map(cut).collect(),
            dead_jobs: self.dead_jobs_before(end),
            ..*self
        }
    }

    pub(super) fn dead_jobs_before(&self, end: Offset) -> Option<Arc<DeadJobs>> {
        let mut jobs = self.dead_jobs.clone()?;
        if end < self.end {
            Arc::make_mut(&mut jobs).truncate(end);
        }
        Some(jobs)
    }

    /// Returns the state of a group that continues at `start`. It keeps the dead jobs before that offset, and the totals,
    /// which metrics report as counters.
    pub(crate) fn reset(&self, start: Offset) -> Self {
        let mut reset = Self { end: start, leader_epoch: None, ..self.truncated(start) };
        reset.ranges.retain(|range| matches!(range.state, StoredState::Archiving(_)));
        if let Some(jobs) = reset.dead_jobs.as_mut().map(Arc::make_mut) {
            jobs.redriven = Runs::default();
            // A link's other cluster may have delivered the skipped records, and written dead letters.
            if self.end < start {
                jobs.add_unlisted(self.end..start);
            }
        }
        reset
    }

    /// The dead jobs from offset `from` on, in ascending order. Includes the archiving records.
    pub fn dead_runs(&self, from: Offset) -> Vec<Run<Death>> {
        let archiving = self.ranges.iter().filter_map(|range| {
            let StoredState::Archiving(cause) = range.state else { return None };
            let value = Death { cause, delivery_count: range.delivery_count, has_letter: false };
            (range.last >= from).then(|| Run { offsets: range.first.max(from)..range.last.next(), value })
        });
        let listed = self.dead_jobs.iter().flat_map(|jobs| jobs.dead.within(from..ALL.end));
        let mut runs: Vec<_> = listed.chain(archiving).collect();
        runs.sort_by_key(|run| run.offsets.start);
        runs
    }

    /// Whether there is any dead job.
    pub fn has_dead_jobs(&self) -> bool {
        let has_any = |jobs: &DeadJobs| jobs.dead.first().is_some() || jobs.overflow_count(Offset::ZERO) > 0;
        self.archiving() > 0 || self.dead_jobs.as_deref().is_some_and(has_any)
    }

    /// How many dead jobs there are from offset `from` on, including those that a full list has dropped.
    pub fn dead_job_count(&self, from: Offset) -> u64 {
        let archiving = self.ranges.iter().filter(|range| matches!(range.state, StoredState::Archiving(_)));
        let archiving: u64 = archiving.map(|range| distance(range.first.max(from), range.last.next())).sum();
        archiving
            + self
                .dead_jobs
                .as_ref()
                .map_or(0, |jobs| jobs.dead.count(from..ALL.end) + jobs.overflow_count(from))
    }

    /// The estimated memory of the ranges and the dead jobs.
    pub(crate) fn memory_bytes(&self) -> usize {
        size_of_val(self.ranges.as_slice()) + self.dead_jobs.as_ref().map_or(0, |jobs| jobs.memory_bytes())
    }

    /// How many offsets of `log` are neither finished nor listed as dead.
    pub fn lag(&self, log: Range<Offset>) -> u64 {
        let in_log = |first: Offset, end: Offset| distance(first.max(log.start), end.min(log.end));
        let below_end: u64 = self.ranges.iter().map(|range| in_log(range.first, range.last.next())).sum();
        let redriven = self.dead_jobs.as_ref().map_or(0, |jobs| jobs.redriven.count(log.clone()));
        below_end + redriven + in_log(self.end, log.end)
    }

    /// How many records have had a delivery that did not finish them.
    pub fn unfinished(&self) -> u64 {
        self.attempted().map(StoredRange::records).sum()
    }

    /// How many records wait for their dead letter.
    pub fn archiving(&self) -> u64 {
        let is_archiving = |range: &&StoredRange| matches!(range.state, StoredState::Archiving(_));
        self.ranges.iter().filter(is_archiving).map(StoredRange::records).sum()
    }

    /// The first of the unfinished records with the highest delivery count, and that count.
    pub fn most_delivered(&self) -> Option<(Offset, u16)> {
        let range = self.attempted().min_by_key(|range| std::cmp::Reverse(range.delivery_count))?;
        Some((range.first, range.delivery_count))
    }

    fn attempted(&self) -> impl Iterator<Item = &StoredRange> {
        self.ranges.iter().filter(|range| range.delivery_count > 0)
    }

    /// Appends the encoded snapshot.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_u8(self.dead_jobs.as_ref().map_or(VERSION_WITHOUT_DEAD_JOBS, |_| VERSION));
        out.put_i64(self.end.get());
        out.put_i32(self.leader_epoch.map_or(-1, LeaderEpoch::get));
        out.put_u64(self.dead);
        out.put_u64(self.lost);
        if let Some(jobs) = &self.dead_jobs {
            jobs.encode(out);
        }
        for range in &self.ranges {
            out.put_i64(range.first.get());
            out.put_i64(range.last.get());
            out.put_u16(range.delivery_count);
            match range.state {
                StoredState::Available => out.put_u8(0),
                StoredState::Delayed { due_ms } => {
                    out.put_u8(1);
                    out.put_i64(due_ms);
                }
                StoredState::Archiving(Cause::Rejected) => out.put_u8(2),
                StoredState::Archiving(Cause::DeliveryLimit) => out.put_u8(3),
            }
        }
    }

    /// Decodes all of `bytes`. Returns `None` if they are malformed, or if the ranges do not ascend below the end.
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let version = bytes.try_get_u8().ok()?;
        let end = Offset(bytes.try_get_i64().ok().filter(|end| *end >= 0)?);
        let leader_epoch = Some(bytes.try_get_i32().ok()?).filter(|epoch| *epoch >= 0).map(LeaderEpoch);
        let dead = bytes.try_get_u64().ok()?;
        let lost = bytes.try_get_u64().ok()?;
        let dead_jobs = match version {
            VERSION_WITHOUT_DEAD_JOBS => None,
            VERSION => Some(Arc::new(DeadJobs::decode(&mut bytes, end)?)),
            _ => return None,
        };
        let mut ranges = Vec::new();
        let mut lowest = Offset::ZERO;
        while !bytes.is_empty() {
            let first = Offset(bytes.try_get_i64().ok()?);
            let last = Offset(bytes.try_get_i64().ok()?);
            let delivery_count = bytes.try_get_u16().ok()?;
            let state = match bytes.try_get_u8().ok()? {
                0 => StoredState::Available,
                1 => StoredState::Delayed { due_ms: bytes.try_get_i64().ok()? },
                2 => StoredState::Archiving(Cause::Rejected),
                3 => StoredState::Archiving(Cause::DeliveryLimit),
                _ => return None,
            };
            if first < lowest || last < first || last >= end {
                return None;
            }
            lowest = last.next();
            if dead_jobs.as_ref().is_some_and(|jobs| jobs.overlaps(first..lowest)) {
                return None;
            }
            ranges.push(StoredRange { first, last, delivery_count, state });
        }
        Some(Self { end, ranges, leader_epoch, dead_jobs, dead, lost })
    }
}
