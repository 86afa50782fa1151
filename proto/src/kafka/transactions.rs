//! The APIs of a transactional producer: AddPartitionsToTxn, AddOffsetsToTxn, TxnOffsetCommit and EndTxn.

use super::{
    error_code::ErrorCode,
    offset_commit::{OffsetCommitResponsePartition, OffsetCommitResponseTopic},
    table::message,
};
use uuid::Uuid;

message! {
    /// Partitions that the transaction will write to.
    pub struct AddPartitionsToTxnRequest {
        /// The transactional id.
        transactional_id: String,
        /// The producer id.
        producer_id: i64,
        /// The producer's epoch.
        producer_epoch: i16,
        /// The topics.
        topics: Vec<TransactionTopic>,
    }

    /// A transaction's partitions in one topic.
    pub struct TransactionTopic {
        /// The topic name.
        name: String,
        /// The partition indexes.
        partitions: Vec<i32>,
    }

    /// The result for each partition in the request.
    pub struct AddPartitionsToTxnResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The topics.
        topics: Vec<OffsetCommitResponseTopic>,
    }

    /// A group whose offsets the transaction will commit.
    pub struct AddOffsetsToTxnRequest {
        /// The transactional id.
        transactional_id: String,
        /// The producer id.
        producer_id: i64,
        /// The producer's epoch.
        producer_epoch: i16,
        /// The group id.
        group_id: String,
    }

    /// Whether the group was added.
    pub struct AddOffsetsToTxnResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
    }

    /// Offsets that take effect if the transaction commits.
    pub struct TxnOffsetCommitRequest {
        /// The transactional id.
        transactional_id: String,
        /// The group id.
        group_id: String,
        /// The producer id.
        producer_id: i64,
        /// The producer's epoch.
        producer_epoch: i16,
        /// The consumer's generation or member epoch, or -1 if it is not a member.
        generation_id: i32 [3+, else refuse] = -1,
        /// The consumer's member id. Empty if it is not a member.
        member_id: String [3+, else refuse],
        /// The instance id of a static member, or null for a dynamic member.
        group_instance_id: Option<String> [3+, else refuse],
        /// The topics.
        topics: Vec<TxnOffsetCommitRequestTopic>,
    }

    /// Offsets in one topic.
    pub struct TxnOffsetCommitRequestTopic {
        /// The topic name.
        name: String [0-5],
        /// The topic id.
        topic_id: Uuid [6+],
        /// The partitions.
        partitions: Vec<TxnOffsetCommitRequestPartition>,
    }

    /// The offset in one partition.
    pub struct TxnOffsetCommitRequestPartition {
        /// The partition index.
        partition_index: i32,
        /// The offset of the next record to read.
        committed_offset: i64,
        /// The epoch of the last record that was read, or -1 if there is none.
        committed_leader_epoch: i32 [2+] = -1,
        /// Metadata to store with the offset.
        committed_metadata: Option<String>,
    }

    /// The result for each partition in the request.
    pub struct TxnOffsetCommitResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The topics.
        topics: Vec<TxnOffsetCommitResponseTopic>,
    }

    /// Results of one topic.
    pub struct TxnOffsetCommitResponseTopic {
        /// The topic name.
        name: String [0-5],
        /// The topic id.
        topic_id: Uuid [6+],
        /// The partitions.
        partitions: Vec<OffsetCommitResponsePartition>,
    }

    /// A commit or an abort.
    pub struct EndTxnRequest {
        /// The transactional id.
        transactional_id: String,
        /// The producer id.
        producer_id: i64,
        /// The producer's epoch.
        producer_epoch: i16,
        /// Whether to commit the transaction. Otherwise it is aborted.
        committed: bool,
    }

    /// Whether the transaction has ended as requested.
    pub struct EndTxnResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// The producer id for the next transaction, or -1 on error.
        producer_id: i64 [5+] = -1,
        /// The producer epoch for the next transaction, or -1 on error.
        producer_epoch: i16 [5+] = -1,
    }
}
