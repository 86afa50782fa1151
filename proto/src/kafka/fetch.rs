//! Fetch: reads record batches from partitions, with or without a fetch session (KIP-227).

use super::{
    error_code::ErrorCode,
    leader::{LeaderIdAndEpoch, NodeEndpoint},
    table::message,
};
use bytes::Bytes;
use uuid::Uuid;

message! {
    /// The partitions and offsets to read, with size limits and a wait time.
    pub struct FetchRequest {
        /// The expected cluster id, or null for any.
        cluster_id: Option<String> [12+, tag 0],
        /// The requesting broker's id, or -1 for a consumer.
        replica_id: i32 [4-14] = -1,
        /// The fetching replica.
        replica_state: ReplicaState [15+, tag 1],
        /// How long to wait for `min_bytes`, in milliseconds.
        max_wait_ms: i32,
        /// Minimum bytes to accumulate before responding, unless `max_wait_ms` elapses first.
        min_bytes: i32,
        /// Maximum bytes to return. The first batch is returned even if it is larger.
        max_bytes: i32 = i32::MAX,
        /// The isolation level: 0 for read uncommitted, 1 for read committed.
        isolation_level: i8,
        /// The fetch session, or 0 if there is none.
        session_id: i32 [7+],
        /// The request's sequence number in the session. 0 opens a session; -1 closes it or uses none.
        session_epoch: i32 [7+] = -1,
        /// The topics.
        topics: Vec<FetchTopic>,
        /// Partitions to remove from the session.
        forgotten_topics_data: Vec<ForgottenTopic> [7+, else refuse],
        /// The client's rack.
        rack_id: String [11+],
    }

    /// Identifies the fetching replica, if the client is a broker.
    pub struct ReplicaState {
        /// The requesting broker's id, or -1 for a consumer.
        replica_id: i32 = -1,
        /// The fetching broker's epoch, or -1 if there is none.
        replica_epoch: i64 = -1,
    }

    /// Partitions of one topic to read.
    pub struct FetchTopic {
        /// The topic name.
        topic: String [4-12],
        /// The topic id, or zero if the topic is identified by name.
        topic_id: Uuid [13+],
        /// The partitions.
        partitions: Vec<FetchPartition>,
    }

    /// Where to read in a partition.
    pub struct FetchPartition {
        /// The partition index.
        partition: i32,
        /// The leader epoch that the client knows, or -1 if there is none.
        current_leader_epoch: i32 [9+] = -1,
        /// The first offset to read.
        fetch_offset: i64,
        /// The leader epoch of the client's last fetched record, or -1 if there is none.
        last_fetched_epoch: i32 [12+, else refuse] = -1,
        /// The log start offset, or -1 if unknown.
        log_start_offset: i64 [5+] = -1,
        /// Maximum bytes to return for this partition.
        partition_max_bytes: i32,
    }

    /// Partitions to remove from the session.
    pub struct ForgottenTopic {
        /// The topic name.
        topic: String [7-12],
        /// The topic id, or zero if the topic is identified by name.
        topic_id: Uuid [13+],
        /// The partitions.
        partitions: Vec<i32>,
    }

    /// The fetched data.
    pub struct FetchResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode [7+],
        /// The fetch session, or 0 if there is none.
        session_id: i32 [7+, else refuse],
        /// The topics.
        responses: Vec<FetchableTopicResponse>,
        /// The endpoints of the leaders that this response refers to.
        node_endpoints: Vec<NodeEndpoint> [16+, tag 0],
    }

    /// The fetched data of one topic.
    pub struct FetchableTopicResponse {
        /// The topic name.
        topic: String [4-12],
        /// The topic id, or zero if the topic is identified by name.
        topic_id: Uuid [13+],
        /// The partitions.
        partitions: Vec<PartitionData>,
    }

    /// The fetched data of one partition.
    pub struct PartitionData {
        /// The partition index.
        partition_index: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// The offset after the last record that all in-sync replicas have.
        high_watermark: i64,
        /// The offset before which every transaction is decided, or -1 if unknown.
        last_stable_offset: i64 = -1,
        /// The log start offset, or -1 if unknown.
        log_start_offset: i64 [5+] = -1,
        /// Where the client's log diverges from the leader's.
        diverging_epoch: EpochEndOffset [12+, tag 0],
        /// The current leader, if the responding broker is not the leader.
        current_leader: LeaderIdAndEpoch [12+, tag 1],
        /// A snapshot to fetch instead.
        snapshot_id: SnapshotId [12+, tag 2],
        /// Aborted transactions. Null unless the request's isolation level is read committed.
        aborted_transactions: Option<Vec<AbortedTransaction>>,
        /// The broker to read from instead, or -1 if there is none.
        preferred_read_replica: i32 [11+, else refuse] = -1,
        /// Concatenated record batches, not parsed by the codec.
        records: Option<Bytes>,
    }

    /// Where an epoch ends in the leader's log.
    pub struct EpochEndOffset {
        /// The epoch, or -1 if there is none.
        epoch: i32 = -1,
        /// The offset after the epoch's last record, or -1 if there is none.
        end_offset: i64 = -1,
    }

    /// A snapshot to fetch instead of records; for metadata logs only.
    pub struct SnapshotId {
        /// The offset after the snapshot's last record, or -1 if there is none.
        end_offset: i64 = -1,
        /// The epoch, or -1 if there is none.
        epoch: i32 = -1,
    }

    /// An aborted transaction, whose records a read-committed consumer skips.
    pub struct AbortedTransaction {
        /// The producer id, or -1 if there is none.
        producer_id: i64,
        /// The offset of the transaction's first record.
        first_offset: i64,
    }
}
