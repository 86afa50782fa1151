//! DescribeTopicPartitions: returns topics and their partitions, one page at a time.

use super::{error_code::ErrorCode, primitives::nullable_struct, table::message};
use uuid::Uuid;

message! {
    /// Topics to describe, and where the page begins.
    pub struct DescribeTopicPartitionsRequest {
        /// The topics.
        topics: Vec<TopicRequest>,
        /// Maximum number of partitions in the response.
        response_partition_limit: i32 = 2000,
        /// Where the page begins, or null for the first page.
        cursor: Option<Cursor>,
    }

    /// One topic.
    pub struct TopicRequest {
        /// The topic name.
        name: String,
    }

    /// Where a page begins.
    pub struct Cursor {
        /// The topic.
        topic_name: String,
        /// The partition index.
        partition_index: i32,
    }

    /// A page.
    pub struct DescribeTopicPartitionsResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The topics.
        topics: Vec<DescribeTopicPartitionsResponseTopic>,
        /// Where the next page begins, or null if this is the last page.
        next_cursor: Option<Cursor>,
    }

    /// A topic, or why it cannot be described.
    pub struct DescribeTopicPartitionsResponseTopic {
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// The topic name.
        name: Option<String>,
        /// The topic id.
        topic_id: Uuid,
        /// Whether the topic is internal.
        is_internal: bool,
        /// The partitions.
        partitions: Vec<DescribeTopicPartitionsResponsePartition>,
        /// A bit set of the client's authorized operations, or `i32::MIN` if not requested.
        topic_authorized_operations: i32 = i32::MIN,
    }

    /// A partition and where its replicas are.
    pub struct DescribeTopicPartitionsResponsePartition {
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// The partition index.
        partition_index: i32,
        /// The leader's broker id, or -1 if there is none.
        leader_id: i32,
        /// The leader's epoch, or -1 if unknown.
        leader_epoch: i32 = -1,
        /// The brokers that host a replica.
        replica_nodes: Vec<i32>,
        /// The in-sync replicas (ISR), which have every acknowledged record.
        isr_nodes: Vec<i32>,
        /// The ELR: replicas outside the ISR that can become leader without data loss. Null if unknown.
        eligible_leader_replicas: Option<Vec<i32>>,
        /// The last known ELR. Null if unknown.
        last_known_elr: Option<Vec<i32>>,
        /// The replicas whose brokers are offline.
        offline_replicas: Vec<i32>,
    }
}

nullable_struct!(Cursor);
