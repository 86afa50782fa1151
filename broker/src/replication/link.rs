//! What two brokers tell each other about the partitions that one leads and the other follows, and the two ends of a link
//! that carries it. One link per pair and direction has all partitions. Plain values and machines without a runtime: whoever
//! holds an end moves the messages, over a socket or by hand.
//!
//! ```text
//!  leader:   Feed::next, next_cold ─► pushes ─────────────► Following::receive   (may block: it appends)
//!            Feed::receive ◄──────────────────── report ◄── Following::report    (after each sync of the journal)
//! ```
//!
//! What always holds:
//! * A position has a number that rises with every reset of its partition; a push that answers another number is dropped.
//! * The messages of one direction arrive in order or not at all: a link that lost one is ended, and a new one begins.
//! * An end costs nothing while no partition has anything to say.

use super::{Replicas, feed::FeedQueue, following::FollowingQueue};
use crate::{
    ids::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionEpoch, TopicPartition},
    metadata::Command,
    storage::{Cleaning, DeletionCause},
};
use bytes::Bytes;
use std::sync::Arc;

/// Which stretch of replication a message belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stretch {
    /// Of what.
    pub partition: TopicPartition,
    /// In which the leader leads and the follower follows.
    pub leader_epoch: LeaderEpoch,
    /// Given by the follower: another one whenever it begins anew, always higher.
    pub number: u64,
}

/// Follower to leader: how far it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// Which stretch; a new number asks the leader to send from `next_offset` on.
    pub stretch: Stretch,
    /// The end of its log.
    pub next_offset: Offset,
    /// The latest leader epoch of its log; `None` where it has none.
    pub last_epoch: Option<LeaderEpoch>,
    /// The exclusive end of what counts towards the high watermark: synced, or written with `durability=async`.
    pub counted: Offset,
    /// The first offset of its log, as far as that is durable.
    pub log_start: Offset,
    /// It could not take what came. It drops everything before it begins anew, so nothing is sent until then.
    pub pauses: bool,
    /// Its input to the cleaning floor: [`Log::checkpointed_compacted_to`](crate::storage::Log::checkpointed_compacted_to).
    pub compacted_to: Offset,
}

/// Follower to leader: everything that changed since the last report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Bytes of records taken from this link since it began: what the leader may have under way is counted from here.
    pub bytes_taken: u64,
    /// Each partition once.
    pub positions: Vec<Position>,
}

/// Leader to follower, about one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Push {
    /// Records, or only a new high watermark, log start or cleaning floor.
    Records(PushedRecords),
    /// The follower's log has records that the leader's has not: where they part, at the latest.
    Diverging {
        /// The answered position's.
        stretch: Stretch,
        /// The largest epoch of the leader's log that is not above the follower's last one.
        epoch: LeaderEpoch,
        /// Where it ends in the leader's log.
        end: Offset,
    },
    /// The leader does not send from there.
    Refused {
        /// The answered position's.
        stretch: Stretch,
        /// Why.
        reason: Refusal,
    },
}

impl Push {
    /// The answered position's.
    pub fn stretch(&self) -> &Stretch {
        match self {
            Self::Records(PushedRecords { stretch, .. })
            | Self::Diverging { stretch, .. }
            | Self::Refused { stretch, .. } => stretch,
        }
    }
}

/// Records for a follower.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PushedRecords {
    /// The answered position's.
    pub stretch: Stretch,
    /// The follower's next offset when this arrives; another one: something was lost.
    pub from: Offset,
    /// The next offset behind these batches.
    pub next_offset: Offset,
    /// Whole batches, offsets and epochs as they stand in the leader's log; may be empty.
    pub batches: Bytes,
    /// The leader's high watermark.
    pub high_watermark: Offset,
    /// The leader's first offset.
    pub log_start: Offset,
    /// Why it is not 0.
    pub start_cause: Option<DeletionCause>,
    /// The partition's cleaning floor, and the offsets that go with it.
    pub cleaning: Cleaning,
}

impl PushedRecords {
    /// Whether there are records, and all were committed without this follower: no producer waits for it to have them.
    pub fn is_backlog(&self) -> bool {
        !self.batches.is_empty() && self.next_offset <= self.high_watermark
    }
}

/// Why a position was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The leader knows a newer leader epoch: the follower waits for its own image.
    FencedLeaderEpoch {
        /// It.
        current: LeaderEpoch,
    },
    /// The follower has no replica of it: it waits for its own image.
    NotReplica,
    /// The leader has deleted what would come next, or what would tell where the logs part: the follower begins anew at the
    /// leader's log start.
    OutOfRange {
        /// The leader's first offset.
        log_start: Offset,
        /// Why it is not 0.
        start_cause: Option<DeletionCause>,
        /// What the leader knows of producers whose batches lay below it ([`Log::beginning`](crate::storage::Log::beginning)).
        producers: Bytes,
    },
    /// The leader cannot read its own log there.
    Unreadable,
}

/// Hears that an end of a link has something to send. Called with no lock held, by whoever caused it: it must not block and
/// must not call back into [`Replicas`]. One call may stand for many.
pub trait LinkWaker: Send + Sync {
    /// [`Feed::next`] or [`Following::report`] has something.
    fn wake(&self);
    /// [`Feed::next_cold`] has something.
    fn wake_cold(&self) {}
}

/// The leader's end of a link. Dropping it ends the link.
pub struct Feed {
    pub(super) queue: Arc<FeedQueue>,
    pub(super) replicas: Replicas,
}

/// The follower's end of a link. Dropping it ends the link.
pub struct Following {
    pub(super) queue: Arc<FollowingQueue>,
    pub(super) replicas: Replicas,
}

/// What a leader wants from the controller: another ISR, or another leader. One at a time for a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IsrChange {
    /// Of what.
    pub partition: TopicPartition,
    /// The leader that asks, this broker.
    pub broker: BrokerId,
    /// Its registration.
    pub broker_epoch: BrokerEpoch,
    /// As it knows it.
    pub leader_epoch: LeaderEpoch,
    /// As it knows it.
    pub partition_epoch: PartitionEpoch,
    /// The wanted ISR, each member with the registration under which it caught up.
    pub isr: Vec<(BrokerId, BrokerEpoch)>,
    /// It gives up the lead instead.
    pub resigns: bool,
}

impl IsrChange {
    /// As it is proposed to the metadata.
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
