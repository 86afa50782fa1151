//! One partition's part in a merge by timestamp: its unread offsets, and the items that wait for their turn. Does no I/O.

use super::cursor::Position;
use crate::codec::DecodedRecord;
use cairn_proto::v1;
use std::{collections::VecDeque, ops::Range, sync::Arc};

/// The most selected records that one partition holds.
const QUEUED_MAX: usize = 50;

/// Converts a partition's record to an item, or skips it. Records count against the response memory, so the reader keeps none.
pub(crate) type Select<T> = Arc<dyn Fn(u32, &v1::StoredRecord, &DecodedRecord) -> Option<T> + Send + Sync>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Forward,
    Backward,
}

impl Direction {
    /// Orders numbers so that the one to return first is the greatest.
    fn rank(self, number: i64) -> i64 {
        match self {
            Self::Forward => !number,
            Self::Backward => number,
        }
    }
}

struct Selected<T> {
    offset: i64,
    rank: i64,
    item: T,
}

pub(super) struct PartitionScan<T> {
    pub(super) partition: u32,
    pub(super) direction: Direction,
    pub(super) unread: Range<i64>,
    /// See [`Position::last_epoch`]. Only a forward scan has one.
    pub(super) last_epoch: Option<i32>,
    /// The size of the next read.
    pub(super) window_offsets: i64,
    /// The rank of the timestamp that was read last.
    reached_rank: i64,
    /// In the order of the scan.
    queue: VecDeque<Selected<T>>,
}

impl<T> PartitionScan<T> {
    pub(super) fn new(partition: u32, direction: Direction, unread: Range<i64>, window_offsets: i64) -> Self {
        Self {
            partition,
            direction,
            unread,
            last_epoch: None,
            window_offsets,
            reached_rank: i64::MAX,
            queue: VecDeque::new(),
        }
    }

    pub(super) fn needs_read(&self) -> bool {
        self.queue.is_empty() && !self.unread.is_empty()
    }

    /// The offsets that the merge has not passed: the unread ones, and those of the queued items.
    fn pending(&self) -> Range<i64> {
        match (self.queue.front(), self.direction) {
            (None, _) => self.unread.clone(),
            (Some(next), Direction::Forward) => next.offset..self.unread.end,
            (Some(next), Direction::Backward) => self.unread.start..next.offset + 1,
        }
    }

    pub(super) fn remaining(&self) -> u64 {
        let pending = self.pending();
        u64::try_from(pending.end - pending.start).unwrap_or(0)
    }

    /// Where another reader continues this scan.
    pub(super) fn position(&self) -> Position {
        let offset = match self.direction {
            Direction::Forward => self.pending().start,
            Direction::Backward => self.pending().end,
        };
        Position { partition: self.partition, offset, last_epoch: self.last_epoch }
    }

    /// The highest rank that the next item may have, and whether that item has been read.
    fn priority(&self) -> Option<(i64, bool)> {
        let queued = self.queue.front().map(|next| (next.rank, true));
        queued.or(self.needs_read().then_some((self.reached_rank, false)))
    }

    /// Takes all records of `window`, which is at the near end of the unread offsets. Those that do not fit stay unread.
    pub(super) fn accept(
        &mut self,
        mut window: Range<i64>,
        records: &[v1::StoredRecord],
        decoded: &[DecodedRecord],
        select: &Select<T>,
    ) {
        let mut records = records.iter().zip(decoded);
        while let Some((record, decoded)) = match self.direction {
            Direction::Forward => records.next(),
            Direction::Backward => records.next_back(),
        } {
            let offset = record.offset;
            let rank = self.direction.rank(record.timestamp_ms);
            self.reached_rank = rank;
            let item = select(self.partition, record, decoded);
            self.queue.extend(item.map(|item| Selected { offset, rank, item }));
            if self.queue.len() == QUEUED_MAX {
                window = offset..offset + 1;
                break;
            }
        }
        match self.direction {
            Direction::Forward => self.unread.start = window.end,
            Direction::Backward => self.unread.end = window.start,
        }
    }
}

/// Returns the next item of the merge, unless a partition may have one before it that is still unread.
pub(super) fn pop<T>(scans: &mut [PartitionScan<T>]) -> Option<T> {
    let next =
        scans.iter_mut().max_by_key(|scan| (scan.priority(), scan.direction.rank(scan.partition.into())))?;
    next.queue.pop_front().map(|selected| selected.item)
}
