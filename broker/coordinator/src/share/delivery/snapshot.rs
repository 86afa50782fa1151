//! The durable delivery state of one group and partition. It lists only the unfinished records, so their limit bounds
//! its size however far apart they are.
//!
//! ```text
//! version (u8, 0)  end (i64)  leader epoch (i32, -1 for none)  dead (u64)  lost (u64)  then, until the bytes end:
//! first (i64)  last (i64)  delivery count (u16)  state (u8)
//! state: 0 available; 1 delayed, followed by the due time in ms (i64); 2 rejected; 3 at the delivery limit
//! ```
//!
//! All numbers are big-endian.

use super::spans::distance;
use bytes::{Buf as _, BufMut as _};
use cairn_base::ids::{LeaderEpoch, Offset};
use std::ops::Range;

const VERSION: u8 = 0;

/// Why a record is never delivered again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A member rejected it.
    Rejected,
    /// Its last allowed delivery ended without an accept.
    DeliveryLimit,
}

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
    /// Its dead letter may not be durable yet.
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
    /// No record from this offset on has been delivered. A record below it is finished unless it is in `ranges`.
    pub end: Offset,
    /// The unfinished records below `end`, in ascending order.
    pub ranges: Vec<StoredRange>,
    /// The epoch of the leader whose log the offsets refer to. `None` before the first write, and after a reset.
    pub leader_epoch: Option<LeaderEpoch>,
    /// How many records were archived because of a [`Cause`].
    pub dead: u64,
    /// How many offsets fell below the log start before they were finished.
    pub lost: u64,
}

impl Snapshot {
    /// The state of a group that starts at this offset.
    pub fn at(start: Offset) -> Self {
        Self { end: start, ranges: Vec::new(), leader_epoch: None, dead: 0, lost: 0 }
    }

    /// The offset below which every record is finished.
    pub fn start(&self) -> Offset {
        self.ranges.first().map_or(self.end, |range| range.first)
    }

    /// How many offsets of `log` are not finished.
    pub fn lag(&self, log: Range<Offset>) -> u64 {
        let in_log = |first: Offset, end: Offset| distance(first.max(log.start), end.min(log.end));
        let below_end: u64 = self.ranges.iter().map(|range| in_log(range.first, range.last.next())).sum();
        below_end + in_log(self.end, log.end)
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
        out.put_u8(VERSION);
        out.put_i64(self.end.get());
        out.put_i32(self.leader_epoch.map_or(-1, LeaderEpoch::get));
        out.put_u64(self.dead);
        out.put_u64(self.lost);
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
        bytes.try_get_u8().ok().filter(|version| *version == VERSION)?;
        let end = Offset(bytes.try_get_i64().ok().filter(|end| *end >= 0)?);
        let leader_epoch = Some(bytes.try_get_i32().ok()?).filter(|epoch| *epoch >= 0).map(LeaderEpoch);
        let dead = bytes.try_get_u64().ok()?;
        let lost = bytes.try_get_u64().ok()?;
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
            ranges.push(StoredRange { first, last, delivery_count, state });
        }
        Some(Self { end, ranges, leader_epoch, dead, lost })
    }
}
