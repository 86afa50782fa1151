//! Delivers the records of share groups from the partitions that this broker leads (decision 071). The decisions are in
//! [`cairn_coordinator::share::delivery`], and this module does their I/O.
//!
//! A listener uses a [`QueueSession`]. Sessions acquire and acknowledge on their own tasks, under the lock of one
//! `Queue`, which is a group's state in a partition. Whatever has to wait (the coordinator, the disk, the remote store,
//! dead letters and deadlines) runs on the broker's one driver task, with one timer.
//!
//! Lock order: the table of queues, a queue, then the schedule or a replica.

mod calls;
mod dead_jobs;
mod dead_letters;
mod dormant;
mod driver;
mod durable;
mod error;
mod groups;
pub mod member_sessions;
mod observation;
mod open;
mod options;
mod queue;
mod read;
mod schedule;
mod session;
mod signal;
mod start;
mod state_calls;
mod subscription;
mod table;
mod waiter;

pub use cairn_coordinator::share::delivery::{Ack, AckKind, AcquiredRange, DELAY_MAX};
pub use calls::{SharePeers, ShareResults};
pub use dead_jobs::{DeadJobScope, DeadJobsResult};
pub use dead_letters::DeadLetterPeers;
pub use durable::Durable;
pub use error::QueueError;
pub use observation::{Observation, QueueEvent};
pub use options::QueueOptions;
pub use session::{Locks, QueueSession};

use crate::{Base, Context, Groups, ListenerKind, Partitions, Principal, Topics, part::part};
use bytes::Bytes;
use cairn_base::ids::{LeaderEpoch, TopicPartition};
use cairn_coordinator::Coordinator;
use cairn_replication::Replicas;
use calls::ShareCalls;
use start::Starting;
use std::time::Duration;
use table::Table;

part! {
    /// Share groups: their members, and the delivery of their records.
    pub struct Queues(Fields);
}

/// The state that the clones of [`Queues`] share.
pub struct Fields {
    base: Base,
    topics: Topics,
    partitions: Partitions,
    groups: Groups,
    coordinator: Coordinator,
    replicas: Replicas,
    options: QueueOptions,
    table: Table,
    share_calls: ShareCalls,
    starting: Starting,
}

impl Queues {
    /// Creates the part. It serves queues while [`Self::run_queues`] runs.
    pub fn new(topics: Topics, partitions: Partitions, groups: Groups, options: QueueOptions) -> Self {
        Self::from(Fields {
            base: topics.base.clone(),
            replicas: topics.replicas.clone(),
            coordinator: groups.coordinator.clone(),
            table: Table::new(topics.base.admission.budgets().queues.clone()),
            topics,
            partitions,
            groups,
            options,
            share_calls: ShareCalls::default(),
            starting: Starting::default(),
        })
    }
}

/// The limits of one fetch, over all its partitions.
#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    /// How many records to acquire.
    pub records_max: usize,
    /// If `false`, the fetch exceeds `records_max` to complete its last batch.
    pub is_strict: bool,
    /// The limit on batch bytes. The first batch may exceed it.
    pub bytes_max: usize,
}

/// The result of a fetch for one partition.
#[derive(Debug)]
pub struct Fetched {
    /// The partition.
    pub partition: TopicPartition,
    /// Its records, or why it has none.
    pub outcome: Result<Delivered, QueueError>,
}

/// Records that a session has locked.
#[derive(Clone, Debug)]
pub struct Delivered {
    /// Whole batches. The listener or the client must drop the records outside `ranges`.
    pub batches: Bytes,
    /// The locked offsets. Each has a record in `batches`.
    pub ranges: Vec<AcquiredRange>,
    /// The leader epoch in which the locks are valid.
    pub leader_epoch: LeaderEpoch,
    /// Identifies the loaded state that holds the locks. No other queue, topic or leader has the same number.
    pub lock_set: u64,
    /// How long the locks last.
    pub lock_duration: Duration,
}

/// The context of the driver's own calls. The sessions have checked the permissions.
fn own_context() -> Context {
    Context::new(Principal::Anonymous, "", ListenerKind::Grpc)
}
