//! Follower state of a partition. Decides which pushes belong to the current stream, where the log diverges from the
//! leader's, and what is committed. A log is truncated where the epochs diverge, and never below the high watermark
//! without a recorded loss (I15). Does no I/O.
//!
//! A follower drops an epoch in which it has no records, because its next records may belong to an earlier epoch. The
//! journal still lists the dropped epoch, so recovery must drop it again at the next record.
//!
//! If an epoch ends where the leader's log starts, the leader knows only its number. The two logs may hold different
//! records below that offset, so the follower keeps none of them.
//!
//! After an unclean election, a follower may have diverged at offsets that it has since deleted. If it shares no later
//! record with the leader, it discards its log and replicates from the leader's log start.

use super::{
    log_growth::LogGrowth,
    messages::{PushedRecords, StreamId},
};
use cairn_base::ids::{BrokerId, LeaderEpoch, Offset};
use cairn_metadata::{BrokerSet, Durability, PartitionRecord};

/// A follower of one partition in one leader epoch.
#[derive(Clone, Debug)]
pub(crate) struct FollowerState {
    pub(crate) leader: BrokerId,
    pub(crate) leader_epoch: LeaderEpoch,
    /// The committed ISR.
    pub(crate) isr: BrokerSet,
    pub(super) elr: BrokerSet,
    /// The log was empty in this leader epoch. Removing a replica ends the epoch, so the cleaning floor has waited for it since.
    pub(crate) was_empty: bool,
    pub(crate) durability: Durability,
    pub(crate) is_below_min_isr: bool,
    /// Leader epochs that began with a recorded loss.
    losses: Vec<LeaderEpoch>,
    /// See [`PartitionRecord::unconfirmed_epoch`].
    unconfirmed_epoch: Option<LeaderEpoch>,
    /// Stream number of the current position. The leader's pushes must carry it.
    pub(crate) number: u64,
    pub(crate) high_watermark: Offset,
    /// The log's end offset and last epoch, as last observed.
    pub(crate) next_offset: Offset,
    pub(crate) last_epoch: Option<LeaderEpoch>,
    /// The growth of the leader's high watermark during the current stream.
    pub(crate) growth: LogGrowth,
}

/// Where to truncate a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Truncation {
    /// Remove everything at and above this offset, then send the leader a new position.
    To(Offset),
    /// After a recorded loss no record survives, and the records deleted below the log start may have differed from the
    /// leader's. The log must be recreated.
    Everything,
    /// Truncating here would remove committed records, so the leader must be deposed.
    Forbidden(Offset),
}

impl FollowerState {
    /// Creates the follower state from a partition record. Returns `None` if the partition has no leader.
    pub(crate) fn from_record(record: &PartitionRecord, high_watermark: Offset) -> Option<Self> {
        Some(Self {
            leader: record.leader?,
            leader_epoch: record.leader_epoch,
            isr: record.isr.clone(),
            elr: record.elr.clone(),
            was_empty: false,
            durability: record.durability,
            is_below_min_isr: is_below_min_isr(record),
            losses: record.loss_events.iter().map(|event| event.leader_epoch).collect(),
            unconfirmed_epoch: record.unconfirmed_epoch,
            number: 0,
            high_watermark,
            next_offset: Offset::ZERO,
            last_epoch: None,
            growth: LogGrowth::default(),
        })
    }

    /// Applies a change of the partition record within the same leader epoch.
    pub(crate) fn update_metadata(&mut self, record: &PartitionRecord) {
        self.isr = record.isr.clone();
        self.elr = record.elr.clone();
        self.durability = record.durability;
        self.is_below_min_isr = is_below_min_isr(record);
    }

    /// Whether the partition can commit nothing until this follower, or another one, has appended the push. A follower
    /// that lacks committed records leaves that to the others.
    pub(crate) fn blocks_commits(&self, pushed: &PushedRecords) -> bool {
        self.is_below_min_isr && pushed.from >= pushed.high_watermark
    }

