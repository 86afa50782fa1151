//! The messages between a leader and a follower, and the leader's ISR request to the controller.

use super::fair_queue::Scheduled;
use bytes::Bytes;
use cairn_base::ids::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionEpoch, TopicPartition};
use cairn_metadata::Command;
use cairn_record::Arrival;
use cairn_storage::{Cleaning, DeletionCause};

/// Identifies the replication stream that a message belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamId {
    /// The replicated partition.
    pub partition: TopicPartition,
    /// The leader epoch that both brokers must be in.
    pub leader_epoch: LeaderEpoch,
    /// The stream number. The follower chooses a higher one each time it restarts the stream.
    pub number: u64,
}

/// Follower to leader: the follower's progress in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The stream id. A new number asks the leader to send from `next_offset`.
    pub stream_id: StreamId,
    /// The follower's log end.
    pub next_offset: Offset,
    /// The latest leader epoch in the follower's log, if it has one.
    pub last_epoch: Option<LeaderEpoch>,
    /// The exclusive end of what counts towards the high watermark: synced, or written with `durability=async`.
    pub replicated: Offset,
    /// The follower's durable log start.
    pub log_start: Offset,
    /// The follower could not apply a push. It drops all pushes until it restarts the stream, so the leader sends none.
    pub is_paused: bool,
    /// Its input to the cleaning floor:
    /// [`Log::checkpointed_compacted_to`](cairn_storage::Log::checkpointed_compacted_to).
    pub compacted_to: Offset,
    /// The highest [`PushedRecords::probe`] received in this leader epoch. `None` from a build that ignores probes.
    pub probe: Option<u64>,
}

/// Follower to leader: everything that changed since the last report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Record bytes consumed from this connection since it opened. The leader measures its in-flight window from here.
    pub bytes_consumed: u64,
    /// At most one position per partition.
    pub positions: Vec<Position>,
}

/// Leader to follower, about one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Push {
    /// Records, or only a new high watermark, log start, cleaning floor or probe.
    Records(PushedRecords),
    /// The follower's log has records that the leader's lacks. Gives an upper bound for the point of divergence.
    Diverging {
        /// The stream of the position that this responds to.
        stream_id: StreamId,
        /// The largest epoch of the leader's log that is not above the follower's last one.
        epoch: LeaderEpoch,
        /// The end offset of that epoch in the leader's log.
        end: Offset,
    },
    /// The leader rejects the position.
    Rejected {
        /// The stream of the position that this responds to.
        stream_id: StreamId,
        /// The reason for the rejection.
        reason: PositionRejection,
    },
}

impl Push {
    /// Returns the stream that this push belongs to.
    pub fn stream_id(&self) -> &StreamId {
        match self {
            Self::Records(PushedRecords { stream_id, .. })
            | Self::Diverging { stream_id, .. }
            | Self::Rejected { stream_id, .. } => stream_id,
        }
    }
}

impl Scheduled for Push {
    fn partition(&self) -> TopicPartition {
        self.stream_id().partition
    }

    fn bytes(&self) -> usize {
        if let Self::Records(records) = self { records.batches.len() } else { 0 }
    }
}

/// Records for a follower.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PushedRecords {
    /// The stream that these records belong to.
    pub stream_id: StreamId,
    /// The log end that the follower must have when this arrives. A mismatch means that a push was lost.
    pub from: Offset,
    /// The offset after these batches.
    pub next_offset: Offset,
    /// Whole batches, with the offsets and epochs of the leader's log. May be empty.
    pub batches: Bytes,
    /// When the batches arrived. `None` if there are none, or from a build that does not send it.
    pub arrival: Option<Arrival>,
    /// The leader's high watermark.
    pub high_watermark: Offset,
    /// The leader's log start.
    pub log_start: Offset,
    /// Why the log start is above 0.
    pub start_cause: Option<DeletionCause>,
    /// The partition's cleaning floor, and the offsets that go with it.
    pub cleaning: Cleaning,
    /// A number that the follower echoes when it rises, to prove that it still follows this leader.
    pub probe: u64,
}

impl PushedRecords {
    /// Whether there are records and all were committed without this follower, so that no producer is waiting for it.
    pub fn is_backlog(&self) -> bool {
        !self.batches.is_empty() && self.next_offset <= self.high_watermark
    }
}

/// Why a position was rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PositionRejection {
    /// The leader has a newer leader epoch. The follower waits for its own image to catch up.
    FencedLeaderEpoch {
        /// The leader's current epoch.
        current: LeaderEpoch,
    },
    /// The follower is not a replica of the partition. It waits for its own image to catch up.
    NotReplica,
    /// The leader has deleted the next records, or those needed to find the point of divergence. The follower resets
    /// its log to the leader's log start.
    OutOfRange {
        /// The leader's log start.
        log_start: Offset,
        /// Why the log start is above 0.
        start_cause: Option<DeletionCause>,
        /// The leader's state for producers whose batches were below the log start
        /// ([`Log::start_snapshot`](cairn_storage::Log::start_snapshot)).
        producers: Bytes,
    },
    /// The leader cannot read its own log at that offset.
    Unreadable,
}

/// A leader's request to the controller to change the ISR or to resign. A partition has one at a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IsrChange {
    /// The partition to change.
    pub partition: TopicPartition,
    /// The requesting leader, which is this broker.
    pub broker: BrokerId,
    /// The leader's broker epoch.
    pub broker_epoch: BrokerEpoch,
    /// The leader epoch that the leader knows.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the leader knows.
    pub partition_epoch: PartitionEpoch,
    /// The proposed ISR. Each member has the broker epoch under which it caught up.
    pub isr: Vec<(BrokerId, BrokerEpoch)>,
    /// The leader resigns instead of changing the ISR.
    pub resigns: bool,
}

impl IsrChange {
    /// Returns the metadata command to propose.
    pub fn command(&self) -> Command {
        let IsrChange { partition, broker, broker_epoch, leader_epoch, partition_epoch, .. } = *self;
        if self.resigns {
            return Command::ResignLeadership {
                partition,
                broker,
                broker_epoch,
                leader_epoch,
                partition_epoch,
            };
        }
        let isr = self.isr.clone();
        Command::ChangePartition { partition, broker, broker_epoch, leader_epoch, partition_epoch, isr }
    }
}
