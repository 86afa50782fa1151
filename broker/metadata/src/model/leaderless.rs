//! State of a leaderless partition: which replicas had all acknowledged records when the last leader was lost, and
//! their log ends. Once enough of them have reported, the replica with the highest log end can be elected.

use crate::{BrokerSet, PartitionRecord};
use cairn_base::ids::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, TopicPartition};
use serde::{Deserialize, Serialize};

/// Whether a replica may be in sync and lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReplicaHealth {
    /// Intact or repaired.
    Fit,
    /// Records that it had are unreadable.
    Damaged,
}

/// A replica's log end, as reported by its broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LogEnd {
    /// The affected partition.
    pub partition: TopicPartition,
    /// The partition's leader epoch at the time of the report. A report from an earlier epoch is ignored.
    pub leader_epoch: LeaderEpoch,
    /// The epoch of the last batch; -1 for an empty log.
    pub last_epoch: LeaderEpoch,
    /// The exclusive end offset: durable or written, depending on the partition's durability.
    pub end: Offset,
    /// Recovery found damage, or cannot tell what is missing. A torn tail is not damage.
    pub suspect: bool,
}

/// A reported log end, as stored in the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReportedLogEnd {
    /// The reporting broker.
    pub broker: BrokerId,
    /// The broker epoch of the incarnation that reported it.
    pub broker_epoch: BrokerEpoch,
    /// See [`LogEnd::last_epoch`].
    pub last_epoch: LeaderEpoch,
    /// See [`LogEnd::end`].
    pub end: Offset,
    /// See [`LogEnd::suspect`].
    pub suspect: bool,
}

/// Election state of a partition without a leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Leaderless {
    /// The replicas that had all acknowledged records when the last leader was lost. Frozen since then.
    pub candidates: BrokerSet,
    /// The reported log ends, at most one per broker.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub log_ends: Vec<ReportedLogEnd>,
    /// After a quorum recovery, the brokers that must all report before the election, replicas or not. Otherwise empty, and
    /// always empty below feature level 3.
    #[serde(default, skip_serializing_if = "BrokerSet::is_empty")]
    pub intact: BrokerSet,
}

impl ReportedLogEnd {
    /// Orders this log among `rivals`. A log whose records were all deleted has no last epoch. Its end was committed, so it
    /// competes by that alone, unless an earlier loss may have reused its offsets. An unaligned replica does not: it may
    /// have freed records that the others still retain.
    pub(crate) fn recency<'a>(
        &self,
        rivals: impl Iterator<Item = &'a Self>,
        record: &PartitionRecord,
    ) -> (LeaderEpoch, Offset) {
        let is_comparable = record.loss_events.is_empty() && !record.unaligned.contains(self.broker);
        let was_emptied = self.last_epoch == LeaderEpoch(-1) && self.end > Offset::ZERO && is_comparable;
        let latest = rivals.map(|rival| rival.last_epoch).max().filter(|_| was_emptied);
        (latest.unwrap_or(self.last_epoch), self.end)
    }
}