    /// Whether a push belongs to the current stream.
    pub(crate) fn expects(&self, stream_id: &StreamId) -> bool {
        stream_id.leader_epoch == self.leader_epoch && stream_id.number == self.number
    }

    /// Returns where to truncate the local log, which starts at `log_start` and whose last record has the leader epoch
    /// `last_epoch`. In the leader's log, `epoch` ends at `end`. `own` looks up the end of an epoch in the local log.
    pub(crate) fn find_truncation(
        &self,
        epoch: LeaderEpoch,
        end: Offset,
        log_start: Offset,
        own: impl Fn(LeaderEpoch) -> Option<(LeaderEpoch, Offset)>,
    ) -> Truncation {
        let common = match own(epoch) {
            Some((own_epoch, own_end)) if own_epoch == epoch => own_end.min(end),
            // The local log lacks that epoch. Truncate to the end of the preceding epoch and ask the leader again.
            Some((_, own_end)) => own_end,
            None => end,
        };
        self.check_truncation(common.min(self.next_offset), log_start)
    }

    /// Checks that truncating to `target` removes no committed record, unless a loss was recorded (I15).
    pub(crate) fn check_truncation(&self, target: Offset, log_start: Offset) -> Truncation {
        let is_recorded = self.losses.iter().any(|lost| self.predates(*lost));
        match target >= self.high_watermark || is_recorded {
            true if is_recorded && target <= log_start && log_start > Offset::ZERO => Truncation::Everything,
            true => Truncation::To(target),
            false => Truncation::Forbidden(target),
        }
    }

    /// Whether records that the leader lacks may have been acknowledged, even above the high watermark, which is too low after
    /// a restart.
    pub(crate) fn may_drop_acknowledged(&self) -> bool {
        self.losses.iter().chain(&self.unconfirmed_epoch).any(|epoch| self.predates(*epoch))
    }

    /// Whether `epoch` has begun, and all of the log's records are older.
    fn predates(&self, epoch: LeaderEpoch) -> bool {
        epoch > self.last_epoch.unwrap_or(LeaderEpoch(-1)) && epoch <= self.leader_epoch
    }

    /// Records that the log now ends at `end` and the replicated offset is `replicated`. Returns whether the position must
    /// be reported again. That happens when the journal announced the sync before this call: the report made then left
    /// out the new records, and no later event would report them.
    pub(crate) fn on_appended(&mut self, end: Offset, replicated: Offset) -> bool {
        let needs_report = replicated > self.next_offset;
        self.next_offset = end;
        needs_report
    }

    /// Records that the log was truncated to `end`, or reset to start there.
    pub(crate) fn on_truncated(&mut self, end: Offset) {
        self.high_watermark = self.high_watermark.min(end);
    }

    /// Adopts the leader's high watermark, limited to the local log, and returns whether it rose. It never falls unless
    /// the log is truncated: committed records stay committed, even if a new leader does not yet know that they are.
    pub(crate) fn on_high_watermark(
        &mut self,
        leader_high_watermark: Offset,
        log_start: Offset,
        log_end: Offset,
    ) -> bool {
        let clamped = leader_high_watermark.min(log_end).max(log_start);
        let rises = clamped > self.high_watermark;
        self.high_watermark = self.high_watermark.max(clamped);
        rises
    }

    /// Returns the log start to adopt, if the leader's has advanced and the push gives a cause.
    pub(crate) fn start_to_adopt(&self, pushed: &PushedRecords, own_start: Offset) -> Option<Offset> {
        pushed.start_cause?;
        let start = pushed.log_start.min(self.high_watermark);
        (start > own_start).then_some(start)
    }
}

fn is_below_min_isr(record: &PartitionRecord) -> bool {
    u32::try_from(record.isr.len()).is_ok_and(|in_sync| in_sync < record.min_isr)
}

#[cfg(test)]
mod tests;
