//! What a replica contributes to an election that compares logs.

use super::Partition;
use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_metadata::LogHistory;

impl Partition {
    /// Describes the log of a partition without a leader, up to the reported `end`.
    pub(crate) fn log_history(
        &self,
        last_epoch: LeaderEpoch,
        end: Offset,
        may_lack_tail: bool,
    ) -> Option<LogHistory> {
        let log = self.log.as_ref()?;
        let ranges = log.damaged_ranges();
        let span = ranges.first().zip(ranges.last()).map(|(first, last)| (first.from, last.to));
        let corrupt = span.filter(|_| !may_lack_tail && self.failure().is_none());
        let previous_epoch = log.end_offset_for(LeaderEpoch(last_epoch.get() - 1));
        let previous_epoch = previous_epoch.filter(|(_, epoch_end)| *epoch_end > log.start());
        let state = self.state.lock();
        // The log start proves nothing about other replicas: a leader may have reset its log to the end of the tiered prefix.
        let high_watermark = Some(state.last_high_watermark.min(end)).filter(|offset| *offset > log.start());
        Some(LogHistory {
            start: state.tier.deleted_below(log.start()),
            high_watermark: high_watermark.unwrap_or(Offset::ZERO),
            previous_epoch: previous_epoch.map(|(epoch, epoch_end)| (epoch, epoch_end.min(end))),
            corrupt,
        })
    }
}
