//! The previous helpers of the elections.

pub(super) use crate::apply::context::{Change, PartitionContext};
use crate::{PartitionRecord, ReportedLogEnd, model::eligibility::Eligibility};
use cairn_base::ids::{BrokerId, LeaderEpoch, Offset};

pub(crate) fn can_serve(record: &PartitionRecord, context: &PartitionContext<'_>, broker: BrokerId) -> bool {
    (context.eligibility)(broker) >= Eligibility::LastResort && !is_unfit(record, broker)
}

pub(crate) fn is_unfit(record: &PartitionRecord, broker: BrokerId) -> bool {
    record.unfit.contains(broker) && record.replicas.len() > 1
}

impl ReportedLogEnd {
    pub(crate) fn recency<'a>(
        &self,
        rivals: impl Iterator<Item = &'a Self>,
        record: &PartitionRecord,
    ) -> (LeaderEpoch, Offset) {
        let is_comparable = record.loss_events.is_empty() && !record.unaligned.contains(self.broker);
        let was_emptied = self.last_epoch == LeaderEpoch(-1) && self.end > Offset::ZERO && is_comparable;
        let latest = rivals.map(|rival| rival.last_epoch).max().filter(|_| was_emptied);
        hit!("recency: emptied log competes", was_emptied);
        hit!("recency: emptied log ranks last", self.last_epoch.get() < 0 && !is_comparable);
        (latest.unwrap_or(self.last_epoch), self.end)
    }
}
