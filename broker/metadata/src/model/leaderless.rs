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
    /// Present from feature level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<LogHistory>,
}

/// What an election needs, besides the log ends, to decide whether one log contains another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LogHistory {
    /// The records below this offset are deleted, and not only freed after their upload.
    pub start: Offset,
    /// The end of the records that the replica holds and knows to be committed, or 0 if there are none.
    pub high_watermark: Offset,
    /// The last epoch but one that has records, and its end offset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_epoch: Option<(LeaderEpoch, Offset)>,
    /// The start of the first corrupt range and the end of the last, if nothing else makes the log suspect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub corrupt: Option<(Offset, Offset)>,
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
    /// See [`LogEnd::history`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<LogHistory>,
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
    /// The leader that resigned in favour of a restarted replica, unless it has restarted since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resigned: Option<BrokerId>,
    /// The follower that deposed the last leader for lacking committed records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disputed_by: Option<BrokerId>,
}

impl PartitionRecord {
    /// The log ends that were reported since the partition lost its leader.
    pub(crate) fn log_ends(&self) -> impl Iterator<Item = ReportedLogEnd> {
        self.leaderless.iter().flat_map(|leaderless| &leaderless.log_ends).copied()
    }

    /// The log end that `broker` has reported.
    pub(crate) fn log_of(&self, broker: BrokerId) -> Option<ReportedLogEnd> {
        self.log_ends().find(|log| log.broker == broker)
    }

    /// Whether a follower has deposed the last leader, and no election has followed.
    pub(crate) fn is_disputed(&self) -> bool {
        self.leaderless.as_ref().is_some_and(|leaderless| leaderless.disputed_by.is_some())
    }

    /// Whether the partition waits for its first election after a quorum recovery.
    pub fn is_recovering(&self) -> bool {
        self.leaderless.as_ref().is_some_and(|leaderless| !leaderless.intact.is_empty())
    }

    /// The intact brokers whose log ends that election still lacks.
    pub(crate) fn unreported_brokers(&self) -> BrokerSet {
        let Some(leaderless) = &self.leaderless else { return BrokerSet::default() };
        leaderless.intact.filter(|broker| self.log_of(broker).is_none())
    }

    /// Returns the key by which every election ranks `logs`: the last epoch, then the end.
    ///
    /// A log whose records were all deleted has no last epoch. Its end was committed, so it may compete with the highest epoch
    /// among `logs`. It never does after a loss event, because its offsets may have been reused.
    pub(crate) fn ranking(
        &self,
        logs: &[ReportedLogEnd],
        emptied: EmptiedLog,
    ) -> impl Fn(&ReportedLogEnd) -> (LeaderEpoch, Offset) {
        let latest = logs.iter().map(|log| log.last_epoch).max().filter(|_| self.loss_events.is_empty());
        move |log| {
            let competes = match emptied {
                EmptiedLog::Never => false,
                EmptiedLog::IfAligned => log.was_emptied() && !self.trust(log.broker).is_unaligned,
                EmptiedLog::Always => log.last_epoch < LeaderEpoch(0),
            };
            (latest.filter(|_| competes).unwrap_or(log.last_epoch), log.end)
        }
    }
}

/// When a log without records competes by its end in [`PartitionRecord::ranking`]. Otherwise it ranks last.
#[derive(Clone, Copy)]
pub(crate) enum EmptiedLog {
    Never,
    /// If it once had records, and its replica is aligned.
    IfAligned,
    Always,
}

impl ReportedLogEnd {
    /// See [`LogHistory::corrupt`].
    pub(crate) fn corrupt_span(&self) -> Option<(Offset, Offset)> {
        self.history?.corrupt
    }

    /// Whether the log had records, and all of them were deleted.
    pub(crate) fn was_emptied(&self) -> bool {
        self.last_epoch < LeaderEpoch(0) && self.end > Offset::ZERO
    }
}
