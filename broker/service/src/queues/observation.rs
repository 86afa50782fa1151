//! What a leader does with its locks. Locks are not stored, so the simulator's checks could not see them otherwise.

use cairn_base::ids::{Offset, TopicPartition};
use cairn_coordinator::share::{
    Token,
    delivery::{Ack, AckError, AcquiredRange, DeadJobAction, Now, Owner, Snapshot},
};
use std::ops::Range;

/// An event of one open queue.
#[derive(Debug)]
pub struct Observation {
    /// The queue's partition.
    pub partition: TopicPartition,
    /// The token under which the queue is open.
    pub token: Token,
    /// See [`Delivered::lock_set`](super::Delivered::lock_set).
    pub lock_set: u64,
    /// The leader's time.
    pub now: Now,
    /// What happened.
    pub event: QueueEvent,
}

/// An input of the delivery machine, with its result.
#[derive(Debug)]
pub enum QueueEvent {
    /// The leader loaded this state.
    Opened(Snapshot),
    /// The owner locked these records.
    Acquired(Owner, Vec<AcquiredRange>),
    /// The machine applied the acknowledgements, unless it returned the error.
    Acknowledged(Owner, Vec<Ack>, Option<AckError>),
    /// The owner's session ended.
    Released(Owner),
    /// The machine redrove or discarded these jobs.
    Resolved(DeadJobAction, Vec<Range<Offset>>),
}
