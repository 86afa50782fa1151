//! Partition replication: which broker may append, what is committed, and which requests wait for it. Higher layers go
//! through this crate and never access a log directly.
//!
//! ```text
//!  Replicas::produce ─► append worker (a thread, fixed per partition) ─► checksum, framing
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
mod traffic;
mod transactions;

/// The replication messages between a leader and a follower, and the two ends of the connection that carries them. One
/// connection per broker pair and direction carries all partitions, each as its own stream. The ends are state machines
/// without a runtime: their owner moves the messages, over a socket or by direct calls.
///
/// ```text
///  leader:  ReplicaSender::next, next_cold ─► pushes ─► ReplicaReceiver::receive  (may block: it appends)
///           ReplicaSender::receive ◄───────── report ◄─ ReplicaReceiver::report   (after each journal sync)
/// ```
///
/// Invariants:
/// * A position carries a stream number that increases whenever its partition restarts the stream. A push with another
///   number is dropped.
/// * Messages in one direction arrive in order or not at all. A connection that loses one is ended and replaced.
/// * An end costs nothing while no partition has anything to send.
pub mod stream {
    pub(crate) mod attention;
    pub(crate) mod handles;
    pub(crate) mod proof_schedule;
    pub(crate) mod receiver;
    pub(crate) mod reconcile_progress;
    pub(crate) mod registry;
    pub(crate) mod sender;
    pub(crate) mod tier_schedule;

    // For other crates. Code in this crate imports these from the modules that define them.
    pub use crate::{
        manager::{receiver::ReplicaReceiver, sender::ReplicaSender},
        protocol::append_queue::{AppendQueue, ROOM_POLL_INTERVAL, Room},
        protocol::fair_queue::Scheduled,
        protocol::messages::{IsrChange, Position, PositionRejection, Push, PushedRecords, Report, StreamId},
    };
    pub use handles::StreamWaker;
}

pub use error::{
    DeleteRecordsError, FetchError, LinkRejection, ProduceError, ReplicationError, SchemaViolation,
};
pub use manager::remote_copy::{RemoteBatches, RemoteCopies, RemoteCopy, RemoteCopyError};
pub use manager::repair::{RangeRequest, RangeSource};
pub use manager::schemas::SchemaLookup;
pub use manager::stats::{FetchMeter, Unread, UnreadQuery, first_unread_timestamp};
pub use manager::{Replicas, erasure::Eraser, feature_level::record_level};
pub use partition::proof::{OnCutOff, QuorumProof};
pub use partition::ranges::Range;
pub use partition::read::{OffsetLookup, OffsetQuery, Read, ReadRequest};
pub use partition::waiters::OnProved;
pub use protocol::append_id::{APPEND_DIGEST_HEADER, APPEND_ID_HEADER, StoredWrite, identify_write};
pub use request::{
    Acks, FetchWaker, ImportRequest, Imported, OnDeleted, OnImported, OnProduced, ProduceObserver,
    ProduceRequest, Produced,
};
#[cfg(feature = "planted-bugs")]
pub use setup::ReplicationPlant;
pub use setup::{AppendWorkers, ReplicasOptions, ReplicasSetup};
pub use status::{Backlog, FollowerLag, PartitionStatus, ReplicasStatus};
pub use stream::tier_schedule::{ProofPurpose, ProofRequest};
pub use traffic::{DiskTraffic, Traffic};
pub use transactions::{
    CallKind, CommittedMarker, Isolation, Mark, MarkerWatcher, OpenTransactions, PeerCall, PeerResult,
    RequestGrant, TRANSACTION_TOPIC, TransactionRejection, TransactionalWriter,
};

// Storage types that higher layers need, re-exported so that they do not import `storage`.
pub use cairn_storage::{
    AbortedTransaction, CommitDriver, CompactionPause, DirectoryStatus, DiskLimit, DiskLoad, ExtraStore,
    OpenTransaction, ProducerInfo, RecoveryReport, Residency, StoreOptions, SyncStats, UploadRange,
    WriteBufferOptions,
};
