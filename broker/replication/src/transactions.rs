//! The calls between a partition's leader and transaction coordinators. This crate makes and handles the leader's part;
//! the caller carries the calls between brokers.

use cairn_base::ids::{Offset, ProducerId, TopicPartition};
use cairn_storage::OpenTransaction;
use std::sync::Arc;

/// The sender of a transactional batch.
#[derive(Clone, Debug)]
pub struct TransactionalWriter {
    /// The transactional id that the client was authorized for. The coordinator checks that the batch's producer has it.
    pub transactional_id: Arc<str>,
    /// Whether the batch adds its partition to the transaction (protocol version 2). Otherwise the client must have.
    pub registers: bool,
    /// Whether a group coordinator built the batch. It then has no sequence and is not validated.
    pub is_internal: bool,
}

/// A call about one producer in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerCall {
    /// The partition that the producer writes to.
    pub partition: TopicPartition,
    /// The producer. Its id names its coordinator.
    pub producer_id: ProducerId,
    /// What the caller wants.
    pub kind: CallKind,
}

/// What a [`PeerCall`] requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallKind {
    /// The leader needs the coordinator's permission to append the producer's batches.
    Grant {
        /// See [`TransactionalWriter`].
        transactional_id: Arc<str>,
        /// The epoch of the batches.
        epoch: i16,
        /// See [`TransactionalWriter`].
        registers: bool,
    },
    /// The leader checks that the coordinator knows of a transaction that has been open for long.
    Resolve {
        /// The epoch of the transaction's batches.
        epoch: i16,
    },
    /// The coordinator has the leader append these markers, in this order.
    Mark(Vec<Mark>),
}

/// A durable decision, to be appended to a partition as a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    /// The transaction's number, which rises with each transaction of the producer.
    pub number: i64,
    /// The producer epoch of the transaction's batches.
    pub data_epoch: i16,
    /// The producer epoch of the marker. If it is higher, the marker fences late batches.
    pub marker_epoch: i16,
    /// Whether the transaction committed.
    pub commits: bool,
    /// The leader epoch of the coordinator's partition.
    pub coordinator_epoch: i32,
}

/// The result of a [`PeerCall`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerResult {
    /// The call failed or timed out, and may be repeated.
    Unavailable,
    /// The partition durably belongs to the producer's open transaction.
    Granted {
        /// That transaction's number. The grant ends with its marker.
        number: i64,
        /// Markers of earlier transactions that the partition may lack. The leader appends them first.
        marks: Vec<Mark>,
    },
    /// The producer id or epoch is not the current one of the transactional id.
    Fenced,
    /// The producer has no open transaction with this partition.
    NotRegistered,
    /// The coordinator will send a marker for the transaction.
    Wait,
    /// No coordinator will ever send a marker for the transaction.
    Abort,
    /// The markers are below the high watermark.
    Marked,
}

/// Sends a [`CallKind::Grant`] call. The receiver passes the result and the ticket to
/// [`Replicas::on_grant`](crate::Replicas::on_grant), exactly once. It must not block or call back before it returns.
pub type RequestGrant = Box<dyn Fn(PeerCall, u64) + Send + Sync>;

/// A marker that the high watermark has passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommittedMarker {
    /// The producer whose transaction ended.
    pub producer_id: i64,
    /// Whether the transaction committed.
    pub commits: bool,
    /// The marker's offset.
    pub offset: Offset,
}

/// Receives a partition's markers, in order with the responses to its batches. The rules of
/// [`OnProduced`](crate::OnProduced) apply.
pub type MarkerWatcher = Arc<dyn Fn(CommittedMarker) + Send + Sync>;

/// The open transactions of a partition that this broker leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenTransactions {
    /// The partition.
    pub partition: TopicPartition,
    /// Its high watermark.
    pub high_watermark: Offset,
    /// Its last stable offset.
    pub stable_offset: Offset,
    /// The transactions, oldest first.
    pub open: Vec<OpenTransaction>,
}

/// Which records a consumer reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// All records below the high watermark.
    #[default]
    ReadUncommitted,
    /// The records below the last stable offset. The consumer drops those of aborted transactions.
    ReadCommitted,
}

/// Why a batch of a transactional producer was rejected. Nothing was appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransactionRejection {
    /// The request names no transactional id, or no coordinator issued the producer id.
    #[error("a transactional batch needs a transactional id, and a producer id from that id's coordinator")]
    NoTransactionalId,
    /// The producer has an open transaction in the partition.
    #[error("a producer cannot send a plain batch while its transaction is open")]
    PlainBatch,
    /// See [`PeerResult::NotRegistered`].
    #[error("the partition is not part of an open transaction of this producer: abort the transaction")]
    NotRegistered,
    /// See [`PeerResult::Fenced`].
    #[error("the transaction timed out, or another instance has taken over the transactional id")]
    Fenced,
    /// The coordinator did not respond.
    #[error("the transaction coordinator is not available: retry")]
    Unavailable,
}

/// The internal topic in which the transaction coordinators store their state.
pub const TRANSACTION_TOPIC: &str = "__transaction_state";
