//! Counts the partitions of a metadata image by condition and by broker. Does no I/O.

use cairn_base::ids::{BrokerId, PartitionIndex, TopicPartition};
use cairn_metadata::{ClusterState, Reason, explain};
use std::collections::BTreeMap;

/// Maximum number of degraded partitions that are listed by name.
const WORST_MAX: usize = 100;

/// What the status reports about all partitions.
#[derive(Clone, Debug, Default)]
pub struct PartitionSummary {
    /// The number of partitions without a leader.
    pub without_leader: u64,
    /// The number of partitions with fewer in-sync replicas than they need.
    pub under_min_isr: u64,
    /// The number of partitions with reduced redundancy or availability. A reassignment alone does not count.
    pub degraded: u64,
    /// The number of partitions being reassigned.
    pub moving: u64,
    /// The most severely degraded partitions, each with its most severe reason.
    pub worst: Vec<(String, PartitionIndex, Reason)>,
    /// For each broker, the number of partitions that it leads and the number of its replicas.
    pub hosted: BTreeMap<BrokerId, (u64, u64)>,
    /// For each demoted broker, the number of its replicas on standby.
    pub standby: BTreeMap<BrokerId, u64>,
}

impl PartitionSummary {
    pub(super) fn of(image: &ClusterState) -> Self {
        let mut summary = Self::default();
        let mut others = Vec::new();
        for (id, topic) in &image.topics {
            for (partition, record) in topic.numbered() {
                let too_few = u32::try_from(record.isr.len()).is_ok_and(|members| members < record.min_isr);
                summary.without_leader += u64::from(record.leader.is_none());
                summary.under_min_isr += u64::from(too_few);
                summary.moving += u64::from(!record.target.is_empty());
                for broker in record.replicas.iter() {
                    let (leaders, replicas) = summary.hosted.entry(broker).or_default();
                    *replicas += 1;
                    *leaders += u64::from(record.leader == Some(broker));
                }
                for broker in record.standby.iter() {
                    *summary.standby.entry(broker).or_default() += 1;
                }
                let reasons = explain(image, TopicPartition { topic: *id, partition });
                let worst = reasons.into_iter().find(|reason| !matches!(reason, Reason::Reassigning { .. }));
                let Some(worst) = worst else { continue };
                summary.degraded += 1;
                // Unavailable partitions come first.
                let is_unavailable = record.leader.is_none() || worst == Reason::WaitingForStore;
                let list = if is_unavailable { &mut summary.worst } else { &mut others };
                if list.len() < WORST_MAX {
                    list.push((topic.name.clone(), partition, worst));
                }
            }
        }
        summary.worst.append(&mut others);
        summary.worst.truncate(WORST_MAX);
        summary
    }
}
