//! The cleaning floor of a partition (decision 026): the offset below which its replicas may drop tombstones. Does no I/O.
//!
//! A replica that has a value and misses its tombstone would serve the value again. So a tombstone stays until every assigned
//! replica has durably removed what it deletes, and a replica that the floor did not wait for starts again from empty.

use super::{follower::FollowerState, leader::LeaderState, messages::PushedRecords};
use crate::setup::is_planted;
use cairn_base::ids::{BrokerId, Offset};
use cairn_record::Batch;

impl LeaderState {
    /// Returns the least checkpointed `compacted_to` of all assigned replicas, in sync or not. `own` is the leader's. A follower
    /// counts as 0 until it has reported in this leader epoch, and while the metadata lists it as corrupt.
    pub(crate) fn cleaning_floor(&self, own: Offset) -> Offset {
        let followers = self.followers.iter().filter(|follower| {
            !is_planted!(self, FloorOverIsr) || self.metadata.isr.contains(follower.broker)
        });
        let reports = followers
            .map(|follower| follower.report.filter(|_| !self.metadata.unfit.contains(follower.broker)));
        reports.map(|report| report.map_or(Offset::ZERO, |report| report.compacted_to)).fold(own, Offset::min)
    }
}

impl FollowerState {
    /// Returns whether the push may skip the tombstone for a value in the log of `broker`. That happens to a log from a rolled-back
    /// disk, and to one that was left over when its replica was removed and added again.
    pub(crate) fn may_miss_tombstones(&self, broker: BrokerId, pushed: &PushedRecords) -> bool {
        // The high watermark alone does not decide this: it is too low on a leader that has just restarted.
        let is_relied_on = self.next_offset >= pushed.high_watermark
            && (self.isr.contains(broker) || self.elr.contains(broker));
        self.next_offset < pushed.cleaning.dropped_below
            && !self.was_empty
            && !is_relied_on
            && skips_offsets(pushed)
    }
}

fn skips_offsets(pushed: &PushedRecords) -> bool {
    let mut rest = pushed.batches.clone();
    let batches = std::iter::from_fn(|| Batch::split_first(&mut rest).ok().flatten());
    let records: i64 = batches.map(|batch| i64::from(batch.header().record_count)).sum();
    records < pushed.next_offset.get() - pushed.from.get()
}

/// Checks that the pieces of one repair fit together. A piece from a log that is compacted further than the source of an earlier
/// piece may lack the tombstone for a value in that piece.
#[derive(Debug, Default)]
pub(crate) struct RepairSources {
    least_compacted_to: Option<Offset>,
}

impl RepairSources {
    /// Returns whether offsets `from..to` of a log that is compacted up to `compacted_to` may follow the earlier pieces.
    pub(crate) fn admit(&mut self, from: Offset, to: Offset, compacted_to: Offset) -> bool {
        let least = self.least_compacted_to.map_or(compacted_to, |least| least.min(compacted_to));
        self.least_compacted_to = Some(least);
        compacted_to.min(to) <= least.max(from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repair_rejects_a_piece_that_is_compacted_further_than_an_earlier_one() {
        let second = |first_compacted_to, second_compacted_to| {
            let mut sources = RepairSources::default();
            assert!(sources.admit(Offset(0), Offset(100), Offset(first_compacted_to)));
            sources.admit(Offset(40), Offset(100), Offset(second_compacted_to))
        };
        assert!(second(0, 0) && second(60, 60) && second(80, 60));
        assert!(second(0, 40), "nothing of the second piece is compacted");
        assert!(second(100, 500), "both are compacted beyond the repair");
        assert!(!second(0, 41) && !second(60, 500));
    }
}
