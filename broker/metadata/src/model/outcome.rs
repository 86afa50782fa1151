//! The result of a command, returned to its proposer. It is derived from the state and never stored.

use cairn_base::ids::{BrokerEpoch, ClusterId, LeaderEpoch, PartitionEpoch, ProducerId, TopicId};

/// The result of an applied command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The cluster was formed.
    Formed {
        /// The new cluster id.
        cluster: ClusterId,
    },
    /// A broker is registered.
    Registered {
        /// The broker epoch. A retry by the same incarnation gets the same epoch.
        epoch: BrokerEpoch,
    },
    /// A topic was created.
    TopicCreated {
        /// The topic id.
        topic: TopicId,
        /// The number of partitions.
        partitions: u32,
        /// The number of replicas per partition.
        replication_factor: u32,
    },
    /// Producer ids `first..first + count` were allocated to the proposer.
    ProducerIds {
        /// The first allocated id.
        first: ProducerId,
        /// The number of ids.
        count: u32,
    },
    /// A schema id was allocated or reserved.
    SchemaId {
        /// The id.
        id: i32,
    },
    /// The partition's epochs after the command.
    Partition {
        /// The current leader epoch.
        leader_epoch: LeaderEpoch,
        /// The current partition epoch.
        partition_epoch: PartitionEpoch,
        /// A proposed ISR member was not eligible, so only the partition epoch changed.
        ineligible: bool,
    },
    /// The command succeeded and has no result value.
    Done,
}
