//! Produce: appends record batches to partitions. With `acks` 0 there is no response.

use super::{
    error_code::ErrorCode,
    leader::{LeaderIdAndEpoch, NodeEndpoint},
    table::message,
};
use bytes::Bytes;
use uuid::Uuid;

message! {
    /// Batches to append.
    pub struct ProduceRequest {
        /// The transactional id, or null if the producer does not use transactions.
        transactional_id: Option<String>,
        /// Required acknowledgements: 0 for none (no response is sent), 1 for the leader, -1 for all in-sync replicas.
        acks: i16,
        /// How long the broker may take, in milliseconds.
        timeout_ms: i32,
        /// The topics.
        topic_data: Vec<TopicProduceData>,
    }

    /// Batches for one topic.
    pub struct TopicProduceData {
        /// The topic name.
        name: String [0-12],
        /// The topic id.
        topic_id: Uuid [13+],
        /// The partitions.
        partition_data: Vec<PartitionProduceData>,
    }

    /// Batches for one partition.
    pub struct PartitionProduceData {
        /// The partition index.
        index: i32,
        /// Concatenated record batches, not parsed by the codec.
        records: Option<Bytes>,
    }

    /// The results of the appends.
    pub struct ProduceResponse {
        /// The topics.
        responses: Vec<TopicProduceResponse>,
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The endpoints of the leaders that this response refers to.
        node_endpoints: Vec<NodeEndpoint> [10+, tag 0],
    }

    /// Results of one topic.
    pub struct TopicProduceResponse {
        /// The topic name.
        name: String [0-12],
        /// The topic id.
        topic_id: Uuid [13+],
        /// The partitions.
        partition_responses: Vec<PartitionProduceResponse>,
    }

    /// Result of one partition.
    pub struct PartitionProduceResponse {
        /// The partition index.
        index: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// Offset of the first record.
        base_offset: i64,
        /// The append time in milliseconds since 1970 if the topic uses `LogAppendTime`, otherwise -1.
        log_append_time_ms: i64 = -1,
        /// The log start offset, or -1 if unknown.
        log_start_offset: i64 [5+] = -1,
        /// The records that caused the batch to be rejected.
        record_errors: Vec<BatchIndexAndErrorMessage> [8+],
        /// A human-readable error message, if any.
        error_message: Option<String> [8+],
        /// The current leader, if the responding broker is not the leader.
        current_leader: LeaderIdAndEpoch [10+, tag 0],
    }

    /// A record that caused its batch to be rejected.
    pub struct BatchIndexAndErrorMessage {
        /// The record's index in the batch, from 0.
        batch_index: i32,
        /// A human-readable description of the problem.
        batch_index_error_message: Option<String>,
    }
}
