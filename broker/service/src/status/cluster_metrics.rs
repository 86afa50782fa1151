//! Derives the cluster's gauges from a metadata image, and counts elections and ISR changes between images.

use crate::Status;
use cairn_base::ids::BrokerId;
use cairn_metadata::{BrokerRecord, BrokerSet, ClusterState};
use cairn_telemetry::metrics::{BrokerState, ClusterValues, PartitionChanges};
use imbl::ordmap::DiffItem;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

impl Status {
    /// Counts the elections and ISR changes of this broker's partitions until `stop` is cancelled.
    pub(crate) async fn count_partition_changes(self, stop: CancellationToken) {
        let mut images = self.base.images.clone();
        let mut earlier = Arc::clone(&images.borrow_and_update());
        while let Some(Ok(())) = stop.run_until_cancelled(images.changed()).await {
            let image = Arc::clone(&images.borrow_and_update());
            count_changes(&mut self.partition_changes.lock(), self.base.id, &earlier, &image);
            earlier = image;
        }
    }
}

/// Adds the changes between two images, for the partitions that `broker` leads in the later one.
fn count_changes(
    counts: &mut PartitionChanges,
    broker: BrokerId,
    earlier: &ClusterState,
    image: &ClusterState,
) {
    let missing =
        |from: &BrokerSet, to: &BrokerSet| from.iter().filter(|member| !to.contains(*member)).count();
    for change in earlier.topics.diff(&image.topics) {
        let DiffItem::Update { old: (_, old), new: (_, new) } = change else { continue };
        for (index, after) in new.changed_since(old).filter(|(_, record)| record.leader == Some(broker)) {
            let Some(before) = old.partition(index) else { continue };
            counts.elections += usize::from(before.leader != after.leader);
            counts.isr_shrinks += missing(&before.isr, &after.isr);
            counts.isr_expands += missing(&after.isr, &before.isr);
        }
    }
}

/// Returns the values that the image determines. Those of the quorum have their defaults.
pub(super) fn cluster_values(image: &ClusterState) -> ClusterValues {
    let demoted = image.brokers.iter().filter(|(_, record)| record.demotion.is_some());
    let mut values = ClusterValues {
        brokers: image.brokers.iter().map(|(id, record)| (*id, state_of(record))).collect(),
        demoted: demoted.map(|(id, _)| *id).collect(),
        topics: image.topics.len(),
        partitions: image.partition_count,
        feature_level: image.feature_level.get(),
        is_rebalancing: image.balancer.rebalance.is_some(),
        ..ClusterValues::default()
    };
    for record in image.topics.values().flat_map(|topic| &topic.partitions) {
        let is_missing = |replica| !record.isr.contains(replica) && !record.adding.contains(replica);
        values.offline += usize::from(record.leader.is_none());
        values.under_min_isr +=
            usize::from(u32::try_from(record.isr.len()).is_ok_and(|isr| isr < record.min_isr));
        values.under_replicated += usize::from(record.replicas.iter().any(is_missing));
        values.reassigning += usize::from(!record.target.is_empty());
        values.not_on_preferred_leader +=
            usize::from(record.leader.is_some() && record.leader != record.replicas.iter().next());
    }
    values
}

fn state_of(record: &BrokerRecord) -> BrokerState {
    match (record.fenced, record.shutting_down) {
        (true, _) => BrokerState::Fenced,
        (false, true) => BrokerState::ShuttingDown,
        (false, false) => BrokerState::Live,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{fence, three_brokers};

    #[test]
    fn gauges_worsen_with_each_fenced_broker() {
        let mut state = three_brokers();
        let gauges = |state: &ClusterState| {
            let values = cluster_values(state);
            let fenced = values.brokers.iter().filter(|(_, state)| *state == BrokerState::Fenced).count();
            [
                fenced,
                values.under_replicated,
                values.under_min_isr,
                values.offline,
                values.not_on_preferred_leader,
            ]
        };
        assert_eq!(gauges(&state), [0; 5]);
        for (broker, expected) in [(1, [1, 1, 0, 0, 1]), (2, [2, 1, 1, 0, 1]), (3, [3, 1, 1, 1, 0])] {
            fence(&mut state, broker);
            assert_eq!(gauges(&state), expected, "after fencing broker {broker}");
        }
    }

    #[test]
    fn only_the_new_leader_counts_a_failover() {
        let earlier = three_brokers();
        let mut image = earlier.clone();
        fence(&mut image, 1);
        let counted_by = |broker, earlier, image| {
            let mut counts = PartitionChanges::default();
            count_changes(&mut counts, BrokerId(broker), earlier, image);
            [counts.elections, counts.isr_shrinks, counts.isr_expands]
        };
        assert_eq!([1, 2, 3].map(|broker| counted_by(broker, &earlier, &image)), [[0; 3], [1, 1, 0], [0; 3]]);
        assert_eq!(counted_by(1, &image, &earlier), [1, 0, 1]);
    }
}
