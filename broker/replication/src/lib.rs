//! Partition replication: who may append, what is committed, and which requests wait for it. Higher layers go through
//! this module and never access a log directly.
//!
//! ```text
//!  Replicas::produce ─► lane (a plain thread; a partition always has the same) ─► checksum, framing
//!      ─► Partition: may this leader accept it? ─► Log::append ─► acknowledgement parked at the batch's end
//!  journal synced (with durability=async: written) ─► ReplicaTable::durable_advanced ─► own offset ─► high watermark ─► acknowledgements and fetches wake
//!  image changed ─► Replicas::apply_image ─► logs created, deleted by recorded cause, leadership taken
//! ```
//!
//! Invariants:
//! * A leader's high watermark advances only through `protocol::leader::LeaderState`, which does no I/O and asserts its gate
//!   (I13).
//! * Each batch is acknowledged exactly once, in offset order per partition, with no lock held (I25).
//! * Consumers see no record at or above the high watermark (I28). They see no high watermark until it reaches the log
//!   end that the leader had at its election (I14).
//! * The journal thread takes only a partition's state lock, and a holder of that lock never waits for the journal.

mod error;
mod manager;
mod partition;
mod protocol;
mod request;
mod setup;
mod status;
pub mod stream;

pub use error::{DeleteRecordsError, FetchError, ProduceError, ReplicationError};
pub use manager::repair::{Range, RangeRequest, RangeSource};
pub use manager::{Replicas, feature_level::record_level};
pub use partition::read::{OffsetLookup, OffsetQuery, Read, ReadRequest};
pub use request::{Acks, FetchWaker, OnDeleted, OnProduced, ProduceRequest, Produced};
#[cfg(feature = "planted-bugs")]
pub use setup::ReplicationPlant;
pub use setup::{AppendWorkers, ReplicasOptions, ReplicasSetup};
pub use status::{PartitionStatus, ReplicasStatus};

// Storage types that higher layers need, re-exported so that they do not import `storage`.
pub use cairn_storage::{
    CommitDriver, ProducerInfo, RecoveryReport, Residency, StoreOptions, WriteBufferOptions,
};
