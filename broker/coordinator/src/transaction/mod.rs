//! The transaction coordinator. `state` has the transitions of one transactional id, and `ids` holds those of one shard with
//! their timers and pending responses; neither does I/O. [`TransactionCoordinator`] is a thin layer on top.
//!
//! ```text
//!  producer ──batch──► leader ──Grant──► coordinator: registration durable ──► leader appends
//!  producer ──end────► coordinator: decision durable ──► response, and Mark to each leader until it is committed
//!  leader: a transaction open for 10 s ──Resolve──► coordinator: wait, or abort
//! ```
//!
//! Invariants:
//! * Responses and markers follow only durable state, and a decision never changes.
//! * A deposed coordinator may not know it. A result that is wrong if another coordinator has a newer state therefore waits
//!   for a write of its own, or else for a proof that this broker still leads the partition (decision 044).
//! * Any failed write unloads the shard, and every pending request gets an error that allows a retry.

mod calls;
mod handle;
mod ids;
mod record;
mod resolver;
mod shard;
mod state;

pub use calls::{Outgoing, Route, route};
pub use handle::{TransactionCoordinator, TransactionCounts, TransactionWorker};
pub use record::{StoredFacts, inspect};

use cairn_base::{
    budget::{Client, OverBudget},
    ids::{ProducerId, TopicPartition},
};
use std::{collections::BTreeSet, time::Duration};

/// The internal transaction topic. It has the same name as in Kafka, but its own record format.
pub const TRANSACTION_TOPIC: &str = cairn_replication::TRANSACTION_TOPIC;
/// Maximum length of a transactional id in bytes. Record keys store it with a signed 16-bit length.
const ID_BYTES_MAX: usize = 32_767;
/// Maximum number of partitions in one transaction, which is stored as one record.
const PARTITIONS_MAX: usize = 10_000;

/// One instance of a transactional producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Identity {
    /// The producer id.
    pub producer_id: ProducerId,
    /// The producer epoch.
    pub epoch: i16,
}

/// What a request needs to create a transactional id, or to replace its producer id.
#[derive(Clone, Debug)]
pub struct Allocation {
    /// An unused producer id.
    pub producer_id: ProducerId,
    /// The client that pays for a new transactional id.
    pub client: Client,
}

/// A request about one transactional id. Each succeeds with the identity that the producer uses from then on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Starts a new instance, and aborts what an earlier one left open.
    Init {
        /// How long a transaction may stay open. The caller checks the range; the log stores at most `i32::MAX` ms.
        timeout: Duration,
        /// The caller's identity, if it continues after an error (KIP-360).
        current: Option<Identity>,
    },
    /// Adds partitions to the transaction, and opens it if necessary (protocol version 1).
    Register {
        /// The caller's identity.
        producer: Identity,
        /// The partitions. They must exist.
        partitions: BTreeSet<TopicPartition>,
        /// A number that is higher for each new connection to this broker.
        connection: u64,
    },
    /// Commits or aborts.
    End {
        /// The caller's identity.
        producer: Identity,
        /// Whether to commit.
        commits: bool,
        /// In protocol version 1, the connection's number. Without one, the producer gets a new epoch.
        connection: Option<u64>,
    },
    /// An operator aborts the open transaction and fences its producer.
    Abort,
}

/// Why the coordinator rejected a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransactionError {
    /// Another broker coordinates the id, or this one has unloaded it. A request may have taken effect.
    #[error("this broker is not the transaction coordinator: look up the coordinator again")]
    NotCoordinator,
    /// The coordinator is still loading its state.
    #[error("the transaction coordinator is loading its state: retry")]
    Loading,
    /// The transactional id is empty or too long.
    #[error("a transactional id must be 1 to {ID_BYTES_MAX} bytes long")]
    InvalidId,
    /// The requested timeout is out of range.
    #[error("the transaction timeout must be between 1 ms and {} ms (transaction-timeout-max-ms)", max.as_millis())]
    InvalidTimeout {
        /// The longest timeout that the broker allows.
        max: Duration,
    },
    /// The transactional id is unknown, or has another producer id.
    #[error(
        "the producer id does not belong to this transactional id, which may have expired: initialize the producer again"
    )]
    UnknownProducer,
    /// A newer instance exists, or an operator aborted the transaction.
    #[error("another instance has taken over the transactional id, or an operator aborted its transaction")]
    Fenced,
    /// The coordinator has aborted the transaction. The producer may abort it too, and continue.
    #[error("the transaction was aborted because it exceeded its timeout")]
    TimedOut,
    /// No transaction is open, and the request does not repeat the end of the last one.
    #[error("no transaction is open, and the last one did not end this way")]
    NothingOpen,
    /// Earlier transactions of this id still wait for their markers.
    #[error("an earlier transaction is still writing its markers: retry")]
    Concurrent,
    /// The transaction would have too many partitions.
    #[error("a transaction may write to at most {PARTITIONS_MAX} partitions")]
    TooManyPartitions,
    /// The request may have been delayed from an earlier transaction. The listener must close its connection.
    #[error("the request came on an older connection than the one that opened the transaction")]
    StaleConnection,
    /// The caller must repeat the request with a newly allocated producer id.
    #[error("the transactional id needs a new producer id: retry")]
    NeedsProducerId,
    /// The broker has no memory for another id of this client.
    #[error(transparent)]
    OverBudget(#[from] OverBudget),
}

/// The state of a transactional id, for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionDescription {
    /// The transactional id.
    pub transactional_id: String,
    /// Kafka's name for the state: `Empty`, `Ongoing`, `PrepareCommit`, `PrepareAbort`, `CompleteCommit` or `CompleteAbort`.
    pub state: &'static str,
    /// The current instance.
    pub identity: Identity,
    /// How long a transaction may stay open.
    pub timeout: Duration,
    /// When the open transaction began by the wall clock, in ms, and for how long it has been open.
    pub open: Option<(i64, Duration)>,
    /// The partitions of the open transaction, and those that wait for a marker.
    pub partitions: BTreeSet<TopicPartition>,
}
