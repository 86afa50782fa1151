//! DescribeProducers: returns the producer state of partitions.

use super::{error_code::ErrorCode, table::message};

message! {
    /// Partitions to describe.
    pub struct DescribeProducersRequest {
        /// The topics.
        topics: Vec<TopicRequest>,
    }

    /// Partitions of one topic.
    pub struct TopicRequest {
        /// The topic name.
        name: String,
        /// The partition indexes.
        partition_indexes: Vec<i32>,
    }

    /// Producers of the partitions.
    pub struct DescribeProducersResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The topics.
        topics: Vec<TopicResponse>,
    }

    /// Results of one topic.
    pub struct TopicResponse {
        /// The topic name.
        name: String,
        /// The partitions.
        partitions: Vec<PartitionResponse>,
    }

    /// Producers of one partition.
    pub struct PartitionResponse {
        /// The partition index.
        partition_index: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String>,
        /// The producers.
        active_producers: Vec<ProducerState>,
    }

    /// One producer.
    pub struct ProducerState {
        /// The producer id, or -1 if there is none.
        producer_id: i64,
        /// The producer's epoch, or -1 if there is none.
        producer_epoch: i32,
        /// The last sequence number, or -1 if there is none.
        last_sequence: i32 = -1,
        /// The time of the last batch, in milliseconds since 1970, or -1 if there is none.
        last_timestamp: i64 = -1,
        /// The epoch of the last transaction marker's coordinator.
        coordinator_epoch: i32,
        /// The first offset of the open transaction, or -1 if there is none.
        current_txn_start_offset: i64 = -1,
    }
}
