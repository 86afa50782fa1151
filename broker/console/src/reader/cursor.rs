//! A reader's whole state, which the client keeps between requests so that any broker can continue. Does no I/O.

use crate::problem::{Problem, Result};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use prost::Message;
use std::collections::BTreeSet;

pub(crate) const PARTITIONS_MAX: usize = 256;
/// The most partitions that one poll reads from. Each may return a batch of any size.
pub(super) const READS_MAX: usize = 16;

/// The next record of each partition. Clients store cursors, so the encoding may only gain fields.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Cursor {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) topic_id: Bytes,
    /// The partition that was read longest ago is first.
    #[prost(message, repeated, tag = "2")]
    pub(super) positions: Vec<Position>,
    /// Whether the reader also follows partitions that are added later.
    #[prost(bool, tag = "3")]
    pub(super) has_all_partitions: bool,
    /// Whether a search by key has passed a key that it could not decode.
    #[prost(bool, tag = "4")]
    pub(crate) has_undecoded_keys: bool,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Position {
    #[prost(uint32, tag = "1")]
    pub(super) partition: u32,
    #[prost(int64, tag = "2")]
    pub(super) offset: i64,
    /// The leader epoch of the previous record, by which the leader detects a truncated log.
    #[prost(int32, optional, tag = "3")]
    pub(super) last_epoch: Option<i32>,
}

impl Cursor {
    pub(crate) fn to_text(&self) -> String {
        URL_SAFE_NO_PAD.encode(self.encode_to_vec())
    }

    pub(super) fn parse(text: &str) -> Result<Self> {
        let cursor = URL_SAFE_NO_PAD.decode(text).ok().and_then(|bytes| Self::decode(bytes.as_slice()).ok());
        cursor
            .filter(Self::is_valid)
            .ok_or_else(|| Problem::invalid("invalid cursor: pass it back unchanged"))
    }

    fn is_valid(&self) -> bool {
        let distinct: BTreeSet<u32> = self.positions.iter().map(|position| position.partition).collect();
        self.topic_id.len() == 16
            && (1..=PARTITIONS_MAX).contains(&self.positions.len())
            && distinct.len() == self.positions.len()
            && self.positions.iter().all(|position| position.offset >= 0)
    }

    pub(super) fn partitions(&self) -> Vec<u32> {
        self.positions.iter().map(|position| position.partition).collect()
    }

    pub(super) fn offsets(&self) -> Vec<(u32, i64)> {
        self.positions.iter().map(|position| (position.partition, position.offset)).collect()
    }

    /// The sum of the positions. Its change measures a reader's progress.
    pub(crate) fn offset_sum(&self) -> u64 {
        self.positions.iter().map(|position| position.offset.unsigned_abs()).fold(0, u64::saturating_add)
    }

    /// Stores a partition's new position, and gives the other partitions priority in the next poll.
    pub(super) fn advance(&mut self, position: Position) {
        self.positions.retain(|other| other.partition != position.partition);
        self.positions.push(position);
    }

    /// Moves a partition back to a record of the last poll.
    ///
    /// The epoch stays that of the poll's last record. A leader that has this epoch up to `offset` also has the same records
    /// before it, so no truncation goes unnoticed.
    pub(crate) fn rewind(&mut self, partition: u32, offset: i64) {
        if let Some(position) = self.positions.iter_mut().rfind(|position| position.partition == partition) {
            position.offset = offset;
        }
    }

    /// Lists the first partitions that have unread records, with their number. `ends` has each position's end offset, if known.
    fn backlogs(&self, ends: &[Option<i64>], limit: u32) -> impl Iterator<Item = (Position, u32)> {
        // If the end is unknown or before the position, a read reports why.
        let unread = self.positions.iter().zip(ends).map(|(position, end)| {
            let backlog = end.map(|end| end - position.offset).filter(|backlog| *backlog >= 0);
            (*position, backlog.map_or(1, |backlog| u32::try_from(backlog).unwrap_or(u32::MAX)))
        });
        unread.filter(|(_, backlog)| *backlog > 0).take(READS_MAX.min(limit as usize))
    }

    /// Takes `limit` records from the first partitions that have unread ones.
    pub(super) fn plan_in_turn(&self, ends: &[Option<i64>], limit: u32) -> Vec<(Position, u32)> {
        let mut left = limit;
        let take = |(position, backlog): (Position, u32)| {
            let share = backlog.min(left);
            left -= share;
            (share > 0).then_some((position, share))
        };
        self.backlogs(ends, limit).map_while(take).collect()
    }

    /// Divides `limit` records evenly among the partitions that have unread ones.
    pub(super) fn plan(&self, ends: &[Option<i64>], limit: u32) -> Vec<(Position, u32)> {
        let mut shares: Vec<_> = self.backlogs(ends, limit).collect();
        shares.sort_by_key(|(_, backlog)| *backlog);
        let mut left = limit;
        let count = u32::try_from(shares.len()).unwrap_or(u32::MAX);
        for ((_, share), sharers) in shares.iter_mut().zip((1..=count).rev()) {
            *share = (*share).min(left / sharers);
            left -= *share;
        }
        shares
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cursor(partitions: u32) -> Cursor {
        let positions =
            (0..partitions).map(|partition| Position { partition, offset: 10, last_epoch: Some(3) });
        Cursor {
            topic_id: vec![7; 16].into(),
            positions: positions.collect(),
            has_all_partitions: true,
            has_undecoded_keys: false,
        }
    }

    fn shares(cursor: &Cursor, ends: &[Option<i64>], limit: u32) -> Vec<(u32, u32)> {
        cursor.plan(ends, limit).into_iter().map(|(position, share)| (position.partition, share)).collect()
    }

    #[test]
    fn small_backlogs_leave_their_share_to_large_ones() {
        let ends = [Some(1000), Some(10), Some(12), None, Some(4)];
        assert_eq!(shares(&cursor(5), &ends, 100), [(3, 1), (4, 1), (2, 2), (0, 96)]);
    }

    #[test]
    fn plan_in_turn_stops_at_the_partition_that_fills_the_limit() {
        let plan = cursor(5).plan_in_turn(&[Some(12), Some(10), None, Some(1000), Some(1000)], 100);
        let shares: Vec<_> = plan.into_iter().map(|(position, share)| (position.partition, share)).collect();
        assert_eq!(shares, [(0, 2), (2, 1), (3, 97)]);
    }

    #[test]
    fn every_partition_gets_its_turn_under_a_small_limit() {
        let mut cursor = cursor(40);
        let mut served = BTreeSet::new();
        for _ in 0..20 {
            for (position, share) in cursor.plan(&[Some(i64::MAX); 40], 2) {
                assert!(share == 1 && served.insert(position.partition));
                cursor.advance(position);
            }
        }
        assert_eq!(served.len(), 40);
    }

    #[test]
    fn only_well_formed_cursors_parse() {
        assert_eq!(Cursor::parse(&cursor(256).to_text()).unwrap(), cursor(256));
        let mut repeated = cursor(1);
        repeated.positions.extend(cursor(1).positions);
        for text in
            [String::new(), "!".into(), cursor(0).to_text(), cursor(257).to_text(), repeated.to_text()]
        {
            assert!(Cursor::parse(&text).is_err(), "{text}");
        }
    }
}
